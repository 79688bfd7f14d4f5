// A draft is what the user has chosen for one base: data, a book or a run. The server checks it after each change, and
// answers with its form. A button may act only while that answer is for exactly what the page shows.

import { adjust, current, refresh } from "reports/lib/route.js";
import { button } from "reports/parts/basics.js";
import { apiUrl, post } from "../lib/api.js";
import { PARAMETER } from "../lib/labels.js";
import { remembered } from "../lib/remembered.js";

const drafts = new Map();
const choicesOf = ({ settings, vary, fields, models, rule, instruments }) => ({ settings, vary, fields, models, rule, instruments });
/** The choices from before the last reload, by base. */
const earlier = remembered("quorum-drafts", Object.create(null), (all) =>
  ({ ...all, ...Object.fromEntries([...drafts].map(([base, draft]) => [base, choicesOf(draft)])) }));
/** Files or a ticker that are on their way to become the base. */
let arrival = null;

/** Return the choices in a job's request, as a form has them. */
function choicesIn({ settings = {}, vary = {}, models = null, rule = null, instruments = [], name, start, end, max_usd, rank_by, constraints = [] }) {
  const texts = (entries) => Object.fromEntries(entries.map(([id, value]) => [id, String(value ?? "")]));
  const fields = texts(Object.entries({ name, start, end, max_usd, rank_by, constraints: constraints.join(", ") })
    .filter(([, value]) => value || value === 0));
  return { settings: texts(Object.entries(settings)), vary: { ...vary }, fields, models, rule, instruments };
}

/** Return the draft of a base. A tab that has none begins with the `request` of a job that has not succeeded, if any. */
export function draftOf(base, isRun, request = {}) {
  if (!drafts.has(base)) drafts.set(base, { base, isRun, ...(earlier[base] ?? choicesIn(request)) });
  return drafts.get(base);
}

export function reset(draft) {
  drafts.delete(draft.base);
  earlier[draft.base] = choicesIn({});
  changed();
}

/** Forget the settings of single instruments. They go by position, which another list of instruments shifts. */
export function forgetInstruments(draft) {
  for (const typed of [draft.settings, draft.vary]) {
    for (const id of Object.keys(typed)) if (id.startsWith("instruments.")) delete typed[id];
  }
}

export const chosenRule = ({ rule, form: { options } }) =>
  options.rules.find(({ name }) => name === rule) ?? options.rules.find(({ name }) => name === options.rule);

export function requestOf(draft) {
  const { base, settings, vary, fields: { max_usd, constraints = "", ...fields }, models, rule, instruments, form } = draft;
  // The fields of the previous rule can still be edited while the form of the next one is loading.
  const applies = ([id]) => !form || !id.startsWith(PARAMETER) || chosenRule(draft).parameters.some(({ setting }) => setting === id);
  const isText = (id, text) => form?.options.settings.some((each) => each.setting === id && each.choices.includes(text));
  const valueOf = (text = "") => {
    if (text === "true" || text === "false") return text === "true";
    return text.trim() === "" ? null : Number.isFinite(Number(text)) ? Number(text) : text;
  };
  const sent = (typed, convert) =>
    Object.fromEntries(Object.entries(typed).filter(applies).map(([id, text]) => [id, convert(text, id)]));
  return {
    base, models, rule, instruments, ...fields, max_usd: valueOf(max_usd), vary: sent(vary, String),
    constraints: constraints.split(",").map((text) => text.trim()).filter(Boolean),
    settings: sent(settings, (text, id) => (isText(id, text) ? text : valueOf(text))),
  };
}

/** Have the server check a draft, unless it already has. An answer that a later question has overtaken is dropped. */
export async function check(draft) {
  const request = requestOf(draft);
  const asked = JSON.stringify(request);
  if (asked === draft.asked && draft.form && !draft.isStale) return draft.checking;
  if (asked !== draft.asked || !draft.form) draft.failure = null;
  const accept = (answer) => draft.checking === checking && Object.assign(draft, answer);
  const checking = post(apiUrl("/drafts"), request).then(
    (form) => accept({ form, answered: asked }),
    (error) => {
      accept({ answered: null, ...(error.isDisconnected ? { isStale: true } : { failure: error.problem }) });
      if (error.isDisconnected) throw error;
    },
  );
  Object.assign(draft, { asked, checking, isStale: false });
  return checking;
}

/** Return whether a draft is the one that the user has chosen, and the server has checked it as it is now. */
export function isReady(draft) {
  const { page, base, book } = current();
  const isChosen = draft.isRun ? page === "what-if" && book === draft.base : page === "new" && base === draft.base && !arrival;
  return isChosen && drafts.get(draft.base) === draft && !draft.isBusy && draft.answered === JSON.stringify(requestOf(draft));
}

/** Build a button that acts on a draft. It is disabled from any change until the page is drawn for that change. */
export const actionButton = (draft, label, act, { disabled, ...options }) =>
  button(label, () => isReady(draft) && act(), { ...options, "data-acts": true, disabled: disabled || !isReady(draft) });

function hold() {
  for (const each of document.querySelectorAll("[data-acts]")) each.disabled = true;
}

/** Draw the page again after a change of a draft. */
export function changed() {
  hold();
  refresh();
}

export const isArriving = () => arrival !== null;

export function startFrom(base) {
  arrival = null;
  hold();
  adjust({ base });
}

/** Start from the base that `fetchBase` returns, unless the user has chosen another one meanwhile. */
export async function awaitBase(fetchBase) {
  const own = (arrival = {});
  changed();
  try {
    const base = await fetchBase();
    if (drafts.has(base)) { // files have joined it
      forgetInstruments(drafts.get(base));
      drafts.get(base).isStale = true;
    }
    if (base && arrival === own && current().page === "new") startFrom(base);
    return base;
  } finally {
    if (arrival === own) arrival = null;
  }
}

addEventListener("hashchange", hold);
addEventListener("focus", () => drafts.forEach((draft) => (draft.isStale = true))); // a file may have been edited
