// Calls the JSON API. A failure is an ApiError: a sentence for the reader, and a code and facts for the page.

import { query } from "reports/lib/route.js";

const MAX_CACHED = 40;
const TIMEOUT_MS = 300_000;
const cache = new Map();

/** Return a problem that has nothing but its sentence. */
export const problemOf = (detail) => ({ detail, code: "error", facts: {} });

export class ApiError extends Error {
  /** `status` is the HTTP status, or 0 if no answer came. `problem` is the body of the answer. */
  constructor(status, problem) {
    super(problem.detail);
    this.problem = problem;
    this.status = status;
    this.isDisconnected = [0, 401, 502, 504].includes(status);
  }
}

export const isLive = (book) => book.startsWith("live:");
/** The runs and studies by id, as /api/v1/books lists them. */
export const results = new Map();
export const folderOf = (book) => results.get(book)?.folder;
/** Return the name that follows from a run's folder, which is "demo" for out/demo/run, or a live book's name. */
export const folderName = (book) => folderOf(book)?.replace(/\/run$/, "").split("/").at(-1) ?? book.slice(book.indexOf(":") + 1);
export const bookName = (book) => results.get(book)?.label.title ?? folderName(book);
export const bookPath = (book, what) => `/books/${encodeURIComponent(book)}/${what}`;
export const apiUrl = (path, parameters = {}) => `/api/v1${path}${query(parameters)}`;

async function request(url, options) {
  const fail = () => Promise.reject(new ApiError(0, problemOf("The server does not answer")));
  const response = await fetch(url, options).catch(fail);
  const body = response.headers.get("content-type")?.includes("json") ? await response.json().catch(fail) : null;
  if (!response.ok) throw new ApiError(response.status, { ...problemOf(`The server answered ${response.status}`), ...body });
  return body;
}

export function get(path, parameters, timeoutMs = TIMEOUT_MS) {
  return request(apiUrl(path, parameters), { signal: AbortSignal.timeout(timeoutMs) });
}

/** Like `get`, but return the very same object as before while it is younger than `maxAgeMs`. */
export async function recent(path, parameters, maxAgeMs = 60_000) {
  const key = apiUrl(path, parameters);
  const isFresh = Date.now() - cache.get(key)?.at < maxAgeMs;
  const { value, at } = isFresh ? cache.get(key) : { value: await get(path, parameters), at: Date.now() };
  cache.delete(key);
  cache.set(key, { at, value });
  if (cache.size > MAX_CACHED) cache.delete(cache.keys().next().value);
  return value;
}

export const forget = () => cache.clear();

/** Send a request that changes something. The login page has stored the proof that it needs besides the cookie. */
export function send(method, url, { headers, ...options } = {}) {
  const proof = { "X-Quorum-Proof": localStorage.getItem("quorum-proof") };
  return request(url, { method, headers: { ...proof, ...headers }, ...options }).finally(forget);
}

export const post = (url, body, headers) =>
  send("POST", url, { body: JSON.stringify(body), headers: { "Content-Type": "application/json", ...headers } });
