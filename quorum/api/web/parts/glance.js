// A book at a glance: its status, its figures, what is wrong with it, and the buttons that stop it.

import { h } from "reports/lib/dom.js";
import * as format from "reports/lib/format.js";
import { current, url } from "reports/lib/route.js";
import { alarm, badge, gain, gauge, name, prose, select, tile, tiles } from "reports/parts/basics.js";
import { whyLink } from "reports/parts/events.js";
import { bookName, folderOf, isLive, results } from "../lib/api.js";
import { commandButton } from "./command.js";
import { moneyOf, server } from "./frame.js";

const TONES = { running: "good", paused: "warn", retired: "plain", "market closed": "plain" };
const OUT_OF_DATE = {
  "no venue": "The executor is missing or reports a problem, so orders may not reach the venue. `quorum status` has the details.",
  behind: "The desk is behind its journal, so these figures are out of date.",
  "no worker": "These figures are out of date, and commands wait.",
  stopped: "The book has stopped after an error, and no longer manages its positions.",
};

const isShutDown = ({ book }) => server.live.some(({ health, is_shut_down }) => health.book === book && is_shut_down);
export const statusBadge = (health) =>
  (health.state === "no worker" && isShutDown(health) ? badge("shut down", health.money === "paper" ? "plain" : "bad") : badge(health.state, TONES[health.state] ?? "bad"));

/** Return the options of a list of books. A run whose name another one has too is given with its folder. */
export function bookChoices(books) {
  const namesakes = Map.groupBy(results.keys(), bookName);
  const detail = (id) => (isLive(id) ? moneyOf(id).money_text : namesakes.get(bookName(id))?.length > 1 && folderOf(id));
  return books.map(({ id }) => [id, bookName(id) + (detail(id) ? ` (${detail(id)})` : "")]);
}

/** Build the list that shows the same page for another book. */
export function bookPicker(label, choices) {
  const { page, book } = current();
  return select(label, choices, book, (chosen) => location.assign(url({ page, book: chosen })));
}

/** All three are always shown, so that a change of state never moves one under the pointer. */
export function haltButtons(book, health) {
  return health.state !== "retired" && ["pause", "resume", "kill"].map((command) => commandButton(command, book));
}

/** Say what is wrong with a live book now. The sentences hold no age, or a screen reader would repeat them. */
export function healthAlarm(health) {
  if (health.state === "no worker" && health.money === "paper" && isShutDown(health)) {
    return h("p.note", { role: "status" }, prose(`This book was stopped: ${health.reason}. Its positions stay open, and commands wait.`));
  }
  const stale = health.stale.length > 0 &&
    `Prices are stale or missing, so equity may be wrong and exits may be late: ${health.stale.join(", ")}.`;
  const unknown = !health.positions_known &&
    "Positions are unknown, and equity may be wrong: check at the venue. If this lasts, see docs/runbook.md#lost-topic.";
  const advice = health.state === "no worker" && `This book is down: ${health.reason}.`;
  const problems = [advice, OUT_OF_DATE[health.state], unknown, stale].filter(Boolean);
  return problems.length > 0 && alarm(prose(problems.join(" ")));
}

export function haltNote(book, { halt, failure }) {
  const by = halt && [whyLink(halt, format.words(halt.type), book), " by ", name(halt.operator)];
  return [
    halt && h("p.note", by, ` at ${format.time(halt.observed_at)}`, halt.reason && [": ", name(halt.reason)]),
    failure && h("p.note", "Stopped: ", failure),
  ];
}

/** Name the instruments that the strategy does not trade now. */
export function lockNotes(book, { manual, locked }) {
  return [
    manual.length > 0 && h("p.note", "Traded by hand, so the strategy does not exit: ", name(manual.join(", "))),
    locked.map((key) =>
      h("p.note", name(key), " is locked until a new signal. ", commandButton("unlock", book, key, () => name(key)))),
  ];
}

/** Build the row of figures. Without `health`, the age of the data is as of the state's own time. */
export function figures(book, state, health) {
  const { max_drawdown_pct: limit, model_budget_today_usd: budget, breakers } = state;
  const isHeld = breakers.some((breaker) => breaker.response !== "alert");
  const named = ({ rule, action }) => format.words(rule) + (action && action !== "stop" ? ` (${action})` : "");
  const listed = state.instruments.filter((each) => each.priced_at && !each.is_delisted);
  const oldest = listed.length && Math.min(...listed.map((each) => each.priced_at));
  const age = health ? health.priced_at && Math.max(0, health.now - health.priced_at) : oldest ? state.at - oldest : null;
  const shownAge = age === null ? "No data" : format.duration(age / format.NS_PER_S);
  const isStale = health?.stale.length > 0;
  const aboutAge = health?.opens_at ? `market opens ${format.time(health.opens_at).slice(0, 16)}` : "since the last price";
  return tiles(
    tile("Equity", format.fixed(state.equity), h("span", state.currency, ", ", gain(state.pnl), " in all")),
    tile(health ? "PnL today" : "PnL that day", gain(state.pnl_today), "since 00:00, after fees"),
    tile("Drawdown", format.percent(state.drawdown_pct),
      limit === null ? "no limit" : [gauge("Drawdown", state.drawdown_pct, limit), `limit ${format.exact(limit)} %`]),
    tile("Open breakers", h("span", { class: isHeld && "down" }, breakers.length || "None"),
      breakers.map((breaker) => whyLink(breaker, named(breaker), book))),
    tile("Age of data", h("span", { class: isStale && "down" }, shownAge),
      isStale ? "stale" : aboutAge),
    state.model_cost_today_usd > 0 && tile(health ? "Model cost today" : "Model cost that day", format.fixed(state.model_cost_today_usd),
      budget === null
        ? "USD, no daily budget"
        : [gauge("Model budget", state.model_cost_today_usd, budget), `of ${format.exact(budget)} USD`]),
  );
}
