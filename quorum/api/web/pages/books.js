// All live books, finished runs and studies. Runs that are ticked are drawn on one chart.

import { h } from "reports/lib/dom.js";
import * as format from "reports/lib/format.js";
import { adjust, current, url } from "reports/lib/route.js";
import { alarm, badge, button, caption, card, empty, field, folded, gain, heading, moneyBadge, name, prose, side } from "reports/parts/basics.js";
import { dataTable } from "reports/parts/table.js";
import { bookName } from "../lib/api.js";
import { ruleLabel } from "../lib/labels.js";
import { BACKTEST, canKeep, checkServer, server } from "../parts/frame.js";
import { figures, haltButtons, haltNote, healthAlarm, statusBadge } from "../parts/glance.js";
import { latestJobs } from "../parts/jobs.js";
import { equityCard, overlayOf, runsIn, settingsTable } from "../parts/overlay.js";
import { deleteButton, editButton, noteOf } from "../parts/result-label.js";
import { downControls, isPutAway, waitingFor, waitingNotes } from "../parts/waiting.js";
import { settingColumns } from "./books-settings.js";

export async function booksPage(route) {
  const isFirstPage = !document.querySelector("main h1"); // for which the server has just been asked
  if (server.live.length && !isFirstPage) await checkServer({ scan: false });
  const [{ live, runs }, studies] = [server, Object.entries(server.studies)];
  const jobs = live.length && canKeep() ? await latestJobs() : [];
  const away = live.filter(isPutAway);
  const chosen = runsIn(route).filter((id) => runs.some((run) => run.id === id));
  const controls = chosen.length
    ? [
        h("a.button", { href: url({ page: "compare", runs: chosen.join() }) }, `Compare ${chosen.length}`),
        button("Clear", () => adjust({ runs: null })),
        deleteButton(runs.filter((run) => chosen.includes(run.id))),
      ]
    : caption("Tick runs to compare them.");
  const { find = "" } = route;
  const isFound = ({ id, state }) =>
    `${id} ${state.instruments.map((each) => each.instrument)}`.toLowerCase().includes(find.toLowerCase());
  const oninput = ({ target }) => adjust({ find: target.value });
  const drawn = (overlay) => equityCard(overlay, "Ticked runs", settingsTable(overlay));
  const fixed = columns(chosen);
  const [varying, chooser] = settingColumns(route, Object.keys(fixed));
  const { Strategy, Instruments, From, Until, Created, Folder, ...results } = fixed;
  const all = { ...results, ...varying, Strategy, Instruments, From, Until, Created, Folder };
  return [
    heading("Runs", [live.length > 0 && `${format.plural(live.length, "live book")} · `, format.plural(runs.length, "run")],
      live.length > 1 && field("Live book", h("input", { type: "search", ".value": find, oninput })),
      server.has_workspace && h("a.button", { href: "#/new" }, "Start a run"),
    ),
    live.filter((book) => isFound(book) && !away.includes(book)).map((book) => liveBook(book, jobs)),
    server.loading.length > 0 && caption(`Reading the logs of ${server.loading.join(", ")}…`),
    runs.length > 0 && h("section.card", { key: "runs", "aria-label": "Runs" },
      live.length > 0 && h("h2", "Finished runs", moneyBadge(BACKTEST)),
      dataTable({ id: "runs", label: "Finished runs", rows: runs, columns: all, sort: "-Created", controls }),
      chooser),
    chosen.length > 0 && (await overlayOf(chosen).then(drawn, (error) => alarm(prose(error.message)))),
    studies.length > 0 && card("Sweeps, experiments and arenas", h("ul.items", studies.map(studyItem))),
    away.length > 0 && folded(`${format.plural(away.length, "book")} put away`, h("div.stack", away.map((book) => liveBook(book, jobs)))),
    live.length + server.loading.length + runs.length === 0 && empty("There is no run yet, and no book is running."),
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

function liveBook(book, jobs) {
  const { id, state, health } = book;
  const none = health.positions_known ? "flat" : "unknown";
  const stops = new Map(health.holdings.map((each) => [each.instrument, `, ${each.stop_text}`]));
  const held = state.instruments.map(({ instrument, quantity }, i) => [
    i > 0 && " · ", name(instrument), " ",
    Number(quantity) ? [side(quantity > 0 ? "long" : "short"), " ", format.exact(quantity.replace("-", ""))] : none,
    stops.get(instrument),
  ]);
  const waiting = state.confirmations.filter((each) => !waitingFor(id).some(({ target }) => target === each.id)).length;
  const inbox = waiting > 0 && h("a.badge.warn", { href: "#/inbox" }, `${format.plural(waiting, "trade")} to confirm`);
  return bookCard(id, [moneyBadge(health), statusBadge(health), inbox], held, haltButtons(id, health),
    healthAlarm(health), waitingNotes(id), downControls(book, jobs), haltNote(id, state), figures(id, state, health),
  );
}

function columns(chosen) {
  const metric = (key, show) => ({ value: (run) => run.summary?.metrics[key], show });
  const text = (value) => ({ value, left: true, show: name });
  function named(_, run) {
    const [{ id, summary }, label] = [run, bookName(run.id)];
    const onchange = ({ target }) =>
      adjust({ runs: [...runsIn(current()).filter((each) => each !== id), ...(target.checked ? [id] : [])].join() });
    const box = { type: "checkbox", "aria-label": `Compare ${label}`, ".checked": chosen.includes(id), onchange };
    const warnings = summary?.caveats ?? [];
    return [
      h("input", { ...box, disabled: !summary || summary.log === "none" }),
      h("a", { href: url({ page: "result", book: id }) }, name(label)), " ",
      summary ? summary.interrupted && badge("partial", "bad") : badge("incomplete", "bad"),
      warnings.length > 0 && h("span.badge.warn", { title: warnings.join("\n").replaceAll("`", "") },
        summary.stopped ? "stopped" : "caveats"),
      editButton(run), h("p.folder", { title: run.folder }, name(run.folder)), noteOf(run),
    ];
  }
  return {
    Run: { value: (run) => [bookName(run.id), run.label.note].filter(Boolean).join(" · "), left: true, show: named },
    Return: metric("total_return_pct", (x) => gain(x, format.signedPercent)),
    "Pessimistic fills": { value: (run) => run.summary?.pessimistic_return_pct, show: (x) => gain(x, format.signedPercent) },
    Drawdown: metric("max_drawdown_pct", format.percent),
    Sharpe: metric("sharpe", (x, { summary }) =>
      [format.fixed(x), x != null && h("span.caption", ` ± ${format.fixed(summary.metrics.sharpe_standard_error)}`)]),
    Trades: metric("trades", format.count),
    Strategy: text((run) => [run.rule !== "none" && ruleLabel(run.rule), ...run.models].filter(Boolean).join(" + ")),
    Instruments: text((run) => run.summary?.instruments.join(", ")),
    From: text((run) => run.summary && format.day(run.summary.start)),
    Until: text((run) => run.summary && format.day(run.summary.end)),
    Created: { value: (run) => (run.written_at ? format.time(run.written_at) : null), show: (x) => x?.slice(5, 16) },
    Folder: { value: (run) => run.folder, hidden: true },
  };
}

function studyItem([study, listed]) {
  const { kind, significance, candidates, planned } = listed;
  return h("li", { key: study },
    h("a", { href: url({ page: "study", study }) }, name(bookName(study))), " ",
    planned ? badge(`unfinished ${kind}`, "warn") : badge(`${kind} of ${format.count(candidates)}`),
    editButton({ ...listed, id: study }), h("p.folder", name(listed.folder)), noteOf(listed),
    caption(prose(significance)),
  );
}
