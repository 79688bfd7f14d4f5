"""The log of a run: one file of canonical JSON lines per topic, and a digest of all files.

`log_sha256` is the SHA-256 of `log/SHA256SUMS`, which lists the files in the format of `sha256sum`, so anyone can check
a run with `sha256sum -c`. A run keeps a full log, only its decisions, or no log.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from hashlib import sha256
from pathlib import Path
from typing import ClassVar, Literal, Protocol

from quorum.files.untrusted_paths import file_sha256
from quorum.schemas.base import Event
from quorum.schemas.codec import encode_lines
from quorum.schemas.events.accounting import MoveMeasured, OutcomeMeasured, PredictionsScored
from quorum.schemas.topics import TOPIC_OF, TOPICS

JOURNAL = "journal"
SUMS = "SHA256SUMS"
BATCH_EVENTS = 1_024
"""Number of events from which they are encoded, hashed and written. A batch never splits a journal record's events."""

DERIVED_TOPICS: tuple[str, ...] = tuple(
    topic.name
    for topic in TOPICS
    if "desk" in topic.written_by and topic.name not in ("snapshots", "progress", "dead-letters")
)
"""Topics of events that are derived from the journal. Snapshots, progress and dead letters are not."""
DECISION_INPUTS = ("control", "fills")
"""Inputs in a log of decisions. Each topic has its own file, because an incomplete journal would not be a journal."""
DECISION_TOPICS = (*DECISION_INPUTS, "proposals", "risk-decisions", "orders", "portfolio", "alerts")
"""Topics in a log of decisions: what was decided and what came of it."""
DECISIONS = frozenset(
    kind
    for kind, topic in TOPIC_OF.items()
    if topic in DECISION_TOPICS and kind not in (OutcomeMeasured, MoveMeasured, PredictionsScored)
)
"""Event types in a log of decisions. Outcomes are left out, because they measure predictions, not decisions."""

LogMode = Literal["full", "decisions", "none"]
"""How much of a run is logged."""
NOT_AUDITABLE = {
    "decisions": "the log contains only decisions, so this run cannot be audited",
    "none": "no log was kept, so this run cannot be audited",
}
"""Explains why a run without a full log cannot be audited."""


class Log(Protocol):
    """Receives the events of a run."""

    def journal(self, event: Event) -> None:
        """Log an input other than market data, as journaled."""

    def derived(self, event: Event) -> None:
        """Log a derived event."""


class FileLog:
    """A full log in `DIR/log/`, with one file per derived topic, even if it is empty. `close` returns the digest.

    If a file cannot be written, that call and every later write raise OSError, and nothing more is written.
    """

    topics: ClassVar[tuple[str, ...]] = (JOURNAL, *DERIVED_TOPICS)

    def __init__(self, run_dir: Path) -> None:
        """Create the log's files."""
        self.root = run_dir / "log"
        self.root.mkdir(parents=True, exist_ok=True)
        self._files = {topic: (self.root / f"{topic}.jsonl").open("wb", buffering=0) for topic in self.topics}
        self._events: dict[str, list[Event]] = {topic: [] for topic in self.topics}
        self._sums = {topic: sha256() for topic in self.topics}
        self._error: OSError | None = None
        self._count = self._seq = 0
        self.types: set[type[Event]] = set()
        """Types of the events that have been written."""
        self.follow: Callable[[Mapping[str, list[Event]]], None] = lambda _: None
        """Receives each batch, by topic, once it is written."""

    def journal(self, event: Event) -> None:
        """Log an input."""
        if self._count >= BATCH_EVENTS:
            self._hand_over(self._flush())
        self._count = self._count + 1
        self._seq = event.seq
        self._events[JOURNAL].append(event)

    def journal_batch(self, events: Sequence[Event]) -> None:
        """Log inputs whose derived events do not follow them directly. This is faster than logging each."""
        if self._count >= BATCH_EVENTS:
            self._hand_over(self._flush())
        self._count = self._count + len(events)
        self._events[JOURNAL] += events

    def derived(self, event: Event) -> None:
        """Log a derived event."""
        if self._count >= BATCH_EVENTS and event.seq != self._seq:
            self._hand_over(self._flush())
        self._count = self._count + 1
        self._seq = event.seq
        self._events[TOPIC_OF[type(event)]].append(event)

    def _hand_over(self, batch: Mapping[str, list[Event]]) -> None:
        """A follower that has failed gets no more, or `close` would hide its error behind another."""
        follow = self.follow
        self.follow = lambda _: None
        follow(batch)
        self.follow = follow

    def _flush(self) -> dict[str, list[Event]]:
        """Write the batch, and return it."""
        if self._error is not None:
            raise self._error
        batch = self._events.copy()
        for topic, events in batch.items():
            self._events[topic] = []
            self._write(topic, events)
        self._count = 0
        return batch

    def _write(self, topic: str, events: list[Event]) -> None:
        lines = memoryview(encode_lines(events))
        self.types.update(map(type, events))
        self._sums[topic].update(lines)
        try:
            while lines:
                lines = lines[self._files[topic].write(lines) :]
        except OSError as error:
            self._error = OSError(error.errno, error.strerror, str(self.root / f"{topic}.jsonl"))
            raise self._error from None

    def close_files(self) -> None:
        """Close the files without writing pending events or checksums, so that the log is recognizably incomplete."""
        for file in self._files.values():
            file.close()

    def close(self) -> str:
        """Write the remaining lines and the checksums, and return `log_sha256`."""
        try:
            last = self._flush()
        finally:
            self.close_files()
        sums = {topic: total.hexdigest() for topic, total in self._sums.items()}
        (self.root / SUMS).write_bytes(sums_text(sums).encode())
        self._hand_over(last)
        return digest_of(sums)


