// What a run opens on: its tear sheet. It does not wait for the run's log, which can take seconds to read.

import { h } from "reports/lib/dom.js";
import { adjust, refresh, url } from "reports/lib/route.js";
import { caveats, heading, moneyBadge, name, part } from "reports/parts/basics.js";
import { bookOf, resultCards, resultOverview } from "reports/parts/results.js";
import { instrumentsTable, readTrades, tradesTable } from "reports/parts/trades.js";
import { apiUrl, bookName, bookPath, recent } from "../lib/api.js";
import { moneyOf, server } from "../parts/frame.js";
import { bookChoices, bookPicker } from "../parts/glance.js";
import { editButton, noteOf } from "../parts/result-label.js";
import { frictionsCard } from "./book-frictions.js";

const ofLog = new WeakMap();

export async function resultPage({ book }) {
  if (!book) return heading("Result", "There is no finished run.");
  const read = (what) => recent(bookPath(book, what), {}, Infinity);
  const run = server.runs.find(({ id }) => id === book);
  const [sheet, listed] = await Promise.all([read("result"), run?.summary && read("round-trips").catch(() => null)]);
  if (!sheet || !listed) { // the timeline shows a live book, and says what is wrong with a run
    adjust({ page: "book" });
    return null;
  }
  const [{ result }, trades, facts] = [sheet, (listed.trades ??= readTrades(listed.csv)), bookOf(sheet)];
  return [
    heading([name(bookName(book)), moneyBadge(moneyOf(book))], `${result.period} · ${result.outcome}`,
      server.runs.length > 1 && h("div.roomy", bookPicker("Run", bookChoices(server.runs))),
      h("a.button", { href: url({ page: "book", book }) }, "Chart and trades"),
      run.has_report && h("a.button", { href: apiUrl(bookPath(book, "report")), download: true }, "Download the report"),
      h("div.roomy", editButton(run)),
    ),
    noteOf(run),
    caveats(logCaveats(book, sheet).filter((each) => !run.summary.caveats.includes(each))),
    resultOverview(sheet),
    instrumentsTable(trades, facts),
    tradesTable(trades, facts),
    part("results", [result], () => resultCards(result)),
    frictionsCard(book, sheet),
  ];
}

/** Return what is wrong with the run's log, once the server has read it. That also makes the first trade open at once. */
function logCaveats(book, sheet) {
  if (!ofLog.has(sheet)) {
    ofLog.set(sheet, []);
    recent(bookPath(book, "state")).then((moment) => moment.caveats, (error) => [!error.isDisconnected && error.message])
      .then((found) => ofLog.set(sheet, found)).then(refresh);
  }
  return ofLog.get(sheet);
}
