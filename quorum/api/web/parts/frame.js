// What surrounds every page: the navigation, the user, and the banner that says when figures cannot be trusted.

import { h, patch } from "reports/lib/dom.js";
import * as format from "reports/lib/format.js";
import { current, url } from "reports/lib/route.js";
import { badge, button, name } from "reports/parts/basics.js";
import { forget, get, isLive, post, results } from "../lib/api.js";

const PATIENCE_MS = 8000;
export const BACKTEST = { money: "backtest", money_text: "backtest" };
const RECORD = { money: "backtest", money_text: "recorded log" }; // of a failed backtest, or exported from a live book
const UNKNOWN = { money: "unknown", money_text: "possibly REAL MONEY" };
let answeredAt = Date.now();

/** Who is logged in and which books there are, as of the last check. */
export const server = { me: null, live: [], loading: [], runs: [], isLost: false };
export const may = (scope) => server.me.scopes.includes(scope);
export const canKeep = () => server.has_workspace && may("work");

/** Return what is at stake in a book. A live book's words are the server's, and so those of the terminal. */
export function moneyOf(book) {
  if (isLive(book)) return server.live.find(({ id }) => id === book)?.health ?? UNKNOWN;
  return server.runs.find(({ id }) => id === book)?.summary === null ? RECORD : BACKTEST;
}

/**
 * Ask the server for its books, and show or clear the banner. Return whether a lost server is back.
 * Without `scan`, the server does not search its disk for runs.
 */
export async function checkServer({ scan = true } = {}) {
  try {
    const { revision: known, runs, studies } = server;
    const listing = get("/books", { known, scan, wait: false }, PATIENCE_MS);
    const [me, books] = await Promise.all([server.me ?? get("/me", {}, PATIENCE_MS), listing]);
    if (books.revision !== known) {
      forget(); // a run may have been replaced
      results.clear();
      for (const run of books.runs) results.set(run.id, run);
      for (const [id, study] of Object.entries(books.studies)) results.set(id, study);
    }
    const wasLost = server.isLost;
    Object.assign(server, books, books.revision === known && { runs, studies }, { me, isLost: false });
    answeredAt = Date.now();
    patch(document.getElementById("trouble"), books.problems.map((problem) => h("p", h("b", problem))));
    showFrame();
    return wasLost;
  } catch (error) {
    showLost(error);
    return false;
  }
}

export function showLost(error) {
  server.isLost = true;
  patch(document.getElementById("trouble"),
    h("p.lost",
      h("b", error.status === 401 ? "You are logged out" : error.message, ". "),
      `This page has not been updated since ${format.time(answeredAt * 1e6)} UTC. `,
      server.live.length > 0 && "Live books may still be trading. ",
      error.status === 401 ? ["Run ", h("code", `quorum ops token --link --url ${location.origin}`)] : "Trying again…",
    ),
  );
  showFrame();
}

export function showFrame() {
  const { page, book } = current();
  const run = book && !isLive(book) ? book : null;
  const waiting = server.live.flatMap(({ state, health }) =>
    [...state.confirmations, ...state.flagged].filter((event) => event.expires_at > health.now)).length;
  const link = (route, ...label) => h("a", { href: url(route), "aria-current": route.page === page && "page" }, label);
  patch(document.querySelector("nav"),
    link({ page: "books" }, "Runs"),
    !server.live.length || server.has_workspace ? link({ page: "new" }, "New") : null,
    server.runs.length > 0 && link({ page: "result", book: run }, "Result"),
    link({ page: "book", book }, "Timeline"),
    link({ page: "models", book }, "Models"),
    link({ page: "compare", book: run }, "Compare"),
    link({ page: "what-if", book: run }, "What if"),
    link({ page: "inbox", book: server.live.length ? null : run }, "Inbox", waiting > 0 && badge(waiting, "warn")),
  );
  patch(document.getElementById("user"),
    server.me && [name(server.me.name), !may("operate") && badge("read only"), button("Log out", logOut)],
  );
  const title = document.querySelector("h1")?.firstChild.textContent;
  const parts = [server.isLost && "Offline", waiting && `${waiting} waiting`, book && moneyOf(book).money_text, title, "Quorum"];
  document.title = parts.filter(Boolean).join(" · ");
}

const logOut = () => post("/logout").then(() => location.assign("/login"), showLost);
