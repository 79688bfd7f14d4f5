// A sweep or an experiment, with its significance test, a heat map and its candidates; or an arena, with its league.
// They keep no logs, so a backtest is replayed when it is opened for the first time.

import { h } from "reports/lib/dom.js";
import * as format from "reports/lib/format.js";
import { adjust, current, go, refresh, url } from "reports/lib/route.js";
import { button, caption, card, caveats, folded, heading, name, prose, select, table } from "reports/parts/basics.js";
import { tint } from "reports/parts/heat-map.js";
import { callsCard, chosenRow, leagueCard } from "reports/parts/league.js";
import { dataTable } from "reports/parts/table.js";
import { apiUrl, bookName, post, recent } from "../lib/api.js";
import { labelsOf, valueLabel, withLabels } from "../lib/labels.js";
import { canKeep, checkServer, server } from "../parts/frame.js";
import { failure, jobList, latestJobs, whenEnded } from "../parts/jobs.js";
import { editButton, noteOf } from "../parts/result-label.js";

const MAX_VALUES = 60;
const MOST_WARNINGS = 3; // as in quorum/runs/remarks.py
const HOW_PROVED = "Proved means that the full engine computed the row, and says nothing of skill. Other rows were screened.";
const METRICS = {
  total_return_pct: ["Return", format.signedPercent],
  pessimistic_return_pct: ["Pessimistic fills", format.signedPercent],
  max_drawdown_pct: ["Max drawdown", format.percent],
  sharpe: ["Sharpe ratio", format.fixed],
  trades: ["Trades", format.count],
};
/** Return the label and the format of a measure. A sweep may be ranked by any other. */
const shownAs = (metric) => METRICS[metric] ?? [metric, format.fixed];

/** The row that is being replayed or the sweep that is being resumed, or whichever has failed, with its study. */
let opening = {};

/** Replay a row unless that has been done, and pass the id of its run to `show`. */
async function openRow(study, rank, show) {
  if (opening.isBusy && opening.study === study) return;
  const own = (opening = { study, rank, isBusy: true });
  refresh();
  try {
    own.job = await post(apiUrl(`/studies/${encodeURIComponent(study)}/rows/${rank}`));
    const book = await whenEnded(own.job);
    await checkServer();
    if (book && opening === own && current().study === study) show(book);
  } catch (error) {
    own.error = error.message;
  }
  own.isBusy = false;
  refresh();
}

/** Start an interrupted sweep again. Its page is drawn anew once it has ended. */
async function resume(study, request) {
  const own = (opening = { study, isBusy: true });
  refresh();
  try {
    own.job = await post(apiUrl("/jobs"), { ...request, action: "sweep" });
    await whenEnded(own.job);
    await checkServer();
  } catch (error) {
    own.error = error.message;
  }
  own.isBusy = false;
  refresh();
}

function resumeButton(study, request, isBusy) {
  const label = request.max_usd == null ? "Resume" : `Resume, for at most $${request.max_usd} in all`;
  return h("div.controls", button(label, () => resume(study, request), { class: "primary", disabled: isBusy }));
}

/** Return the number with which a cell such as "−2.1 (−6.0 to 1.3)" begins, or else its text. */
const figureIn = (cell) => (/^−?\d/.test(cell) ? parseFloat(cell.replace("−", "-").replaceAll(",", "")) : cell === "–" ? null : cell);

export async function studyPage(route) {
  const study = await recent(`/studies/${encodeURIComponent(route.study)}`);
  const isArena = study.kind === "arena";
  const league = study.has_league && (await recent(`/studies/${encodeURIComponent(route.study)}/league`));
  const rows = study.rows.map((row, i) => ({ ...row, id: i + 1 }));
  const places = [...new Set(rows.flatMap((row) => Object.keys(row.setting)))];
  const metrics = [...new Set([study.rank_by, ...Object.keys(METRICS)])].filter((metric) => rows.some((row) => row.metrics[metric] != null));
  const labels = labelsOf(places, ["Rank", "Run", "Proved", "Note", ...Object.values(METRICS).map(([label]) => label)]);
  const [isSweep, listed] = [study.kind === "sweep", server.studies[route.study]];
  const { isBusy, job, error } = opening.study === route.study ? opening : {};
  const jobs = job ? (await latestJobs()).filter((each) => each.id === job.id && (isBusy || each.error)) : [];
  const open = study.is_replayable && canKeep() && ((row) => openRow(route.study, row.id, (book) => location.assign(url({ page: "result", book }))));
  const opener = (row) => hasResult(row) &&
    button("Open", () => open(row), { class: "quiet", disabled: isBusy, "aria-label": `Open row ${row.id}` });
  const own = Object.keys(rows[0]?.cells ?? {}).map((title) =>
    [title, { value: (row) => row.cells[title], rank: (row) => figureIn(row.cells[title]) }]);
  const columns = Object.fromEntries(own.length ? own : [
    ["Rank", { value: (row) => row.id, left: true, show: (rank, row) => [h("span.rank", rank), open && opener(row)] }],
    ...places.map((place) => [labels.get(place), { value: (row) => row.setting[place], show: (x) => name(valueLabel(place, x)) }]),
    ...metrics.map((metric) => [shownAs(metric)[0], { value: (row) => row.metrics[metric], show: shownAs(metric)[1] }]),
    ["Proved", { value: (row) => (hasResult(row) ? row.is_proved : null), show: (is) => (is ? "yes" : "no") }],
    ...(rows.some((row) => row.note) ? [["Note", { value: (row) => row.note, left: true }]] : []),
  ]);
  const warnings = study.caveats.map((sentence) => withLabels(sentence, labels)); // the weightiest come first
  const otherWarnings = warnings.slice(MOST_WARNINGS);
  const how = open
    ? "Open a row to see its trades and its chart. It is replayed once, which does not count as another attempt."
    : prose(study.is_replayable
      ? "To see a row's trades, replay it: `quorum replay SWEEP --row 1`."
      : "The strategy was a function in a notebook. To see a row's trades, call `quorum.backtest` there with its settings.");
  return [
    heading(name(bookName(route.study)),
      study.planned ? `Unfinished ${study.kind}` : `${format.words(study.kind)} of ${format.plural(rows.length, isSweep ? "run" : "candidate")}`,
      listed && editButton({ ...listed, id: route.study })),
    listed && noteOf(listed),
    league
      ? leagueCards(league, route.study, study.caveats)
      : card(study.planned ? "Not finished" : "Could it be luck?", h("p", prose(study.significance)),
        caveats(warnings.slice(0, MOST_WARNINGS)),
        study.resumption && canKeep() && resumeButton(route.study, study.resumption, isBusy),
        study.assumed && h("p.assumed", study.assumed),
        otherWarnings.length > 0 && folded(format.plural(otherWarnings.length, "more warning"), caveats(otherWarnings))),
    !isArena && heatMap(rows, labels, metrics, route, open),
    (jobs.length > 0 || error) && h("section.card.floating", { "aria-label": opening.rank ? "Opening a row" : "Resuming" }, jobList(jobs),
      error && failure(error), !isBusy && h("div.controls", button("Close", () => (opening = {}) && refresh()))),
    !league && rows.length > 0 && card(isSweep ? "Runs" : "Candidates", (isSweep || open) && caption(how),
      dataTable({ id: "rows", label: "Candidates by rank", rows, columns, sort: "Rank" }),
      !own.length && caption(HOW_PROVED)),
  ];
}

