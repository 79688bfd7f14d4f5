// How often each model was right, how sure one can be of that, and what it cost.

import { apiUrl, bookPath, isLive, recent } from "../lib/api.js";
import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import { adjust, urlWith } from "../lib/route.js";
import { badge, caption, card, caveats, heading, name, prose, select, table } from "../parts/basics.js";
import { server } from "../parts/frame.js";
import { bookChoices, bookPicker } from "../parts/glance.js";
import { accuracyCard, calibrationCard, interval, intervalBar } from "./models-charts.js";

const LIVE_MAX_AGE_MS = 5000;
const VERDICTS = { better: ["better", "good"], worse: ["worse", "bad"], unclear: ["no clear difference"] };

export async function modelsPage({ book, symbol, timeframe, regime, model }) {
  if (!book) return heading("Models", "No book is running.");
  const filter = { symbol, timeframe, regime };
  const scores = await recent(bookPath(book, "models"), filter, isLive(book) ? LIVE_MAX_AGE_MS : undefined);
  const { models, options, notes } = scores;
  const measured = models.filter((each) => each.accuracy);
  const chosen = measured.find((each) => each.model === model) ?? measured.at(-1);
  const download = (label, what) =>
    h("a.button", { href: apiUrl(bookPath(book, what), filter), download: true }, label);
  return [
    heading("Models", options.start && `${format.time(options.start)} to ${format.time(options.end)}`,
      bookPicker("Book", bookChoices([...server.live, ...server.runs])),
      select("Symbol", [["", "All"], ...options.symbols], symbol, (value) => adjust({ symbol: value })),
      select("Timeframe", [["", "All"], ...options.timeframes], timeframe, (value) => adjust({ timeframe: value })),
      select("Regime", [["", "All"], ...options.regimes], regime, (value) => adjust({ regime: value })),
      download("Export CSV", "models.csv"),
      download("Export JSON", "models"),
    ),
    chosen
      ? [
          card("Accuracy", accuracyTable(measured, chosen), caption(prose(notes.join(" ")))),
          h("div.columns", accuracyCard(chosen, scores.period_ns), calibrationCard(chosen)),
        ]
      : caveats("No prediction has been measured.", notes),
    models.length > 0 && card("Answers, latency and cost", costTable(models)),
  ];
}

function accuracyTable(models, chosen) {
  return table("Accuracy by model", models, {
    Model: ({ model }) =>
      h("a", { href: urlWith({ model }), "aria-current": String(model === chosen.model) }, name(model)),
    Accuracy: ({ accuracy }) => h("b", format.share(accuracy.rate)),
    "95 % interval": ({ accuracy }) => [intervalBar(accuracy), interval(accuracy)],
    "Base rate": ({ accuracy }) => format.share(accuracy.base_rate),
    "Against guessing": ({ accuracy }) => badge(...VERDICTS[accuracy.versus_base]),
    "Profit factor": ({ accuracy }) => accuracy.profit_factor?.toFixed(2) ?? "–",
    "Mean best / worst": ({ accuracy: { mean_best_pct: best, mean_worst_pct: worst } }) =>
      best == null ? "–" : `${best.toFixed(2)} / ${worst.toFixed(2)} %`,
    Predictions: ({ accuracy }) => format.count(accuracy.predictions),
    "Effective size": ({ accuracy }) => format.count(accuracy.effective_predictions),
  });
}

function costTable(models) {
  const ms = (value) => (value == null ? "–" : `${format.count(value)} ms`);
  const reasons = (errors) =>
    Object.entries(errors).map(([why, n]) => h("div", `${format.count(n)} ${why.replace("_", " ")}`));
  return table("Answers by model", models, {
    Model: ({ model }) => name(model),
    Answers: ({ answers }) => format.count(answers),
    "Buy / hold / sell": ({ actions: { BUY = 0, HOLD = 0, SELL = 0 } }) =>
      [BUY, HOLD, SELL].map(format.count).join(" / "),
    Errors: ({ errors }) => (Object.keys(errors).length ? reasons(errors) : "0"),
    "Median latency": ({ latency }) => ms(latency?.p50_ms),
    p99: ({ latency }) => ms(latency?.p99_ms),
    Tokens: (each) => format.count(each.prompt_tokens + each.reply_tokens),
    "Cost, USD": ({ cost_usd }) => format.price(cost_usd),
  });
}
