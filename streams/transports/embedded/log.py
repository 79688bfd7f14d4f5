"""The event log of one book in a SQLite file, as commands, feeds and viewers use it."""

import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, islice, takewhile
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, Self

from quorum.agents.state.snapshot import NEVER
from quorum.files.user_folders import books_folder, log_folders
from quorum.lake.format.embedded import StoredEvent
from quorum.projection.timeline.spilled_events import Shelf
from quorum.runs.log import DERIVED_TOPICS
from quorum.runtime.thread_priority import yield_to_urgent_threads
from quorum.schemas.base import NS_PER_HOUR, NS_PER_MIN, Event
from quorum.schemas.codec import decode_trusted, encode
from quorum.schemas.errors import LogError
from quorum.schemas.events.operations import RecordRefused, StateSaved
from quorum.schemas.migrations.codes import code_of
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
from quorum.streams.ops.book_view import BookView
from quorum.streams.ops.command_outcome import CommandOutcome
from quorum.streams.ops.live_timelines import MAX_NOTICES, POLL_S, READ, OrderTopic, TimelineFollower
from quorum.streams.ops.overview import NEWEST, Watcher
from quorum.streams.transports.embedded.cache import CACHE, Cache
from quorum.streams.transports.embedded.database import PAGE_ROWS
from quorum.streams.transports.embedded.inbox import InputQueue
from quorum.streams.transports.embedded.store import Cursor, SqliteStore, record_of, stream_of
from quorum.streams.transports.raw_records import RawRecord, read_head
from quorum.streams.workers.sequencer.intake import ONE_BOOK_TOPICS, PUBLIC

if TYPE_CHECKING:
    from quorum.connectors.feeds.protocol import Stream
    from quorum.runs.event_search import Marks, SearchSpan
    from quorum.schemas.events.control import Command
    from quorum.schemas.events.placements import DifferenceFound
    from quorum.streams.workers.desk.book_runner import BookRunner

CONFIRM_S = 10.0
SUBMIT_POLL_S = 0.01
PRICE_POLL_S = 0.25
"""Interval at which a timeline's reader fetches new prices. A decision wakes it earlier."""
MAX_RECENT_EVENTS = 20_000
"""Number of recent events that `newest_in_streams` yields of all streams together."""
MIN_WINDOW = 2_000
MAX_WINDOW = 500_000
"""Bounds on the number of journal records that a timeline loads at its start."""
MAX_SKEW_NS = NS_PER_MIN
"""Margin for the difference between an event's own time and the time at which its row was written."""
SAVE_EVERY_NS = 3 * NS_PER_HOUR
"""Interval at which the web UI's timeline is cached."""
CACHED_OVERVIEW_TOPICS = (*NEWEST, "signals")
"""Topics of the saved overview."""


