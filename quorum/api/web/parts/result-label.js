// The dialogs that name, annotate and delete runs and studies. Each is built once and lives outside the page, so no
// refresh can change what it acts on.

import { announce, h, patch } from "reports/lib/dom.js";
import * as format from "reports/lib/format.js";
import { adjust, current, leaveFor, refresh } from "reports/lib/route.js";
import { alarm, button, caption, field, name, prose } from "reports/parts/basics.js";
import { apiUrl, bookName, folderName, send } from "../lib/api.js";
import { canKeep, checkServer } from "./frame.js";
import { runsIn } from "./overlay.js";

/** The server deletes no incomplete run, since it may still be running. A study has no `summary`. */
const isFinished = ({ summary }) => summary !== null;
const pathOf = (id) => `/results/${encodeURIComponent(id)}`;

/** Show a dialog whose main button runs `act`. It closes once that has succeeded, and otherwise says why not. */
function ask(title, content, submit, act, other) {
  const outcome = h("div.outcome");
  async function onsubmit(event) {
    event.preventDefault();
    if (submit.disabled) return;
    submit.disabled = true;
    const error = await act().then(() => null, (refusal) => refusal);
    await checkServer();
    submit.disabled = false;
    if (!error) dialog.close();
    else patch(outcome, alarm(prose(error.message)));
    if (error && !dialog.open) show();
    refresh();
  }
  const cancel = button("Cancel", () => dialog.close(), { autofocus: other === undefined });
  const dialog = h("dialog", { "aria-label": title, onclose: () => dialog.open || dialog.remove() },
    h("form.stack", { onsubmit }, h("h2", name(title)), content, outcome, h("div.controls", other, cancel, submit)));
  const show = () => document.body.appendChild(dialog).showModal();
  if (!document.querySelector("dialog[open]")) show();
  return dialog;
}

function edit(result) {
  const { id, label: { title = "", note = "" } } = result;
  const named = h("input", { ".value": title, placeholder: folderName(id), maxlength: 80, autofocus: true });
  const noted = h("textarea", { ".value": note, rows: 4, maxlength: 2000 });
  const headers = { "Content-Type": "application/json" };
  const opened = { title: named.value, note: noted.value };
  function save() {
    // Only what was edited is sent, since another tab may have changed the rest.
    const edited = Object.entries({ title: named.value, note: noted.value }).filter(([key, text]) => text !== opened[key]);
    return send("PATCH", apiUrl(`${pathOf(id)}/label`), { headers, body: JSON.stringify(Object.fromEntries(edited)) });
  }
  const instead = isFinished(result) && button("Delete…", () => {
    dialog.close();
    confirmDeleting([result]);
  }, { class: "danger apart" });
  const fields = [caption(name(result.folder)), field("Name", named), field("Note", noted)];
  const dialog = ask(`Edit ${bookName(id)}`, fields, h("button.primary", "Save"), save, instead);
}

function confirmDeleting(results) {
  const left = [...results];
  const remaining = [];
  async function remove() {
    // A refresh must not ask for a run that is just being deleted, be it on its own page or among the ticked ones.
    if (results.some(({ id }) => [current().book, current().study].includes(id))) leaveFor({ page: "books" });
    const ticked = runsIn(current()).filter((id) => !results.some((each) => each.id === id));
    await adjust({ runs: ticked.join() });

    for (; left.length; left.shift()) {
      const { kept } = await send("DELETE", apiUrl(pathOf(left[0].id), { written_at: left[0].written_at }));
      if (kept.length) remaining.push(`${left[0].folder}: ${kept.join(", ")}`);
    }
    announce("Deleted");
  }
  const isOne = results.length === 1;
  const dialog = ask(`Delete ${isOne ? bookName(results[0].id) : format.plural(results.length, "run")}?`,
    [
      h("ul.subject.folders", { tabindex: 0 }, results.map(({ folder, label }) => h("li", name(folder), label.title && [" · ", name(label.title)]))),
      h("p", "The results are removed from the disk. This cannot be undone."),
      caption("Books, data, paid answers and your own files are kept. The significance test still counts what you have tried."),
    ],
    h("button.primary.danger", "Delete"), remove);
  dialog.addEventListener("close", () => dialog.open || showKept(remaining.splice(0)));
}

/** Name the files that have stayed in the folders of deleted results, if any have. */
function showKept(lines) {
  if (!lines.length) return;
  const title = "Other files were kept";
  const dialog = h("dialog", { "aria-label": title, onclose: () => dialog.remove() },
    h("div.stack", h("h2", title),
      h("p", "The results are deleted. These files were no part of them, and are still in their folders:"),
      lines.map((line) => h("p.subject", line)),
      h("div.controls", button("Close", () => dialog.close(), { autofocus: true }))));
  document.body.appendChild(dialog).showModal();
}

/** Build the button that names, annotates or deletes a run or a study, as /api/v1/books lists it. */
export const editButton = (result) =>
  canKeep() && button("Edit…", () => edit(result), { class: "quiet", "aria-label": `Edit ${bookName(result.id)}` });

export const deleteButton = (results) =>
  canKeep() && results.every(isFinished) && button(`Delete ${results.length}…`, () => confirmDeleting(results), { class: "danger", key: "delete" });

export const noteOf = ({ label: { note } }) => note && h("p.remark", { dir: "auto", title: note }, note);
