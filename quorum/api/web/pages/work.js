// Drafts a book from data, a book or a run, and replays, sweeps, saves or starts it. Each button shows its command line.

import { h } from "reports/lib/dom.js";
import * as format from "reports/lib/format.js";
import { adjust, current, go, refresh, url } from "reports/lib/route.js";
import { button, caption, card, folded, heading, prose, select } from "reports/parts/basics.js";
import { apiUrl, get, post, problemOf } from "../lib/api.js";
import { canKeep, checkServer, may, server, showLost } from "../parts/frame.js";
import { bookChoices } from "../parts/glance.js";
import { commandLine, failure, jobList, latestJobs, whenEnded } from "../parts/jobs.js";
import { equityCard, metricsTable, overlayOf, settingsTable } from "../parts/overlay.js";
import { actionButton, changed, check, draftOf, isArriving, isReady, requestOf, reset, startFrom } from "./work-draft.js";
import { entry, errorOf, instrumentChoice, labelsIn, modelsCard, ruleCard, settingsCard } from "./work-form.js";
import { sweepCard, variedIn } from "./work-sweep.js";
import { tickerForm } from "./work-ticker.js";
import { canBeJoined, importFiles, uploadArea } from "./work-upload.js";

const ACTIONS = { replay: "Replay", sweep: "Sweep", estimate: "Estimate cost", save: "Save as book", paper: "Start on paper" };
const OWN_FIELDS = { name: "Name", start: "From", end: "Until", max_usd: "Spend at most, USD" };
const COMPARED = 4;
const bringsData = (job) => job.action === "import" || job.action === "download";

export async function newPage({ base }) {
  if (!canKeep()) {
    const how = prose("This server keeps no work. Run `quorum serve` without arguments, in a folder for your data.");
    return heading("New run", may("work") ? how : "This login may not start work.");
  }
  const jobs = await latestJobs();
  const workspace = await get("/workspace");
  const bases = [
    ...workspace.archives.map((path) => [path, `Data: ${path.replace(/^(archives|out)\/|(?<!^runs)\/archive$/g, "")}`]),
    ...workspace.books.map((path) => [path, `Book: ${path.replace(/\.yaml$/, "")}`]),
  ];
  if (!base && bases.length && !current().base) adjust({ base: (base = bases[0][0]) });
  const arrivals = jobs.filter(bringsData).filter((job, i) => !i || job.status === "running" || job.result === base);
  const data = (draft) => card("Data",
    bases.length > 0 && select("Start from", bases, current().base, startFrom),
    draft && instrumentChoice(draft),
    tickerForm(workspace, arrivals.filter((job) => job.action === "download")),
    uploadArea(arrivals.filter((job) => job.action === "import")),
  );
  return [
    heading("New run", "Choose data, a rule and voters. Each try is kept as a book and a run."),
    base ? await workbench(base, false, jobs, data, workspace.missing) : data(),
  ];
}

export async function whatIfPage({ book }) {
  if (!book) {
    const first = canKeep() && h("a.button", { href: "#/new" }, "Start a run");
    return heading("What if", "A what-if replays a finished run, and this server has none.", first);
  }
  function choose(chosen) {
    go({ book: chosen });
    changed();
  }
  return [
    heading("What if", "Replay a run's inputs with other limits, models or another rule. No paid model is called.",
      select("Run", bookChoices(server.runs), book, choose),
    ),
    await workbench(book, true, canKeep() ? await latestJobs() : []),
  ];
}

async function workbench(base, isRun, jobs, data, missing) {
  const own = jobs.filter((job) => !bringsData(job));
  const latest = own.find((job) => job.form.base === base || (job.action === "save" && job.result === base));
  const draft = draftOf(base, isRun, latest && !latest.result ? latest.form : {});
  const isFirst = !draft.form;
  const [results] = await Promise.all([resultsCard(jobs), check(draft)]);
  if (isFirst && draft.form) await check(draft); // only the form tells how the choices from before a reload are sent
  if (!draft.form) return [draft.failure && card(["Run", button("Reset", () => reset(draft))], failure(draft.failure.detail)), data?.()];
  const problem = draft.failure || draft.form.problems.replay;
  const known = [...Object.keys(OWN_FIELDS), ...draft.form.options.settings.map((each) => each.setting), ...Object.keys(draft.settings)];
  draft.error = problem && errorOf(problem, known);
  const listed = own.filter((job) => job === latest || job.status === "running");
  return h("div.bench",
    h("div.stack", data?.(draft), ruleCard(draft), modelsCard(draft, missing), settingsCard(draft)),
    h("div.stack", canKeep() && sweepCard(draft), actionsCard(draft, listed), results),
  );
}