function leagueCards({ sheet, calls }, study, warnings) {
  const explain = ({ id, backtest }) => openRow(study, backtest, (book) => go({ why: id, of: book }));
  const why = canKeep()
    ? {
        link: (call) => button("Why", () => explain(call), { class: "quiet", disabled: opening.isBusy }),
        hint: "An arena keeps no logs, so the first Why replays the backtest. That costs nothing, and is no new attempt.",
      }
    : {
        link: ({ id, backtest }) => [h("code", id), `, row ${backtest}`],
        hint: "To explain a call, run `quorum replay LEAGUE --row ROW --out RUN`, and then `quorum why ID --run RUN`.",
      };
  const row = chosenRow(sheet);
  return [leagueCard(sheet), row && callsCard(row, calls[row.name], why), caveats(warnings)];
}

const hasResult = (row) => Object.keys(row.metrics).length > 0;

function heatMap(rows, labels, metrics, route, open) {
  const named = (places) => places.map((place) => [place, labels.get(place)]);
  const valuesOf = (place) => [...new Set(rows.map((row) => row.setting[place]))].sort((a, b) => a - b);
  const axes = [...labels.keys()].filter((place) => valuesOf(place).length > 1 && valuesOf(place).length <= MAX_VALUES);
  const pick = (choices, wanted) => (choices.includes(wanted) ? wanted : choices[0]);
  const [across, metric] = [pick(axes, route.across), pick(metrics, route.metric)];
  if (!across || !metric) return null;
  const others = axes.filter((place) => place !== across);
  const [down, [label, show], valueOf] = [pick(others, route.down), shownAs(metric), (row) => row.metrics[metric]];
  const measured = rows.filter((row) => valueOf(row) != null).sort((a, b) => valueOf(a) - valueOf(b));
  const cells = Map.groupBy(measured, ({ setting }) => `${setting[across]} ${setting[down]}`);
  const largest = Math.max(-valueOf(measured[0]), valueOf(measured.at(-1))) || 1;
  const cell = (x) => ({ y }) => {
    const found = cells.get(`${x} ${y}`);
    if (!found) return "–";
    const median = (valueOf(found[found.length >> 1]) + valueOf(found[(found.length - 1) >> 1])) / 2;
    const tone = median < 0 || metric === "max_drawdown_pct" ? "loss" : "profit";
    const style = `background: ${tint(tone, median / largest)}`;
    const onclick = open && found.length === 1 && (() => open(found[0]));
    return h(onclick ? "button.heat" : "span.heat", { key: style, ".style": style, class: found.includes(rows[0]) && !rows[0].note && "best", onclick },
      show(median), found.some((row) => row.note) && " ×");
  };
  const controls = [
    select("Show", metrics.map((each) => [each, shownAs(each)[0]]), metric, (chosen) => adjust({ metric: chosen })),
    down && select("Across", named(axes), across, (chosen) => adjust({ across: chosen })),
    down && select("Down", named(others), down, (chosen) => adjust({ down: chosen })),
  ];
  return card(["Heat map", ...controls],
    table(`${label} by setting`, valuesOf(down).map((y) => ({ y })), Object.fromEntries([
      [down ? `${labels.get(down)} ↓  ${labels.get(across)} →` : labels.get(across), ({ y }) => (down ? valueLabel(down, y) : label)],
      ...valuesOf(across).map((x) => [`${valueLabel(across, x)} `, cell(x)]), // an object would put keys that are integers first
    ])),
    caption("The best is framed; × marks one that cannot win. ",
      cells.size < measured.length && "A cell is the median over the other settings."),
  );
}
