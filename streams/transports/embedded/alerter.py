"""The role `alerts` on an embedded log."""

import time
from collections.abc import Generator, Sequence
from itertools import chain

from quorum.schemas.topics import JOURNAL
from quorum.streams.transports.embedded.log import EmbeddedLog
from quorum.streams.transports.embedded.store import Cursor
from quorum.streams.workers.alerts.alerting import (
    EQUITY_LOOKBACK_NS,
    FIRST_SCAN_NS,
    NOTICES,
    POLL_S,
    PORTFOLIO,
    REPORTED_TOPICS,
    WATCHED_TOPICS,
    Alerting,
)
from quorum.streams.workers.alerts.delivery import Dispatch
from quorum.streams.workers.alerts.outbox import Change, Outbox


class EmbeddedAlerter(Alerting):
    """The alerts role for a SQLite log: scans it for problems and fills, and sends notifications."""

    def __init__(self, event_log: EmbeddedLog, dispatch: Dispatch) -> None:
        super().__init__(event_log, dispatch)
        self._store = event_log.store

    def _open_outbox(self) -> Outbox:
        """Return the outbox as restored from the notices in the log."""
        return Outbox(self._dispatch.routes, self._store_changes, self._event_log.events(NOTICES, ""))

    def _store_changes(self, changes: Sequence[Change]) -> None:
        """Store the outbox's changes in one commit. A string is the key of a notice to delete."""
        events = [(NOTICES, change) for change in changes if not isinstance(change, str)]
        deleted = [f"{NOTICES}/{key}" for key in changes if isinstance(key, str)]
        self._store.append(events, time.time_ns(), deleted=deleted)

    def _scan(self, outbox: Outbox) -> Generator[bool]:
        """Check the log's new rows for conditions to notify of, for ever. Yield True each time its end is reached."""
        store = self._store
        now = time.time_ns()

        # Rows up to a topic's scanned position are history, and cause no notice. The outbox has the positions that the
        # last run reached. A first run reports what has happened within `FIRST_SCAN_NS`.
        first_run_positions = {topic: store.position_before(topic, now - FIRST_SCAN_NS) for topic in REPORTED_TOPICS}
        scanned_positions = first_run_positions | outbox.offsets

        # Topics that only show the state of books and workers are read from their beginning. Of the journal, only new
        # records matter. Equity marks are read from further back than they are reported, to measure recent losses.
        start_positions = dict.fromkeys(WATCHED_TOPICS, 0) | scanned_positions
        start_positions[JOURNAL] = store.position_before(JOURNAL)
        lookback_position = store.position_before(PORTFOLIO, now - EQUITY_LOOKBACK_NS)
        start_positions[PORTFOLIO] = min(scanned_positions[PORTFOLIO], lookback_position)
        cursor = Cursor(store, start_positions)

        while True:
            for row in chain.from_iterable(cursor.catch_up()):
                if row.topic == JOURNAL:
                    self._conditions.on_journal(row.value, row.written_at)
                else:
                    is_new = row.topic in REPORTED_TOPICS and row.position > scanned_positions[row.topic]
                    self._on_event(store.event(row), outbox, is_new=is_new)
            self._offsets = {topic: cursor.after[topic] for topic in REPORTED_TOPICS}
            yield True
            time.sleep(POLL_S)
