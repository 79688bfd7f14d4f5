// Whether a row of the league is right as often as it says.

import { h } from "reports/lib/dom.js";
import * as format from "reports/lib/format.js";
import { caption, card, empty, folded, table } from "reports/parts/basics.js";

export function calibrationCard(row, calibration, ...filters) {
  const content = calibration ? calibrationChart(calibration) : empty("No call has been scored.");
  return card(`Calibration of ${row.label}`, h("div.controls", filters), content);
}

function calibrationChart(calibration) {
  const bins = calibration.bins.filter((bin) => bin.predictions);
  const [x, y] = [(value) => 44 + 300 * value, (value) => 260 - 236 * value];
  const radius = (bin) => 2.5 + 14 * Math.sqrt(bin.predictions / calibration.predictions);
  return [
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
      `Right in ${format.count(calibration.hits)} of ${format.plural(calibration.predictions, "call")}. `,
      "Below the diagonal, a model is overconfident. Larger dots hold more calls. ",
      `Brier score ${calibration.brier.toFixed(3)}: 0 is best, and always saying 0.5 scores 0.25.`,
    ),
    folded("As a table", table("Calibration", bins, {
      Confidence: (bin) => format.fixed(bin.mean_confidence),
      Accuracy: (bin) => format.share(bin.hit_rate),
      Calls: (bin) => format.count(bin.predictions),
    })),
  ];
}
