// The fields of a draft: its rule, its voters and its settings, each with its help and its error.

import { h } from "reports/lib/dom.js";
import * as format from "reports/lib/format.js";
import { refresh } from "reports/lib/route.js";
import { alarm, badge, button, caption, card, caveats, empty, field, name, prose, select } from "reports/parts/basics.js";
import { labelsOf, PARAMETER, ruleLabel, sectionLabel } from "../lib/labels.js";
import { commandLine } from "../parts/jobs.js";
import { changed, chosenRule, forgetInstruments, requestOf } from "./work-draft.js";

const VOTERS = { vader: "mood of texts", finance: "financial headlines", trend: "price trend", coin: "random" };
export const voterLabel = (model) => (Object.hasOwn(VOTERS, model) ? `${model} (${VOTERS[model]})` : model);

/** Return the labels of all settings of a draft, by path. */
export const labelsIn = (draft) =>
  labelsOf([...chosenRule(draft).parameters, ...draft.form.options.settings].map((each) => each.setting));

/** Say what it takes to be offered language models, unless some are. */
export function modelsHint(missing, hasSome) {
  if (hasSome) return null;
  const keys = prose("These voters are free. For language models, start the server with `OPENAI_API_KEY` or `ANTHROPIC_API_KEY`");
  return missing ? [caption(keys, ", after this command:"), commandLine(missing)] : caption(keys, ".");
}

const BAR_LENGTHS_S = [60, 300, 900, 1800, 3600, 14400, 86400, 604800];

/** Return what a form shows of a problem: the `field` that it is about, if that is among `known`, and its sentence. */
export function errorOf({ detail, code, facts }, known) {
  const setting = code === "invalid_request" ? facts.place.at(-1) : facts.setting?.replace(/\[(\d+)\]/g, ".$1");
  return known.includes(setting) ? { field: setting, sentence: facts.problem ?? detail } : { sentence: detail };
}

/** Build a labelled input, or a list if it has `choices`. It shows `error` if that is about it. */
export function entry({ id, label, value, about, was, choices, spell = String, error, onset, ...attributes }) {
  const isWrong = error?.field === id;
  const oninput = ({ target }) => {
    onset(target.value);
    changed();
  };
  const shared = { id, ".value": value, "aria-describedby": `${id}-about`, "aria-invalid": String(isWrong), oninput };
  return h("div.setting", { key: id, class: was != null && "changed" },
    h("label", { for: id }, label),
    choices
      ? h("select", shared, choices.map((choice) => h("option", { value: choice }, spell(choice) || "not set")))
      : h("input", { ...shared, autocomplete: "off", ...attributes }),
    h("div.about", { id: `${id}-about` },
      isWrong && alarm(prose(error.sentence)),
      about && caption(was != null && h("b", `Was ${spell(was) || "not set"}. `), prose(about)),
    ),
  );
}

function settingFields(options, draft) {
  const [{ form, settings, error }, labels] = [draft, labelsIn(draft)];
  return h("div.settings", options.map(({ setting: id, type, value, description, nullable, choices }) => {
    const original = String(form.implied[id] ?? value ?? "");
    const listed = { choice: choices, boolean: ["true", "false"] }[type];
    const isText = !listed && id in settings && !(settings[id].trim() ? isFinite(settings[id]) : nullable);
    return entry({
      id, error: isText ? { field: id, sentence: "Enter a number, such as 5 or 0.5." } : error,
      about: description, placeholder: "not set",
      label: h("span", { title: id }, labels.get(id)),
      value: settings[id] ?? original,
      was: id in settings ? original : null,
      spell: (text) => (type === "boolean" && text ? (text === "true" ? "yes" : "no") : text.replaceAll("_", " ")),
      choices: listed && (nullable ? ["", ...listed] : listed),
      onset: (text) => (text === original ? delete settings[id] : (settings[id] = text)),
      ...(id === "features.bar_s" && timeframeField(original)),
    });
  }));
}

const timeframeField = (original) => ({
  about: "Length of the bars on which the book decides. They are built from the data, so the data's bars must not be longer.",
  choices: [...new Set([Number(original), ...BAR_LENGTHS_S])].sort((a, b) => a - b).map(String),
  spell: (seconds) => format.timeframe(Number(seconds), true),
});

/** Let the user choose among the instruments of the data, if it has several. */
export function instrumentChoice(draft) {
  const { instruments: all = [], chosen: usual } = draft.form ?? {};
  if (all.length < 2) return null;
  const chosen = draft.instruments.length ? draft.instruments : usual;
  function choose(ids) {
    draft.instruments = ids.filter(Boolean);
    forgetInstruments(draft);
    changed();
  }
  const remove = (id) => button([name(id), " ×"], () => choose(chosen.filter((each) => each !== id)), { key: id, "aria-label": `Remove ${id}` });
  const isSingle = chosen.length === 1;
  const others = all.filter((id) => !chosen.includes(id));
  return h("div.controls", { key: "instruments" },
    select("Trade", [["", chosen.length > 1 ? "those chosen" : `all ${format.count(all.length)} instruments`], ...all], isSingle ? chosen[0] : "", (id) => choose([id])),
    chosen.length > 0 && others.length > 0 &&
      h("div", { key: chosen.join() }, select("Together with", [["", "another…"], ...others], "", (id) => choose([...chosen, id]))),
    !isSingle && chosen.map(remove),
    !draft.instruments.length && usual.length > 0 && caption("One book cannot trade all of these, so this is the first."),
  );
}

