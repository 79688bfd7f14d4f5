// Line charts whose legend hides and shows lines: returns over time, and values over a setting or a count.

import { h, patch } from "reports/lib/dom.js";
import * as format from "reports/lib/format.js";
import { button, caption, folded, swatch, table } from "reports/parts/basics.js";
import { chart, indexAt, points } from "reports/parts/chart.js";

const DAY_S = 86400;
const MAX_TICKS = 8;
const MAX_NAMED_TICKS = 5;
const SYMBOLS = { line: "━━", dashed: "╍╍", dotted: "•••" };

/**
 * Build a chart above its legend. `draw(state, change)` returns the chart. `state.hidden` lists the names of the hidden
 * lines, and `change(fields)` adds to the state and draws again.
 */
function withLegend(lines, draw) {
  const place = h("div.group");
  const state = { hidden: [] };
  const entry = ([name, [{ kind, colour }]]) => {
    const isShown = !state.hidden.includes(name);
    const hidden = isShown ? [...state.hidden, name] : state.hidden.filter((each) => each !== name);
    return button([swatch(SYMBOLS[kind], colour), name], () => change({ hidden }), { "aria-pressed": String(isShown) });
  };
  function change(fields) {
    Object.assign(state, fields);
    patch(place, draw(state, change), h("div.legend", { role: "group", "aria-label": "Lines" }, byName(lines).map(entry)));
  }
  change({});
  return place;
}

const byName = (lines) => [...Map.groupBy(lines, ({ name }) => name)];

/** Build a chart of returns over days. Lines that share a name are read out as a range. */
export function returnsChart({ lines }) {
  return withLegend(lines, ({ hidden, view }, change) => {
    const isShown = ({ name }) => !hidden.includes(name);
    const read = (time) => byName(lines.filter(isShown)).map(([name, alike]) => {
      const values = alike.map(({ x, y }) => y[indexAt(x, time)]).filter((value) => value != null);
      const ends = values.length ? [Math.min(...values), Math.max(...values)] : [null];
      return [name, [...new Set(ends.map(format.signedPercent))].join(" to "), alike[0].colour];
    });
    // A hidden line keeps its times, so that the axis stays as it is.
    const series = (line) => ({ kind: line.kind, colour: line.colour, points: points(line.x, isShown(line) ? line.y : []) });
    return chart({
      label: "Return over time. Arrow keys move the chart, plus and minus zoom. The tables have its figures.",
      data: lines, variant: JSON.stringify(hidden), step: DAY_S, view, onview: (moved) => change({ view: moved }),
      plot: () => [{ title: "Return", height: 11, format: format.signedPercent, read, series: lines.map(series) }],
    });
  });
}

/** Return an axis that covers these numbers: round `ticks`, and a function for a number's `place` in percent. */
function numberAxis(numbers) {
  const [least, most] = [Math.min(...numbers), Math.max(...numbers)];
  const span = most - least || Math.abs(most) || 1;
  const [low, high] = [(least + most) / 2 - 0.55 * span, (least + most) / 2 + 0.55 * span];
  const unit = 10 ** Math.floor(Math.log10((high - low) / MAX_TICKS));
  const step = unit * [1, 2, 5, 10].find((factor) => (high - low) / (unit * factor) <= MAX_TICKS);
  const first = Math.ceil(low / step);
  const ticks = Array.from({ length: Math.floor(high / step) - first + 1 }, (_, n) => (first + n) * step);
  return { ticks, text: format.figure, place: (value) => (100 * (value - low)) / (high - low) };
}

/** Return an axis on which these values are evenly spaced. */
function categoryAxis(values) {
  const ticks = values.filter((_, n) => n % Math.ceil(values.length / MAX_NAMED_TICKS) === 0);
  return { ticks, text: String, place: (value) => (100 * (values.indexOf(value) + 0.5)) / values.length };
}

/** Build an SVG chart of lines that all have the same `x`. Lengths are in percent, so its text never shrinks. */
export function lineChart({ x_label, y_label, lines, crossed, marked }) {
  const [{ x }] = lines;
  const across = x.every((value) => typeof value === "number") ? numberAxis(x) : categoryAxis(x);
  const places = x.map(across.place);
  const order = [...x.keys()].sort((a, b) => places[a] - places[b]);
  const upright = (value, kind) => h("line", { class: kind, x1: `${across.place(value)}%`, x2: `${across.place(value)}%`, y2: "100%" });

  function curve({ name, kind, colour, y }, top) {
    const known = order.filter((i) => y[i] != null);
    const marker = (i) => (crossed.includes(i)
      ? h("text.cross", { x: `${places[i]}%`, y: `${top(y[i])}%` }, "×")
      : h("circle", { cx: `${places[i]}%`, cy: `${top(y[i])}%`, r: 3 }));
    return h("svg.curve", { key: name, ".style": `color: var(--${colour})` },
      h("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none" },
        h("polyline", { class: kind, points: known.map((i) => `${places[i]},${top(y[i])}`).join(" ") })),
      known.map(marker),
    );
  }

  function draw({ hidden, index = order.at(-1) }, change) {
    const shown = lines.filter(({ name }) => !hidden.includes(name));
    const up = numberAxis([0, ...shown.flatMap(({ y }) => y)]);
    const top = (value) => 100 - up.place(value);
    const point = ({ clientX, currentTarget }) => {
      const { left, width } = currentTarget.getBoundingClientRect();
      const distances = places.map((place) => Math.abs(left + (place * width) / 100 - clientX));
      const nearest = distances.indexOf(Math.min(...distances));
      if (nearest !== index) change({ index: nearest });
    };
    const label = `${y_label} by ${x_label}. The table below has the figures.`;
    return [
      caption(y_label),
      h("svg.lines", { role: "img", "aria-label": label, onpointermove: point, onpointerdown: point },
        up.ticks.map((tick) => [
          h("line", { class: tick ? "grid" : "base", x2: "100%", y1: `${top(tick)}%`, y2: `${top(tick)}%` }),
          h("text", { x: -6, y: `${top(tick)}%`, dy: 4, "text-anchor": "end" }, up.text(tick)),
        ]),
        marked != null && upright(marked, "base"),
        upright(x[index], "pointer"),
        shown.map((line) => curve(line, top)),
      ),
      h("div.ticks", { "aria-hidden": "true", ".style": `--ticks: ${across.ticks.length}` },
        across.ticks.map((tick) => h("span", { ".style": `left: ${across.place(tick)}%` }, across.text(tick)))),
      h("p.axis-title", x_label),
      h("p.readout", h("b", `${x_label} ${x[index]}`), shown.map(({ name, y }) => h("span", name, " ", h("b", format.figure(y[index]))))),
    ];
  }

  const columns = [[x_label, (i) => String(x[i])], ...lines.map(({ name, y }) => [name, (i) => format.figure(y[i])])];
  return [withLegend(lines, draw), folded("As a table", table(`${y_label} by ${x_label}`, order, Object.fromEntries(columns)))];
}
