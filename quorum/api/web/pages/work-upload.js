// Takes data files, and imports them into the chosen data or into new data.

import { h } from "reports/lib/dom.js";
import { current, refresh } from "reports/lib/route.js";
import { button, caption, name } from "reports/parts/basics.js";
import { apiUrl, send } from "../lib/api.js";
import { withLabels } from "../lib/labels.js";
import { remembered } from "../lib/remembered.js";
import { failure, jobList, whenEnded } from "../parts/jobs.js";
import { awaitBase } from "./work-draft.js";
import { entry } from "./work-form.js";

const MAX_MIB = 512;
const OPTIONS = {
  instrument: ["Instrument", "Such as `BTC/USDT@binance`. Paper trading takes its prices from that venue."],
  define: ["Definition", "Corrects what the instrument is, such as `exchange=XTKS lot_size=100`."],
  tz: ["Time zone", "Of times without one, such as `America/New_York` or `UTC+2`."],
  interval: ["Bar length", "Such as `1m`, `4h` or `1d`."],
  time_format: ["Time format", "For ambiguous dates, such as `%m/%d/%Y %H:%M`."],
  time_is: ["A bar's time is its", "Whether a bar is dated by its start or by its end.", ["", "open", "close"]],
  decimal: ["Decimal mark", "Needed if 1,234 could be read both ways.", ["", ".", ","]],
  map: ["Columns", "Unusual names of columns, such as `ts=Stamp, close=Last`."],
  symbol: ["Symbols", "Which to take from a file with several, such as `AAPL,MSFT`."],
  key: ["Subject of texts", "Such as `BTC`, if the rows name none."],
  source: ["Source of texts", "The author or publisher, if the rows name none."],
  max_lost_pct: ["Bad rows, %", "Share of a file's rows that may be dropped; 1 by default."],
};
/** The options that were typed since the last import, and whether dropped files are kept apart from the chosen data. */
const chosen = remembered("quorum-import", { options: {}, isApart: false });
const upload = { sending: null, isBusy: false, sentence: "" };

const idOf = (option) => option.replaceAll("-", "_");
const labelOf = (option) => Object.hasOwn(OPTIONS, idOf(option)) && OPTIONS[idOf(option)][0];
/** Files can join data that a page has imported or downloaded. */
export const canBeJoined = (base) => Boolean(base?.startsWith("archives/")) && !base.endsWith(".yaml");

const UPLOAD_FOLDER = /uploads\/[\w-]+\//g;
const LABELS = new Map(Object.entries(OPTIONS).map(([id, [label]]) => [`--${id.replaceAll("_", "-")}`, `“${label}”`]));
/** Call each option by its label, and each file by its own name. */
const reworded = (sentence) => withLabels(sentence.replace(UPLOAD_FOLDER, ""), LABELS);

/** Import the files in `body`, or those of an earlier job, and return the data that they have become. */
async function start(request, body) {
  if (upload.isBusy) {
    upload.sentence = `${request.file[0]} was not imported, because other files still are. Wait for them, or cancel.`;
    return void refresh();
  }
  const sending = new AbortController();
  Object.assign(upload, { sending, isBusy: true, sentence: "" });
  try {
    if (body?.size > MAX_MIB * 2 ** 20) throw new Error(`This is over ${MAX_MIB} MiB; import it in a terminal.`);
    return await awaitBase(async () => {
      const job = await send("POST", apiUrl("/archives", request), { body, signal: sending.signal });
      upload.sending = null;
      chosen.options = {}; // they describe these files and no others, and the job keeps them
      return whenEnded(job);
    });
  } catch (error) {
    upload.sentence = sending.signal.aborted ? "" : error.isDisconnected ? "The upload broke off. Drop the files again." : error.message;
  } finally {
    Object.assign(upload, { sending: null, isBusy: false });
    refresh();
  }
}

/** Import files into the archive `into`, or into a new one. */
export function importFiles(files, into, options = chosen.options) {
  const named = { file: files.map((file) => file.name), size: files.slice(0, -1).map((file) => file.size) };
  return files.length > 0 && start({ ...options, ...named, into, again: null }, new Blob(files));
}

/** `jobs` are the imports to show, the newest first. */
export function uploadArea(jobs) {
  const { sending, isBusy, sentence } = upload;
  const { base } = current();
  const failed = jobs[0]?.error ? jobs[0] : null;
  const options = () => ({ ...failed?.form, ...chosen.options });
  const again = (job, way, value) => upload.isBusy || start({ ...options(), ...(way && { [idOf(way.name)]: value }), again: job.id });
  const asked = failed ? failed.ways_out.map((way) => idOf(way.name)) : [];
  const option = (id) => {
    const [label, about, choices] = OPTIONS[id];
    return entry({ id, label, about, choices, value: options()[id] ?? "", onset: (text) => (chosen.options[id] = text) });
  };
  function take(event) {
    event.preventDefault();
    const files = [...(event.dataTransfer ?? event.target).files];
    const isRepeat = String(files.map((file) => file.name)) === String(failed?.form?.file);
    const into = !chosen.isApart && canBeJoined(current().base) ? current().base : null;
    importFiles(files, into, isRepeat ? options() : chosen.options);
    event.target.value = ""; // so that the same file can be chosen again
  }
  const join = h("input", { type: "checkbox", ".checked": !chosen.isApart, onchange: ({ target }) => (chosen.isApart = !target.checked) });
  return [
    h("label.drop", { ondrop: take, ondragover: (event) => event.preventDefault() },
      h("input", { type: "file", multiple: true, onchange: take }),
      h("b", "Drop data files here, or choose them"),
      h("span.caption", "CSV, Excel, JSON, Parquet or zip: prices, corporate actions or news."),
    ),
    canBeJoined(base) && h("div.controls", { key: "join" }, h("label.choice", join, h("span", "New files join ", name(base.split("/").at(-1))))),
    sending && h("div.controls", { key: "sending" },
      caption("Sending…"), h("progress", { "aria-label": "Upload" }), button("Cancel", () => sending.abort())),
    sentence && failure(reworded(sentence)),
    h("div", { key: "imports" }, jobList(jobs, { again, labelOf: (way) => labelOf(way.name), verb: () => "Import", reworded, isBusy })),
    h("details", { key: `options ${failed?.id}`, open: Boolean(failed) && !asked.length && !failed.install },
      h("summary", "Options of the import", failed && [" of ", name(failed.form.file[0])]),
      h("div.settings", Object.keys(OPTIONS).filter((id) => !asked.includes(id)).map(option)),
    ),
    failed && !asked.length && h("div.controls", { key: "again" }, button("Import again", () => again(failed), { disabled: isBusy })),
  ];
}
