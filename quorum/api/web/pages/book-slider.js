// The slider over a book's journal, and the buttons and keys that move it.

import { announce, h } from "reports/lib/dom.js";
import * as format from "reports/lib/format.js";
import { adjust, current } from "reports/lib/route.js";
import { button, field } from "reports/parts/basics.js";
import { bookPath, get } from "../lib/api.js";
import { showLost } from "../parts/frame.js";

const KEYS = {
  j: () => step("previous_decision"),
  k: () => step("next_decision"),
  l: () => show(null),
};
const LIVE_WORDS = { newest: "Latest", below: "following the book", ago: "ago", button: "Now" };
const RUN_WORDS = { newest: "End", below: "of the run", ago: "before the end", button: "End" };
let stepping = Promise.resolve();

export function slider(moment, isPast) {
  const { state, health, first_seq, last_seq } = moment;
  const at = format.time(isPast ? state.at : moment.last_at);
  const ago = format.duration(((health?.now ?? moment.last_at) - state.at) / format.NS_PER_S);
  const place = `record ${format.count(state.seq)} of ${format.count(last_seq)}`;
  const keyed = (key, label, text) =>
    button([text, h("kbd", { "data-key": key.toUpperCase() })], KEYS[key],
      { "aria-label": label, "aria-keyshortcuts": key });
  const words = health ? LIVE_WORDS : RUN_WORDS;
  return h("section.slider", { "aria-label": "Moment", ".moment": moment },
    h("div.when",
      h("p", h("b.tense", isPast ? "Past" : words.newest), h("time", at)),
      h("p.caption", isPast ? `${ago} ${words.ago}` : words.below),
    ),
    h("div.track",
      h("input", {
        type: "range", min: first_seq, max: last_seq,
        "aria-label": "Position in the log", "aria-valuetext": isPast ? `${at}, ${place}` : "newest entry",
        ".value": current().seq ?? last_seq, // the thumb may have moved on since this state was requested
        oninput: ({ target }) => show(target.value === target.max ? null : target.value),
      }),
      h("p.caption", place),
    ),
    h("div.controls",
      keyed("j", "Previous decision", "‹ Decision"),
      keyed("k", "Next decision", "Decision ›"),
      keyed("l", words.button, words.button),
    ),
  );
}

/** Build the form that jumps to a time. */
export function timeForm({ id, state, last_at }) {
  function onsubmit(event) {
    event.preventDefault();
    const { at } = event.target.elements;
    moveTo(at.valueAsNumber / 1000);
    at.defaultValue = at.value;
    event.target.reset(); // an edited field would no longer follow the slider
  }
  const value = format.time(Math.min(state.at, last_at)).slice(0, 16);
  const limits = { required: true, min: "1970-01-01 00:00", max: "2099-12-31 23:59" };
  return h("form.controls", { key: id, onsubmit },
    field("Jump to (UTC)", h("input", { type: "datetime-local", name: "at", value, ...limits })),
    h("button", "Go"),
  );
}

/** Show a journal record. Unless it is in view, the chart follows it, at the same zoom. */
function show(seq, isInView) {
  const { from, to } = current();
  return adjust({ seq, trade: null, ...(from && !isInView && { span: to - from, from: null, to: null }) });
}

/** Show the last journal record by a time, in seconds. */
export function moveTo(seconds, isInView) {
  const { book } = current();
  get(bookPath(book, "state"), { at: BigInt(seconds) * BigInt(format.NS_PER_S) })
    .then(({ state }) => current().book === book && show(state.seq, isInView), showLost);
}

/** Move to a neighbouring decision. Each step waits for the one before it, so three quick presses go three far. */
function step(direction) {
  stepping = stepping.then(async () => {
    const seq = document.querySelector(".slider")?.moment[direction];
    if (seq == null) return announce("There is no further decision.");
    await show(seq);
    announce([...document.querySelectorAll(".event[aria-current] > span")].map((each) => `${each.textContent}. `));
  });
}

addEventListener("keydown", (event) => {
  const isElsewhere = current().page !== "book" || event.target.closest("dialog, select, [type=search]");
  const isAhead = event.repeat && document.querySelector("main").ariaBusy === "true";
  if (!(isElsewhere || isAhead || event.ctrlKey || event.metaKey || event.altKey)) KEYS[event.key.toLowerCase()]?.();
});
