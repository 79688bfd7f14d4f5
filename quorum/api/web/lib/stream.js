// Tells a tab when a live book has changed. Browsers allow six connections to a server, so all tabs share one stream:
// the tab that holds a lock reads it and passes each message on. When it closes, the next one gets the lock.

import { apiUrl } from "./api.js";

const NAME = "quorum-stream";
const RETRY_MS = 2000;
const PRICES_EVERY_NS = 500e6; // a decision is a change at once, mere ticks twice a second

/** Call `listener` with the ids of the books that changed. Locks, and so the stream, need HTTPS or localhost. */
export function onChange(listener) {
  const tabs = new BroadcastChannel(NAME);
  let revisions = new Map();

  function receive({ data }) {
    const before = revisions;
    const { books } = JSON.parse(data);
    revisions = new Map(books.map(({ id, revision, now }) => [id, `${revision} ${Math.floor(now / PRICES_EVERY_NS)}`]));
    const changed = [...revisions.keys()].filter((id) => revisions.get(id) !== before.get(id));
    if (changed.length) listener(changed);
  }

  function connect() {
    const stream = new EventSource(apiUrl("/stream"));
    stream.onmessage = (message) => {
      tabs.postMessage(message.data);
      receive(message);
    };
    // The browser reconnects by itself after a network error, but not after an HTTP error.
    stream.onerror = () => stream.readyState === EventSource.CLOSED && setTimeout(connect, RETRY_MS);
  }

  tabs.onmessage = receive;
  navigator.locks?.request(NAME, () => new Promise(connect));
}