class EmbeddedLog(EventLog):
    """The event log of one book, stored in SQLite in a folder that is named after the book."""

    def __init__(self, folder: Path) -> None:
        self.store = SqliteStore(folder)
        self.book = folder.name
        self.where = self.address = str(folder)  # the folder is both shown in messages and the value of `--log`
        self._web_ui_cache_guard = threading.Semaphore()
        """Lets only one reader at a time use the files that cache the book's history for the web UI."""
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
        return f"embedded/{self.store.metadata('id')}"

    def publisher(self, clock: Callable[[], int] = time.time_ns) -> EmbeddedPublisher:
        return EmbeddedPublisher(self, clock)

    def submit(self, command: Command) -> Callable[[float], CommandOutcome]:
        """Store a command, and return the function that waits for its outcome."""
        position = self.store.append([(CONTROL, command)], time.time_ns())
        return partial(self._await_outcome, command, position)

    def _await_outcome(self, command: Command, position: int, until: float) -> CommandOutcome:
        """Wait until the book has journaled or refused the command at `position`, or until a monotonic time."""
        store = self.store

        # Wait until the book has read the command. An empty outcome means that it is still waiting in the log.
        while store.inputs_read()[CONTROL] < position:
            if time.monotonic() >= until:
                return CommandOutcome()
            time.sleep(SUBMIT_POLL_S)

        # The book has read it, so it is either among the dead letters or in the journal.
        for letter in map(store.event, chain.from_iterable(store.pages({DEAD_LETTERS: position}))):
            if isinstance(letter, RecordRefused) and letter.position == f"{CONTROL}/0/{position}":
                return CommandOutcome(refusal=letter.reason, refusal_code=code_of(letter))
        heads = (read_head(row.value) for row in self._rows_newest_first(CONTROL, by_stream=True))
        return CommandOutcome(seq=next(head.seq for head in heads if head.id == command.id))

    def events(self, topic: str, book: str) -> Iterator[Event]:
        return chain.from_iterable(self._events_in(rows, book) for rows in self.store.pages({topic: 0}))

    def inputs(self) -> Iterator[RawRecord]:
        return map(record_of, chain.from_iterable(self.store.pages(dict.fromkeys(ONE_BOOK_TOPICS, 0))))

    def inputs_read(self, book: str) -> dict[tuple[str, int], int]:
        """Return the next position that the book will read in each input topic. Each has only partition 0 here."""
        positions = self.store.inputs_read()
        # A paper fill is committed with its journal record, so all up to the journal's end have been read.
        journal_end = self.store.position_before(JOURNAL)
        next_positions = {(topic, 0): position + 1 for topic, position in positions.items() if topic in ONE_BOOK_TOPICS}
        return next_positions | {(PAPER_FILLS, 0): journal_end}

    def newest(self, topic: str, book: str = "") -> Iterator[list[Event]]:
        return (self._events_in(rows, book) for rows in self.store.newest(topic))

    def newest_in_streams(self, streams: Sequence[Stream]) -> Iterator[Event]:
        """Yield recent market data and texts of these streams (event type and key), each one's newest event first."""
        for event_type, key in streams:
            # The streams share `MAX_RECENT_EVENTS` equally, and SQLite is only sure to have the newest page of each.
            max_events = min(PAGE_ROWS, 1 + MAX_RECENT_EVENTS // len(streams))
            stream_name = stream_of(event_type, key) or ""  # None for a type that is not indexed by stream
            rows = self._rows_newest_first(stream_name, by_stream=True)
            yield from map(self.store.event, islice(rows, max_events))

    def journal(self, book: str, runner: BookRunner | None = None) -> Iterator[list[Event]]:
        """Yield the book's journal in batches. With `runner`, restore it from the newest snapshot, and begin there."""
        start = 0
        if runner and (snapshot_row := self.store.last(SNAPSHOTS)):
            snapshot = self.store.event(snapshot_row)
            if isinstance(snapshot, StateSaved) and runner.restore(snapshot):
                start = snapshot_row.position
        return (self._events_in(rows, book) for rows in self.store.pages({JOURNAL: start}))

    def find[E: Event](self, marks: Marks, span: SearchSpan | None, *types: type[E]) -> Iterator[E]:
        """Yield the events of these types whose encoding contains one of the byte strings `marks`, newest first.

        The search goes back to the start of the time range `span`.
        """
        topic = TOPIC_OF[types[0]]
        since = span.lo - MAX_SKEW_NS if span else 0

        # Market data, texts and a strategy's targets are stored only as journal records.
        stored_in = JOURNAL if topic in {*PUBLIC, TARGETS} else topic
        for row in takewhile(lambda row: row.written_at >= since, self._rows_newest_first(stored_in)):
            if any(mark in row.value for mark in marks):
                event = self.store.event(row)
                if isinstance(event, types):
                    yield event

    def tail(self, topic: str, book: str = "", since: int = 0) -> EmbeddedTail:
        """Return a reader of a topic's events that were written at or after the time `since`; of all, if that is 0."""
        start_position = self.store.position_before(topic, since) if since else 0
        return EmbeddedTail(self.store, {topic: start_position})

    def watcher(self, newest: Mapping[str, int] | None = None) -> EmbeddedWatcher:
        return EmbeddedWatcher(self.store, newest)

    def follower(self, history_s: float) -> EmbeddedFollower:
        # Only the process that runs the book may use the cache's files, and only for one timeline at a time.
        may_use_cache = self.store.is_owned and self._web_ui_cache_guard.acquire(blocking=False)
        if may_use_cache:
            return SavedFollower(self.store, history_s, self._web_ui_cache_guard.release)
        return EmbeddedFollower(self.store, history_s)

    def verdicts(self, book: str) -> Iterator[Event]:
        """Yield the models' answers in the book's journal. An index finds them, so that no prices have to be read."""
        return chain.from_iterable(self._events_in(rows, book) for rows in self.store.newest(VERDICTS, by_stream=True))

    def commands(self, book: str) -> Iterator[Event]:
        """Yield the commands in the book's journal. An index finds them, so that no prices have to be read."""
        return chain.from_iterable(self._events_in(rows, book) for rows in self.store.newest(CONTROL, by_stream=True))

    def executions(self, book: str) -> tuple[list[Event], list[DifferenceFound]]:
        """Return the book's orders followed by the executor's events, and the inconsistencies: this log seeks none."""
        executor_events = list(self.events(FILLS, book))  # read first, so that each one's order is read too
        return [*self.events(ORDERS, book), *executor_events], []

    def _rows_newest_first(self, name: str, *, by_stream: bool = False) -> Iterator[StoredEvent]:
        """Iterate over the rows of a topic or a stream, newest first."""
        return chain.from_iterable(map(reversed, self.store.newest(name, by_stream=by_stream)))

    def _events_in(self, rows: Iterable[StoredEvent], book: str) -> list[Event]:
        """Return the events in some rows, or none if `book` names another book than this log's."""
        return list(map(self.store.event, rows)) if book in ("", self.book) else []


class EmbeddedPublisher:
    """Publishes events to a book's SQLite log.

    In the process that runs the book, market data and texts go to the in-memory inbox of its journal. All other events
    are stored at the next `poll`.
    """

    def __init__(self, log: EmbeddedLog, clock: Callable[[], int]) -> None:
        self._log = log
        self._clock = clock
        self._pending_events: list[tuple[str, Event]] = []
        self._last_inbox_offset = 0

    def send(self, event: Event) -> None:
        """Queue an event. In the process that runs the book, market data and texts go straight to its inbox."""
        topic = topic_for(event)
        inbox = self._log.inbox
        if inbox and topic in PUBLIC:
            self._last_inbox_offset = inbox.put(topic, encode(event), self._clock())
        else:
            self._pending_events.append((topic, event))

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
        events = self._pending_events
        self._pending_events = []
        if events:
            self._log.store.append(events, self._clock())
        return self._log.inbox is None or self._log.inbox.wait_for_commit(self._last_inbox_offset, wait_s)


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
        self._cursor = Cursor(store, dict.fromkeys(self._offset_counts, 0))
        self._store = store

    def __enter__(self) -> Self:
        """Read the log up to its end, starting from the cached overview where that avoids reading archived rows."""
        has_archived_rows = self._store.archived.newest_manifest() is not None
        are_all_topics_cached = set(CACHED_OVERVIEW_TOPICS).issuperset(self._offset_counts)
        if has_archived_rows and are_all_topics_cached and (cached := Cache(self._store, "overview").load()):
            self.overview, self._cursor.after = cached
        self._read_new_rows()
        return self

    @classmethod
    def save(cls, store: SqliteStore) -> None:
        """Bring the saved overview up to date, so that no watcher has to read archived rows."""
        watcher = cls(store, dict.fromkeys(CACHED_OVERVIEW_TOPICS, 0)).__enter__()
        Cache(store, "overview").save((watcher.overview, watcher._cursor.after))  # noqa: SLF001 - the same class

    def __exit__(self, *_: object) -> None:
        self._store.close()

    def follow(self, seconds: float) -> None:
        time.sleep(seconds)
        self._read_new_rows()

    def _read_new_rows(self) -> None:
        """Apply the log's new rows to the overview, with the journal's end and whether the book is down."""
        # The journal's end is read before the desk's progress, which is committed with it. In the other order, the desk
        # could seem to be behind.
        last_journal_row = self._store.last(JOURNAL)
        for row in chain.from_iterable(self._cursor.catch_up()):
            yield_to_urgent_threads()
            self.overview.apply(self._store.event(row))
        if last_journal_row:
            head = read_head(last_journal_row.value)
            self.overview.record_journal_ends({head.book: head.seq}, last_journal_row.written_at)
            _Downtime.of(self._store).show_in(self.overview.books[head.book])


class _Downtime(NamedTuple):
    """Whether no process runs a book and, if so, how it has ended and which command continues it."""

    is_down: bool = False
    is_shut_down: bool = False
    restart_command: str = ""

    @classmethod
    def of(cls, store: SqliteStore) -> Self:
        if store.is_owned or not store.is_down:
            return cls()
        return cls(
            is_down=True,
            is_shut_down=store.metadata("is_running") == 0,
            restart_command=store.metadata("command") or "",
        )

    def show_in(self, view: BookView) -> None:
        view.is_down = self.is_down
        view.is_shut_down = self.is_shut_down
        view.continues_with = self.restart_command


class EmbeddedFollower(TimelineFollower):
    """Keeps the timeline of a book up to date from its SQLite log."""

    def __init__(self, store: SqliteStore, history_s: float) -> None:
        super().__init__(history_s)
        self._store = store
        self._cursor = Cursor(store, {}, DERIVED_TOPICS)
        self.is_behind = False
        """Whether the last read has left rows for the next."""
        self._downtime = _Downtime()
        """As of the last read."""

    def close(self) -> None:
        self._cursor.close()

    def poll(self) -> list[StoredEvent]:
        """Wait briefly for new rows, and return them. A new decision ends the wait early; a price does not."""
        self._store.watch(self._cursor, is_watching=True)  # commits now wake the cursor, until `close`
        if not self.is_behind:
            time.sleep(POLL_S)  # a busy book's decisions are read in batches, which leaves more time to its desk
            self._cursor.wake.wait(PRICE_POLL_S)
        yield_to_urgent_threads()
        self._cursor.wake.clear()
        return self.read()

    def read(self) -> list[StoredEvent]:
        """Return the log's next rows without waiting. Any thread may call this. Raises LogError."""
        self._downtime = _Downtime.of(self._store)
        rows = self._cursor.read()
        self.is_behind = len(rows) == PAGE_ROWS
        return rows

    def apply(self, records: Sequence[StoredEvent]) -> None:
        super().apply(records)
        for view in self.overview.books.values():
            self._downtime.show_in(view)

    def catch_up(self) -> None:
        self._downtime = _Downtime.of(self._store)
        super().catch_up()

    def _load(self) -> None:
        """Build the timeline at the start, from all of the desk's decisions but only a recent window of the journal."""
        store = self._store
        since = time.time_ns() - self._history_ns
        window_start = store.position_before(JOURNAL, since, min_rows=MIN_WINDOW, max_rows=MAX_WINDOW)
        if window_start > 0:
            self._skip_journal_through(window_start)
        second_newest_record = store.position_before(JOURNAL, since=0, max_rows=1)  # only one row follows it
        before_newest_record = max(window_start, second_newest_record)
        self._load_other_topics(window_start)

        # The window is read in large blocks, which is faster.
        for records in store.journal_blocks(decode_trusted, window_start, before_newest_record):
            self._on_journal_records(records)
            self._add_pending_events_to_timeline()

        # The newest record is read as a row, because only a row says when it was written.
        self._cursor.after[JOURNAL] = before_newest_record
        for rows in self._cursor.catch_up():
            self.apply(rows)

    def _skip_journal_through(self, position: int) -> None:
        """Count the journal's records up to a row's position as read, and load only their commands and fills."""
        store = self._store
        last_skipped = read_head(store.page({JOURNAL: position - 1})[0].value)
        book = last_skipped.book
        self._last_seq_before_window[book] = last_skipped.seq
        self._last_journal_seq[book] = last_skipped.seq

        for stream in (CONTROL, FILLS):
            rows = chain.from_iterable(store.newest(stream, by_stream=True))
            self._pending_events[book] += (store.event(row) for row in rows if row.position <= position)

    def _load_other_topics(self, window_start: int) -> None:
        """Read the timeline's topics other than the journal, whose recent window begins at the row `window_start`."""
        # All decisions are read, but only the newest dead letters, and only the questions within the window.
        dead_letters_start = self._store.position_before(DEAD_LETTERS, since=0, max_rows=MAX_NOTICES)
        self._cursor.after = {topic: 0 for topic in READ if topic != JOURNAL}
        self._cursor.after |= {DEAD_LETTERS: dead_letters_start, REQUESTS: window_start}
        self._cursor.after[CONTROL] = self._store.inputs_read()[CONTROL]  # those that still wait

        # Decisions from before the window move to disk after each full page, to save memory.
        for rows in self._cursor.catch_up():
            self._dispatch(rows)
            if len(rows) == PAGE_ROWS and rows[-1].position < window_start:
                self._move_old_decisions_to_disk()

    def _add_pending_events_to_timeline(self) -> None:
        """Add the events that have been read to the timeline. `apply` does that even if it is given no new rows."""
        self.apply(())

    def _move_old_decisions_to_disk(self) -> None:
        """Move the decisions read so far to the timeline's file, because a year's would not fit into memory."""
        for book, events in list(self._pending_events.items()):
            # More decisions on the newest processed record may be on the next page, so its events stay pending:
            # they are taken out while the others are added to the timeline, and then put back.
            last_complete_seq = self._last_processed_seq[book] - 1
            self._pending_events[book] = [event for event in events if event.seq <= last_complete_seq]
            self._add_pending_events_to_timeline()
            self._pending_events[book] += (event for event in events if event.seq > last_complete_seq)

            # `forget_before` frees memory by moving the events to disk. It also moves the timeline's start, which must
            # remain the first record of the recent window of the journal that will be loaded.
            if timeline := self.timelines.get(book):
                timeline.forget_before(last_complete_seq)
                timeline.first_seq = self._last_seq_before_window[book] + 1

    def _dispatch(self, rows: Sequence[StoredEvent]) -> None:
        """Decode rows, and pass the journal records to one handler and the events of other topics to another."""
        records = []
        written_at = 0
        for row in rows:
            yield_to_urgent_threads()
            if row.topic == JOURNAL:
                records.append(self._store.event(row))
                written_at = row.written_at
            else:
                self._on_output(self._store.event(row))
        if records:  # all are of one book, because a SQLite log has no other
            self._on_journal_records(records)
            self.overview.record_journal_ends({records[-1].book: records[-1].seq}, written_at)


class SavedFollower(EmbeddedFollower):
    """Keeps a book's timeline up to date in the book's own process, and caches it on disk for a fast restart."""

    _CACHED_ATTRIBUTES = (
        "timelines",
        "overview",
        "alerts",
        "dead_letters",
        "orders",
        "_pending_events",
        "_last_journal_seq",
        "_last_processed_seq",
    )

    def __init__(self, store: SqliteStore, history_s: float, on_close: Callable[[], None]) -> None:
        """Create the reader. Only one at a time may use the cache's files, and `on_close` lets the next have them."""
        super().__init__(store, history_s)
        self._cache = Cache(store, "timeline")
        self._on_close = on_close
        self._next_save_at = NEVER

    def close(self) -> None:
        super().close()
        self._on_close()

    def apply(self, records: Sequence[StoredEvent]) -> None:
        """Apply new rows to the timeline, and cache it every `SAVE_EVERY_NS`."""
        super().apply(records)

        # Why a book's records could not be used is not cached, so a restart must come upon those records again.
        has_unusable_records = bool(self.unreadable)
        if records and records[-1].written_at >= self._next_save_at and not has_unusable_records:
            self._next_save_at = records[-1].written_at + SAVE_EVERY_NS
            state = {name: getattr(self, name) for name in self._CACHED_ATTRIBUTES}
            self._cache.save((self._history_ns, self._cursor.after, state))

    def _load(self) -> None:
        """Continue from the cached timeline if its length of history is the same, or else build it from the log."""
        cached_history_ns, last_read_rows, attributes = self._cache.load() or (None, {}, {})
        if cached_history_ns == self._history_ns:
            vars(self).update(attributes)
            self._cursor.after = last_read_rows
            for rows in self._cursor.catch_up():
                self.apply(rows)
        else:
            # Old orders and decisions are kept in files (`Shelf`). Those are now written anew, so the cached timeline,
            # which refers to them, must go.
            self._cache.delete()
            self.orders[self._store.folder.name] = OrderTopic(Shelf(self._store.folder / CACHE / "orders.sqlite"))
            super()._load()
        self._next_save_at = 0  # long past: the timeline is complete now, so it is cached with the next new row

    def _new_shelf(self) -> Shelf:
        """Return the file for a new timeline's old decisions. It lies beside the cache, so it survives a restart."""
        return Shelf(self._store.folder / CACHE / "decisions.sqlite")
