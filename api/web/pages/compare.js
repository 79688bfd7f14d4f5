// Two runs side by side: what was set differently, the first event that differs, and what came of it.

import { bookName, recent } from "../lib/api.js";
import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import { adjust, go, url } from "../lib/route.js";
import {
  button, caption, card, caveats, empty, heading, legend, name, select, table, tile, tiles, time,
} from "../parts/basics.js";
import { chart } from "../parts/chart.js";
import { whyLink } from "../parts/events.js";
import { server } from "../parts/frame.js";
import { bookChoices } from "../parts/glance.js";

const PAGE = 15;
const CHART_STEPS = 800;
const HEADLINE = ["total_return_pct", "max_drawdown_pct", "sharpe", "sharpe_standard_error", "trades", "fees_paid"];

export async function comparePage({ book: a, b = server.runs.find(({ id }) => id !== a)?.id, offset = 0 }) {
  const whatIf = a && h("a.button", { href: url({ page: "what-if", book: a }) }, "Try a change");
  if (!b) return heading("Compare", "A comparison needs two finished runs. A what-if makes a second one.", whatIf);
  const comparison = await recent("/compare", { a, b, limit: PAGE });
  const { decisions } = offset > 0 ? await recent("/compare", { a, b, offset, limit: PAGE }) : comparison;
  const { first, consequences, metrics, settings, differing_events, equal_events } = comparison;
  const list = (differences) => h("ol.items", differences.map((each) => difference(each, a, b)));
  return [
    heading("Compare",
      `Aligned by cause: ${format.count(differing_events)} events differ, ${format.count(equal_events)} are equal`,
      select("Run A", bookChoices(server.runs), a, (id) => go({ book: id, b, offset: null })),
      select("Run B", bookChoices(server.runs), b, (id) => go({ b: id, offset: null })),
      whatIf,
    ),
    caveats(comparison.caveats),
    tiles(HEADLINE.map((wanted) => metrics.find(({ metric }) => metric === wanted)).map((each) =>
      tile(labelOf(each), valueOf(each, each.b), `in B; ${valueOf(each, each.a)} in A`))),
    h("div.columns",
      h("div.stack",
        equityCard(comparison, a, b),
        card("First difference", first ? list([first]) : empty("No event differs.")),
        consequences.length > 0 && card("What came of it", list(consequences)),
        decisions.length > 0 &&
          card(["Decisions that differ", pager(Number(offset), comparison.differing_decisions)], list(decisions)),
      ),
      h("div.stack", settingsCard(settings), metricsCard(metrics)),
    ),
  ];
}

function equityCard(comparison, a, b) {
  const runs = [["—", "hold", `A: ${bookName(a)}`], ["—", "book", `B: ${bookName(b)}`]];
  return card(["Equity", legend(...runs, ["●", "past", "First difference"])],
    chart({ label: "Equity of both runs. The table of metrics has their figures.", data: comparison, plot }),
  );
}

function settingsCard(settings) {
  const changed = settings.map(({ setting, a, b }) => h("li", change(setting, a, b)));
  return card("Settings that differ", changed.length ? h("ul.group", changed) : empty("All settings are the same."));
}

function metricsCard(metrics) {
  return card("Metrics", table("Both runs", metrics, {
    Metric: labelOf,
    A: (row) => valueOf(row, row.a),
    B: (row) => h(row.difference ? "b" : "span", valueOf(row, row.b)),
  }));
}

const labelOf = ({ metric }) => format.words(metric.replace(/_(pct|s)$/, "")).replace("Cagr", "CAGR");

function valueOf({ metric, a, b }, value) {
  if (metric.endsWith("_pct")) return format.percent(value);
  if (metric.endsWith("_s")) return format.duration(value);
  return [a, b].every(Number.isInteger) ? format.count(value) : format.fixed(value);
}

function pager(offset, total) {
  return [
    caption(`${format.count(offset + 1)} to ${format.count(Math.min(offset + PAGE, total))} of ${format.count(total)}`),
    button("Earlier", () => adjust({ offset: Math.max(0, offset - PAGE) }), { disabled: offset === 0 }),
    button("Later", () => adjust({ offset: offset + PAGE }), { disabled: offset + PAGE >= total }),
  ];
}

/** Turn a record that arrives as JSON into "limit max_position_pct, value 10". */
const plain = (value) => (value.startsWith("{") ? value.replace(/":|(?<=,)"/g, " ").replace(/["{}]/g, "") : value);
const change = (what, a, b) => [h("code.soft", what), " ", name(plain(a)), " → ", h("b", name(plain(b)))];

function difference({ at, type, sentence, a, b, fields }, runA, runB) {
  const only = a && b ? null : (a ?? b);
  const { role, model } = a ?? b;
  return h("li.difference",
    h("div", h("b", format.words(type)), " ", role ?? model, caption(time(at))),
    h("div",
      only && h("p", h("b", `Only in ${a ? "A" : "B"}: `), sentence),
      fields.map((pair) => h("p", change(pair.field, pair.a, pair.b))),
    ),
    h("div.controls", a && whyLink(a, "Why in A", runA), b && whyLink(b, "Why in B", runB)),
  );
}

/** The chart spaces its points evenly, so both curves are put on one even grid of times. */
function plot({ equity_a, equity_b, first }) {
  const all = [...equity_a.times, ...equity_b.times].map((ns) => ns / format.NS_PER_S);
  const [start, end] = all.length ? [Math.min(...all), Math.max(...all)] : [0, 0];
  const step = 60 * Math.max(1, Math.ceil((end - start) / CHART_STEPS / 60));
  const snap = (seconds) => Math.round(seconds / step) * step;
  const grid = Array.from({ length: (snap(end) - snap(start)) / step + 1 }, (_, i) => snap(start) + i * step);
  const curve = ({ times, equity }, colour, markers) => {
    const values = new Map(times.map((ns, i) => [snap(ns / format.NS_PER_S), equity[i]]));
    return { kind: "line", colour, markers, points: grid.map((time) => ({ time, value: values.get(time) })) };
  };
  const fork = first && { time: snap(first.at / format.NS_PER_S), shape: "circle", position: "inBar", colour: "past" };
  const series = [curve(equity_a, "hold"), curve(equity_b, "book", fork && [fork])];
  return [{ title: "", height: 1, format: format.fixed, series }];
}
