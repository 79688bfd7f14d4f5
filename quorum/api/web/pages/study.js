// A sweep, an experiment or an arena: its verdict on luck, a heat map over two of its settings, and its candidates.

import { bookName, recent } from "../lib/api.js";
import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import { adjust } from "../lib/route.js";
import { caption, card, caveats, heading, name, prose, select, table } from "../parts/basics.js";
import { dataTable } from "../parts/table.js";

const MAX_VALUES = 60;
const METRICS = {
  total_return_pct: ["Return", format.signedPercent],
  max_drawdown_pct: ["Max drawdown", format.percent],
  sharpe: ["Sharpe ratio", format.fixed],
};

/** Return the number with which a cell such as "−2.1 (−6.0 to 1.3)" begins, or else its text. */
const figureIn = (cell) => (/^−?\d/.test(cell) ? parseFloat(cell.replace("−", "-").replaceAll(",", "")) : cell === "–" ? null : cell);

export async function studyPage(route) {
  const study = await recent(`/studies/${encodeURIComponent(route.study)}`);
  const rows = study.rows.map((row, i) => ({ ...row, id: i + 1 }));
  const places = [...new Set(rows.flatMap((row) => Object.keys(row.setting)))];
  const metrics = Object.keys(METRICS).filter((metric) => rows.some((row) => row.metrics[metric] != null));
  const own = Object.keys(rows[0]?.cells ?? {}).map((title) =>
    [title, { value: (row) => row.cells[title], rank: (row) => figureIn(row.cells[title]) }]);
  const columns = Object.fromEntries(own.length ? own : [
    ["Rank", { value: (row) => row.id, left: true }],
    ...places.map((place) => [place, { value: (row) => row.setting[place], show: (x) => name(String(x ?? "not set")) }]),
    ...metrics.map((metric) => [METRICS[metric][0], { value: (row) => row.metrics[metric], show: METRICS[metric][1] }]),
    ["Note", { value: (row) => row.note, left: true }],
  ]);
  return [
    heading(name(bookName(route.study)), `${format.words(study.kind)} of ${format.plural(rows.length, "candidate")}`),
    card("Could it be luck?", h("p", prose(study.verdict)), caveats(study.caveats)),
    heatMap(rows, places, metrics, route),
    card("Candidates", dataTable({ id: "rows", label: "Candidates by rank", rows, columns, sort: "Rank" })),
  ];
}

function heatMap(rows, places, metrics, route) {
  const valuesOf = (place) => [...new Set(rows.map((row) => row.setting[place]))].sort((a, b) => a - b);
  const axes = places.filter((place) => valuesOf(place).length > 1 && valuesOf(place).length <= MAX_VALUES);
  const pick = (choices, wanted) => (choices.includes(wanted) ? wanted : choices[0]);
  const [across, metric] = [pick(axes, route.across), pick(metrics, route.metric)];
  if (!across || !metric) return null;
  const others = axes.filter((place) => place !== across);
  const [down, [label, show], valueOf] = [pick(others, route.down), METRICS[metric], (row) => row.metrics[metric]];
  const measured = rows.filter((row) => valueOf(row) != null).sort((a, b) => valueOf(a) - valueOf(b));
  const cells = Map.groupBy(measured, ({ setting }) => `${setting[across]} ${setting[down]}`);
  const largest = Math.max(-valueOf(measured[0]), valueOf(measured.at(-1))) || 1;
  const cell = (x) => ({ y }) => {
    const found = cells.get(`${x} ${y}`);
    if (!found) return "–";
    const median = (valueOf(found[found.length >> 1]) + valueOf(found[(found.length - 1) >> 1])) / 2;
    const tone = median < 0 || metric === "max_drawdown_pct" ? "loss" : "profit";
    const tint = `background: color-mix(in srgb, var(--${tone}) ${(42 * Math.abs(median)) / largest}%, var(--card))`;
    return h("span.heat", { key: tint, ".style": tint, class: found.includes(rows[0]) && !rows[0].note && "best" },
      show(median), found.some((row) => row.note) && " ×");
  };
  const controls = [
    select("Show", metrics.map((each) => [each, METRICS[each][0]]), metric, (chosen) => adjust({ metric: chosen })),
    down && select("Across", axes, across, (chosen) => adjust({ across: chosen })),
    down && select("Down", others, down, (chosen) => adjust({ down: chosen })),
  ];
  return card(["Heat map", ...controls],
    table(`${label} by setting`, valuesOf(down).map((y) => ({ y })), Object.fromEntries([
      [down ?? across, ({ y }) => (down ? String(y) : label)],
      ...valuesOf(across).map((x) => [`${x} `, cell(x)]), // an object would put keys that are integers first
    ])),
    caption("The best candidate is framed; × marks one that cannot win. ",
      cells.size < measured.length && "A cell is the median over the other settings."),
  );
}
