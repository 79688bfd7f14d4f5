// Drafts a book from data, a book or a run, and replays, saves or starts it. The server checks the draft after each
// change, and answers with the command line of each action.

import { apiUrl, get, post } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { adjust, current, refresh, url } from "../lib/route.js";
import { alarm, button, caption, card, folded, heading, prose, select } from "../parts/basics.js";
import { checkServer, may, server } from "../parts/frame.js";
import { bookChoices, bookPicker } from "../parts/glance.js";
import { commandLine, jobList, latestJobs, whenEnded } from "../parts/jobs.js";
import { equityCard, metricsTable, overlayOf, settingsTable } from "../parts/overlay.js";
import { entry, modelsCard, ruleCard, settingsCard, subjectOf } from "./work-form.js";
import { uploadArea } from "./work-upload.js";

const ACTIONS = { replay: "Replay", estimate: "Estimate cost", save: "Save as book", paper: "Start on paper" };
const COMPARED = 4;
/** By base: what the user has typed, and the server's last answer to it. */
const drafts = new Map();
const canKeep = () => server.has_workspace && may("work");
addEventListener("focus", () => drafts.forEach((draft) => (draft.isStale = true))); // a file may have been edited

export async function newPage({ base }) {
  if (!canKeep()) {
    const how = prose("This server keeps no work. Run `quorum serve` without arguments, in a folder for your data.");
    return heading("New run", may("work") ? how : "This login may not start work.");
  }
  const jobs = await latestJobs();
  const { archives, books } = await get("/workspace");
  const bases = [...archives, ...books];
  if (!base && bases.length) adjust({ base: (base = bases[0]) });
  const data = card("Data",
    base && select("Start from", bases, base, (chosen) => adjust({ base: chosen })),
    uploadArea(jobs.filter((job) => job.action === "import" && (job.status === "running" || job.result === base))),
  );
  return [
    heading("New run", "Choose data, a rule and voters. Each try is kept as a book and a run."),
    base ? await workbench(base, jobs, data) : data,
  ];
}

export async function whatIfPage({ book }) {
  if (!book) return heading("What if", "A what-if replays a finished run, and this server has none.");
  return [
    heading("What if", "Replay a run's inputs with other limits, models or another rule. No paid model is called.",
      bookPicker("Run", bookChoices(server.runs)),
    ),
    await workbench(book, canKeep() ? await latestJobs() : []),
  ];
}

async function workbench(base, jobs, data) {
  if (!drafts.has(base)) drafts.set(base, { base, isRun: !data, settings: {}, fields: {}, models: null, rule: null });
  const draft = drafts.get(base);
  const [results] = await Promise.all([resultsCard(jobs), check(draft)]);
  if (!draft.form) return [data, alarm(prose(draft.failure))];
  const sentence = draft.failure || draft.form.errors.replay;
  const known = [...draft.form.options.settings.map((each) => each.setting), ...Object.keys(draft.settings)];
  draft.error = sentence && { sentence, field: subjectOf(sentence, known, Object.keys(draft.settings)) };
  const listed = jobs.filter((job) => job.action !== "import").filter((job, i) => !i || job.status === "running");
  return h("div.bench",
    h("div.stack", data, ruleCard(draft), modelsCard(draft), settingsCard(draft)),
    h("div.stack", actionsCard(draft, listed), results),
  );
}

function requestOf({ base, settings, fields: { max_usd, ...fields }, models, rule, form }) {
  const isText = (id, text) => form.options.settings.some((each) => each.setting === id && each.choices.includes(text));
  const valueOf = (text = "") => {
    if (text === "true" || text === "false") return text === "true";
    return text.trim() === "" ? null : Number.isFinite(Number(text)) ? Number(text) : text;
  };
  const values = Object.entries(settings).map(([id, text]) => [id, isText(id, text) ? text : valueOf(text)]);
  return { base, settings: Object.fromEntries(values), models, rule, ...fields, max_usd: valueOf(max_usd) };
}

async function check(draft) {
  const request = requestOf(draft);
  const asked = JSON.stringify(request);
  if (asked === draft.asked && draft.form && !draft.isStale) return;
  if (asked !== draft.asked || !draft.form) draft.failure = "";
  Object.assign(draft, { asked, isStale: false });
  try {
    draft.form = await post(apiUrl("/drafts"), request);
  } catch (error) {
    draft.isStale = error.isDisconnected;
    if (error.isDisconnected) throw error;
    draft.failure = error.message;
  }
}

function actionsCard(draft, jobs) {
  const { form: { commands, errors, name }, fields, error, isRun, isBusy } = draft;
  const own = (id, label, more) =>
    entry({ id, label, value: fields[id] ?? "", error, onset: (text) => (fields[id] = text), ...more });
  const isPaid = "estimate" in commands || Boolean(fields.max_usd);
  const offered = ["replay", isPaid && "estimate", canKeep() && "save", !isRun && "paper"].filter(Boolean);
  const spending = may("spend")
    ? "Answers are recorded, so each is paid for once. Without an amount, only recorded answers vote."
    : "This login may not spend, so only recorded answers vote. `quorum ops token --link --scope spend` allows it.";
  return card(["Run", button("Reset", () => drafts.delete(draft.base) && refresh())],
    h("div.entries",
      canKeep() && own("name", "Name", { placeholder: name }),
      !isRun && [own("start", "From", { type: "date" }), own("end", "Until", { type: "date" })],
    ),
    isPaid && own("max_usd", "Spend at most, USD", { about: spending, disabled: !may("spend"), inputmode: "decimal" }),
    h("div.controls",
      offered.map((action, i) => button(ACTIONS[action], () => start(draft, action),
        { key: action, class: !i && "primary", disabled: Boolean(isBusy || errors.replay) })),
      !canKeep() && caption(isBusy ? "Replaying…" : "This server keeps the result only until it stops."),
    ),
    error && (error.field ? caption(prose(`Correct \`${error.field}\` first.`)) : alarm(prose(error.sentence))),
    commands.replay && commandLine(commands.replay),
    offered.length > 1 && folded("Commands of the other buttons", offered.slice(1).map((action) =>
      [h("h3", ACTIONS[action]), commands[action] ? commandLine(commands[action]) : caption(prose(errors[action]))])),
    jobList(jobs),
  );
}

async function start(draft, action) {
  if (draft.isBusy) return; // a double click must not pay twice
  const [{ base, isRun }, { page }, request] = [draft, current(), requestOf(draft)];
  const show = (route) => current().page === page && location.assign(url(route));
  Object.assign(draft, { isBusy: true, failure: "" });
  refresh();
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
    if (result && action === "replay" && isRun) show({ page: "compare", runs: `${base},${result}` });
  } catch (error) {
    draft.failure = error.message;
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
