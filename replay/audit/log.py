"""Compares a recorded log with rebuilt events: each event must be the next line of its file."""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from hashlib import sha256
from io import SEEK_CUR, BufferedReader, BytesIO
from itertools import islice
from pathlib import Path

import msgspec

from quorum.files.untrusted_paths import file_sha256
from quorum.runs.log import DERIVED_TOPICS, JOURNAL, SUMS, FileLog, digest_of, sums_text
from quorum.schemas.base import Event
from quorum.schemas.codec import encode, encode_lines
from quorum.schemas.errors import ArchiveError, DivergedError
from quorum.schemas.migrations.codes import is_stored_form
from quorum.schemas.topics import TOPIC_OF

BLOCK_EVENTS = 4096
"""Number of events that are compared at once."""
MAX_SHOWN = 400
"""Maximum number of characters that an error shows of a differing line."""
FILE_OF = {kind: topic if topic in DERIVED_TOPICS else JOURNAL for kind, topic in TOPIC_OF.items()}
"""Log file of each event type. All inputs are in the journal."""


class Audited(msgspec.Struct, frozen=True, kw_only=True):
    """Result of an audit."""

    journal_entries: int
    market_events: int
    """Market events read from the archive. Those of a live session are in its journal."""
    derived_events: int
    proven: tuple[str, ...]
    trusted: tuple[str, ...]
    """Statements of the run that the audit cannot verify."""
    reran: bool = False
    """Whether a strategy or a risk file was run again. Otherwise its answers were read from the journal."""
    ends_early: bool = False
    """Whether the archive has later data, and it is taken on trust that this was added after the run."""
    is_unfinished: bool = False
    """Whether the log ends before the replay does, as after an error."""
    until: str = ""
    """For a lake, the last record that was checked, and its time."""
    not_checked: str = ""
    """What only another release can verify, and the records of which a lake has only a part, with what it lacks."""
    failure: Exception | None = None
    """What the user's code raised where the log ends, when it was run again; that a lake ends far too early; or that
    only another release can verify the newest records."""


class EventHead(msgspec.Struct, frozen=True):
    """The fields of a recorded event that an audit reads without decoding the rest."""

    type: str = ""
    id: str = ""
    seq: int = 0
    observed_at: int = 0


class EventDigests:
    """The digests of rebuilt events by topic, by which a log can be compared with them later, in constant memory."""

    def __init__(self) -> None:
        self.counts = Counter[str]()
        self._sums = {topic: sha256() for topic in FileLog.topics}

    def add(self, events: Iterable[Event]) -> None:
        """Add the next events, as the lines that a log must have."""
        for event in events:
            topic = FILE_OF[type(event)]
            self.counts[topic] += 1
            self._sums[topic].update(encode(event) + b"\n")

    def matches(self, topic: str, lines: Iterable[bytes]) -> bool:
        """Return whether these lines are exactly a topic's events."""
        recorded = sha256()
        for line in lines:
            recorded.update(line)
        return recorded.digest() == self._sums[topic].digest()


class LogEndedError(Exception):
    """All recorded events were compared and are equal, but the repeated run emits more."""


