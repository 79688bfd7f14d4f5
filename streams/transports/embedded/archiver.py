"""Moves the old rows of an embedded log to Parquet, beside the desk.

    write a segment's files ─▶ read them back ─▶ list them in the log ─▶ delete their rows ─▶ upload them

Each step can be repeated, and none deletes what the one before has not made durable. So a kill, a full disk or an
outage of S3 only delays it. All that an ordinary start reads stays in SQLite.
"""

from collections.abc import Callable, Iterator
from logging import getLogger

from quorum.display.output import printable
from quorum.lake.format.embedded import StoredEvent
from quorum.schemas.base import NS_PER_DAY, derived_event
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.fields import MAX_NOTE_CHARS
from quorum.schemas.topics import JOURNAL, SNAPSHOTS
from quorum.streams.supervisor.restart_loop import Turns, WorkerService
from quorum.streams.transports.embedded.log import EmbeddedLog, EmbeddedWatcher
from quorum.streams.transports.embedded.segment_writer import write_in_child
from quorum.streams.transports.embedded.store import INPUTS
from quorum.streams.workers.sequencer.intake import REMEMBERED_IDS

RECENT_NS = 2 * NS_PER_DAY
"""Age in ns up to which events stay in SQLite instead of being archived.

The gateway, the alerts and the web UI read a little over a day of history when they start.
"""
SEGMENT_BYTES = 8 << 20
"""Size of a segment's events, which are in memory while it is written."""
LOOK_S = 10.0
RETRY_S = 60.0
PAUSE_S = 0.005
log = getLogger("quorum.archiver")


class EmbeddedArchiver(WorkerService):
    """Moves old events from a book's SQLite log to Parquet files. It runs in the process that runs the book."""

    def __init__(self, event_log: EmbeddedLog, clock: Callable[[], int], lake: str = "") -> None:
        """`lake` is an absolute path or `s3://BUCKET/PREFIX`. Without it, new files stay in the book's folder."""
        self._log = event_log
        self._store = event_log.store
        self._archived = event_log.store.archived
        self._lake = self._archived.lake
        self._clock = clock
        self._place = lake and f"{lake.rstrip('/')}/{event_log.book}/{self._store.lake_id}"
        self._is_tidy = False
        self._alerted_on = 0
        self._end: StoredEvent | None = None
        """The last row of the next segment, once that is known."""

    def turns(self) -> Turns:
        """Move old events to Parquet at intervals, until stopped.

        A failure causes an alert and a later retry. The process stays healthy, because a restart of the book would not
        help.
        """
        while True:
            yield LOOK_S
            try:
                for _ in self.steps():
                    yield PAUSE_S
            except (QuorumError, OSError) as error:
                self._report(error)
                yield RETRY_S

    def steps(self) -> Iterator[None]:
        """Archive, delete and upload the rows that are due, yielding between short steps.

        Raises LogError, StoreError or OSError.
        """
        if not self._is_tidy:
            yield from self._archived.prune()  # first, because it makes room
        while self._write_segment():
            self._is_tidy = False
            yield from self._archived.prune()
        if not self._is_tidy and self._archived.newest_manifest():
            EmbeddedWatcher.save(self._store)  # an upgrade may have made the last one useless
            yield from self._upload()
        self._is_tidy = True

    def _needed_from(self) -> int:
        """Return the first position that a restart of the book may read. Rows from there on must stay in SQLite."""
        store = self._store
        saved = store.last(SNAPSHOTS)
        waiting = store.page(dict.fromkeys(INPUTS, store.fact("inputs_read")))
        remembered = store.position_before(JOURNAL, 0, most=REMEMBERED_IDS)
        return min(remembered, saved.position if saved else 0, *(row.position for row in waiting))

    def _write_segment(self) -> bool:
        """Archive the next segment of rows if it is full, old and no longer needed. Return whether it was.

        Its end depends only on the rows, so a repeat writes the same files.
        """
        if not (needed := self._needed_from()):
            return False

        previous = self._archived.newest_manifest()
        first = previous.last + 1 if previous else 1
        if not self._end or self._end.position < first:
            self._end = self._archived.row_after_bytes(first, SEGMENT_BYTES)
        end = self._end
        if not end or end.written_at > self._clock() - RECENT_NS or end.position >= needed:
            return False

        EmbeddedWatcher.save(self._store)  # while its rows are still at hand
        self._archived.add_segment(write_in_child(self._store, first, end.position))
        return True

    def _upload(self) -> Iterator[None]:
        """Bring all files to the lake, each manifest after its files. Then delete the copies in the book's folder."""
        if not self._place:
            return
        local = {each.key for each in self._lake.local.list("")}
        for file in self._archived.files():
            if file.place != self._place:
                self._lake.write(file.name, self._lake.read(file), self._place)
                moved = file._replace(place=self._place)
                self._lake.read(moved)  # checks the uploaded copy against its digest
                self._archived.relocate(moved)
                yield
            if file.name in local:
                self._lake.local.delete(file.name)

    def _report(self, error: Exception) -> None:
        """Log a failure, and raise an alert once a day. The sentinel reports a log that cannot be written."""
        now = self._clock()
        book = self._log.book
        text = printable(f"old events stay on this disk until they can be archived: {error}")[:MAX_NOTE_CHARS]
        log.warning(text)
        if (day := now // NS_PER_DAY) != self._alerted_on and not self._store.failure:
            alert = derived_event(AlertRaised, book, "archiver", now, book=book, at=now, severity="warning", text=text)
            self._log.publisher(self._clock).publish([alert])
            self._alerted_on = day
