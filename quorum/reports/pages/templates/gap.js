"use strict";
/* Draws the waterfall from backtest to live in the colors of the reader's theme. */
(function () {
  const { labels, amounts, texts } = JSON.parse(document.getElementById("data").textContent);
  const style = getComputedStyle(document.documentElement);
  const colour = (name) => style.getPropertyValue("--" + name).trim();
  const marker = (name) => ({ marker: { color: colour(name) } });
  const trace = {
    type: "waterfall", x: labels, y: amounts, text: texts, textposition: "outside", cliponaxis: false, hoverinfo: "skip",
    measure: labels.map((_, n) => n === 0 || n === labels.length - 1 ? "absolute" : "relative"),
    increasing: marker("profit"), decreasing: marker("loss"), totals: marker("book"),
    connector: { line: { color: colour("soft"), width: 1 } },
  };
  const layout = {
    paper_bgcolor: "rgba(0,0,0,0)", plot_bgcolor: "rgba(0,0,0,0)", margin: { t: 24, r: 10, b: 50, l: 56 },
    font: { family: getComputedStyle(document.body).fontFamily, size: 13, color: colour("ink") },
    yaxis: { gridcolor: colour("line"), zerolinecolor: colour("soft") },
  };
  Plotly.newPlot("chart", [trace], layout, { responsive: true, staticPlot: true });
})();
