// The URL holds all that a page shows: `#/PAGE?book=ID&seq=N&why=EVENT`. Links, reloads and Back therefore just work.

const WRITE_AFTER_MS = 150; // browsers refuse to rewrite the URL as often as a slider moves

let written = location.hash;
let route = parse(written);
let timer = null;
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
  write();
  if (urlWith(changes) === location.hash) return;
  route = parse(urlWith(changes));
  history.pushState(null, "", url(route));
  written = location.hash;
  render();
}

/** Change parameters without adding to the browser's history. */
export function adjust(changes) {
  route = parse(urlWith(changes));
  clearTimeout(timer);
  timer = setTimeout(write, WRITE_AFTER_MS);
  return render();
}

/** Show another page in place of this one, to which Back then does not return. */
export function leaveFor(next) {
  route = next;
  write();
  return render();
}

/** Put the route into the address bar, unless the browser has gone elsewhere and is about to say so. */
function write() {
  if (location.hash !== written || written === url(route)) return;
  history.replaceState(null, "", url(route));
  written = location.hash;
}

/** Call `listener` now and whenever the page has to be rendered again. */
export function startRouting(listener) {
  render = listener;
  const read = () => {
    written = location.hash;
    route = parse(written);
    render();
  };
  addEventListener("hashchange", read);
  addEventListener("click", write, true); // a link to what the address bar still shows would do nothing
  read();
}
