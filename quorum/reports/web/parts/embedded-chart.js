// Does for a report what the server does for a page: merges the candles in the file into those of one view.

import * as format from "reports/lib/format.js";
import { indexAt } from "reports/parts/chart.js";

const CANDLES = 500;
const [WEEK_S, FIRST_MONDAY_S] = [604800, 345600];
const INTERVALS_S = [60, 300, 900, 1800, 3600, 7200, 14400, 43200, 86400, WEEK_S, 4 * WEEK_S];

/** Return the data that `tradingChart` draws of one of `run.charts`. It has a view's width more on each side. */
export function embeddedChart(run, chart, trades, [from, to]) {
  const { instrument, bar_s } = chart;
  const needed = (to - from) / CANDLES;
  const interval_s = [bar_s, ...INTERVALS_S].find((each) => each % bar_s === 0 && each >= needed) ?? Math.ceil(needed / bar_s) * bar_s;
  const origin = interval_s % WEEK_S ? 0 : FIRST_MONDAY_S;
  const startOf = (time) => Math.floor((time - origin) / interval_s) * interval_s + origin;
  const [lo, hi] = [startOf(2 * from - to), startOf(2 * to - from) + interval_s];
  const splits = chart.shares.splits.filter(([at]) => at / format.NS_PER_S < to);
  const shares = { ...chart.shares, unit: splits.reduce((all, [, ratio]) => all * ratio, 1) };
  const candles = merged(chart.candles, startOf, lo, hi, chart.shares.unit / shares.unit);
  const own = (byKey, key) => (Object.hasOwn(byKey, key) ? byKey[key] : []);
  const isNear = (time) => lo <= time && time < hi;
  const ofInstrument = trades.filter((trade) => trade.instrument === instrument);
  const fills = own(run.fills, instrument).filter(([time]) => isNear(time - 1)).map(fillMarker(ofInstrument));
  const all = [...chart.markers, ...own(run.halts, run.name), ...own(run.halts, instrument), ...fills];
  const alike = Map.groupBy(all.filter(({ time_s }) => isNear(time_s)), ({ time_s, kind }) => startOf(time_s) + kind);
  const markers = [...alike.values()].map(([first, ...others]) =>
    ({ ...first, ...first.details?.(), time_s: startOf(first.time_s), count: others.length + 1 }));
  const times = candles.time_s.length ? candles.time_s : [...new Set(run.equity[1].time_s.filter(isNear).map(startOf))];
  const view = [startOf(from), startOf(to - 1) + interval_s];
  return { ...chart, interval_s, view, shares, candles, markers, equity: equityAt(times, interval_s, run.equity) };
}

/** Merge the candles from `lo` to `hi`. `factor` restates their prices in the shares that existed at the end of the view. */
function merged({ time_s, open, high, low, close, volume }, startOf, lo, hi, factor) {
  const out = { time_s: [], open: [], high: [], low: [], close: [], volume: [] };
  for (let i = indexAt(time_s, lo - 1) + 1, n = -1; time_s[i] < hi; i++) {
    if (startOf(time_s[i]) !== out.time_s[n]) {
      n = out.time_s.push(startOf(time_s[i])) - 1;
      [out.open[n], out.high[n], out.low[n], out.volume[n]] = [open[i], high[i], low[i], 0];
    }
    [out.high[n], out.low[n]] = [Math.max(out.high[n], high[i]), Math.min(out.low[n], low[i])];
    [out.close[n], out.volume[n]] = [close[i], out.volume[n] + volume[i]];
  }
  for (const name of ["open", "high", "low", "close"]) out[name] = out[name].map((price) => price * factor);
  return { ...out, volume: out.volume.map((each) => each / factor) };
}

/** Return a function that makes a marker of a fill. Its `details` are only worked out if it is drawn. */
function fillMarker(trades) {
  const opened = trades.map((trade) => trade.opened);
  return ([time, quantity, price]) => {
    const kind = quantity > 0 ? "buy" : "sell";
    const details = () => {
      const trade = trades[indexAt(opened, time)];
      const order = (trade?.side === "long") === (kind === "buy") ? trade?.entries[0] : trade?.exits.at(-1);
      return { order, sentence: `${format.words(kind)} ${format.figure(Math.abs(quantity))} at ${format.price(price)}${trade ? `, trade #${trade.id}` : ""}` };
    };
    return { time_s: time - 1, kind, details }; // what a bar's close causes belongs to that bar
  };
}

/** Return the last equity that is known by the end of each candle. */
function equityAt(times, interval_s, [step_s, { time_s, ...columns }]) {
  const rows = times.map((time) => Math.max(0, indexAt(time_s, time + interval_s - step_s)));
  const firsts = times.map((time, n) => Math.min(rows[n], indexAt(time_s, time - step_s) + 1));
  const taken = Object.entries(columns).map(([name, values]) => [name, rows.map((row) => values[row])]);
  const deepest_pct = rows.map((row, n) => Math.max(...columns.deepest_pct.slice(firsts[n], row + 1)));
  return { ...Object.fromEntries(taken), time_s: times, deepest_pct };
}
