"use strict";
/* Draws the sweep in the colors of the reader's theme, and sorts its table. */
(function () {
  const data = JSON.parse(document.getElementById("data").textContent);
  const place = document.getElementById("chart");
  if (!place) return;
  const style = getComputedStyle(document.documentElement);
  const colour = (name) => style.getPropertyValue("--" + name).trim();
  for (const trace of data.traces) if (trace.line) trace.line.color = colour(trace.line.color);
  const layout = Object.assign({
    paper_bgcolor: "rgba(0,0,0,0)", plot_bgcolor: "rgba(0,0,0,0)", height: 460,
    font: { family: getComputedStyle(document.body).fontFamily, size: 12, color: colour("ink") }, margin: { t: 40, r: 20 },
  }, data.layout);
  for (const name in layout) if (/^[xy]axis/.test(name)) Object.assign(layout[name], { gridcolor: colour("line"), zerolinecolor: colour("soft") });
  /* Losses use --loss, profits --profit, and zero the card's background, so no reader has to tell red from green. */
  if (layout.coloraxis) layout.coloraxis.colorscale = [[0, colour("loss")], [0.5, colour("card")], [1, colour("profit")]];
  Plotly.newPlot(place, data.traces, layout, { responsive: true, displaylogo: false, displayModeBar: false });

  const table = document.getElementById("rows"), body = table.tBodies[0];
  let sorted = -1, sign = 1;
  table.tHead.addEventListener("click", (event) => {
    const column = event.target.cellIndex;
    sign = column === sorted ? -sign : -1;
    sorted = column;
    const value = (row) => row.cells[column].dataset.v;
    const compare = (a, b) => a !== "" && b !== "" && !isNaN(a) && !isNaN(b) ? a - b : a.localeCompare(b);
    body.append(...Array.from(body.rows).sort((a, b) => sign * compare(value(a), value(b))));
  });
})();
