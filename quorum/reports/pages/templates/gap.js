"use strict";
/* Draws the waterfall from backtest to live in the colors of the reader's theme. */
(function () {
  const { labels, amounts, texts } = JSON.parse(document.getElementById("data").textContent);
  const style = getComputedStyle(document.documentElement);
  const colour = (name) => style.getPropertyValue("--" + name).trim();
  /* The first and the last bar are totals. Each bar between them starts where the one before it ends. */
  const isTotal = (n) => n === 0 || n === amounts.length - 1;
  const ends = [];
  for (const [n, amount] of amounts.entries()) ends.push(isTotal(n) ? amount : ends[n - 1] + amount);
  const trace = {
    type: "bar", x: labels, y: amounts, text: texts, textposition: "outside", cliponaxis: false, hoverinfo: "skip",
    base: amounts.map((amount, n) => ends[n] - amount),
    marker: { color: amounts.map((amount, n) => colour(isTotal(n) ? "book" : amount < 0 ? "loss" : "profit")) },
  };
  const layout = {
    paper_bgcolor: "rgba(0,0,0,0)", plot_bgcolor: "rgba(0,0,0,0)", margin: { t: 24, r: 10, b: 50, l: 56 },
    font: { family: getComputedStyle(document.body).fontFamily, size: 13, color: colour("ink") },
    yaxis: { gridcolor: colour("line"), zerolinecolor: colour("soft") },
    shapes: ends.slice(0, -1).map((y, n) => ({ type: "line", x0: n + 0.4, x1: n + 0.6, y0: y, y1: y, line: { color: colour("soft"), width: 1 } })),
  };
  Plotly.newPlot("chart", [trace], layout, { responsive: true, staticPlot: true });
})();
