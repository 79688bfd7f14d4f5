// The server's jobs: their progress, their commands and output, and the button that cancels one.

import { announce, h } from "reports/lib/dom.js";
import { refresh, url } from "reports/lib/route.js";
import { alarm, badge, button, caption, caveats, folded, name, prose, table } from "reports/parts/basics.js";
import { apiUrl, get, send } from "../lib/api.js";

const POLL_MS = 250;
const LABELS = {
  import: "Import", download: "Download", estimate: "Estimate", replay: "Replay", sweep: "Sweep", save: "Book", paper: "Paper book",
};
const TONES = { running: "info", done: "good", failed: "bad" };
const isUnderWay = (job) => job?.status === "running" && !job.result;
/** Jobs whose errors this tab shows at their fields. */
const awaited = new Set();
const refusals = new Map();
let timer = null;

/** Return the jobs, the newest first, and have the page drawn again soon if one is under way. */
export async function latestJobs() {
  const jobs = await get("/jobs");
  clearTimeout(timer);
  if (jobs.some(isUnderWay)) timer = setTimeout(refresh, POLL_MS);
  return jobs;
}

/** Return a job's result once it has one, or nothing if it is canceled. Throws the sentence of one that fails. */
export async function whenEnded(job) {
  awaited.add(job.id);
  refresh();
  while (isUnderWay(job)) {
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    job = (await get("/jobs")).find(({ id }) => id === job.id);
  }
  if (job?.error) throw new Error(job.error);
  if (job) announce(`${LABELS[job.action]} ${job.name}: ${job.status}`);
  awaited.delete(job?.id);
  return job?.result;
}

export function commandLine(text) {
  const copy = () => navigator.clipboard.writeText(text).then(() => announce("Copied"));
  const words = text.split(/(\s)/).map((word, i) => (i % 2 ? word : h("span", word))); // no break after a hyphen
  return h("div.command", h("pre", words), navigator.clipboard && button("Copy", copy));
}

/** Show why something failed. If an extra is missing, the command that installs it can be copied. */
export function failure(sentence) {
  const [, module, command] = sentence.match(/^([\w.-]+) is not installed; run (.+)$/) ?? [];
  if (!command) return alarm(prose(sentence));
  return [alarm("This needs ", h("code", module), ". Install it in a terminal, then try again:"), commandLine(command)];
}

export const jobList = (jobs) => jobs.length > 0 && h("ul.items", jobs.map(jobItem));

/** Show the main columns of the table that `quorum models record --estimate` prints, and its remarks. */
function costs(output) {
  const lines = output.map((line) => line.trim().split(/ {2,}/));
  const titles = lines.find(([first]) => first === "model") ?? [];
  const rows = lines.filter((cells) => cells !== titles && cells.length === titles.length);
  const cell = (title) => (cells) => cells[titles.indexOf(title)];
  return [
    table("Cost by model", rows,
      { Model: cell("model"), Questions: cell("questions"), "Likely, USD": cell("likely USD"), "At most, USD": cell("max USD") }),
    output.slice(output.findIndex((line) => line.startsWith("budget"))).map((line) => caption(prose(line))),
  ];
}

function jobItem(job) {
  const { id, action, status, progress, result, output } = job;
  const attempt = (work) => () => work().catch((error) => refusals.set(id, error.message)).then(refresh);
  const cancel = attempt(() => send("DELETE", apiUrl(`/jobs/${id}`)));
  const [isTrading, error] = [status === "running" && result, refusals.get(id) ?? (!awaited.has(id) && job.error)];
  const isStopped = action === "paper" && status === "canceled" && result;
  const paperBook = url({ page: "book", book: `live:${job.name}` });
  const printed = output.length > 0 && h("pre.output", { tabindex: 0 }, output.join("\n"));
  const lines = (pattern) => output.flatMap((line) => line.match(pattern)?.[1] ?? []);
  const facts = lines(/^\W*(?:recognized|rows|span) \W*(.*\w)/).join(" · ").replaceAll("T00:00:00Z", "");
  const notes = lines(/^\W*note +(.*?)( \(--\S+\))?$/);
  return h("li.group", { key: id },
    h("div.bar",
      h("p", LABELS[action], " ", h("b", name(job.name)), " ", badge(isStopped ? "stopped" : status, TONES[status]),
        isUnderWay(job) && progress > 0 && h("span.caption", ` ${Math.floor(100 * progress)} %`)),
      h("div.controls",
        action === "replay" && result && h("a.button", { href: url({ page: "result", book: result }) }, "Open"),
        action === "sweep" && result && h("a.button", { href: url({ page: "study", study: result }) }, "Open"),
        isTrading && h("a.button", { href: paperBook }, "Watch"),
        status === "running" && button(isTrading ? "Stop" : "Cancel", cancel, { key: "cancel" }),
      ),
    ),
    isUnderWay(job) && h("progress", { "aria-label": `Progress of ${job.name}`, value: progress }),
    isTrading && caption("It trades until you stop it or this server. Its positions then stay open."),
    isStopped && h("p", { role: "status" }, "Its positions stay open. To continue it, run the command on ", h("a", { href: paperBook }, "its page"), "."),
    facts && caption(facts),
    caveats(lines(/^\W*quorum: warning: (.*)/)),
    notes.length > 0 && caption(`Notes: ${notes.join("; ")}.`),
    error && failure(error),
    action === "estimate" && status === "done" && costs(output),
    folded("Command and output", commandLine(job.command), printed),
  );
}
