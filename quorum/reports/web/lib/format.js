// Formats numbers and times as the report does. Times arrive in nanoseconds and are shown in UTC.

export const NS_PER_S = 1e9;
const MISSING = "–";
const THIN = "\u202f";

/** Return a function that formats numbers. Intl is slow to set each one up, and a page needs few of them. */
function lazily(options) {
  let format;
  return (value) => (format ??= new Intl.NumberFormat("en-US", options)).format(value);
}

/** Return a formatter. It takes decimal strings as they are, so money never passes through a float. */
function formatter(minimumFractionDigits, maximumFractionDigits, { signDisplay = "negative", unit = "" } = {}) {
  const format = lazily({ minimumFractionDigits, maximumFractionDigits, signDisplay });
  return (value) => (value == null ? MISSING : format(value).replace("-", "−") + unit);
}

export const count = formatter(0, 0);
export const exact = formatter(0, 12);
export const fixed = formatter(2, 2);
export const signed = formatter(2, 2, { signDisplay: "exceptZero" });
export const percent = formatter(2, 2, { unit: `${THIN}%` });
const shortPercent = formatter(1, 1, { unit: `${THIN}%` });
export const signedPercent = formatter(2, 2, { signDisplay: "exceptZero", unit: `${THIN}%` });
export const share = (value) => shortPercent(value == null ? null : 100 * value);

const [large, medium, small, tiny] = [3, 4, 5, 10].map((decimals) => formatter(2, decimals));

export function price(value) {
  if (Math.abs(value) >= 1000) return fixed(value);
  if (Math.abs(value) >= 10) return Math.abs(value) >= 100 ? large(value) : medium(value);
  return Math.abs(value) >= 0.1 ? small(value) : tiny(value);
}

const digits = lazily({ maximumSignificantDigits: 5, maximumFractionDigits: 0, roundingPriority: "morePrecision" });

/** Format a number of any size with five digits, or as a whole one. */
export const figure = (value) => (value == null ? MISSING : digits(+value.toFixed(12) || 0).replace("-", "−"));
export const compact = lazily({ notation: "compact", maximumSignificantDigits: 3 });
export const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

export function time(ns) {
  return ns ? new Date(Math.round(ns / 1e6)).toISOString().slice(0, 19).replace("T", " ") : MISSING;
}

/** Return the date of an ISO time. Midnight belongs to the day that it ends, as on a chart. */
export const day = (iso) => time((Date.parse(iso) - 1) * 1e6).slice(0, 10);

/** Return a duration in its two largest units, such as "3 d 8 h". */
export function duration(seconds) {
  if (seconds == null) return MISSING;
  const whole = Math.max(0, Math.round(seconds));
  const parts = [[whole / 86400, "d"], [(whole / 3600) % 24, "h"], [(whole / 60) % 60, "min"], [whole % 60, "s"]];
  const shown = parts.slice(parts.findIndex(([size]) => size >= 1)).slice(0, 2);
  return shown.flatMap(([size, unit], i) => (i && size < 1 ? [] : Math.floor(size) + THIN + unit)).join(" ");
}

const TIMEFRAME_UNITS = [[2629746, "M", "month"], [604800, "W", "week"], [86400, "D", "day"], [3600, "h", "hour"], [60, "m", "minute"], [1, "s", "second"]];

/** Return a bar length as traders write it, such as "4h" or "1D", or in full, such as "4 hours". */
export function timeframe(seconds, inFull = false) {
  const [size, letter, noun] = TIMEFRAME_UNITS.find(([each]) => seconds % each === 0) ?? TIMEFRAME_UNITS.at(-1);
  return inFull ? plural(seconds / size, noun) : seconds / size + letter;
}

/** Return the seconds of a timeframe such as "4h", or 0 for any other text. */
export function secondsOf(text = "") {
  const unit = TIMEFRAME_UNITS.find(([, letter]) => text.endsWith(letter));
  return unit && /^\d+.$/.test(text) ? Math.min(parseInt(text) * unit[0], 1e9) : 0;
}

/** Turn `OrderFilled` or `flash_move` into "Order filled" or "Flash move". */
export function words(name) {
  const lower = name.replace(/(?<=[a-z])(?=[A-Z])|_/g, " ").toLowerCase();
  return lower.charAt(0).toUpperCase() + lower.slice(1);
}
