// A form with a run's limits, models and rule. Replaying it makes a new run, and opens the comparison with the old.

import { apiUrl, bookPath, post, recent } from "../lib/api.js";
import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import { current, refresh, url } from "../lib/route.js";
import { alarm, badge, button, caption, card, caveats, heading, name, select } from "../parts/basics.js";
import { checkServer, may, server } from "../parts/frame.js";
import { bookChoices, bookPicker } from "../parts/glance.js";

const OPEN_SECTIONS = ["risk", "breakers"];
/** By run: what the user has changed, in the shape of the request, and how the last replay went. */
const drafts = new Map();
const newDraft = () =>
  ({ key: performance.now(), settings: {}, models: null, rule: null, isRunning: false, error: "" });

export async function whatIfPage({ book }) {
  if (!book) return heading("What if", "A what-if replays a finished run, and this server has none.");
  const options = await recent(bookPath(book, "what-if"), {}, 600_000);
  if (!drafts.has(book)) drafts.set(book, newDraft());
  const draft = drafts.get(book);
  const sections = Map.groupBy(options.settings, ({ setting }) => setting.split(".")[0]);
  const section = ([title, settings]) =>
    h("details.card", { key: title, open: OPEN_SECTIONS.includes(title) },
      h("summary", title === "rag" ? "Similar trades (rag)" : format.words(title)),
      h("div.settings", settings.map((each) => settingField(each, draft))),
    );
  return [
    heading("What if", "Replay a run's inputs with other limits, models or another rule. No paid model is called.",
      bookPicker("Run", bookChoices(server.runs)),
    ),
    h("form.stack", { key: draft.key, onsubmit: (event) => replay(event, book, draft) },
      h("div.split", ruleCard(options, draft), modelsCard(options, draft)),
      [...sections].map(section),
      caption("The best of many tries on the same data looks better than it will trade. Check it on another period."),
      replayBar(book, draft),
    ),
  ];
}

function settingField({ setting, type, value, description, nullable, choices }, draft) {
  const original = String(value ?? "");
  const isChanged = setting in draft.settings;
  const shown = isChanged ? String(draft.settings[setting] ?? "") : original;
  function oninput({ target }) {
    const parse = { choice: String, boolean: (text) => text === "true" }[type] ?? Number;
    if (target.value === original || !target.validity.valid) delete draft.settings[setting];
    else draft.settings[setting] = nullable && target.value === "" ? null : parse(target.value);
    refresh();
  }
  const oninvalid = ({ target }) => target.closest("details")?.setAttribute("open", "");
  const shared = { id: setting, "aria-describedby": `${setting}-about`, oninput, oninvalid };
  const option = (choice) => h("option", { value: choice }, choice || "not set");
  const listed = { choice: choices, boolean: ["true", "false"] }[type];
  const words = setting.replace(/^strategy\.with\.|^\w+\./, "").split(/(?<=[_.])/);
  const step = type === "integer" ? 1 : "any";
  return h("div.setting", { key: setting, class: isChanged && "changed" },
    h("label", { for: setting }, h("code", words.flatMap((word) => [word, h("wbr")]))),
    listed
      ? h("select", { ...shared, ".value": shown }, nullable && option(""), listed.map(option))
      : h("input", { ...shared, type: "number", step, value: shown, required: !nullable, placeholder: "not set" }),
    h("p.caption", { id: `${setting}-about` }, isChanged && h("b", `Was ${original || "not set"}; `), description),
  );
}

function ruleCard({ rule, rules }, draft) {
  const chosen = rules.find((each) => each.name === (draft.rule ?? rule));
  function choose(wanted) {
    for (const { setting } of chosen.parameters) delete draft.settings[setting];
    draft.rule = wanted === rule ? null : wanted;
    refresh();
  }
  return card("Rule",
    select("Trade by", rules.map((each) => each.name), chosen.name, choose),
    caption(chosen.description),
    h("div.settings", { key: chosen.name }, chosen.parameters.map((each) => settingField(each, draft))),
  );
}

function modelsCard({ models }, draft) {
  const original = models.filter((model) => model.votes).map((model) => model.name);
  function onchange({ currentTarget }) {
    const chosen = [...currentTarget.querySelectorAll(":checked")].map((box) => box.value);
    draft.models = String(chosen) === String(original) ? null : chosen;
    refresh();
  }
  const box = (model) =>
    h("label.choice",
      h("input", { type: "checkbox", ".value": model.name, checked: (draft.models ?? original).includes(model.name) }),
      name(model.name), model.recorded_only && badge("recorded"),
    );
  return card("Models that vote",
    h("div.controls", { onchange }, models.map(box)),
    models.some((model) => model.recorded_only) && caveats("A recorded model cannot vote on new questions."),
  );
}

function replayBar(book, { settings, models, rule, isRunning, error }) {
  const changes = [
    rule && `rule → ${rule}`,
    models && `models → ${models.join(", ") || "none"}`,
    ...Object.entries(settings).map(([setting, value]) => `${setting} → ${value ?? "not set"}`),
  ].filter(Boolean);
  const reset = () => drafts.delete(book) && refresh();
  return h("div.replay.card",
    error && alarm(error),
    h("div.bar",
      h("div.controls", changes.length ? changes.map((change) => badge(change, "info")) : caption("No changes.")),
      h("div.controls",
        h("p.caption", { role: "status" }, isRunning && "Replaying…", !may("replay") && "This login may not replay."),
        button("Reset", reset, { disabled: isRunning }),
        h("button.primary", { disabled: isRunning || !changes.length || !may("replay") }, "Replay and compare"),
      ),
    ),
  );
}

async function replay(event, book, draft) {
  event.preventDefault();
  Object.assign(draft, { isRunning: true, error: "" });
  refresh();
  try {
    const { settings, models, rule } = draft;
    const result = await post(apiUrl(bookPath(book, "what-if")), { settings, models, rule });
    await checkServer();
    const isWaiting = current().page === "what-if" && current().book === book;
    if (isWaiting) location.assign(url({ page: "compare", book, b: result.book }));
  } catch (error) {
    draft.error = error.message;
  }
  draft.isRunning = false;
  refresh();
}
