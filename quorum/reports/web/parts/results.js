// The tear sheet of a completed run, on its page and in its report. quorum/reports/pages/tear_sheet.py computes and
// formats all of it, for the terminal too, so this file only lays it out.

import { h } from "reports/lib/dom.js";
import * as format from "reports/lib/format.js";
import { badge, caption, card, caveats, folded, legend, name, prose, table, tile, tiles } from "reports/parts/basics.js";
import { chart, indexAt, points } from "reports/parts/chart.js";
import { LOG_FROM, weightColour, weightsPane } from "reports/parts/trading-chart.js";

const MONTHS = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split(" ");
const DEEPEST = 0.12; // the monthly return that gets the strongest colour
const SIGNS = { "+": "up", "−": "down" };
const FINDINGS = {
  skill: ["More than luck", "good"], luck: ["Could be luck", "warn"], market: ["The market", "warn"],
  loss: ["No skill shown", "bad"], unknown: ["Too little data", "plain"],
};

/** Build what a run opens on. */
export function resultOverview(sheet) {
  const { luck, costs, remarks } = sheet.result;
  const headline = ({ label, value, detail, is_return }) => tile(label, h("span", { class: is_return && SIGNS[value[0]] }, value), detail);
  const rest = remarks.other_caveats;
  const others = [...rest, ...remarks.assumptions];
  const more = rest.length ? `${format.plural(rest.length, "more caveat")}, assumptions` : "Assumptions";
  return h("div.sheet",
    tiles(sheet.result.tiles.map(headline)),
    card("Equity",
      chart({
        label: "Equity beside buy and hold, and the drawdown. The table Performance has their figures.",
        data: sheet, step: sheet.interval_s, plot,
      }),
      sheet.weights?.held.length > 0 && weightsLegend(sheet.weights.held),
    ),
    card(["Luck or skill", badge(...FINDINGS[luck.finding])], h("p", prose(luck.sentence)), luck.note && caption(prose(luck.note))),
    card("Before you quote this",
      caveats(remarks.caveats) || caption("This run has no caveats."),
      remarks.assumed && h("p.assumed", prose(remarks.assumed)),
      others.length > 0 && folded(`${more} and details`, h("ul.remarks", others.map((text) => h("li", prose(text))))),
    ),
    card("Costs", h("dl.costs", costs.map(({ label, text, detail }) =>
      h("div", h("dt", label), h("dd", h("b", text)), h("dd.caption", detail))))),
  );
}

function weightsLegend(held) {
  const entry = ([id, weights], n) => ["■", weightColour(id, n), [name(id.split("/")[0]), " ", h("b", format.share(weights.at(-1)))]];
  return h("div.controls", caption("Held at the end:"), legend(...held.map(entry)));
}

function plot(sheet) {
  const { time_s, equity, buy_and_hold, drawdown_pct, deepest_pct } = sheet.equity;
  const [low, high] = [Math.min(...equity, ...buy_and_hold), Math.max(...equity, ...buy_and_hold)];
  const isLog = low > 0 && high > LOG_FROM * low;
  const series = [
    { kind: "thin", colour: "hold", name: "Buy and hold", points: points(time_s, buy_and_hold) },
    { kind: "line", colour: "book", name: "This book", points: points(time_s, equity) },
  ];
  const falls = { kind: "depth", colour: "loss", points: points(time_s, deepest_pct.map((x) => -x)) };
  const read = (time) => [["", format.percent(drawdown_pct[indexAt(time_s, time)]), "loss"]];
  return [
    { title: sheet.currency + (isLog ? ", log scale" : ""), height: 7, format: format.figure, isLog, series },
    sheet.weights?.held.length && weightsPane(sheet),
    { title: "Drawdown", height: 2.2, format: (x) => format.percent(-x), includes: [-0.1, 0], series: [falls], read },
  ].filter(Boolean);
}

/** Build the tables of monthly returns and of all measures. */
export function resultCards({ performance, trading, drawdown, months }) {
  const columns = { Measure: ({ label, meaning }) => folded(label, caption(meaning)), Book: (row) => row.book };
  const cell = (change) => change != null && h("span.month", {
    ".style": `--tone: var(--${change < 0 ? "loss" : "profit"}); --deep: ${35 * Math.min(1, Math.abs(change) / DEEPEST)}%`,
  }, format.signed(100 * change));
  const known = (measures) => measures.filter((row) => /\d/.test(`${row.book}${row.held ?? ""}`));
  return [
    months.length > 1 && card("Monthly returns, %", table("Returns by month", [...Map.groupBy(months, ([year]) => year)], {
      Year: ([year]) => year,
      ...Object.fromEntries(MONTHS.map((title, n) => [title, ([, own]) => cell(own.find((each) => each[1] === n + 1)?.[2])])),
      All: ([, own]) => h("b", format.signed(100 * own.reduce((growth, each) => growth * (1 + each[2]), 1) - 100)),
    })),
    h("div.split.measures",
      card("Performance", table("Measures of equity", known(performance), { ...columns, "Buy and hold": (row) => row.held }), caption(drawdown)),
      card("Trading", table("Measures of trades", known(trading), columns)),
    ),
  ];
}

/** Return what the tables of trades need to know about a run. */
export const bookOf = ({ instruments, currency, has_currencies, cash, profit, unrealised, bar_s, end_s }) =>
  ({ instruments, currency, hasCurrencies: has_currencies, cash, profit, unrealised, bar_s, end: end_s });
