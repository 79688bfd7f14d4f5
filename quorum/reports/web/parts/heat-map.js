// A heat map, drawn as a table with tinted cells.

import { h, patch } from "reports/lib/dom.js";
import * as format from "reports/lib/format.js";
import { caption, table } from "reports/parts/basics.js";

const DEEPEST_PCT = { labelled: 42, dense: 80 }; // figures on a deeper tint would have too little contrast
const DENSE_HEADINGS = { across: 6, down: 12 };

/** Return the background of a cell whose value is this `share` of the largest. */
export function tint(tone, share, deepestPct = DEEPEST_PCT.labelled) {
  return `color-mix(in srgb, var(--${tone}) ${deepestPct * Math.abs(share)}%, var(--card))`;
}

/** Build a heat map of returns, with its colour scale and the values of the cell under the pointer. */
export function heatMap({ title, x_label, y_label, x, y, returns_pct, texts, largest_pct, is_labelled }) {
  const deepestPct = is_labelled ? DEEPEST_PCT.labelled : DEEPEST_PCT.dense;
  const shade = (share) => tint(share < 0 ? "loss" : "profit", share, deepestPct);
  const readout = caption("Point at a cell to read it.");
  const cell = (column) => (row) => {
    const value = returns_pct[row][column];
    const read = () => patch(readout, `${x_label} ${x[column]}, ${y_label} ${y[row]}: `, h("b", format.signedPercent(value)));
    const background = shade(value / (largest_pct || 1));
    return h("span.heat", { ".style": `background: ${background}`, onpointerenter: read }, texts[row][column]);
  };
  const grid = table(`Return by ${y_label} and ${x_label} ${title}`, [...y.keys()], Object.fromEntries([
    [y_label, (row) => y[row]],
    ...x.map((value, column) => [`${value} `, cell(column)]), // an object would put keys that are integers first
  ]));
  if (!is_labelled) condense(grid);
  const scale = `background: linear-gradient(90deg, ${[-1, 0, 1].map(shade)})`;
  return [
    title && h("h2", title),
    h("p.axis-title", `${y_label} ↓ ${x_label} →`),
    grid,
    h("div.legend", h("span", "Return"), format.signedPercent(-largest_pct), h("span.scale", { ".style": scale }), format.signedPercent(largest_pct)),
    readout,
  ];
}

/** Make a heat map without figures fit its card. Only some headings stay visible; a screen reader still has all. */
function condense(grid) {
  const across = [...grid.querySelectorAll("thead th + th")];
  const down = [...grid.querySelectorAll("tbody th")];
  grid.classList.add("dense");
  grid.style.setProperty("--rows", down.length);
  for (const [headings, most] of [[across, DENSE_HEADINGS.across], [down, DENSE_HEADINGS.down]]) {
    const step = Math.ceil(headings.length / most);
    headings.forEach((each, n) => patch(each, h("span", { class: n % step > 0 && "unseen" }, each.textContent)));
  }
}
