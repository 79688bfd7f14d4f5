// Runs the UI. A page is an async function from the URL's parameters to elements. It is called again whenever the URL
// or a live book changes, and `patch` applies the difference.

import { h, patch } from "reports/lib/dom.js";
import { fitTables } from "reports/lib/fit.js";
import { adjust, current, startRouting } from "reports/lib/route.js";
import { alarm, heading, shownRun } from "reports/parts/basics.js";
import { ApiError, folderOf, isLive, problemOf, results } from "./lib/api.js";
import { onChange } from "./lib/stream.js";
import { bookPage } from "./pages/book.js";
import { booksPage } from "./pages/books.js";
import { comparePage } from "./pages/compare.js";
import { inboxPage } from "./pages/inbox.js";
import { modelsPage } from "./pages/models.js";
import { resultPage } from "./pages/result.js";
import { studyPage } from "./pages/study.js";
import { showWhy } from "./pages/why.js";
import { newPage, whatIfPage } from "./pages/work.js";
import { checkServer, server, showFrame, showLost } from "./parts/frame.js";
import { runsIn } from "./parts/overlay.js";

const PAGES = new Map(Object.entries({
  books: booksPage, book: bookPage, models: modelsPage, compare: comparePage, "what-if": whatIfPage, inbox: inboxPage,
  new: newPage, result: resultPage, study: studyPage,
}));
const CHECK_EVERY_MS = 3000;
const MIN_PAUSE_MS = 100;
/** The parameters that point into a run's log, and would mean something else in another's. */
const IN_A_RUN = { trade: null, seq: null, why: null };
const IDLE = ["no worker", "retired"];

const main = document.querySelector("main");
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const placeOf = (route) => `${route.page} ${route.book}`;
let shown = null;
let renderer = null;
/** The run that was last rendered, as it was listed then. */
let drawnRun = {};

/** Return a function that runs `work`. Calls during a run lead to one more run, so a slow server gets no backlog. */
function coalesced(work) {
  let running = null;
  let isWanted = false;
  async function run() {
    try {
      while (isWanted) {
        isWanted = false;
        await work();
      }
    } finally {
      running = null;
    }
  }
  return () => {
    isWanted = true;
    return (running ??= run());
  };
}

/** Return the book that a page shows if its URL names none. */
function defaultBook(page) {
  const live = (server.live.find(({ health }) => !IDLE.includes(health.state)) ?? server.live[0])?.id;
  const run = server.runs[0]?.id;
  if (page === "book" || page === "models") return live ?? run;
  return page === "what-if" || page === "result" || (page === "inbox" && !live && !server.loading.length) ? run : null;
}

/** Return a run in a route that is not listed. The server might take its id for the name of another. */
function unlistedRun(route) {
  const ids = [route.book, ...(route.page === "compare" ? runsIn(route) : [])];
  return ids.find((id) => id && !isLive(id) && !results.has(id));
}

async function contentOf(route) {
  try {
    if (!PAGES.has(route.page)) throw new ApiError(404, problemOf("There is no such page"));
    if (unlistedRun(route)) await checkServer();
    const gone = unlistedRun(route);
    if (gone) throw new ApiError(404, problemOf(`No run has the id ${gone.slice(0, 80)}. It may have been moved or deleted.`));
    const isOfOneRun = server.has_workspace && ["result", "book"].includes(route.page);
    shownRun.folder = isOfOneRun && folderOf(route.book)?.match(/^(runs|out)\/.*/s)?.[0];
    return await PAGES.get(route.page)(route);
  } catch (error) {
    if (!(error instanceof ApiError)) reportError(error);
    if (error.isDisconnected) showLost(error);
    if (error.isDisconnected && shown && placeOf(shown) === placeOf(route)) return null;
    return [heading("This cannot be shown", h("a", { href: "#/books" }, "See all books")), alarm(error.message)];
  }
}

async function draw() {
  const [route, startedBy] = [current(), renderer];
  const [content] = await Promise.all([contentOf(route), showWhy(route)]);
  if (startedBy !== renderer) return;
  if (content) patch(main, h("div.stack", { key: route.page }, content));
  if (shown && shown.page !== route.page) {
    scrollTo(0, 0);
    main.querySelector("h1").focus({ preventScroll: true });
  }
  shown = route;
  main.ariaBusy = route !== current();
  showFrame();
}

/** Return whether a new run has been written to the folder of the one on the page, since the last call. */
function isReplaced({ book }) {
  const before = drawnRun;
  drawnRun = { book, listed: results.get(book) };
  return before.book === book && before.listed && before.listed.written_at !== drawnRun.listed?.written_at;
}

/** Bring the page up to date. Another page or book starts at once: a slow comparison must not delay a kill. */
export function render() {
  const book = !current().book && defaultBook(current().page);
  if (book) return adjust({ book });
  if (isReplaced(current())) return adjust(IN_A_RUN);
  const place = placeOf(current());
  if (renderer?.place !== place) renderer = { place, run: coalesced(draw) };
  main.ariaBusy = shown !== current();
  return renderer.run();
}

/** Render a change of a live book, then pause. The pause grows with the server's load. */
const follow = coalesced(async () => {
  if (document.hidden) return;
  const began = performance.now();
  await Promise.race([render(), sleep(CHECK_EVERY_MS)]);
  await sleep(Math.min(CHECK_EVERY_MS, MIN_PAUSE_MS + 2 * (performance.now() - began)));
});

/** Notice a lost server, a book that has gone silent, and a run that has changed: none of them sends a message. */
const check = coalesced(async () => {
  const isBack = await checkServer();
  const { book } = current();
  const hasChanged = JSON.stringify(results.get(book)) !== JSON.stringify(drawnRun.listed);
  if (!server.isLost && (isBack || !book || isLive(book) || hasChanged)) follow();
});

await checkServer();
while (!server.me) await sleep(CHECK_EVERY_MS).then(checkServer);
const isEmpty = server.live.length + server.runs.length + server.loading.length + Object.keys(server.studies).length === 0;
if (isEmpty && server.has_workspace && !location.hash) history.replaceState(null, "", "#/new");
fitTables();
startRouting(render);
onChange((books) => (!current().book || books.includes(current().book)) && follow());
setInterval(check, CHECK_EVERY_MS);
document.addEventListener("visibilitychange", check);
