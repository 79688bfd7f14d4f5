// Names settings as a trader would. Books and commands use their paths, such as `risk.order_pct`.

import * as format from "reports/lib/format.js";

export const PARAMETER = "strategy.with.";
const LABELS = {
  cash: "Starting cash",
  rag: "Check similar trades",
  "risk.order_pct": "Order size, % of equity",
  "risk.max_position_pct": "Largest position, % of equity",
  "risk.max_exposure_pct": "Largest exposure, % of equity",
  "risk.sizing": "Sizing method",
  "risk.collar_last_bps": "Largest distance from last price, bps",
  "risk.collar_mid_bps": "Largest distance from mid price, bps",
  "exits.stop_pct": "Stop-loss, %",
  "exits.take_profit_pct": "Take-profit, %",
  "exits.follow": "Prices that move the stops",
  "exits.trail_atr": "Trailing stop, ATRs",
  "exits.trail_pct": "Trailing stop, %",
  "strategy.mode": "How rule and votes combine",
  "strategy.stop_atr": "Stop-loss, ATRs",
  "strategy.take_profit_atr": "Take-profit, ATRs",
  "strategy.bias_ttl_min": "A vote is valid for, minutes",
  "strategy.hold_exits": "A HOLD vote closes the position",
  "strategy.rule": "Rule",
  "replay.from": "From",
  "replay.to": "Until",
  "consensus.agree": "Votes needed",
  "analysts.models": "Models that vote",
  "analysts.every_min": "Ask models every, minutes",
  "analysts.on_news": "Ask models on news",
  "analysts.mask": "Hide names and dates from models",
  "features.bar_s": "Timeframe",
  "features.ema_fast": "Fast EMA, bars",
  "features.ema_slow": "Slow EMA, bars",
  "features.rsi": "RSI period, bars",
  "features.atr": "ATR period, bars",
  "execution.at": "When a signal is traded",
  "execution.lifetime_s": "A limit entry rests for, seconds",
  "venue.maker_bps": "Maker fee, bps",
  "venue.taker_bps": "Taker fee, bps",
  "venue.spread_bps": "Spread, bps",
  "venue.slippage_bps": "Slippage, bps",
};
const SECTIONS = {
  rag: "Similar trades", consensus: "Voting", analysts: "Questions to models", features: "Indicators", text: "News",
  venue: "Costs and fills", breakers: "Breakers", cash: "Cash",
};
const UNITS = { pct: "%", bps: "bps", atr: "ATRs", min: "minutes", s: "seconds", ms: "ms", hours: "hours", days: "days", usd: "USD" };
const WORDS = { max: "maximum", min: "minimum", ttl: "lifetime", dedupe: "drop repeats for", chars: "characters", kelly: "Kelly" };
const CAPITALS = /^(adx|amd|atr|dca|ema|macd|rsi|sma|vwap)$/;

/** Turn `rsi_reversion` into "RSI reversion". */
export function spelled(name) {
  const text = name.split("_").map((word) => (CAPITALS.test(word) ? word.toUpperCase() : Object.hasOwn(WORDS, word) ? WORDS[word] : word)).join(" ");
  return text.charAt(0).toUpperCase() + text.slice(1);
}

export const sectionLabel = (section) => (Object.hasOwn(SECTIONS, section) ? SECTIONS[section] : spelled(section));
export const ruleLabel = (rule) => (rule.includes(".") ? rule : spelled(rule));

/** Return a setting's value as text. */
export function valueLabel(path, value) {
  if (path === "features.bar_s" && value > 0) return format.timeframe(Number(value), true);
  if (typeof value === "boolean") return value ? "yes" : "no";
  return typeof value === "number" ? format.exact(value) : value ?? "–";
}

function withUnit(name) {
  const [, subject, unit] = name.match(/^(.+)_([a-z]+)$/) ?? [];
  return Object.hasOwn(UNITS, unit) ? `${spelled(subject)}, ${UNITS[unit]}` : spelled(name);
}

function labelOf(path) {
  if (Object.hasOwn(LABELS, path)) return LABELS[path];
  const [section, ...steps] = path.split(".");
  if (path.startsWith(PARAMETER)) return withUnit(steps.slice(1).join("_"));
  if (section === "instruments" && steps.at(-1) === "shortable") return "Allow short positions";
  if (section === "instruments" && steps.at(-1) === "prices") return "Kind of prices";
  if (section === "instruments" && steps.at(-1) === "volume") return "Unit of volume";
  if (section === "breakers" && steps.length === 2) return `${spelled(steps[1])} breaker: ${steps[0].replace(/s$/, "")}`;
  const own = withUnit(steps.join("_") || section);
  const isClear = !steps.length || ["risk", "exits", "strategy", "venue"].includes(section);
  return isClear ? own : `${sectionLabel(section)}: ${own.replace(/^.(?![A-Z])/, (first) => first.toLowerCase())}`;
}

/** Return the label of each path. Those that would be the same, or one of the `taken`, are numbered. */
export function labelsOf(paths, taken = []) {
  const alike = Map.groupBy(new Set(paths), labelOf);
  return new Map([...alike].flatMap(([label, own]) =>
    own.map((path, n) => [path, own.length > 1 || taken.includes(label) ? `${label} (${n + 1})` : label])));
}

/** Show each setting or option that a sentence names by its label. The sentence may be worded in any way. */
export const withLabels = (sentence, labels) => sentence.replace(/[\w-]+(\.[\w-]+)*/g, (word) => labels.get(word) ?? word);
