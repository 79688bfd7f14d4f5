// The chart of a book, on its page and in its report. quorum/reports/pages/chart.py describes the data.
// The URL holds the `instrument`, the view (`from` and `to`, or `span`), the `timeframe`, the layers to `hide`, the
// `scale` and a `trade`.

import { h } from "reports/lib/dom.js";
import * as format from "reports/lib/format.js";
import { adjust, current, go } from "reports/lib/route.js";
import { button, caption, card, empty, prose, select, swatch } from "reports/parts/basics.js";
import { chart, indexAt, points } from "reports/parts/chart.js";

export const SPANS_S = new Map(Object.entries({ hour: 3600, day: 86400, week: 604800, month: 2592000, year: 31536000 }));
const MAX_PATHS = 100; // more would cover the candles
export const LOG_FROM = 4; // ratio of the highest price to the lowest from which a linear scale hides the low ones
const FEW_CANDLES = 20; // a view with fewer is widened when its timeframe is chosen
const STOP_REACH = 0.4; // in ranges of the visible closes; a level further away would squeeze the candles
const MONTH_S = format.secondsOf("1M");
const WEIGHT_STEPS = 150; // more than their pane has pixels, so a smaller change needs no box of its own
const COLOURS = ["c6", "c3", "c4", "c5", "c1", "c7"];
const NEWS = { layer: "news", shape: "diamond", colour: "past", offset: -7 };
const HALT = { layer: "halts", shape: "square", colour: "loss", offset: -31 };
const RESET = { ...HALT, shape: "circle", colour: "hold" };
const action = (letter, colour) => ({ layer: "actions", shape: "circle", letter, colour, offset: -46 });
const MARKS = {
  buy: { layer: "trades", shape: "up", colour: "long", offset: 10, at: "low" },
  sell: { layer: "trades", shape: "down", colour: "short", offset: -10, at: "high" },
  BUY: { layer: "votes", shape: "up", colour: "profit", offset: -19 },
  SELL: { layer: "votes", shape: "down", colour: "loss", offset: -19 },
  NewsPublished: NEWS, TweetPosted: NEWS, BreakerReset: RESET, BookResumed: RESET,
  dividend: action("D", "hold"), split: { ...action("S", "c1"), offset: -62 }, delisting: action("X", "loss"),
};
const BOXES = {
  stop: { layer: "stops", colour: "loss" }, take_profit: { layer: "stops", colour: "profit" },
  limit: { layer: "stops", colour: "price" }, closed: { layer: "sessions", colour: "hold", alpha: 0.15 },
  bullish: { layer: "zones", colour: "profit", alpha: 0.16 }, bearish: { layer: "zones", colour: "loss", alpha: 0.16 },
  neutral: { layer: "zones", colour: "c6", alpha: 0.1 },
};
const LAYERS = {
  trades: ["▲", "long", "Fills"], stops: ["—", "loss", "Stops, targets"], indicators: ["∿", "c6", "Indicators"],
  zones: ["■", "c6", "Zones"], votes: ["▲", "profit", "Votes"], news: ["◆", "past", "News"], halts: ["■", "loss", "Halts"],
  actions: ["●", "hold", "Dividends, splits"], sessions: ["▮", "hold", "Market closed"], equity: ["—", "book", "Equity"],
  hold: ["—", "hold", "Buy and hold"],
};
const markOf = ({ kind }) => MARKS[kind] ?? HALT;

/** Return the view that the URL asks for, in seconds, or null for all. A `span` lies around the time `at`. */
export function viewOf({ from, to, span }, first, at, last) {
  if (from >= 0 && to - from >= 1) return [from, to].map((seconds) => Math.floor(Math.min(seconds, 4e9)));
  const quarter = Math.ceil(Math.min(SPANS_S.get(span) ?? span, 1e9) / 4); // so the chart holds still between steps
  if (!(quarter > 0)) return null;
  const end = Math.min(Math.max(Math.round(at / quarter) + 1, Math.floor(first / quarter) + 4), Math.ceil(last / quarter));
  return [Math.max(0, end - 4) * quarter, end * quarter];
}

/** Return the time of the candle in which a moment lies. A trading day may begin on the evening before its date. */
function candleAt({ candles: { time_s }, ends_s }, time) {
  return (ends_s.length && time >= time_s[0] && time_s[indexAt(ends_s, time - 0.001) + 1]) || time;
}

