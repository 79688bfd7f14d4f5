// Fetches what the chart and the trades of a book show.

import { h } from "reports/lib/dom.js";
import * as format from "reports/lib/format.js";
import { go, refresh } from "reports/lib/route.js";
import { alarm, card } from "reports/parts/basics.js";
import { chosenOf, instrumentsTable, readTrades, tradeCard, tradesTable } from "reports/parts/trades.js";
import { endOf, tradingChart, viewOf } from "reports/parts/trading-chart.js";
import { bookPath, isLive, recent } from "../lib/api.js";
import { moveTo } from "./book-slider.js";

const LIVE_MAX_AGE_MS = 2000;
const PATIENCE_MS = 150;
const CANDLES = 500;
const MAX_CANDLES = 1500; // to which a chosen timeframe can be zoomed out
const MAX_ORDERS = 4; // of a trade's entries, and of its exits, that are explained
const started = new Map();

/**
 * Return whether the server has done slow work that it only does once. If it takes long, the page goes on without it,
 * and is drawn again afterwards. A failure counts as done: the request that follows reports it.
 */
function isReady(key, work) {
  if (!started.has(key)) {
    const done = work().catch(() => {}).then(() => Boolean(started.set(key, true)));
    const soon = Promise.race([done, new Promise((resolve) => setTimeout(resolve, PATIENCE_MS, false))]);
    started.set(key, soon);
    soon.then((isDone) => isDone || done.then(refresh));
  }
  return started.get(key);
}

const pending = (text) => h("b", { "aria-busy": "true" }, text);

/** Return the cards of the chart, the chosen trade and the tables, and the instrument that is shown. */
export async function tradingCards(route, { state, first_at, last_at }, isPast) {
  const read = (what, parameters, maxAgeMs) =>
    recent(bookPath(route.book, what), parameters, isLive(route.book) ? LIVE_MAX_AGE_MS : maxAgeMs);
  const [first, at, last] = [first_at, state.at, last_at].map((ns) => ns / format.NS_PER_S);
  const [start, end] = viewOf(route, first, at, last)?.map((seconds) => BigInt(seconds) * BigInt(format.NS_PER_S)) ?? [];
  // The page of a live book has its kill switch, so it neither waits long for the trades nor fails with them.
  const hasTrades = !isLive(route.book) || await isReady(`trades ${route.book}`, () => read("round-trips"));
  const [listed, newest] = await Promise.all([
    hasTrades ? read("round-trips", {}, Infinity).catch(({ message }) => ({ instead: alarm(message) })) : { instead: pending("Reading…") },
    isPast ? read("state") : { state },
  ]);
  const trades = (listed.trades ??= readTrades(listed.csv ?? ""));
  const trade = chosenOf(trades);
  const orders = trade ? [...trade.entries.slice(0, MAX_ORDERS), ...trade.exits.slice(-MAX_ORDERS)] : [];
  const interval_s = format.secondsOf(route.timeframe) || null;
  const stride = (interval_s * CANDLES) / 4; // so the chart holds still between steps of the slider
  const focus = interval_s && (trade?.opened ?? (isPast ? Math.round(at / stride) * stride : null));
  const wanted = {
    instrument: route.instrument, start: end && start + 1n, end, margins: true, interval_s,
    candles: interval_s && route.from ? MAX_CANDLES : CANDLES, focus: focus && BigInt(Math.round(focus)) * BigInt(format.NS_PER_S),
  };
  // The first indicators occupy the server for a second or so. The candles go before them.
  if (!started.has(`indicators ${route.book}`)) await read("chart", { ...wanted, indicators: false });
  const indicators = await isReady(`indicators ${route.book}`, () => read("chart", { ...wanted, indicators: true }));
  const [data, ...chains] = await Promise.all([
    read("chart", { ...wanted, indicators }),
    ...orders.map((event) => read("why", { event }).catch(() => ({ causes: [], effects: [] }))),
  ]);
  const instruments = state.instruments.map((each) => each.instrument);
  const { currency, equity, pnl } = state;
  const book = {
    instruments, currency, cash: +(equity - pnl).toFixed(8), bar_s: data.bar_s, end: last, isLive: isLive(route.book),
    profit: Number(newest.state.pnl), hasCurrencies: Object.keys(newest.state.balances ?? {}).length > 1,
    unrealised: Object.fromEntries(newest.state.instruments.map((each) => [each.instrument, each.unrealised_pnl])),
  };
  return {
    instrument: data.instrument,
    chart: tradingChart({
      data, instruments, trades, period: [first, last], cursor: isPast ? at - 0.001 : null,
      note: !indicators && pending("Computing the indicators…"),
      onpick: (time, item) => (item?.event ? go({ why: item.event, entry: item.seq }) : moveTo(endOf(data, time), true)),
    }),
    trade: trade && tradeCard(trade, trades, book, chains.flatMap(({ causes, effects }) => [...causes, ...effects]), data),
    tables: () => // built last, so that they show what has been typed meanwhile
      (listed.instead ? card("Trades", listed.instead) : [tradesTable(trades, book), instrumentsTable(trades, book)]),
  };
}
