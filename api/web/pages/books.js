// All live books and finished runs.

import { bookName, get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import { adjust, url } from "../lib/route.js";
import { badge, caption, caveats, empty, field, gain, heading, name, side, tile, tiles } from "../parts/basics.js";
import { figures, haltButtons, haltNote, healthAlarm, moneyBadge, statusBadge } from "../parts/glance.js";

const MAX_RUNS = 50;

export async function booksPage({ find = "" }) {
  const { live, runs } = await get("/books");
  const matches = (...words) => words.join(" ").toLowerCase().includes(find.toLowerCase());
  const foundLive = live.filter(({ id, state }) => matches(id, state.instruments.map((each) => each.instrument)));
  const foundRuns = runs.filter((run) => matches(run.id, run.name, run.summary?.instruments));
  const oninput = ({ target }) => adjust({ find: target.value });
  return [
    heading("Books", `${format.plural(live.length, "live book")} · ${format.plural(runs.length, "run")}`,
      field("Find", h("input", { type: "search", value: find, placeholder: "name or instrument", oninput })),
    ),
    foundLive.map(liveBook),
    foundRuns.slice(0, MAX_RUNS).map(finishedRun),
    foundRuns.length > MAX_RUNS && empty(`${foundRuns.length - MAX_RUNS} more runs are not shown; find them by name.`),
    foundLive.length + foundRuns.length === 0 && empty(find ? "No book matches." : "No book is running."),
  ];
}

function bookCard(id, badges, about, controls, ...content) {
  return h("section.card.book", { key: id, "aria-label": id.replace(":", " ") },
    h("div.bar",
      h("div", h("h2", h("a", { href: url({ page: "book", book: id }) }, name(bookName(id))), badges), caption(about)),
      h("div.controls", controls),
    ),
    content,
  );
}

function liveBook({ id, state, health }) {
  const held = state.instruments.map(({ instrument, quantity }, i) => [
    i > 0 && " · ", name(instrument), " ",
    Number(quantity) ? [side(quantity > 0 ? "long" : "short"), " ", format.exact(quantity.replace("-", ""))] : "flat",
  ]);
  const waiting = state.confirmations.length;
  const inbox = waiting > 0 && h("a.badge.warn", { href: "#/inbox" }, `${format.plural(waiting, "trade")} to confirm`);
  const real = moneyBadge(health);
  return bookCard(id, [badge("live", "info"), real, statusBadge(health.status), inbox], held, haltButtons(id, health),
    healthAlarm(health), haltNote(id, state), figures(id, state, health),
  );
}

function finishedRun({ id, name: book, summary }) {
  if (!summary) return bookCard(id, badge("incomplete", "bad"), "This run has no results: it did not complete.");
  const { metrics, instruments, start, end, days, currency } = summary;
  const about = [name(book), " · ", name(instruments.join(", ")), ` · ${start.slice(0, 10)} to ${end.slice(0, 10)}`];
  const links = Object.entries({ book: "Timeline", models: "Models", "what-if": "What if" })
    .map(([page, label]) => h("a.button", { href: url({ page, book: id }) }, label));
  return bookCard(id, badge("run"), about, links,
    caveats(summary.interrupted && "The run was interrupted, so its figures are partial.", summary.caveats),
    tiles(
      tile("Final equity", format.fixed(summary.end_equity), `${currency}, from ${format.count(summary.start_equity)}`),
      tile("Return", gain(metrics.total_return_pct, format.signedPercent), `in ${format.duration(days * 86400)}`),
      tile("Max drawdown", format.percent(metrics.max_drawdown_pct)),
      tile("Sharpe ratio", format.fixed(metrics.sharpe), `± ${format.fixed(metrics.sharpe_standard_error)} std. error`),
      tile("Trades", format.count(metrics.trades), metrics.trades > 0 && `${format.percent(metrics.win_rate_pct)} won`),
      tile("Fees", format.fixed(metrics.fees_paid), currency),
    ),
  );
}