/** Return when the candle of this time ends. */
export const endOf = ({ candles, ends_s, interval_s }, time) => ends_s[candles.time_s.indexOf(time)] ?? time + interval_s;

/** Build the list of timeframes. The right edge of the view stays where it is. */
function timeframeList({ timeframes, interval_s, view }) {
  const { timeframe, from } = current();
  const isChosen = timeframes.includes(format.secondsOf(timeframe));
  function choose(chosen) {
    const least = FEW_CANDLES * format.secondsOf(chosen);
    const wider = from ? { from: Math.max(0, view[1] - 4 * least), to: view[1] } : { span: null };
    adjust({ timeframe: chosen, ...(view[1] - view[0] < least && wider) });
  }
  const choices = [["", "Auto"], ...timeframes.map((each) => format.timeframe(each))];
  return timeframes.length > 1 && select("Timeframe", choices, isChosen ? format.timeframe(interval_s) : "", choose);
}

/** Build the card. `onpick(time, item)` receives the clicks that choose no trade. `period` is all that there is. */
export function tradingChart({ data, period, instruments, trades, cursor, onpick, note }) {
  const { from, span = "all", hide = "", scale, trade } = current();
  const { instrument, interval_s, view, candles, markers, boxes, lines, equity, crowded } = data;
  const hidden = hide.split(".").filter(Boolean);
  const closes = candles.close.filter((_, i) => view[0] <= candles.time_s[i] && candles.time_s[i] < view[1]);
  const isLog = Math.min(...closes) > 0 && (scale ? scale === "log" : Math.max(...closes) > LOG_FROM * Math.min(...closes));
  const own = trades.filter((each) => each.instrument === instrument);
  const toggle = (label, isOn, changes) => button(label, () => adjust(changes), { "aria-pressed": String(isOn) });
  const spans = [...SPANS_S].filter(([, seconds]) => seconds >= 5 * data.bar_s && seconds < period[1] - period[0]);
  const zoom = (label, key, sign) =>
    button(sign, () => document.querySelector("time-chart.tall")?.move(key), { "aria-label": label });
  const title = [
    "Chart",
    instruments.length > 1 && select("Instrument", instruments, instrument, (id) => adjust({ instrument: id, trade: null })),
    h("div.segments", { role: "group", "aria-label": "Period" }, [...spans, ["all"]].map(([to]) =>
      toggle(format.words(to), !from && to === span, { span: to, from: null, to: null }))),
    timeframeList(data),
    h("div.segments",
      zoom("Zoom out", "-", "−"), zoom("Zoom in", "+", "+"), toggle("Log", isLog, { scale: isLog ? "linear" : "log" })),
  ];
  if (!equity.time_s.length) return card(title, empty("There are no prices in this period."));
  const present = new Set([
    ...markers.map((each) => markOf(each).layer), ...boxes.map(({ kind }) => BOXES[kind].layer),
    lines.length && "indicators", "equity", equity.buy_and_hold.length && "hold",
  ]);
  const layer = ([id, [symbol, colour, text]]) => present.has(id) && toggle(
    [swatch(symbol, colour), text],
    !hidden.includes(id), { hide: (hidden.includes(id) ? hidden.filter((x) => x !== id) : [...hidden, id]).join(".") },
  );
  const pick = (time, item) => {
    const found = item?.order && own.findLast(({ orders }) => orders.includes(item.order));
    return found ? go({ trade: found.id, "trades-page": null }) : onpick?.(time, item);
  };
  const shown = { view, isLog, shows: (id) => !hidden.includes(id), trades: own, chosen: Number(trade) };
  return card(title,
    chart({
      label: `Chart of ${instrument}. Arrow keys move it, plus and minus zoom. The table of trades has its figures.`,
      data, variant: String([view, isLog, hide, trade, own.length]), plot: () => plot(data, shown),
      step: interval_s % MONTH_S ? interval_s : interval_s - 3 * 86400, // shorter than any month
      view, cursor: cursor && candleAt(data, cursor), onpick: pick, onview: ([from, to]) => adjust({ from, to, span: null }),
    }),
    h("div.legend", { role: "group", "aria-label": "Layers" }, Object.entries(LAYERS).map(layer)),
    caption(
      "Drag to move, scroll to zoom, click a mark for its reasons. ",
      crowded.length > 0 && h("b", `Zoom in to see ${crowded.map(short).join(", ")}. `),
      data.shares.splits.length > 0 && "Prices and built-in indicators are adjusted for splits. ",
      prose(data.notes.join(" ")), " ", note,
    ),
  );
}

