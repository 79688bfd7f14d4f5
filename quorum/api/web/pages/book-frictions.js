// From the idea to reality: what each friction took from a run's return. It takes replays, so it waits to be asked.

import { apiUrl, bookPath, post } from "../lib/api.js";
import { announce, h } from "../lib/dom.js";
import { refresh } from "../lib/route.js";
import { alarm, button, caption, card, prose, table } from "../parts/basics.js";
import { may } from "../parts/frame.js";

const TITLE = "From the idea to reality";
const asked = new Map();

export function frictionsCard(book, { result }) {
  const run = [book, result.period, result.outcome].join(); // another run may take over the id
  const { isRunning, found, error } = asked.get(run) ?? {};
  const ask = async () => {
    asked.set(run, { isRunning: true });
    refresh();
    const answer = await post(apiUrl(bookPath(book, "frictions"))).then((found) => ({ found }), (error) => ({ error }));
    asked.set(run, answer);
    if (answer.found) announce(`${TITLE}: done`);
    refresh();
  };
  if (found) return card(TITLE, waterfall(found), caption(prose(found.notes.join(" "))));
  return card([TITLE, button(isRunning ? "Replaying…" : "Work it out", ask, { disabled: isRunning || !may("replay") })],
    caption("The return without frictions, and what fees, slippage, delay, limits, breakers and votes each took or added. ",
      may("replay") ? "It takes up to eight replays, and calls no model." : "This login may not replay."),
    error && alarm(prose(error.message)),
  );
}

/** Build the table, with a bar in each row from the return before it to the return after it. */
function waterfall({ headings, rows, total }) {
  const levels = [0, ...rows.map((row) => Number(row.return_pct))];
  const [low, high] = [Math.min(...levels), Math.max(...levels)];
  const place = (pct) => `${(100 * (pct - low)) / (high - low || 1)}%`;
  const isWhole = (row) => row === rows[0] || row === total;
  const bar = (row) => {
    const tone = isWhole(row) ? "book" : ["loss", "hold", "profit"][Math.sign(row.change_pct) + 1];
    const ends = `--from: ${place(row.return_pct - row.change_pct)}; --to: ${place(row.return_pct)}`;
    return h("div.fall", { ".style": `${ends}; --zero: ${place(0)}; --tone: var(--${tone})` }, h("i"));
  };
  const [label, ...figures] = headings.map((title, n) => [title, (row) => h(isWhole(row) ? "b" : "span", row.cells[n])]);
  return table("Return after each friction", [...rows, total], Object.fromEntries([label, ["Waterfall", bar], ...figures]));
}
