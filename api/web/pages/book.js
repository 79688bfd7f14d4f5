// A book over time. `seq` in the URL is the journal entry that is shown; without it, the page follows the newest.

import { bookName, bookPath, get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import * as format from "../lib/format.js";
import { adjust } from "../lib/route.js";
import { badge, button, card, caveats, empty, heading, name, select } from "../parts/basics.js";
import { eventList } from "../parts/events.js";
import { server } from "../parts/frame.js";
import {
  bookChoices, bookPicker, figures, haltButtons, haltNote, healthAlarm, moneyBadge, statusBadge,
} from "../parts/glance.js";
import { chartCard } from "./book-chart.js";
import { slider, timeForm } from "./book-slider.js";
import { pendingCard, positionsCard, votesCard, whyNotCard } from "./book-state.js";

const GROUPS = ["decisions", "orders", "votes", "texts", "all"].map((group) => [group, format.words(group)]);
const LISTED = 12;

export async function bookPage(route) {
  const { book, group = "decisions" } = route;
  if (!book) return heading("Timeline", "No book is running.");
  const moment = await get(bookPath(book, "state"), { seq: route.seq });
  const { state, health } = moment;
  const isPast = route.seq !== undefined && (health !== null || state.seq < moment.last_seq);
  const [whyNot, { entries }, chart] = await Promise.all([
    get(bookPath(book, "why-not"), { seq: state.seq }),
    get(bookPath(book, "events"), { until: state.seq, group, limit: LISTED }),
    chartCard(route, moment, isPast),
  ]);
  const badges = health ? [badge("live", "info"), moneyBadge(health), statusBadge(health.status)] : badge("run");
  const period = `${format.time(moment.first_at)} to ${health ? "now" : format.time(moment.last_at)}`;
  const happened = entries.filter(({ event }) => event.seq === state.seq);
  const others = [...server.live, ...server.runs];
  return [
    heading([name(bookName(book)), badges], period,
      others.length > 1 && bookPicker("Book", bookChoices(others)),
      timeForm(moment),
      health && haltButtons(book, health),
    ),
    health && healthAlarm(health),
    caveats(moment.caveats, server.runs.find((run) => run.id === book)?.summary?.caveats),
    h("div.moment.stack", { class: isPast && "past" },
      slider(moment, isPast),
      figures(book, state, isPast ? null : health),
      h("div.columns",
        chart,
        h("div.stack",
          haltNote(book, state),
          isPast && happened.length > 0 && card("At this moment", eventList(happened)),
          positionsCard(state), whyNotCard(whyNot), votesCard(state), pendingCard(state),
        ),
        logCard(entries, group, moment),
      ),
    ),
  ];
}

function logCard(entries, group, { state, first_seq }) {
  const earlier = entries[0]?.event.seq - 1;
  return card(
    [
      "Log",
      select("Show", GROUPS, group, (chosen) => adjust({ group: chosen })),
      button("Earlier", () => adjust({ seq: earlier }), { disabled: entries.length < LISTED || earlier < first_seq }),
    ],
    entries.length ? eventList(entries.toReversed(), state.seq) : empty("Nothing of this kind up to this moment."),
  );
}