const short = (name) => name.replace(/ [\d.]+(?= |$)/g, "");
const initials = (name) => name.replace("Fair value gap", "FVG").replace("Order block", "OB");

function plot(data, shown) {
  const panes = Map.groupBy(shown.shows("indicators") ? data.lines : [], ({ pane }) => pane);
  const times = data.candles.time_s;
  const drawn = (lines = []) => lines.flatMap(({ name, values, low, high }, n) => {
    const colour = COLOURS[n % COLOURS.length];
    const range = (time, i) => (low[i] == null ? { time } : { time, low: low[i], open: low[i], high: high[i], close: high[i] });
    const line = { kind: name === "histogram" ? "columns" : "thin", colour, name, points: points(times, values) };
    return lines.length === 1 && lines[0].pane ? [line, { kind: "ranges", colour, points: low.length ? times.map(range) : [] }] : line;
  });
  const indicator = ([title, lines]) => title && {
    title, height: 2, format: format.figure, series: drawn(lines), includes: lines[0].guides,
    boxes: lines[0].guides.map((top) => ({ top, bottom: top, colour: "hold", isPath: true })),
  };
  return [
    pricePane(data, shown, drawn(panes.get(""))), ...[...panes].map(indicator),
    data.weights?.held.length && weightsPane(data), ...(shown.shows("equity") ? equityPanes(data, shown) : []),
  ].filter(Boolean);
}

function pricePane(data, shown, overlays) {
  const { instrument, interval_s, candles, markers, boxes, shares } = data;
  const { time_s, open, high, low, close, volume } = candles;
  const { view, isLog, shows, trades, chosen } = shown;
  const rowAt = (time) => Math.max(0, indexAt(time_s, time));
  const marks = markers.map(({ time_s: time, kind, event, seq, order, sentence, count }) => {
    const { layer, shape, colour, offset, letter, at } = markOf({ kind });
    const price = at && (candles[at][rowAt(time)] ?? close[rowAt(time)]);
    const text = sentence + (sentence && count > 1 ? ` (and ${count - 1} more)` : "");
    return { layer, shape, colour, offset, letter, time, price, text, event, seq, order };
  });
  const areas = boxes.map(({ kind, name, start_s: from, end_s: to, top, bottom }) => {
    const isOrder = BOXES[kind].layer === "stops";
    const prices = () => (isOrder ? `at ${format.price(top)}` : `${short(name)}, ${format.price(bottom)} to ${format.price(top)}`);
    return {
      ...BOXES[kind], from: name || time_s[rowAt(from)] >= from ? from : time_s[rowAt(from) + 1] ?? Infinity, to, top, bottom,
      text: name && (() => `${format.words(kind)}${isOrder ? " " : ": "}${prices()}`), ...(isOrder ? { event: name, label: `${kind} ${format.price(top)}` } : { label: initials(short(name)) }),
    };
  });
  const filledAt = new Map(markers.map(({ order, time_s }) => [order, time_s])); // a stop fills as its bar ends
  const inView = trades.filter(({ opened, closed }) => opened < view[1] && (closed ?? Infinity) >= view[0]);
  const paths = inView.filter(({ id }) => id === chosen || inView.length <= MAX_PATHS).flatMap((trade) => {
    const since = shares.splits.filter(([at]) => at / format.NS_PER_S < (trade.closed ?? Infinity));
    const factor = since.reduce((all, [, ratio]) => all * ratio, 1) / shares.unit;
    const [from, to] = [candleAt(data, trade.opened), trade.closed && (filledAt.get(trade.orders.at(-1)) ?? candleAt(data, trade.closed))];
    const isWhole = to && from >= time_s[0] && to < time_s.at(-1) + interval_s;
    const path = { top: trade.entry * factor, bottom: trade.exit * factor, colour: "ink", alpha: 0.7, isPath: true };
    return [trade.id === chosen && { colour: "book", alpha: 0.08 }, isWhole && path]
      .filter(Boolean).map((each) => ({ ...each, layer: "trades", from, to }));
  });
  const picked = inView.find(({ id }) => id === chosen);
  const isPicked = ({ event, from, to }) => event && from < (picked.closed ?? Infinity) && (to ?? Infinity) > picked.opened;
  const visible = close.filter((_, i) => view[0] <= time_s[i] && time_s[i] < view[1]);
  const [lowest, highest] = [Math.min(...visible), Math.max(...visible)];
  const reach = STOP_REACH * (highest - lowest);
  const isNear = (level) => lowest - reach <= level && level <= highest + reach;
  const read = (time) => {
    const i = rowAt(time);
    const tone = close[i] < open[i] ? "loss" : "profit";
    const prices = Object.entries({ O: open, H: high, L: low, C: close }).map(([key, x]) => [key, format.price(x[i]), tone]);
    return [...prices, ["Volume", format.compact(volume[i]), "soft"]];
  };
  const bar = (time, i) => ({ time, open: open[i], high: high[i], low: low[i], close: close[i] });
  const series = open.length
    ? [{ kind: "candles", points: time_s.map(bar) }, ...overlays]
    : [{ kind: "thin", colour: "price", name: "", points: points(time_s, close) }];
  if (volume.some(Boolean)) series.push({ kind: "volume", colour: "hold", points: points(time_s, volume) });
  return {
    title: `${instrument} · ${format.timeframe(interval_s)}`, height: open.length ? 10 : 6, format: format.price, isLog, series,
    read: open.length ? read : null, includes: picked && shows("stops") ? areas.filter(isPicked).map(({ top }) => top).filter(isNear) : [],
    marks: marks.filter(({ layer }) => shows(layer)), boxes: [...paths, ...areas].filter(({ layer }) => shows(layer)),
  };
}

