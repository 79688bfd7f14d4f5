"""Moves the old rows of an embedded log to Parquet, beside the desk.

    write a segment's files ─▶ read them back ─▶ list them in the log ─▶ delete their rows ─▶ upload them

Each step can be repeated, and none deletes what the one before has not made durable. So a kill, a full disk or an
outage of S3 only delays it. All that an ordinary start reads stays in SQLite.
"""

from collections.abc import Callable, Iterator
from logging import getLogger

from quorum.display.output import printable
from quorum.lake.format.embedded import StoredEvent
from quorum.schemas.alerts.catalog import Alert
from quorum.schemas.base import NS_PER_DAY, derived_event
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.topics import JOURNAL, SNAPSHOTS
from quorum.streams.supervisor.restart_loop import Turns, WorkerService
from quorum.streams.transports.embedded.log import EmbeddedLog, EmbeddedWatcher
from quorum.streams.transports.embedded.segment_writer import write_in_child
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
        self._upload_location = f"{lake.rstrip('/')}/{event_log.book}/{self._store.lake_id}" if lake else ""
        self._is_all_pruned_and_uploaded = False
        """Whether every archived segment's rows are deleted and its files uploaded. It is unknown at the start."""
        self._last_alert_day = 0
        """The day of the last alert, counted from 1970."""
        self._segment_end: StoredEvent | None = None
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
                self._report_failure(error)
                yield RETRY_S

    def steps(self) -> Iterator[None]:
        """Archive the log's old rows, delete them from SQLite, and upload their files, yielding between short steps.

        Raises LogError, StoreError or OSError.
        """
        # Deleting what an interrupted pass has left comes first, because it makes room on the disk.
        if not self._is_all_pruned_and_uploaded:
            yield from self._archived.prune()

        while self._archive_next_segment():
            self._is_all_pruned_and_uploaded = False
            yield from self._archived.prune()

        if not self._is_all_pruned_and_uploaded and self._archived.newest_manifest():
            # Status displays start from a cached overview of the book, so that they need not read the archived rows.
            # It must cover the new segments, and an upgrade of Quorum may have made the old one useless.
            EmbeddedWatcher.save(self._store)
            yield from self._upload()
        self._is_all_pruned_and_uploaded = True

    def _first_needed_position(self) -> int:
        """Return the first position that a restart of the book may read. Rows from there on must stay in SQLite."""
        # A restart reads the snapshot and the journal after it, the inputs that are not yet journaled, and the newest
        # journal records, by whose ids it recognizes a repeated input.
        store = self._store
        snapshot = store.last(SNAPSHOTS)
        unread_inputs = store.page(store.inputs_read())
        recent_ids_position = store.position_before(JOURNAL, 0, max_rows=REMEMBERED_IDS)

        snapshot_position = snapshot.position if snapshot else 0
        return min(recent_ids_position, snapshot_position, *(row.position for row in unread_inputs))

    def _archive_next_segment(self) -> bool:
        """Write the next `SEGMENT_BYTES` of rows to Parquet if all are old and no restart needs them.

        Return whether that was done.
        """
        first_needed = self._first_needed_position()
        if first_needed == 0:  # a restart would read the log from its beginning
            return False

        # The segment's end depends only on the rows, so a repeat after a crash writes the same files.
        previous_manifest = self._archived.newest_manifest()
        first = previous_manifest.last + 1 if previous_manifest else 1
        if not self._segment_end or self._segment_end.position < first:
            self._segment_end = self._archived.row_after_bytes(first, SEGMENT_BYTES)
        last_row = self._segment_end
        if not last_row:  # the log has too few rows for another segment
            return False
        is_recent = last_row.written_at > self._clock() - RECENT_NS
        if is_recent or last_row.position >= first_needed:
            return False

        # The cached overview of the book's state is updated first, so that no viewer has to read archived rows.
        EmbeddedWatcher.save(self._store)
        self._archived.add_segment(write_in_child(self._store, first, last_row.position))
        return True

    def _upload(self) -> Iterator[None]:
        """Upload the archived files to the lake, if there is one, and delete their copies in the book's folder.

        They go in the order of writing, so no manifest arrives before its files. This yields after each upload.
        """
        if not self._upload_location:
            return
        local_names = {stored_object.key for stored_object in self._lake.local.list("")}
        for file in self._archived.files():
            if file.location != self._upload_location:
                self._lake.write(file.name, self._lake.read(file), self._upload_location)
                uploaded = file._replace(location=self._upload_location)
                self._lake.read(uploaded)  # checks the uploaded copy against its digest
                self._archived.relocate(uploaded)
                yield
            if file.name in local_names:
                self._lake.local.delete(file.name)

    def _report_failure(self, error: Exception) -> None:
        """Log a failure to archive, and raise an alert at most once a day."""
        now = self._clock()
        book = self._log.book
        alert = Alert("archiving_failed", error=printable(str(error)))
        log.warning(alert.text)

        # If the log itself cannot be written, neither can this alert. A watchdog service reports that instead.
        day = now // NS_PER_DAY
        if day != self._last_alert_day and not self._store.failure:
            event = derived_event(AlertRaised, book, "archiver", now, book=book, at=now, **alert.fields())
            self._log.publisher(self._clock).publish([event])
            self._last_alert_day = day
