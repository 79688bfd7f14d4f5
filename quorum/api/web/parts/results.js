// The figures of a completed run, on its page and in its report. quorum/reports/pages/figures.py computes and formats them.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import { caption, card, folded, table, tile, tiles } from "./basics.js";

const MONTHS = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split(" ");
const DEEPEST = 0.12; // the monthly return that gets the strongest colour

export const resultTiles = (figures) => tiles(figures.tiles.map((each) => tile(...each)));

export function resultCards({ performance, trading, drawdown, months }) {
  const columns = { Measure: ({ label, meaning }) => folded(label, caption(meaning)), Book: (row) => row.book };
  const cell = (change) => change != null && h("span.month", {
    ".style": `--tone: var(--${change < 0 ? "loss" : "profit"}); --deep: ${35 * Math.min(1, Math.abs(change) / DEEPEST)}%`,
  }, format.signed(100 * change));
  return [
    months.length > 1 && card("Monthly returns, %", table("Returns by month", [...Map.groupBy(months, ([year]) => year)], {
      Year: ([year]) => year,
      ...Object.fromEntries(MONTHS.map((title, n) => [title, ([, own]) => cell(own.find((each) => each[1] === n + 1)?.[2])])),
      All: ([, own]) => h("b", format.signed(100 * own.reduce((growth, each) => growth * (1 + each[2]), 1) - 100)),
    })),
    h("div.split.measures",
      card("Performance", table("Measures of equity", performance, { ...columns, "Buy and hold": (row) => row.held }), caption(drawdown)),
      card("Trading", table("Measures of trades", trading, columns)),
    ),
  ];
}