class CheckedLog:
    """Checks the events that an audit recomputes against a run's recorded log, byte for byte.

    It compares blocks of events, and goes line by line if a block differs, so that errors name the first difference.
    """

    def __init__(self, root: Path, opened: ExitStack, topics: Sequence[str], *, may_end_early: bool) -> None:
        """Open the files of `topics`; `opened` closes them. Raises ArchiveError if one is missing.

        If `may_end_early`, the first event after the end of the log raises LogEndedError instead of DivergedError.
        """
        self._root = root
        self._may_end_early = may_end_early
        if not (root / SUMS).is_file():
            raise ArchiveError(f"{root / SUMS}: missing, so the log was never closed; replay the book again")
        self._topics = FileLog.topics
        for topic in self._topics:
            if not (root / f"{topic}.jsonl").is_file():
                raise ArchiveError(
                    f"{root / topic}.jsonl: missing, so the log is incomplete; restore it, or replay the book again"
                )

        self._files: dict[str, BufferedReader] = {
            topic: opened.enter_context((root / f"{topic}.jsonl").open("rb"))
            if topic in self._topics
            else BufferedReader(BytesIO())
            for topic in topics
        }
        self._sums = {topic: sha256() for topic in topics}
        """Digests of the lines compared so far. Files that are not compared are hashed at the end."""
        self._rebuilt: list[Event] = []
        self.lines = dict.fromkeys(topics, 0)
        """Number of equal lines by topic."""

    def set_aside(self, topic: str, is_aside: Callable[[bytes], bool]) -> int:
        """Exclude lines of a file from the comparison, and return how many. The others are kept in memory."""
        lines = self._files[topic].readlines()
        compared = [line for line in lines if not is_aside(line)]
        self._files[topic] = BufferedReader(BytesIO(b"".join(compared)))
        self._sums.pop(topic, None)
        return len(lines) - len(compared)

    def derived(self, event: Event) -> None:
        """Queue a recomputed output event for comparison with the next line of its topic's log file.

        A difference raises DivergedError only when the block is full, or in `settle`.
        """
        self._rebuilt.append(event)
        if len(self._rebuilt) >= BLOCK_EVENTS:
            self.settle()

    journal = derived

    def settle(self) -> None:
        """Raise DivergedError, with the first difference, unless all expected events are recorded byte for byte."""
        rebuilt = self._rebuilt
        self._rebuilt = []
        events: dict[str, list[Event]] = {}
        for event in rebuilt:
            events.setdefault(FILE_OF[type(event)], []).append(event)

        # Usually each file continues with exactly its block of events.
        starts = {topic: self._files[topic].tell() for topic in events}
        blocks = {topic: encode_lines(of_topic) for topic, of_topic in events.items()}
        if all(self._files[topic].read(len(block)) == block for topic, block in blocks.items()):
            for topic, block in blocks.items():
                self._equal(topic, block, len(events[topic]))
            return

        # Otherwise they are compared again one by one, to name the first difference.
        for topic, start in starts.items():
            self._files[topic].seek(start)
        for event in rebuilt:
            self._expect_line(event)

    def advance_if_equal(self, rebuilt: EventDigests) -> bool:
        """Return whether each file continues with these events. Only if all do, those lines count as compared."""
        starts = {topic: self._files[topic].tell() for topic in rebuilt.counts}
        is_equal = all(
            rebuilt.matches(topic, islice(self._files[topic], count)) for topic, count in rebuilt.counts.items()
        )
        for topic, start in starts.items():
            self._files[topic].seek(start)

        if is_equal:
            for topic, count in rebuilt.counts.items():
                for line in islice(self._files[topic], count):
                    self._equal(topic, line, 1)
        return is_equal

    def _expect_line(self, event: Event) -> None:
        """Compare an event with the next line of its file. Raises DivergedError or LogEndedError unless they match."""
        topic = FILE_OF[type(event)]
        recorded = self._files[topic].readline()
        rebuilt = encode(event) + b"\n"
        if recorded == rebuilt or is_stored_form(recorded, rebuilt):
            self._equal(topic, recorded, 1)
            return
        if self._may_end_early and not recorded and not self._holds_more():
            raise LogEndedError
        self._files[topic].seek(-len(recorded), SEEK_CUR)
        raise difference(recorded, event)

    def _equal(self, topic: str, block: bytes, lines: int) -> None:
        """Count lines that have matched, and add them to their file's digest."""
        self.lines[topic] += lines
        if topic in self._sums:
            self._sums[topic].update(block)

    def skip(self, last_seq: int | None) -> int:
        """Skip recorded events without comparing them, up to journal record `last_seq`, or to the end if it is None.

        Return the number of the last journal record that was skipped.
        """
        self._rebuilt.clear()
        last = 0
        for topic, file in self._files.items():
            while line := file.readline():
                seq = msgspec.json.decode(line, type=EventHead).seq
                if last_seq is not None and seq > last_seq:
                    file.seek(-len(line), SEEK_CUR)
                    break
                last = max(last, seq)
                if topic in self._sums:
                    self._sums[topic].update(line)
        return last if last_seq is None else last_seq

    def _holds_more(self) -> bool:
        return any(file.peek(1) for file in self._files.values())

    def holds_more(self) -> bool:
        """Return whether the log contains lines that were not compared yet. Raises as `settle` does."""
        self.settle()
        return self._holds_more()

    def close(self, last_seq: int) -> str:
        """Compare the remaining events and return `log_sha256`. `last_seq` is the last journal record of the run.

        Raises DivergedError if a file contains more lines, if the checksums do not match, or if the folder contains a
        file that is not part of a log.
        """
        self.settle()
        for topic, file in self._files.items():
            line = file.readline()
            if line:
                raise DivergedError(
                    f"{topic}.jsonl contains an event that the run (up to journal record {last_seq}) does not emit:"
                    f" {shown(line)}"
                )

        sums = {topic: self._sum(topic) for topic in self._topics}
        if (self._root / SUMS).read_bytes() != sums_text(sums).encode():
            raise DivergedError(f"{self._root / SUMS}: the checksums do not match the files in this folder")
        foreign = {path.name for path in self._root.iterdir()} - {SUMS, *(f"{topic}.jsonl" for topic in sums)}
        if foreign:
            raise DivergedError(f"{self._root / min(foreign)}: not part of a run's log; remove it from the folder")
        return digest_of(sums)

    def _sum(self, topic: str) -> str:
        """Return the digest of a file. A file that was not compared is read for it."""
        if topic in self._sums:
            return self._sums[topic].hexdigest()
        return file_sha256(self._root / f"{topic}.jsonl")


def difference(recorded: bytes, event: Event) -> DivergedError:
    """Return the audit's error for a logged line that differs from the recomputed event."""
    place = f"{FILE_OF[type(event)]}.jsonl differs at journal record {event.seq}"
    rebuilt = encode(event)
    if fields := _differing_fields(recorded, rebuilt):
        old, new = map(shown, fields)
        return DivergedError(f"{place}: in {type(event).__name__} {event.id}, recorded {old}, rebuilt {new}")
    cut = " without its line break" if recorded == rebuilt else ""
    return DivergedError(f"{place}: recorded {shown(recorded) or 'nothing'}{cut}, rebuilt {shown(rebuilt)}")


def _differing_fields(*lines: bytes) -> list[bytes]:
    """Return the fields in which two versions of one event differ, as a JSON object for each version.

    The list is empty if the lines are different events, are not JSON objects, or differ only in their spelling.
    """
    try:
        one, other = (msgspec.json.decode(line, type=dict[str, object]) for line in lines)
    except ValueError, RecursionError:
        return []
    names = [name for name in one | other if one.get(name) != other.get(name)]
    if not names or {"type", "id"} & {*names}:
        return []
    return [msgspec.json.encode({name: each[name] for name in names if name in each}) for each in (one, other)]


def shown(line: bytes, most: int = MAX_SHOWN) -> str:
    """Return the start of a file's line, for an error."""
    text = line.decode(errors="replace").strip()
    return text if len(text) <= most else f"{text[:most]}…"
