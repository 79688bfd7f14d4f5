"""The event log of one book in a SQLite file, as commands, feeds and viewers use it."""

import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain, islice, takewhile
from pathlib import Path
from typing import TYPE_CHECKING, Self

from quorum.agents.state.snapshot import NEVER
from quorum.files.user_folders import books_folder, log_folders
from quorum.lake.format.embedded import StoredEvent
from quorum.projection.timeline.spilled_events import Shelf
from quorum.runs.log import DERIVED_TOPICS
from quorum.runtime.thread_priority import give_way
from quorum.schemas.base import NS_PER_HOUR, NS_PER_MIN, Event
from quorum.schemas.codec import decode_trusted, encode
from quorum.schemas.errors import LogError
from quorum.schemas.events.operations import RecordRefused, StateSaved
from quorum.schemas.topics import (
    CONTROL,
    DEAD_LETTERS,
    FILLS,
    JOURNAL,
    ORDERS,
    PAPER_FILLS,
    REQUESTS,
    SNAPSHOTS,
    TARGETS,
    TOPIC_OF,
    VERDICTS,
    topic_for,
)
from quorum.streams.event_log import EventLog
from quorum.streams.ops.command_outcome import CommandOutcome
from quorum.streams.ops.live_timelines import MAX_NOTICES, POLL_S, READ, OrderTopic, TimelineFollower
from quorum.streams.ops.overview import NEWEST, Watcher
from quorum.streams.transports.embedded.cache import CACHE, Cache
from quorum.streams.transports.embedded.database import PAGE
from quorum.streams.transports.embedded.inbox import InputQueue
from quorum.streams.transports.embedded.store import Cursor, SqliteStore, record_of, stream_of
from quorum.streams.transports.raw_records import RawRecord, read_head
from quorum.streams.workers.sequencer.intake import ADDRESSED, PUBLIC

if TYPE_CHECKING:
    from quorum.connectors.feeds.protocol import Stream
    from quorum.runs.event_search import Marks, SearchSpan
    from quorum.schemas.events.control import Command
    from quorum.schemas.events.placements import DifferenceFound
    from quorum.streams.workers.desk.book_runner import BookRunner

CONFIRM_S = 10.0
SUBMIT_POLL_S = 0.01
FOLLOW_S = 0.25
"""Interval at which a follower reads new prices. A decision wakes it earlier."""
MAX_RECENT = 20_000
"""Number of recent events that `newest_of` yields of all streams together."""
MIN_WINDOW = 2_000
MAX_WINDOW = 500_000
"""Bounds of the journal records that a follower loads."""
MAX_SKEW_NS = NS_PER_MIN
SAVE_EVERY_NS = 3 * NS_PER_HOUR
"""Interval at which the follower of the web UI saves its state."""
WATCHED = (*NEWEST, "signals")
"""Topics of the saved overview."""


