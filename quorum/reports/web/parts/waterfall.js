// A waterfall chart, drawn as a table with a bar in each row.

import { h } from "reports/lib/dom.js";
import { table } from "reports/parts/basics.js";

/**
 * Build the table. A row is `{ cells, change, level }`, and its bar leads from `level - change` to `level`.
 * The first and the last row are totals.
 */
export function waterfall({ title, headings, rows }) {
  const levels = [0, ...rows.map((row) => row.level)];
  const [low, high] = [Math.min(...levels), Math.max(...levels)];
  const place = (level) => `${(100 * (level - low)) / (high - low || 1)}%`;
  const isTotal = (row) => row === rows[0] || row === rows.at(-1);
  const bar = (row) => {
    const tone = isTotal(row) ? "book" : ["loss", "hold", "profit"][Math.sign(row.change) + 1];
    const ends = `--from: ${place(row.level - row.change)}; --to: ${place(row.level)}`;
    return h("div.fall", { ".style": `${ends}; --zero: ${place(0)}; --tone: var(--${tone})` }, h("i"));
  };
  const [label, ...figures] = headings.map((heading, n) => [heading, (row) => h(isTotal(row) ? "b" : "span", row.cells[n])]);
  return table(title, rows, Object.fromEntries([label, ["Waterfall", bar], ...figures]));
}
