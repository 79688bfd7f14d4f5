"use strict";
/* Draws the learning curves in the colors of the reader's theme. */
(function () {
  const { steps, lines, kinds, best } = JSON.parse(document.getElementById("data").textContent);
  const style = getComputedStyle(document.documentElement);
  const colour = (name) => style.getPropertyValue("--" + name).trim();
  const traces = (curves, line) =>
    Object.entries(curves).map(([name, y]) => ({ type: "scatter", mode: "lines+markers", name, x: steps, y, line }));
  const axis = (text) => ({ title: { text }, gridcolor: colour("line"), zeroline: false, rangemode: "tozero" });
  const layout = {
    paper_bgcolor: "rgba(0,0,0,0)", plot_bgcolor: "rgba(0,0,0,0)", margin: { t: 24, r: 10, b: 50, l: 56 },
    font: { family: getComputedStyle(document.body).fontFamily, size: 13, color: colour("ink") },
    xaxis: axis("Step"), yaxis: axis("Loss"),
    shapes: [{ type: "line", x0: best, x1: best, yref: "paper", y0: 0, y1: 1, line: { color: colour("soft"), width: 1 } }],
  };
  const drawn = [...traces(lines, { width: 3 }), ...traces(kinds, { width: 1, dash: "dot" })];
  Plotly.newPlot("chart", drawn, layout, { responsive: true, displayModeBar: false });
})();
