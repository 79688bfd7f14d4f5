// Runs side by side. For two of them, also the first event that differs, and what came of it.

import { h } from "reports/lib/dom.js";
import * as format from "reports/lib/format.js";
import { adjust, go, refresh, url } from "reports/lib/route.js";
import { alarm, button, caption, card, caveats, empty, heading, name, prose, select, time } from "reports/parts/basics.js";
import { whyLink } from "reports/parts/events.js";
import { get } from "../lib/api.js";
import { server } from "../parts/frame.js";
import { bookChoices } from "../parts/glance.js";
import { equityCard, letter, metricsTable, nameAmong, overlayOf, plain, runsIn, settingsTable } from "../parts/overlay.js";

const PAGE = 15;
const ROUNDED = new Intl.NumberFormat("en-US",
  { maximumFractionDigits: 2, maximumSignificantDigits: 4, roundingPriority: "morePrecision" });
let aligned = {};

export async function comparePage(route) {
  const newest = server.runs.filter((run) => run.summary).sort((a, b) => b.written_at - a.written_at);
  const usual = [...new Set([route.book, ...newest.map((run) => run.id)])].filter(Boolean).slice(0, 2);
  const ids = route.runs ? runsIn(route) : usual;
  if (!ids.length) return heading("Compare", "A comparison needs finished runs, and this server has none.");
  const overlay = await overlayOf(ids);
  const choose = (chosen) => go({ runs: chosen.join(), offset: null });
  const remove = (id) => button([name(nameAmong(ids, id)), " ×"], () => choose(ids.filter((each) => each !== id)),
    { key: id, "aria-label": `Remove ${nameAmong(ids, id)}`, disabled: ids.length === 1 });
  const others = bookChoices(newest.filter(({ id }) => !ids.includes(id)));
  return [
    heading("Compare", format.plural(ids.length, "run"),
      ids.map(remove),
      others.length > 0 && select("Add", [["", "a run…"], ...others], "", (id) => choose([...ids, id])),
      [...new Set([0, ids.length - 1])].map((n) => h("a.button", { href: url({ page: "what-if", book: ids[n] }) },
        `${server.has_workspace ? "Change or save" : "Change"} ${letter(n)}`)),
    ),
    h(ids.length > 2 ? "div.stack" : "div.columns.wide",
      h("div.stack",
        equityCard(overlay, "Equity"),
        ids.length > 1 && card("Settings that differ", settingsTable(overlay) || empty("All settings are the same.")),
        ids.length === 2 && differences(overlay, Number(route.offset ?? 0)),
      ),
      h("div.stack", card("Metrics", metricsTable(overlay))),
    ),
  ];
}

/** Aligning two logs takes seconds, so the rest of the page does not wait for it. */
function differences({ key, ids: [a, b] }, offset) {
  if (aligned.key !== key || aligned.offset !== offset) {
    const asked = (aligned = { key, offset, result: aligned.key === key ? aligned.result : null });
    get("/compare", { a, b, offset, limit: PAGE })
      .then((result) => (asked.result = result), (error) => (asked.error = error.message)).then(refresh);
  }
  const { result, error } = aligned;
  if (error || !result) return card("First difference", error ? alarm(prose(error)) : empty("Reading both logs…"));
  const { first, consequences, decisions } = result;
  const list = (all) => h("ol.items", all.map((each) => difference(each, a, b)));
  const counts = `${format.count(result.differing_events)} events differ, ${format.count(result.equal_events)} are equal`;
  return [
    card(["First difference", caption(counts)],
      caveats(result.pair_caveats),
      first ? list([first]) : empty("No event differs."),
    ),
    consequences.length > 0 && card("What came of it", list(consequences)),
    decisions.length > 0 && card(["Decisions that differ", pager(offset, result.differing_decisions)], list(decisions)),
  ];
}

function pager(offset, total) {
  return [
    caption(`${format.count(offset + 1)} to ${format.count(Math.min(offset + PAGE, total))} of ${format.count(total)}`),
    button("Earlier", () => adjust({ offset: Math.max(0, offset - PAGE) }), { disabled: offset === 0 }),
    button("Later", () => adjust({ offset: offset + PAGE }), { disabled: offset + PAGE >= total }),
  ];
}

/** Turn `clamps.0.before` into "Reduction 1, before". */
const labelOf = (path) =>
  format.words(path.replace("clamps", "reductions").replace(/s?\.(\d+)/g, (_, n) => ` ${Number(n) + 1}`).replaceAll(".", ", "));

/** Show both values of a field. Numbers are rounded, unless that would hide their difference. */
function change(path, a, b) {
  const rounded = (text) => text.replace(/\b\d+\.\d+\b/g, (number) => ROUNDED.format(number));
  const show = (value) =>
    (/_at$/.test(path) && Number(value) ? time(Number(value)) : plain(rounded(a) === rounded(b) ? value : rounded(value)));
  return [h("span.soft", labelOf(path)), " ", show(a), " → ", h("b", show(b))];
}

function difference({ at, instrument, type, sentence, a, b, fields }, runA, runB) {
  const only = a && b ? null : (a ?? b);
  const { role, model } = a ?? b;
  return h("li.difference",
    h("div", h("b", format.words(type)), " ", role ?? model, instrument && h("p", name(instrument)), caption(time(at))),
    h("div",
      only && h("p", h("b", `Only in ${a ? "A" : "B"}: `), sentence),
      fields.map((pair) => h("p", change(pair.field, pair.a, pair.b))),
    ),
    h("div.controls", a && whyLink(a, "Why in A", runA), b && whyLink(b, "Why in B", runB)),
  );
}
