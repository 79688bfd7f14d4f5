// Runs report.html: the parts of a run's page, drawn from data in the file. quorum/reports/pages/run_report.py writes both.

import { h, patch } from "./lib/dom.js";
import * as format from "./lib/format.js";
import { current, startRouting } from "./lib/route.js";
import { calibrationCard } from "./pages/models-charts.js";
import { prose } from "./parts/basics.js";
import { resultCards, resultTiles } from "./parts/results.js";
import { chosenOf, readTrades, tradeCard, tradeTables } from "./parts/trades.js";
import { tradingChart, viewOf } from "./parts/trading-chart.js";

const run = JSON.parse(document.getElementById("data").textContent);
const [{ equity, weights, bar_s, view: period }] = run.charts;
const trades = readTrades(run.trades);
const book = { ...run.book, bar_s, end: period[1], instruments: run.charts.map(({ instrument }) => instrument) };
const fill = (id, ...content) => patch(document.getElementById(id), content);
let data;

/** Return an instrument's chart, with what all share, and with the ends of its trades as fills. */
function completed(chart) {
  const ends = trades.filter(({ instrument }) => instrument === chart.instrument).flatMap((trade) => {
    const kinds = trade.side === "long" ? ["buy", "sell"] : ["sell", "buy"];
    const end = (time_s, kind, order, price, why) =>
      (time_s ? [{ time_s, kind, order, sentence: `#${trade.id}, ${kind} at ${format.price(price)}: ${why}` }] : []);
    return [
      ...end(trade.opened, kinds[0], trade.orders[0], trade.entry, trade.whyIn),
      ...end(trade.closed, kinds[1], trade.orders.at(-1), trade.exit, trade.whyOut),
    ];
  });
  const halts = [book.name, chart.instrument].flatMap((key) => (Object.hasOwn(run.halts, key) ? run.halts[key] : []));
  return { ...chart, equity, weights, markers: [...chart.markers, ...halts, ...ends] };
}

fill("tiles", resultTiles(run.figures));
fill("results", resultCards(run.figures));
fill("calibrations", Object.entries(run.calibrations).map(([model, calibration]) => calibrationCard({ model, calibration })));
startRouting(() => {
  const chart = run.charts.find(({ instrument }) => instrument === current().instrument) ?? run.charts[0];
  if (data?.instrument !== chart.instrument) data = completed(chart);
  const [trade, view] = [chosenOf(trades), viewOf(current(), ...period, book.end) ?? period];
  const note = prose("Prices are samples; `quorum serve RUN` has candles, stops and indicators.");
  fill("workbench",
    h("div.workbench",
      tradingChart({ data, view, period, instruments: book.instruments, trades, note }),
      trade && h("div.beside", { tabindex: 0 }, tradeCard(trade, trades, book, run.evidence)),
    ),
    tradeTables(trades, book, run.unrealised),
  );
  document.querySelector("main").ariaBusy = false;
});
