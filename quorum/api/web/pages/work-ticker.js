// Downloads a stock or a coin, and writes a book for it. With models, their news is downloaded too; none is asked yet.

import { h } from "reports/lib/dom.js";
import { refresh } from "reports/lib/route.js";
import { button, caption, name, select } from "reports/parts/basics.js";
import { apiUrl, post } from "../lib/api.js";
import { withLabels } from "../lib/labels.js";
import { remembered } from "../lib/remembered.js";
import { failure, jobList, whenEnded } from "../parts/jobs.js";
import { awaitBase } from "./work-draft.js";
import { entry, modelsHint, voterLabel } from "./work-form.js";

const request = remembered("quorum-ticker", { ticker: "", start: "", end: "", models: [] });
const state = { isBusy: false, sentence: "" };
const LABELS = new Map([["--ticker", "ticker"]]);
const reworded = (sentence) => withLabels(sentence, LABELS);

async function download(event) {
  event.preventDefault();
  if (state.isBusy) return;
  Object.assign(state, { isBusy: true, sentence: "" });
  try {
    await awaitBase(async () => whenEnded(await post(apiUrl("/tickers"), { ...request, ticker: request.ticker.trim() })));
  } catch (error) {
    const isMisspelled = error.problem?.code === "invalid_request" && error.problem.facts.place.at(-1) === "ticker";
    state.sentence = isMisspelled ? "Write a stock like NVDA, or a coin like SOL/USD." : reworded(error.message);
  }
  state.isBusy = false;
  refresh();
}

export function tickerForm({ ticker_models, missing }, jobs) {
  const { models } = request;
  const own = (id, label, more) =>
    entry({ id: `ticker-${id}`, label, value: request[id], onset: (text) => (request[id] = text), ...more });
  function choose(chosen) {
    request.models = [...new Set(chosen)].filter(Boolean);
    refresh();
  }
  const remove = (model) => button([name(model), " ×"], () => choose(request.models.filter((each) => each !== model)),
    { key: model, "aria-label": `Remove ${model}` });
  const others = ticker_models.filter((model) => !models.includes(model)).map((model) => [model, voterLabel(model)]);
  return h("form.group", { onsubmit: download },
    h("div.ticker",
      own("ticker", "Ticker", { placeholder: "NVDA, BTC or SOL/USDT", required: true, autocapitalize: "characters" }),
      h("button", { disabled: state.isBusy }, "Download"),
    ),
    state.sentence && failure(state.sentence),
    jobList(jobs, { reworded, labelOf: () => null }),
    h("details", { open: Boolean(request.start || request.end || models.length) }, // what is set is never hidden
      h("summary", "Period and voters of the ticker"),
      h("div.group",
        h("div.entries", own("start", "First day", { type: "date" }), own("end", "Up to", { type: "date" })),
        h("div.controls",
          h("div", { key: models.join() },
            select("Voters", [["", models.length ? "add another…" : "none"], ...others], "", (model) => choose([...request.models, model]))),
          models.map(remove),
        ),
        caption(models.length
          ? "Downloads prices and news, by default of 90 days. No model is asked until you replay with an amount to spend."
          : "Without voters, it downloads daily prices, by default of five years, and a rule trades them."),
        modelsHint(missing, ticker_models.some((model) => model.includes(":"))),
      ),
    ),
  );
}
