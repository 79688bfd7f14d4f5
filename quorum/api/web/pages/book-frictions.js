// From the idea to reality: what each friction took from a run's return. It takes replays, so it waits to be asked.

import { announce } from "reports/lib/dom.js";
import { refresh } from "reports/lib/route.js";
import { alarm, button, caption, card, prose } from "reports/parts/basics.js";
import { waterfall } from "reports/parts/waterfall.js";
import { apiUrl, bookPath, post } from "../lib/api.js";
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
  if (found) return card(TITLE, frictionsTable(found), caption(prose(found.notes.join(" "))));
  return card([TITLE, button(isRunning ? "Replaying…" : "Work it out", ask, { disabled: isRunning || !may("replay") })],
    caption("The return without frictions, and what fees, slippage, delay, limits, breakers and votes each took or added. ",
      may("replay") ? "It takes up to eight replays, and calls no model." : "This login may not replay."),
    error && alarm(prose(error.message)),
  );
}

function frictionsTable({ headings, rows, total }) {
  const bars = [...rows, total].map((row) => ({ cells: row.cells, change: Number(row.change_pct), level: Number(row.return_pct) }));
  return waterfall({ title: "Return after each friction", headings, rows: bars });
}
