// The settings in which runs differ, as columns of their table. The table is drawn without waiting for them.

import { h } from "reports/lib/dom.js";
import { adjust, refresh } from "reports/lib/route.js";
import { folded, name } from "reports/parts/basics.js";
import { get } from "../lib/api.js";
import { labelsOf, valueLabel } from "../lib/labels.js";
import { server } from "../parts/frame.js";

const SHOWN = 3;
let [revision, known] = [null, { places: new Map(), settings: {}, tuned: [] }];

function load() {
  if (revision === server.revision || server.runs.length < 2) return;
  const asked = (revision = server.revision);
  get("/settings").then(({ runs, settings, tuned }) => {
    if (asked !== revision) return;
    const wasEmpty = !Object.keys(known.settings).length;
    known = { places: new Map(runs.map((id, n) => [id, n])), settings, tuned };
    if (!wasEmpty || Object.keys(settings).length) refresh();
  }, () => asked === revision && (revision = null));
}

/** Return the columns by heading, and the list that chooses them. `taken` are the table's other headings. */
export function settingColumns(route, taken) {
  load();
  const { places, settings, tuned } = known;
  const paths = server.runs.length < 2 ? [] : Object.keys(settings);
  const labels = labelsOf(paths, taken);
  const usual = paths.length <= SHOWN ? paths : tuned.slice(0, SHOWN);
  const shown = (route.columns?.split(",") ?? usual).filter((path) => labels.has(path));
  const column = (path) =>
    [labels.get(path), { value: (run) => settings[path][places.get(run.id)], show: (x) => name(valueLabel(path, x)) }];
  const toggle = (path) => adjust({ columns: paths.filter((each) => shown.includes(each) !== (each === path)).join() || "none" });
  const box = (path) => h("label.choice", { key: path },
    h("input", { type: "checkbox", ".checked": shown.includes(path), onchange: () => toggle(path) }), labels.get(path));
  const summary = `Columns for settings that differ: ${shown.length} of ${paths.length} shown`;
  return [Object.fromEntries(shown.map(column)), paths.length > 0 && folded(summary, h("div.controls", paths.map(box)))];
}