/** Return the colour of the `n`th weight. The sum of the smaller ones is grey. */
export const weightColour = (name, n) => (name.includes("@") ? `c${n}` : "hold");

/** Stack the long weights above zero, and the short ones below it. */
export function weightsPane({ weights: { time_s, held }, equity }) {
  const colour = (n) => weightColour(held[n][0], n);
  const [boxes, stacks] = [[], [0, 1].map(() => new Float64Array(time_s.length))];
  const step = Math.max(...held.map(([, weights]) => Math.max(...weights.map(Math.abs)))) / WEIGHT_STEPS;
  held.forEach(([text, weights], n) => {
    let box = null;
    weights.forEach((weight, i) => {
      const [stack, to] = [stacks[+(weight < 0)], time_s[i + 1] && time_s[i + 1] - 1];
      const [top, bottom] = [Math.max(weight, 0), Math.min(weight, 0)].map((edge) => step * Math.round((stack[i] + edge) / step));
      stack[i] += weight;
      if (!weight) box = null;
      else if (top === box?.top && bottom === box.bottom) box.to = to;
      else boxes.push((box = { from: time_s[i], to, top, bottom, colour: colour(n), alpha: 0.7, text }));
    });
  });
  const read = (time) => held.flatMap(([name, { [indexAt(time_s, time)]: weight }], n) =>
    (weight ? [[name.split("/")[0], format.share(weight), colour(n)]] : []));
  return {
    title: "Held weights", height: 3, format: format.share, boxes, read,
    includes: boxes.reduce(([lo, hi], { top, bottom }) => [Math.min(lo, bottom), Math.max(hi, top)], [0, 0]),
    series: [{ kind: "unseen", points: equity.time_s.map((time) => ({ time, value: 0 })) }],
  };
}

/** Buy and hold starts level with the book at the left edge, so that the two compare in any view. */
function equityPanes({ candles, equity: { time_s, equity, drawdown_pct, deepest_pct, buy_and_hold } }, { view, isLog, shows }) {
  const before = indexAt(time_s, view[0] - 1);
  const held = buy_and_hold.map((value) => value * (equity[before] / buy_and_hold[before] || 1));
  const series = [{ kind: "line", colour: "book", name: "", points: points(time_s, equity) }];
  const name = before < 0 ? "Buy and hold" : "Buy and hold from the left edge";
  if (shows("hold") && held.length) series.push({ kind: "thin", colour: "hold", name, points: points(time_s, held) });
  const falls = { kind: "depth", colour: "loss", points: points(time_s, deepest_pct.map((x) => -x)) };
  const read = (time) => {
    const [last, deepest] = [drawdown_pct, deepest_pct].map((each) => format.percent(each[indexAt(time_s, time)]));
    return [["", last, "loss"], ...(last === deepest ? [] : [["deepest in this candle", deepest, "soft"]])];
  };
  return [
    { title: "Equity", height: candles.open.length ? 2.5 : 5, format: format.figure, isLog: isLog && Math.min(...equity, ...held) > 0, series },
    { title: "Drawdown", height: 1.5, format: (x) => format.percent(-x), includes: [-0.1, 0], series: [falls], read },
  ];
}
