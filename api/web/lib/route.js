// The URL holds all that a page shows: `#/PAGE?book=ID&seq=N&why=EVENT`. Links, reloads and Back therefore just work.

const WRITE_AFTER_MS = 150; // browsers refuse to rewrite the URL as often as a slider moves

let route = parse(location.hash);
let unwritten = null;
let render = () => {};

function parse(hash) {
  const [page, parameters] = hash.slice(2).split("?");
  return { ...Object.fromEntries(new URLSearchParams(parameters)), page: page || "books" };
}

/** Return a query string with its "?", without the parameters that have no value. */
export function query(parameters) {
  const pairs = Object.entries(parameters).flatMap(([name, values]) => [values].flat().map((value) => [name, value]));
  const given = pairs.filter(([, value]) => value != null && value !== "");
  return given.length ? `?${new URLSearchParams(given)}` : "";
}

export const current = () => route;
export const url = ({ page, ...parameters }) => `#/${page}${query(parameters).replaceAll("%3A", ":")}`;
export const urlWith = (changes) => url({ ...route, ...changes });

/** Render the current page again. */
export const refresh = () => render();

/** Change parameters as a step that Back undoes. */
export function go(changes) {
  location.hash = urlWith(changes);
}

/** Change parameters without adding to the browser's history. */
export function adjust(changes) {
  route = parse(urlWith(changes));
  const before = location.hash;
  clearTimeout(unwritten);
  unwritten = setTimeout(() => location.hash === before && history.replaceState(null, "", url(route)), WRITE_AFTER_MS);
  return render();
}

/** Call `listener` now and whenever the page has to be rendered again. */
export function startRouting(listener) {
  render = listener;
  addEventListener("hashchange", () => {
    clearTimeout(unwritten);
    route = parse(location.hash);
    render();
  });
  render();
}