/** Say how votes change the size of an entry, as the settings of the draft have it. */
function sizeNote(draft) {
  const { settings } = requestOf(draft);
  const valueOf = (id) => (id in settings ? settings[id] : draft.form.options.settings.find((each) => each.setting === id)?.value);
  const [isScaled, threshold] = [valueOf("risk.scale_by_conviction"), valueOf("risk.confidence_threshold")];
  if (draft.form.has_portfolio || valueOf("risk.order_quantity") || !(isScaled || threshold > 0)) return null;
  const unbacked = (isScaled ? 0.5 : 1) * (threshold > 0.5 ? 0.5 : 1);
  const effects = [isScaled && "multiplied by the vote's confidence", threshold > 0 && `halved if the confidence is below ${threshold}`];
  return h("p.note", h("b", "Voters change the size of an entry. "), `It is ${effects.filter(Boolean).join(", and ")}. `,
    unbacked < 1 && `An entry that no vote backs, as when they all say HOLD, has ${100 * unbacked} % of the order size. `,
    button("Keep the full size", () => {
      Object.assign(draft.settings, { "risk.scale_by_conviction": "false", "risk.confidence_threshold": "0" });
      changed();
    }),
  );
}

export function ruleCard(draft) {
  const [{ rules }, chosen] = [draft.form.options, chosenRule(draft)];
  function choose(wanted) {
    for (const typed of [draft.settings, draft.vary]) {
      for (const id of Object.keys(typed)) if (id.startsWith(PARAMETER)) delete typed[id];
    }
    draft.rule = wanted;
    changed();
  }
  return card(["Rule", select("Trade by", rules.map((each) => [each.name, ruleLabel(each.name)]), chosen.name, choose)],
    caption(prose(chosen.description)), settingFields(chosen.parameters, draft),
  );
}

export function modelsCard(draft, missing) {
  const { models } = draft.form.options;
  const original = models.filter((model) => model.votes).map((model) => model.name);
  const voting = () => draft.models ?? original;
  function toggle(toggled) {
    const chosen = models.map((model) => model.name).filter((each) => voting().includes(each) !== (each === toggled));
    draft.models = String(chosen) === String(original) ? null : chosen;
    changed();
  }
  const isShown = (model) => model.votes || !model.recorded_only || voting().includes(model.name);
  const more = models.filter((model) => !isShown(model)).map((model) => model.name);
  const box = (model) =>
    h("label.choice", { key: model.name },
      h("input", { type: "checkbox", ".checked": voting().includes(model.name), onchange: () => toggle(model.name) }),
      name(voterLabel(model.name)), model.recorded_only && badge(draft.isRun ? "recorded" : model.kind),
    );
  const hasOutside = models.some((model) => model.recorded_only);
  return card(["Models that vote", more.length > 0 && select("Add", [["", "a model…"], ...more], "", toggle)],
    h("div.controls", models.filter(isShown).map(box)),
    voting().length > 0 && sizeNote(draft),
    draft.isRun
      ? hasOutside && caveats("A recorded model cannot vote on new questions.")
      : modelsHint(missing, hasOutside),
  );
}

export function settingsCard(draft) {
  const { form: { options: { settings }, featured }, find = "", section = "" } = draft;
  const words = find.toLowerCase().match(/\S+/g);
  const set = (changes) => Object.assign(draft, changes) && refresh();
  const sectionOf = ({ setting }) => setting.split(".")[0];
  const labels = labelsIn(draft);
  const matches = ({ setting, description }) =>
    words.every((word) => `${labels.get(setting)} ${setting} ${description}`.toLowerCase().includes(word));
  draft.touched = new Set([...(draft.touched ?? []), ...Object.keys(draft.settings)]);
  const found = words || section
    ? settings.filter((each) => (words ? matches(each) : sectionOf(each) === section)).map((each) => each.setting)
    : [...featured, ...draft.touched];
  const shown = [...new Set([...found, draft.error?.field])].flatMap((id) => settings.filter((x) => x.setting === id));
  const sections = [...new Set(settings.map(sectionOf))].map((each) => [each, sectionLabel(each)]);
  const search = h("input", {
    type: "search", ".value": find, placeholder: `${settings.length} settings`, oninput: (e) => set({ find: e.target.value }),
  });
  const show = select("Show", [["", "Main"], ...sections], section, (chosen) => set({ section: chosen, find: "" }));
  return card(["Settings", show, field("Search", search)],
    shown.length ? settingFields(shown, draft) : empty("No setting matches."),
  );
}
