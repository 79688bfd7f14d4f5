// Takes data files, and imports them into a new archive. What a file does not tell is asked next to its option.

import { h } from "reports/lib/dom.js";
import { refresh } from "reports/lib/route.js";
import { button, caption, folded, name } from "reports/parts/basics.js";
import { apiUrl, send } from "../lib/api.js";
import { failure, whenEnded } from "../parts/jobs.js";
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
const upload = { files: [], options: {}, sending: null, isUnfinished: false, isBusy: false, sentence: "" };

const identity = (files) => String(files.map(({ name, size, lastModified }) => [name, size, lastModified]));

async function importFiles(files) {
  if (!files.length) return;
  if (upload.isBusy) {
    upload.sentence = `${files[0].name} was not imported, because other files still are. Wait for them, or cancel.`;
    return refresh();
  }
  // Options that were given for an import that did not succeed describe its files, and no others.
  if (upload.isUnfinished && identity(files) !== identity(upload.files)) upload.options = {};
  const [body, sending] = [new Blob(files), new AbortController()];
  Object.assign(upload, { files, sending, isUnfinished: true, isBusy: true, sentence: "" });
  try {
    if (body.size > MAX_MIB * 2 ** 20) throw new Error(`This is over ${MAX_MIB} MiB; import it in a terminal.`);
    const named = { file: files.map((file) => file.name), size: files.slice(0, -1).map((file) => file.size) };
    await awaitBase(async () => {
      const job = await send("POST", apiUrl("/archives", { ...named, ...upload.options }), { body, signal: sending.signal });
      upload.sending = null;
      const base = await whenEnded(job);
      if (base) Object.assign(upload, { options: {}, isUnfinished: false });
      return base;
    });
  } catch (error) {
    upload.sentence = sending.signal.aborted ? "" : error.message.replace(/uploads\/[\w-]+\//g, "");
  }
  Object.assign(upload, { sending: null, isBusy: false });
  refresh();
}

export function uploadArea() {
  const { files, options, sending, isUnfinished, isBusy, sentence } = upload;
  const named = sentence.match(/(?<=--)[a-z-]+/g)?.map((option) => option.replaceAll("-", "_"));
  const error = { sentence, field: named?.find((id) => Object.hasOwn(OPTIONS, id)) };
  const option = (id) => {
    const [label, about, choices] = OPTIONS[id];
    return entry({ id, label, about, choices, error, value: options[id] ?? "", onset: (text) => (options[id] = text) });
  };
  function take(event) {
    event.preventDefault();
    importFiles([...(event.dataTransfer ?? event.target).files]);
    event.target.value = ""; // so that the same file can be chosen again
  }
  const again = files.length > 0 && h("div.controls", button("Import again", () => upload.isBusy || importFiles(files), { disabled: isBusy }));
  return [
    h("label.drop", { ondrop: take, ondragover: (event) => event.preventDefault() },
      h("input", { type: "file", multiple: true, onchange: take }),
      h("b", "Drop data files here, or choose them"),
      h("span.caption", "CSV, Excel, JSON, Parquet or zip. Drop prices and their news together."),
    ),
    sending && h("div.controls", { key: "sending" },
      caption("Sending…"), h("progress", { "aria-label": "Upload" }), button("Cancel", () => sending.abort())),
    sentence && (error.field ? [option(error.field), again] : failure(sentence)),
    folded(["Options of the import", isUnfinished && [" of ", name(files[0].name)]],
      h("div.settings", Object.keys(OPTIONS).filter((id) => id !== error.field).map(option)), !error.field && again),
  ];
}