class DecisionLog(FileLog):
    """A log of decisions and their results in `DIR/log/`, without questions, verdicts, signals and outcomes."""

    topics: ClassVar[tuple[str, ...]] = DECISION_TOPICS

    def __init__(self, run_dir: Path) -> None:
        """Create the log's files."""
        super().__init__(run_dir)
        self.started_at: int | None = None
        """When the first input was observed, in ns."""

    def journal(self, event: Event) -> None:
        """Log an input if it is a command or a fill."""
        if self.started_at is None:
            self.started_at = event.observed_at
        self.derived(event)

    def derived(self, event: Event) -> None:
        """Log an event if it belongs in a log of decisions."""
        if type(event) in DECISIONS:
            super().derived(event)


class NoLog:
    """Counts events and writes nothing."""

    def __init__(self, follow: Callable[[Event], None] = lambda _: None) -> None:
        """Create the counters. `follow` is called with every event."""
        self._follow = follow
        self.counts: Counter[type[Event]] = Counter()
        self.started_at: int | None = None
        """When the first input was observed, in ns."""

    def journal(self, event: Event) -> None:
        """Count an input."""
        if self.started_at is None:
            self.started_at = event.observed_at
        self.counts[type(event)] += 1
        self._follow(event)

    def derived(self, event: Event) -> None:
        """Count a derived event."""
        self.counts[type(event)] += 1
        self._follow(event)

    def close(self) -> str:
        """Return an empty string, because there is no digest."""
        return ""


def open_log(
    run_dir: Path, mode: LogMode, on_event: Callable[[Event], None] = lambda _: None
) -> FileLog | DecisionLog | NoLog:
    """Create the log of a run. `on_event` is called with every event, but only if no log is kept."""
    if mode == "none":
        return NoLog(on_event)
    return DecisionLog(run_dir) if mode == "decisions" else FileLog(run_dir)


def sums_text(sums: dict[str, str]) -> str:
    """Return the digests of a log's files, given by topic, in the format of `sha256sum`."""
    return "".join(f"{sums[topic]}  {topic}.jsonl\n" for topic in sorted(sums))


def digest_of(sums: dict[str, str]) -> str:
    """Return the `log_sha256` for the digests of a log's files."""
    return sha256(sums_text(sums).encode()).hexdigest()


def log_sha256_of(run_dir: Path) -> str:
    """Return the `log_sha256` of a run, computed from its `SHA256SUMS`; an empty string if there is no such file."""
    sums = run_dir / "log" / SUMS
    return sha256(sums.read_bytes()).hexdigest() if sums.is_file() else ""


def matches_sums(run_dir: Path) -> bool:
    """Return whether the files of a run's log are those that its `SHA256SUMS` lists."""
    sums = {path.stem: file_sha256(path) for path in (run_dir / "log").glob("[!.]*.jsonl")}
    return digest_of(sums) == log_sha256_of(run_dir)