function actionsCard(draft, jobs) {
  const { form: { commands, errors, name, period, swept }, fields, error, isRun, isBusy } = draft;
  const own = (id, more) =>
    entry({ id, label: OWN_FIELDS[id], value: fields[id] ?? "", error, onset: (text) => (fields[id] = text), ...more });
  const isPaid = "estimate" in commands || Boolean(fields.max_usd);
  const offered = [variedIn(draft).length > 0 && "sweep", "replay", isPaid && "estimate", canKeep() && "save", !isRun && "paper"]
    .filter(Boolean);
  const spending = may("spend")
    ? "Answers are recorded, so each is paid for once. Without an amount, only recorded answers vote."
    : "This login may not spend, so only recorded answers vote. `quorum ops token --link --scope spend` allows it.";
  const labelOf = (action) => (action === "sweep" && swept ? `Sweep ${format.plural(swept, "run")}` : ACTIONS[action]);
  const wrong = error?.field && (OWN_FIELDS[error.field] ?? labelsIn(draft).get(error.field));
  return card(["Run", button("Reset", () => reset(draft))],
    h("div.entries",
      canKeep() && own("name", { placeholder: offered[0] === "sweep" ? commands.sweep?.split("/").at(-1) : name }),
      !isRun && ["start", "end"].map((id, n) => own(id, { type: "date", about: period[n] && `Default: ${period[n].replace("T", " ")}` })),
    ),
    isPaid && own("max_usd", { about: spending, disabled: !may("spend"), inputmode: "decimal" }),
    h("div.controls",
      offered.map((action, i) => actionButton(draft, labelOf(action), () => start(draft, action),
        { key: action, class: !i && "primary", disabled: Boolean(errors.replay || (action === "sweep" && errors.sweep)) })),
      !canKeep() && caption(isBusy ? "Replaying…" : "This server keeps the result only until it stops."),
      !isRun && isArriving() && caption("Waiting for the new data…"),
    ),
    error && (wrong ? caption("Correct ", h("b", wrong), " first.") : failure(error.sentence)),
    jobList(jobs, waysOutOf(draft)),
    commands[offered[0]] && commandLine(commands[offered[0]]),
    offered.length > 1 && folded("Commands of the other buttons", offered.slice(1).map((action) =>
      [h("h3", ACTIONS[action]), commands[action] ? commandLine(commands[action]) : caption(prose(errors[action]))])),
  );
}

/** Return what a list of jobs needs to offer their ways out. Each changes the form, so that it shows what has run. */
function waysOutOf(draft) {
  const labels = labelsIn(draft);
  async function again(job, way, value) {
    if (!isReady(draft)) return;
    if (way.kind === "files" && !(await importFiles(value, draft.base))) return;
    for (const id of way.settings) {
      draft.settings[id] = value;
      delete draft.vary[id];
    }
    await start(draft, job.action);
  }
  function labelOf({ kind, settings }) {
    if (kind === "files") return canBeJoined(draft.base) && "Add files to the data, and run again";
    return settings.every((id) => labels.has(id)) && [...new Set(settings.map((id) => labels.get(id)))].join(", ");
  }
  return { again, labelOf, verb: (job) => ACTIONS[job.action], isBusy: !isReady(draft) };
}

async function start(draft, action) {
  const [{ base, isRun }, before, request] = [draft, current(), requestOf(draft)];
  const isStillHere = () => ["page", "base", "book"].every((part) => current()[part] === before[part]);
  const show = (route) => isStillHere() && location.assign(url(route));
  Object.assign(draft, { isBusy: true, failure: null }); // from now on, a second click does nothing
  changed();
  try {
    let result;
    if (canKeep()) {
      result = await whenEnded(await post(apiUrl("/jobs"), { ...request, action }));
    } else {
      const { settings, models, rule } = request;
      const change = { settings: { ...draft.form.implied, ...settings }, models, rule };
      result = (await post(apiUrl(`/books/${encodeURIComponent(base)}/what-if`), change)).book;
    }
    await checkServer();
    if (result && draft.fields.name === request.name) delete draft.fields.name;
    if (result && action === "save") show({ page: "new", base: result });
    if (result && action === "sweep") show({ page: "study", study: result });
    if (result && action === "replay" && isRun) show({ page: "compare", runs: `${base},${result}` });
  } catch (error) {
    if (error.isDisconnected) showLost(error); // if the job has started after all, the list of jobs will show it
    else draft.failure = error.problem ?? problemOf(error.message);
  }
  Object.assign(draft, { isBusy: false, isStale: true });
  refresh();
}

async function resultsCard(jobs) {
  const isListed = (id) => server.runs.some((run) => run.id === id);
  const ids = jobs.map((job) => job.result).filter(isListed).slice(0, COMPARED).reverse();
  const overlay = ids.length > 0 && (await overlayOf(ids));
  return overlay && equityCard(overlay,
    ["Latest runs", h("a.button", { href: url({ page: "compare", runs: ids.join() }) }, "Compare in full")],
    metricsTable(overlay, true), settingsTable(overlay),
    caption("The best of many tries on the same data looks better than it will trade. Check it on another period."),
  );
}
