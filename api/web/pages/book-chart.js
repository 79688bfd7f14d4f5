// The chart of a book: candles with fills, stops and breakers, then equity and drawdown.

import { bookPath, isLive, recent } from "../lib/api.js";
import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import { adjust, go } from "../lib/route.js";
import { button, caption, card, caveats, empty, legend, select } from "../parts/basics.js";
import { chart, points } from "../parts/chart.js";
import { moveTo } from "./book-slider.js";

const SPANS_S = new Map([["hour", 3600], ["day", 86400], ["week", 7 * 86400], ["month", 30 * 86400]]);
const LIVE_MAX_AGE_MS = 2000;
const MAX_MARKERS = 250; // more would cover the candles
const LEVEL_COLOURS = { stop: "loss", target: "profit" };
const MARKERS = {
  buy: { shape: "arrowUp", position: "belowBar", colour: "long" },
  sell: { shape: "arrowDown", position: "aboveBar", colour: "short" },
  BreakerReset: { shape: "circle", position: "aboveBar", colour: "profit" },
  BookResumed: { shape: "circle", position: "aboveBar", colour: "profit" },
};
const HALT = { shape: "square", position: "aboveBar", colour: "loss" };

export async function chartCard({ book, instrument, span = "all" }, moment, isPast) {
  const wanted = { instrument, candles: SPANS_S.has(span) ? 200 : 370, ...period(SPANS_S.get(span), moment) };
  const data = await recent(bookPath(book, "chart"), wanted, isLive(book) ? LIVE_MAX_AGE_MS : undefined);
  const instruments = moment.state.instruments.map((each) => each.instrument);
  const zoom = (to) => button(format.words(to), () => adjust({ span: to }), { "aria-pressed": String(to === span) });
  const title = [
    "Price, equity, drawdown",
    instruments.length > 1 && select("Instrument", instruments, data.instrument, (id) => adjust({ instrument: id })),
    h("div.segments", { role: "group", "aria-label": "Period" }, [...SPANS_S.keys(), "all"].map(zoom)),
  ];
  if (!data.candles.time_s.length) return card(title, empty("There are no prices in this period."));
  const cursor = (Math.ceil(moment.state.at / format.NS_PER_S / data.interval_s) - 1) * data.interval_s;
  const onpick = (time, id) => (id ? go({ why: id }) : moveTo(time + data.interval_s));
  const hidden = [data.markers.length > MAX_MARKERS && "fills", !data.levels && "stops and targets"].filter(Boolean);
  const label = `Chart of ${data.instrument}, equity and drawdown. The log below lists the same events.`;
  return card(title,
    legend(
      ["▲", "long", "Buy"], ["▼", "short", "Sell"], ["—", "loss", "Stop"], ["—", "profit", "Target"],
      ["—", "book", "Limit"], ["■", "loss", "Breaker or halt"], ["●", "profit", "Reset"],
    ),
    hidden.length > 0 && caveats(`This period has too many ${hidden.join(", ")} to draw. Choose a shorter one.`),
    chart({ label, data, plot, onpick, cursor: isPast ? cursor : null, tall: true }),
    caption(
      "Click a marker to see why, or anywhere else to go there. ",
      data.markers.some((marker) => marker.count > 1) && "A marker opens the first event of its kind in its candle.",
    ),
  );
}

/** Return a period around the moment. It moves in quarters of its length, so the chart holds still between steps. */
function period(spanS, { state, first_at, last_at }) {
  if (!spanS) return {};
  const quarter = (spanS / 4) * format.NS_PER_S;
  const ahead = Math.max(Math.round(state.at / quarter) + 1, Math.floor(first_at / quarter) + 4);
  const end = BigInt(Math.min(ahead, Math.ceil(last_at / quarter)));
  return { start: end > 4n ? (end - 4n) * BigInt(quarter) : 0, end: end * BigInt(quarter) };
}

function plot({ instrument, interval_s, candles, markers, levels, equity }) {
  const { time_s, open, high, low, close } = candles;
  const shown = markers.length > MAX_MARKERS ? markers.filter(({ kind }) => !["buy", "sell"].includes(kind)) : markers;
  const prices = {
    kind: "candles",
    colour: "hold",
    points: time_s.map((time, i) => ({ time, open: open[i], high: high[i], low: low[i], close: close[i] })),
    markers: shown.map((each) => ({ time: each.time_s, id: each.event, ...(MARKERS[each.kind] ?? HALT) })),
    levels: levels?.map(({ order, role, price, start_s, end_s }) => ({
      id: order, from: start_s, to: end_s ?? time_s.at(-1), price: Number(price), colour: LEVEL_COLOURS[role] ?? "book",
    })),
  };
  const curve = { kind: "line", colour: "book", points: points(equity.time_s, equity.equity) };
  const falls = { kind: "depth", colour: "loss", points: points(equity.time_s, equity.drawdown_pct.map((x) => -x)) };
  return [
    { title: `${instrument} · ${format.duration(interval_s)}`, height: 7, format: format.price, series: [prices] },
    { title: "Equity", height: 2.5, format: format.fixed, series: [curve] },
    { title: "Drawdown from the highest mark", height: 2, format: format.percent, series: [falls] },
  ];
}
