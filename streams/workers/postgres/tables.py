"""Which event becomes a row of which table, and how the rows of one source are written.

A source is a run or a Kafka namespace. Rows are keyed by source, book and event id, so writing one twice is harmless.
Projecting a run needs no Kafka client.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from itertools import islice
from logging import getLogger
from pathlib import Path

import msgspec
import psycopg
from psycopg.sql import SQL, Identifier

from quorum.runs.log import log_sha256_of, matches_sums
from quorum.runs.rundir import RunDir
from quorum.schemas.base import Event
from quorum.schemas.errors import ArchiveError, QuorumError
from quorum.schemas.events import accounting, control, decisions, verdicts
from quorum.schemas.topics import TOPICS

TABLES: dict[str, tuple[type[Event], ...]] = {
    "llm_predictions": (verdicts.VerdictGiven, verdicts.VerdictFailed),
    "prediction_outcomes": (accounting.OutcomeMeasured,),
    "llm_decisions": (
        decisions.ConsensusReached,
        decisions.ConsensusFailed,
        decisions.QuestionScreened,
        decisions.TradeProposed,
    ),
    "risk_events": (
        decisions.TradeApproved,
        decisions.TradeRejected,
        decisions.BreakerTripped,
        decisions.BreakerReset,
        decisions.ConfirmationRequested,
        control.TradeRequested,
        control.TradeWithdrawn,
        control.TradeConfirmed,
        control.TradeDeclined,
        control.BookPaused,
        control.BookResumed,
        control.KillSwitchPulled,
        control.WriteOffRequested,
        control.UnlockRequested,
        control.RulesChanged,
    ),
}
READ_FROM: dict[type[Event], str] = {
    kind: "journal" if topic.is_input else topic.name
    for topic in TOPICS
    for kind in topic.events
    if any(kind in kinds for kinds in TABLES.values())
}
"""Topic of each projected event type. Inputs come from the journal: their own topics also contain refused records."""
PROJECTED_TOPICS = sorted(set(READ_FROM.values()))
BATCH_SIZE = 1_000
"""Number of events or Kafka records to write at once."""
Partition = tuple[str, int]

_EPOCH = datetime.fromtimestamp(0, UTC)
_NUL = re.compile(r"(\\\\)|\\u0000")
"""A NUL in JSON, which PostgreSQL cannot store; or an escaped backslash, which must not be taken for its start."""
_INSERT = SQL("INSERT INTO {0} SELECT * FROM jsonb_populate_recordset(NULL::{0}, %s) ON CONFLICT DO NOTHING")
_DELETE_REVISED = """
    DELETE FROM ml.prediction_outcomes old USING ml.prediction_outcomes new
    WHERE (old.source, old.book, old.prediction) = (new.source, new.book, new.prediction) AND old.seq < new.seq
        AND old.source = %s AND old.prediction = ANY(%s)
