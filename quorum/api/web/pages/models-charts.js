// The pictures of one model's record. Each has its figures in a table too.

import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import { caption, card, folded, legend, table, time } from "../parts/basics.js";
import { chart } from "../parts/chart.js";

export const interval = ({ low, high }) => `${format.share(low)} to ${format.share(high)}`;

/** Draw an interval on a scale from 0 to 1, with a tick at the base rate. */
export function intervalBar({ low, high, rate, base_rate }) {
  const x = (value) => `${100 * value}%`;
  return h("svg.interval", { "aria-hidden": "true" },
    h("line.grid", { x1: 0, x2: x(1), y1: 8, y2: 8 }),
    h("line.range", { x1: x(low), x2: x(high), y1: 8, y2: 8 }),
    h("line.base", { x1: x(base_rate), x2: x(base_rate), y1: 0, y2: 16 }),
    h("circle", { cx: x(rate), cy: 8, r: 3.5 }),
  );
}

export function accuracyCard(score, periodNs) {
  const key = legend(["●", "book", "Accuracy"], ["■", "pale", "95 % interval"], ["—", "hold", "Base rate"]);
  return card([`Accuracy of ${score.model} over time`, key],
    chart({ label: "Accuracy and sample size by period. The table below has the figures.", data: score, plot }),
    caption(`Each point covers ${format.duration(periodNs / format.NS_PER_S)}; empty periods are left out.`),
    folded("As a table", table("Accuracy by period", score.over_time, {
      From: ({ start }) => time(start),
      Accuracy: ({ accuracy }) => format.share(accuracy.rate),
      "95 % interval": ({ accuracy }) => interval(accuracy),
      Predictions: ({ accuracy }) => format.count(accuracy.predictions),
    })),
  );
}

function plot({ over_time }) {
  const series = (kind, colour, point) => ({
    kind, colour,
    points: over_time.map(({ start, accuracy }) => ({ time: Math.round(start / format.NS_PER_S), ...point(accuracy) })),
  });
  const rates = [
    series("ranges", "book", ({ low, high }) => ({ low, high, open: low, close: high })),
    series("line", "hold", ({ base_rate }) => ({ value: base_rate })),
    series("dots", "book", ({ rate }) => ({ value: rate })),
  ];
  const sizes = series("columns", "hold", ({ predictions }) => ({ value: predictions }));
  return [
    { title: "", height: 3, format: format.share, series: rates },
    { title: "Predictions", height: 1, format: format.count, series: [sizes] },
  ];
}

export function calibrationCard({ model, calibration }) {
  const bins = calibration.bins.filter((bin) => bin.predictions);
  const [x, y] = [(value) => 44 + 300 * value, (value) => 260 - 236 * value];
  const radius = (bin) => 2.5 + 14 * Math.sqrt(bin.predictions / calibration.predictions);
  return card(`Calibration of ${model}`,
    h("svg.calibration", { viewBox: "0 0 364 298", role: "img", "aria-label": "Accuracy by confidence" },
      [0, 0.25, 0.5, 0.75, 1].map((tick) => [
        h("line.grid", { x1: x(0), x2: x(1), y1: y(tick), y2: y(tick) }),
        h("text", { x: 36, y: y(tick) + 4, "text-anchor": "end" }, `${100 * tick} %`),
        h("text", { x: x(tick), y: 277, "text-anchor": "middle" }, tick),
      ]),
      h("text", { x: 0, y: 10 }, "Accuracy"),
      h("text", { x: x(0.5), y: 295, "text-anchor": "middle" }, "Stated confidence"),
      h("line.base", { x1: x(0), y1: y(0), x2: x(1), y2: y(1), "stroke-dasharray": "4 4" }),
      bins.map((bin) => h("circle", { cx: x(bin.mean_confidence), cy: y(bin.hit_rate), r: radius(bin) })),
    ),
    caption(
      "Below the diagonal, a model is overconfident. Larger dots hold more predictions. ",
      `Brier score ${calibration.brier.toFixed(3)}: 0 is best, and always saying 0.5 scores 0.25.`,
    ),
    folded("As a table", table("Calibration", bins, {
      Confidence: (bin) => format.fixed(bin.mean_confidence),
      Accuracy: (bin) => format.share(bin.hit_rate),
      Predictions: (bin) => format.count(bin.predictions),
    })),
  );
}