class EmbeddedLog(EventLog):
    """The event log of one book, stored in SQLite in a folder that is named after the book."""

    def __init__(self, folder: Path) -> None:
        self.store = SqliteStore(folder)
        self.book = folder.name
        self.where = self.address = str(folder)
        self._following = threading.Semaphore()
        self.inbox: InputQueue | None = None
        """Set by the process that decides. Elsewhere, market data and texts wait on their topics like other inputs."""

    @classmethod
    def of(cls, book: str) -> Self:
        """Return the log of a book in the user's folder. It need not exist."""
        return cls(books_folder() / book)

    @classmethod
    def all(cls) -> list[Self]:
        """Return the logs of all books that this user has started, in any folder."""
        return list(map(cls, log_folders()))

    def deployment(self) -> str:
        return f"embedded/{self.store.fact('id')}"

    def publisher(self, clock: Callable[[], int] = time.time_ns) -> EmbeddedPublisher:
        return EmbeddedPublisher(self, clock)

    def submit(self, command: Command, until: float) -> CommandOutcome:
        """Store a command, and wait until the book has journaled or refused it, or until the monotonic time `until`."""
        store = self.store
        position = store.append([(CONTROL, command)], time.time_ns())
        while store.fact("inputs_read") < position:
            if time.monotonic() >= until:
                return CommandOutcome()
            time.sleep(SUBMIT_POLL_S)

        # The book has read it, so it is either among the dead letters or in the journal.
        for letter in map(store.event, chain.from_iterable(store.pages({DEAD_LETTERS: position}))):
            if isinstance(letter, RecordRefused) and letter.position == f"{CONTROL}/0/{position}":
                return CommandOutcome(refused=letter.reason)
        heads = (read_head(row.value) for row in self._backwards(CONTROL, by_stream=True))
        return CommandOutcome(seq=next(head.seq for head in heads if head.id == command.id))

    def events(self, topic: str, book: str) -> Iterator[Event]:
        return chain.from_iterable(self._events_in(rows, book) for rows in self.store.pages({topic: 0}))

    def inputs(self) -> Iterator[RawRecord]:
        return map(record_of, chain.from_iterable(self.store.pages(dict.fromkeys(ADDRESSED, 0))))

    def inputs_read(self, book: str) -> dict[tuple[str, int], int]:
        read = {(topic, 0): self.store.fact("inputs_read") + 1 for topic in ADDRESSED}
        return read | {(PAPER_FILLS, 0): self.store.position_before(JOURNAL)}  # each is committed with its record

    def newest(self, topic: str, book: str = "") -> Iterator[list[Event]]:
        return (self._events_in(rows, book) for rows in self.store.newest(topic))

    def newest_of(self, streams: Sequence[Stream]) -> Iterator[Event]:
        for stream in streams:
            rows = self._backwards(stream_of(*stream) or "", by_stream=True)
            yield from map(self.store.event, islice(rows, min(PAGE, 1 + MAX_RECENT // len(streams))))

    def journal(self, book: str, host: BookRunner | None = None) -> Iterator[list[Event]]:
        row = self.store.last(SNAPSHOTS) if host else None
        saved = self.store.event(row) if row else None
        start = row.position if host and row and isinstance(saved, StateSaved) and host.restore(saved) else 0
        return (self._events_in(rows, book) for rows in self.store.pages({JOURNAL: start}))

    def find[E: Event](self, marks: Marks, span: SearchSpan | None, *types: type[E]) -> Iterator[E]:
        topic = TOPIC_OF[types[0]]
        since = span.lo - MAX_SKEW_NS if span else 0
        stored_in = JOURNAL if topic in {*PUBLIC, TARGETS} else topic
        for row in takewhile(lambda row: row.written_at >= since, self._backwards(stored_in)):
            if any(mark in row.value for mark in marks):
                event = self.store.event(row)
                if isinstance(event, types):
                    yield event

    def tail(self, topic: str, book: str = "", since: int = 0) -> EmbeddedTail:
        return EmbeddedTail(self.store, {topic: self.store.position_before(topic, since) if since else 0})

    def watcher(self, newest: Mapping[str, int] | None = None) -> EmbeddedWatcher:
        return EmbeddedWatcher(self.store, newest)

    def follower(self, history_s: float) -> EmbeddedFollower:
        is_first = self.store.is_owned and self._following.acquire(blocking=False)
        if is_first:  # only one follower at a time may use the cache's files
            return SavedFollower(self.store, history_s, self._following.release)
        return EmbeddedFollower(self.store, history_s)

    def verdicts(self, book: str) -> Iterator[Event]:
        return chain.from_iterable(self._events_in(rows, book) for rows in self.store.newest(VERDICTS, by_stream=True))

    def executions(self, book: str) -> tuple[list[Event], list[DifferenceFound]]:
        answers = list(self.events(FILLS, book))  # first, so that none answers an order that is not read
        return [*self.events(ORDERS, book), *answers], []

    def _backwards(self, name: str, *, by_stream: bool = False) -> Iterator[StoredEvent]:
        """Iterate over the rows of a topic or a stream, newest first."""
        return chain.from_iterable(map(reversed, self.store.newest(name, by_stream=by_stream)))

    def _events_in(self, rows: Iterable[StoredEvent], book: str) -> list[Event]:
        return list(map(self.store.event, rows)) if book in ("", self.book) else []


class EmbeddedPublisher:
    """Publishes events to a book's SQLite log.

    In the process that runs the book, market data and texts go to the in-memory inbox of its journal. All other events
    are stored at the next `poll`.
    """

    def __init__(self, log: EmbeddedLog, clock: Callable[[], int]) -> None:
        self._log = log
        self._clock = clock
        self._unstored: list[tuple[str, Event]] = []
        self._last_offset = 0

    def send(self, event: Event) -> None:
        topic = topic_for(event)
        inbox = self._log.inbox
        if inbox and topic in PUBLIC:
            self._last_offset = inbox.put(topic, encode(event), self._clock())
        else:
            self._unstored.append((topic, event))

    def poll(self, wait_s: float = 0.0) -> None:
        self._flush(wait_s)

    def confirm(self) -> None:
        if not self._flush(CONFIRM_S):
            raise LogError(f"{self._log.where}: events were not journaled within {CONFIRM_S:g} s; see the book's log")

    def publish(self, events: Iterable[Event]) -> None:
        for event in events:
            self.send(event)
        self.confirm()

    def _flush(self, wait_s: float) -> bool:
        """Store the waiting events. Return whether those in the inbox were journaled within `wait_s` seconds."""
        events = self._unstored
        self._unstored = []
        if events:
            self._log.store.append(events, self._clock())
        return self._log.inbox is None or self._log.inbox.wait_past(self._last_offset, wait_s)


class EmbeddedTail:
    """Reads new events from topics of a SQLite log, starting after a given position in each."""

    def __init__(self, store: SqliteStore, after: Mapping[str, int]) -> None:
        self._store = store
        self._cursor = Cursor(store, after)

    def catch_up(self) -> Iterator[list[Event]]:
        return (list(map(self._store.event, rows)) for rows in self._cursor.catch_up())

    def poll(self, wait_s: float) -> list[Event]:
        return list(map(self._store.event, self._cursor.poll(wait_s)))

    def close(self) -> None:
        self._cursor.close()


class EmbeddedWatcher(Watcher):
    """Builds the `Overview` of a book's current state from its SQLite log.

    It reads its topics from their start, or continues from a saved overview, so no older event is missed.
    """

    def __init__(self, store: SqliteStore, newest: Mapping[str, int] | None) -> None:
        super().__init__(newest)
        self._cursor = Cursor(store, dict.fromkeys(self._newest, 0))
        self._store = store

    def __enter__(self) -> Self:
        may_continue = self._store.archived.newest_manifest() and set(WATCHED).issuperset(self._newest)
        if may_continue and (saved := Cache(self._store, "overview").load()):
            self.overview, self._cursor.after = saved
        self._read()
        return self

    @classmethod
    def save(cls, store: SqliteStore) -> None:
        """Bring the saved overview up to date, so that no watcher has to read archived rows."""
        watcher = cls(store, dict.fromkeys(WATCHED, 0)).__enter__()
        Cache(store, "overview").save((watcher.overview, watcher._cursor.after))  # noqa: SLF001 - the same class

    def __exit__(self, *_: object) -> None:
        self._store.close()

    def follow(self, seconds: float) -> None:
        time.sleep(seconds)
        self._read()

    def _read(self) -> None:
        """Apply the log's new rows to the overview, and note where the journal ends and whether the book is down."""
        last = self._store.last(JOURNAL)  # before the progress, which is written with it
        for row in chain.from_iterable(self._cursor.catch_up()):
            give_way()
            self.overview.apply(self._store.event(row))
        if last:
            head = read_head(last.value)
            self.overview.at_end_of_journal({head.book: head.seq}, last.written_at)
            view = self.overview.books[head.book]
            view.is_down, view.continues_with = _downtime(self._store)


def _downtime(store: SqliteStore) -> tuple[bool, str]:
    """Return whether no process runs a book and, if so, the command that continues it."""
    if store.is_owned or not store.is_down:
        return False, ""
    return True, store.fact("command") or ""


class EmbeddedFollower(TimelineFollower):
    """Keeps the timeline of a book up to date from its SQLite log."""

    def __init__(self, store: SqliteStore, history_s: float) -> None:
        super().__init__(history_s)
        self._store = store
        self._cursor = Cursor(store, {}, DERIVED_TOPICS)
        self.is_behind = False
        """Whether the last read has left rows for the next."""
        self._downtime = False, ""

    def close(self) -> None:
        self._cursor.close()

    def poll(self) -> list[StoredEvent]:
        self._store.watch(self._cursor, is_watching=True)
        if not self.is_behind:
            time.sleep(POLL_S)  # a busy book's decisions are read in batches, which leaves more time to its desk
            self._cursor.wake.wait(FOLLOW_S)
        give_way()
        self._cursor.wake.clear()
        return self.read()

    def read(self) -> list[StoredEvent]:
        """Return the next rows without waiting, like `poll` in any thread. Raises LogError."""
        self._downtime = _downtime(self._store)
        rows = self._cursor.read()
        self.is_behind = len(rows) == PAGE
        return rows

    def apply(self, records: Sequence[StoredEvent]) -> None:
        super().apply(records)
        for view in self.overview.books.values():
            view.is_down, view.continues_with = self._downtime

    def catch_up(self) -> None:
        self._downtime = _downtime(self._store)
        super().catch_up()

    def _load(self) -> None:
        """Build the timeline at the start, from all decisions but only the recent part of the journal."""
        store = self._store
        cursor = self._cursor
        start = store.position_before(JOURNAL, time.time_ns() - self._history_ns, least=MIN_WINDOW, most=MAX_WINDOW)

        # Of the journal before that part, only commands and fills are loaded.
        if start:
            skipped = read_head(store.page({JOURNAL: start - 1})[0].value)
            self._skipped[skipped.book] = skipped.seq
            self._journaled[skipped.book] = skipped.seq
            for stream in (CONTROL, FILLS):
                inputs = chain.from_iterable(store.newest(stream, by_stream=True))
                self._pending[skipped.book] += (store.event(row) for row in inputs if row.position <= start)

        # The other topics are read first, and then the journal in large blocks.
        end = max(start, store.position_before(JOURNAL, 0, most=1))  # the last record is read as a row, for its time
        letters = store.position_before(DEAD_LETTERS, 0, most=MAX_NOTICES)
        cursor.after = {topic: 0 for topic in READ if topic != JOURNAL} | {DEAD_LETTERS: letters, REQUESTS: start}
        for rows in cursor.catch_up():
            self._sort(rows)
            if len(rows) == PAGE and rows[-1].position < start:
                self._shelve()
        for records in store.entries(decode_trusted, start, end):
            self._on_entries(records)
            self.apply(())

        cursor.after[JOURNAL] = end
        for rows in cursor.catch_up():
            self.apply(rows)

    def _shelve(self) -> None:
        """Move the old decisions that were read to the shelf. Those of a year would not fit into memory."""
        for book, events in list(self._pending.items()):
            complete = self._processed[book] - 1
            self._pending[book] = [each for each in events if each.seq <= complete]
            self.apply(())
            self._pending[book] += (each for each in events if each.seq > complete)
            if timeline := self.timelines.get(book):
                timeline.forget_before(complete)
                timeline.first_seq = self._skipped[book] + 1

    def _sort(self, rows: Sequence[StoredEvent]) -> None:
        """Pass journal records and the events of other topics each to their own handler."""
        records = []
        written_at = 0
        for row in rows:
            give_way()
            if row.topic == JOURNAL:
                records.append(self._store.event(row))
                written_at = row.written_at
            else:
                self._on_output(self._store.event(row))
        if records:
            self._on_entries(records)
            self.overview.at_end_of_journal({records[-1].book: records[-1].seq}, written_at)


class SavedFollower(EmbeddedFollower):
    """Keeps a book's timeline up to date in the book's own process, and caches it on disk for a fast restart."""

    _STATE = ("timelines", "overview", "alerts", "dead_letters", "orders", "_pending", "_journaled", "_processed")

    def __init__(self, store: SqliteStore, history_s: float, on_close: Callable[[], None]) -> None:
        """Only one at a time may use the files. `on_close` lets the next one have them."""
        super().__init__(store, history_s)
        self._cache = Cache(store, "timeline")
        self._on_close = on_close
        self._save_at = NEVER

    def close(self) -> None:
        super().close()
        self._on_close()

    def apply(self, records: Sequence[StoredEvent]) -> None:
        super().apply(records)
        if records and records[-1].written_at >= self._save_at and not self.unreadable:
            self._save_at = records[-1].written_at + SAVE_EVERY_NS
            state = {name: getattr(self, name) for name in self._STATE}
            self._cache.save((self._history_ns, self._cursor.after, state))

    def _load(self) -> None:
        """Continue from the cached timeline if its length of history is the same, or else build it from the log."""
        history_ns, after, state = self._cache.load() or (None, {}, {})
        if history_ns == self._history_ns:
            vars(self).update(state)
            self._cursor.after = after
            for rows in self._cursor.catch_up():
                self.apply(rows)
        else:
            self._cache.delete()  # it must not meet the new shelves
            self.orders[self._store.folder.name] = OrderTopic(Shelf(self._store.folder / CACHE / "orders.sqlite"))
            super()._load()
        self._save_at = 0

    def _new_shelf(self) -> Shelf:
        return Shelf(self._store.folder / CACHE / "decisions.sqlite")