"""
log = getLogger("quorum.postgres")


class Tables:
    """Writes the events of one source, a run or a Kafka namespace, to PostgreSQL's tables.

    Call the methods that write inside `transaction`.
    """

    def __init__(self, connection: psycopg.Connection, source: str, origin: str) -> None:
        """`origin` identifies the log behind the source, so that rows of two logs never mix."""
        self._connection = connection
        self.source = source
        self._origin = origin

    @contextmanager
    def transaction(self, *, replace: bool = False) -> Iterator[None]:
        """Lock the source against other projectors, and commit at the end. `replace` first deletes its rows."""
        execute = self._connection.execute
        with self._connection.transaction():
            # Writing the source's row takes the lock.
            stored_origin = execute(
                "INSERT INTO ml.sources VALUES (%s, %s) "
                "ON CONFLICT (source) DO UPDATE SET updated_at = now() RETURNING origin",
                [self.source, self._origin],
            ).fetchone()

            if replace:
                execute("UPDATE ml.sources SET origin = %s WHERE source = %s", [self._origin, self.source])
                for table in (*TABLES, "offsets", "gaps"):
                    execute(SQL("DELETE FROM {} WHERE source = %s").format(Identifier("ml", table)), [self.source])
            elif stored_origin != (self._origin,):
                raise QuorumError(
                    f"the rows of source {self.source} come from another cluster, or from topics that were deleted; "
                    "replace them with --rebuild, or use another database"
                )
            yield

    def insert(self, events: Sequence[Event]) -> None:
        """Insert the events that have no row yet. An event that PostgreSQL cannot store is noted in `ml.gaps`.

        A prediction keeps only its newest outcome, so that no query counts a revised one.
        """
        try:
            with self._connection.transaction():
                self._insert_rows(events)
                self._delete_revised_outcomes(events)
        except (psycopg.DataError, psycopg.errors.NotNullViolation, psycopg.errors.ProgramLimitExceeded) as error:
            # Halve the batch until the event that PostgreSQL refuses stands alone.
            if len(events) == 1:
                self.add_gap(f"event {events[0].id[:100]!a}", f"PostgreSQL refused it: {error.diag.message_primary}")
            else:
                self.insert(events[: len(events) // 2])
                self.insert(events[len(events) // 2 :])

    def _insert_rows(self, events: Sequence[Event]) -> None:
        """Insert each event into the table for its type, with one statement for each table."""
        for table, event_classes in TABLES.items():
            rows = [self._row(event) for event in events if type(event) in event_classes]
            if rows:
                rows_json = _without_nul(msgspec.json.encode(rows).decode())
                self._connection.execute(_INSERT.format(Identifier("ml", table)), [rows_json])

    def _delete_revised_outcomes(self, events: Sequence[Event]) -> None:
        """Delete all but the newest outcome of each prediction that these events score."""
        scored_predictions = [event.prediction for event in events if isinstance(event, accounting.OutcomeMeasured)]
        if scored_predictions:
            self._connection.execute(_DELETE_REVISED, [self.source, scored_predictions])

    def _row(self, event: Event) -> dict[str, object]:
        """Return an event's values by column name. PostgreSQL ignores those for which the table has no column."""
        row = {name: value for name, value in msgspec.structs.asdict(event).items() if value != ""}  # "" is NULL

        # Rejections and breakers share the columns that describe a limit.
        if isinstance(event, decisions.TradeRejected):
            row["limit_name"] = row.get("limit")
        elif isinstance(event, decisions.BreakerTripped | decisions.BreakerReset):
            instrument = None if event.key == event.book else event.key  # None for a breaker of the whole book
            row |= {"limit_name": event.rule, "limit_value": row.get("limit"), "instrument": instrument}

        observed_at = _EPOCH + timedelta(microseconds=event.observed_at // 1_000)
        return row | {"source": self.source, "type": type(event).__name__, "observed_at": observed_at, "event": event}

    def add_gap(self, location: str, reason: str) -> None:
        """Record and log that a part of the log has no rows."""
        log.warning("the tables lack %s: %s", location, reason)
        self._connection.execute(
            "INSERT INTO ml.gaps VALUES (%s, %s, %s) ON CONFLICT DO NOTHING", [self.source, location, reason]
        )

    def offsets(self) -> dict[Partition, int]:
        """Return the next offset to read of each partition that has been read."""
        query = "SELECT topic, partition, next_offset FROM ml.offsets WHERE source = %s"
        return {(topic, number): offset for topic, number, offset in self._connection.execute(query, [self.source])}

    def advance(self, offsets: Mapping[Partition, int]) -> None:
        """Save the next offsets to read, except where another projector is further ahead."""
        self._connection.cursor().executemany(
            "INSERT INTO ml.offsets VALUES (%s, %s, %s, %s) ON CONFLICT (source, topic, partition) "
            "DO UPDATE SET next_offset = greatest(offsets.next_offset, excluded.next_offset)",
            [(self.source, *partition, offset) for partition, offset in offsets.items()],
        )

    def summary(self) -> str:
        """Return the number of rows in each table, as one line."""
        query = SQL("SELECT count(*) FROM {} WHERE source = %s")
        counts = (
            f"{count:,} {table}"
            for table in (*TABLES, "gaps")
            for (count,) in self._connection.execute(query.format(Identifier("ml", table)), [self.source])
        )
        return f"{self.source}: {', '.join(counts)}"


def _without_nul(json_text: str) -> str:
    """Return JSON in which each NUL, which PostgreSQL cannot store, has become the replacement character."""
    # The pattern also matches an escaped backslash, as group 1, and leaves it: a `u0000` after it is plain text.
    return _NUL.sub(lambda match: match[1] or "\ufffd", json_text)


def project_run(connection: psycopg.Connection, folder: Path) -> str:
    """Replace the rows of a run in one transaction, and return a summary. Raises ArchiveError for an incomplete log.

    The source is named after the folder, because two runs of one book share their event ids.
    """
    run = RunDir(folder)
    if run.log_mode() != "full":
        raise ArchiveError(f"{folder}: not a run with a full log; replay it with --log full")
    if not matches_sums(folder):
        raise ArchiveError(f"{folder}: the log does not match log/SHA256SUMS; copy or replay the run again")
    tables = Tables(connection, f"run:{folder.resolve()}", log_sha256_of(folder))
    with tables.transaction(replace=True):
        for topic in PROJECTED_TOPICS:
            events = run.events(topic, *(kind for kind, name in READ_FROM.items() if name == topic))
            while batch := list(islice(events, BATCH_SIZE)):
                tables.insert(batch)
    return tables.summary()
