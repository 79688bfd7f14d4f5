// The small pieces that all pages are made of.

import { h, memo } from "reports/lib/dom.js";
import * as format from "reports/lib/format.js";

/** Mark text from outside, so that a right-to-left name cannot reorder the figures next to it. */
export const name = (text) => h("bdi", text);
export const badge = (text, tone) => h("span.badge", { class: tone }, text);
/** Say what is at stake, from a book's health or `moneyOf`. Each kind has its own words, sign and frame. */
export const moneyBadge = ({ money, money_text }) => h("span.badge.money", { class: money }, money_text);
export const empty = (...text) => h("p.empty", text);
/** Show an error. It gets a capital only if it begins with a plain word, and not with a file name, a path or a setting. */
export const alarm = (...text) => h("p.alarm", { role: "alert", class: /^[a-z]+,? /.test(text.flat()[0]) && "worded" }, text);
export const caption = (...text) => h("p.caption", text);
export const time = (ns) => h("time", format.time(ns));
export const side = (word) => h("span.side", { class: word.toLowerCase() }, word.toUpperCase());
export const button = (label, onclick, options) => h("button", { type: "button", onclick, ...options }, label);
export const field = (label, control) => h("label.field", h("span", label), control);
export const folded = (summary, ...content) => h("details", h("summary", summary), content);
export const quote = (text, ...source) =>
  h("blockquote", h("p", { dir: "auto" }, text), source.length > 0 && h("footer", source));

export function gain(value, formatted = format.signed) {
  return h("span.gain", { class: (value > 0 && "up") || (value < 0 && "down") }, formatted(value));
}

export function heading(title, subtitle, ...controls) {
  return h("div.heading",
    h("div", h("h1", { tabindex: -1 }, title), h("p.soft", subtitle)),
    h("div.controls", controls),
  );
}

/** Build a card. `title` is a string, or a list of the string and the controls next to it. */
export function card(title, ...content) {
  const [text, ...controls] = [title].flat();
  return h("section.card", { key: text, "aria-label": text },
    h("div.bar", h("h2", text), h("div.controls", controls)),
    content,
  );
}

/** Build cards again only when one of their `inputs` has changed, and lay them out only near the viewport. */
export const part = (key, inputs, build) => memo(h("div.part", { key }), inputs, build);

export const tiles = (...content) => h("dl.tiles", content);

export function tile(label, value, ...below) {
  return h("div.tile", { key: label }, h("dt", label), h("dd.value", value), h("dd.below", below));
}

/** Build a bar that shows how much of a limit is used, and turns red at three quarters. */
export function gauge(label, used, limit) {
  return h("progress", { "aria-label": label, max: limit, value: used, class: used >= 0.75 * limit && "near" });
}

/** Build a list of labelled values, without those that are missing. */
export function facts(values) {
  const given = Object.entries(values).filter(([, value]) => value != null && value !== false && value !== "");
  return given.length > 0 && h("dl.facts", given.map(([label, value]) => h("div", h("dt", label), h("dd", value))));
}

/** The folder of the run that the page shows, if a command in the server's workspace finds it by that name. */
export const shownRun = { folder: null };

function withFolder(command) {
  const { folder } = shownRun;
  if (!folder || !command.startsWith("quorum ")) return command;
  const quoted = /^[\p{L}\p{N}_./-]+$/u.test(folder) ? folder : `'${folder.replaceAll("'", "'\\''")}'`;
  return command.replace(/(?<= |\.\/)RUN(?= |$)/, () => quoted);
}

/** Return a sentence with what it has in backticks as code. A command names the run that is shown. */
export const prose = (text) => text.split(/`([^`]+)`/).map((piece, n) => (n % 2 ? h("code", withFolder(piece)) : piece));

/** Return what sentences share that differ only in numbers, instruments or votes. */
export const gist = (text) => text.replace(/\S+@\S+|\d[\d.,]*|BUY|SELL|HOLD/g, "");

/** Show what could make the figures nearby misleading. Those with the same gist are folded. */
export function caveats(...sentences) {
  const given = [...new Set(sentences.flat())].filter(Boolean);
  const groups = [...Map.groupBy(given, gist).values()];
  return given.length > 0 && h("ul.caveats", groups.map(([first, ...alike]) => h("li", prose(first),
    alike.length > 0 && folded(`${alike.length} more like this`, alike.map((text) => h("p", prose(text)))))));
}

/** Build a table. `columns` maps each heading to a function from a row to its cell. */
export function table(label, rows, columns) {
  const [[, first], ...others] = Object.entries(columns);
  const line = (row) => h("tr", { key: row.id },
    h("th", { scope: "row" }, first(row)), others.map(([title, cell]) => h("td", { "data-label": title }, cell(row))));
  return h("div.scroll", { tabindex: 0, role: "group", "aria-label": label },
    h("table",
      h("thead", h("tr", Object.keys(columns).map((title) => h("th", { scope: "col" }, title)))),
      h("tbody", rows.map(line)),
    ),
  );
}

/** Give each cell of a template's tables its heading, which a phone shows above it if the table is wide. */
export function labelCells() {
  for (const cell of document.querySelectorAll(".scroll tbody td")) {
    cell.dataset.label ??= cell.closest("table").tHead?.rows[0].cells[cell.cellIndex]?.textContent ?? "";
  }
}

/** Build a labelled drop-down list. A choice is a value, or a pair of a value and its text. */
export function select(label, choices, chosen, onchoose) {
  const pairs = choices.map((choice) => (Array.isArray(choice) ? choice : [choice, choice]));
  const list = h("select", { "aria-label": label, ".value": chosen ?? "", onchange: ({ target }) => onchoose(target.value) });
  const options = () => pairs.map(([value, text]) => h("option", { key: value, ".value": value }, text));
  return field(label, memo(list, [JSON.stringify(pairs)], options));
}

export const swatch = (symbol, colour) =>
  h("i", { "data-symbol": symbol, ".style": `color: var(--${colour})`, "aria-hidden": "true" });

/** Build a chart's legend from triples of a symbol, a colour of the theme and a text. */
export function legend(...entries) {
  return h("ul.legend", entries.map(([symbol, colour, text]) => h("li", swatch(symbol, colour), text)));
}
