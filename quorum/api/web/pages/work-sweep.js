// The settings that a sweep varies, their values, and how many runs that makes.

import { h } from "reports/lib/dom.js";
import * as format from "reports/lib/format.js";
import { alarm, button, caption, card, prose, select } from "reports/parts/basics.js";
import { withLabels } from "../lib/labels.js";
import { changed, chosenRule, requestOf } from "./work-draft.js";
import { entry, errorOf, labelsIn } from "./work-form.js";

/** They switch a whole section on, or choose which models are paid. */
const FIXED = ["rag", "analysts.screen", "consensus.fallback"];

export const variedIn = (draft) => Object.keys(requestOf(draft).vary);

/** Return values to begin with: all choices, or five numbers around the present one. */
function suggested({ setting, type, choices }, value) {
  if (setting === "features.bar_s") return [value, 2 * value, 4 * value].join(", ");
  if (type === "choice" || type === "boolean") return (type === "choice" ? choices : [false, true]).join(", ");
  const near = (factor) => (Number.isInteger(value) && (value >= 5 || type === "integer") ? Math.round(value * factor) : +(value * factor).toPrecision(3));
  return value ? [...new Set([0.6, 0.8, 1, 1.2, 1.4].map(near))].join(", ") : "";
}

export function sweepCard(draft) {
  const { form: { options, featured, problems, swept, measures }, vary, fields } = draft;
  const [labels, varied] = [labelsIn(draft), variedIn(draft)];
  const main = featured.flatMap((id) => options.settings.filter(({ setting }) => setting === id));
  const offered = [...new Set([...chosenRule(draft).parameters, ...main, ...options.settings])]
    .filter(({ setting }) => !varied.includes(setting) && !FIXED.includes(setting));
  function add(id) {
    const option = offered.find(({ setting }) => setting === id);
    if (option) vary[id] = suggested(option, Number(draft.settings[id] ?? option.value));
    changed();
  }
  const problem = varied.length > 0 && !problems.replay && problems.sweep;
  const { field: wrong, sentence } = problem ? errorOf(problem, varied) : {};
  const error = wrong && { field: `vary-${wrong}`, sentence: withLabels(sentence, new Map([[wrong, labels.get(wrong)]])) };
  const values = (id) => h("div.varied", { key: id },
    entry({
      id: `vary-${id}`, label: [h("span.unseen", "Values of "), labels.get(id), id === "features.bar_s" && ", seconds"], value: vary[id], error,
      placeholder: "5 to 50 by 5", onset: (text) => (vary[id] = text),
    }),
    button("×", () => delete vary[id] && changed(), { "aria-label": `Stop varying ${labels.get(id)}` }),
  );
  const choices = [["", "a setting…"], ...offered.map(({ setting }) => [setting, labels.get(setting)])];
  return card(["Sweep", h("div", { key: varied.join() }, select("Vary", choices, "", add))],
    varied.map(values),
    varied.length > 0 && h("div.entries",
      entry({
        id: "rank_by", label: "Rank by", value: fields.rank_by || "total_return_pct", choices: Object.keys(measures),
        spell: (measure) => measures[measure], onset: (measure) => (fields.rank_by = measure),
      }),
      entry({
        id: "constraints", label: "The best must meet", value: fields.constraints ?? "",
        placeholder: "max_drawdown_pct < 10, trades >= 30", onset: (text) => (fields.constraints = text),
      }),
    ),
    sentence && !wrong && alarm(prose(sentence)),
    caption(varied.length
      ? [swept > 0 && h("b", `That makes ${format.plural(swept, "run")}. `), "Write values such as 5, 10, 20, or a range such as 5 to 50 by 5."]
      : "Try many values of some settings, and see whether the best could be luck."),
  );
}
