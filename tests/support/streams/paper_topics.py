"""The topics of a paper executor, in memory."""

from collections.abc import Sequence
from random import Random

from quorum.agents.state.snapshot import NEVER
from quorum.schemas.base import Event
from quorum.schemas.codec import decode_trusted, encode
from quorum.schemas.events.operations import StateSaved
from quorum.streams.workers.paper.account import Answer, Offsets, PaperBook
from tests.support.streams.papers import History


class Topics:
    """The three topics as Kafka might hold them, and a loop that reads them like the executor."""

    def __init__(self, history: History, rng: Random) -> None:
        self.history = history
        self.rng = rng
        self.journal = _framed(history.journal, rng)
        self.orders = _repeated(history.orders, rng)
        self.progress = _repeated(_some(history.progress, rng), rng)
        self.fills: list[Answer] = []
        self.states: list[StateSaved] = []
        self.start()

    def start(self) -> None:
        """Start like a new process."""
        self.book = PaperBook(self.history.book.name, self.history.book)
        if self.states:
            assert self.book.restore(decode_trusted(encode(self.states[-1])))  # type: ignore[arg-type]
        offsets = self.book.offsets
        self.book.mark_produced(self.fills[offsets.fills :])
        self.read = {"journal": offsets.journal, "orders": offsets.orders, "progress": offsets.progress}

    def turn(self, *, faults: bool) -> None:
        """Read some records of each topic, process them, and release the fills due by a random time."""
        for topic in self.rng.sample(sorted(self.read), 3):
            for _ in range(self.rng.choice([0, 1, 1, 3, 40])):
                self._process(topic)
        self.book.advance()
        due = self.book.due
        if due != NEVER and self.rng.random() < 0.7:
            self.fills += self.book.release(due + self.rng.randrange(10**9))
        if self.book.needs_reread:
            self.read["journal"] = self.book.reread_from or 0
            self.book.reread_from = None
        if faults and self.rng.random() < 0.1 and self.book.seq:
            self.states.append(self.book.saved(Offsets(**self.read, fills=len(self.fills))))
        if faults and self.rng.random() < 0.08:
            self.start()

    def _process(self, topic: str) -> None:
        offset = self.read[topic]
        records = getattr(self, topic)
        if offset == len(records):
            return
        self.read[topic] += 1
        if topic == "journal":
            self.book.add_records(offset, records[offset])
        elif topic == "orders":
            self.book.add_order(offset, records[offset], 0)
        else:
            self.book.update_progress(records[offset])

    def run(self, *, faults: bool = False) -> list[Answer]:
        """Run to the end; return the fills in the order in which they were produced."""
        while self.book.seq < self.history.journal[-1].seq:
            self.turn(faults=faults)
        self.fills += self.book.release(NEVER - 1)
        return self.fills


def _framed(entries: Sequence[Event], rng: Random) -> list[list[Event]]:
    frames: list[list[Event]] = []
    lo = 0
    while lo < len(entries):
        hi = lo + rng.choice([1, 2, 7, 60])
        frames.append(list(entries[lo:hi]))
        lo = hi
    return frames


def _repeated(events: Sequence[Event], rng: Random) -> list[Event]:
    """Repeat events like a desk that crashes now and then and resumes from an earlier one."""
    sent: list[Event] = []
    at = 0
    while at < len(events):
        sent.append(events[at])
        at = max(0, at - rng.randrange(8)) if rng.random() < 0.03 else at + 1
    return sent


def _some(progress: Sequence[Event], rng: Random) -> list[Event]:
    """Return some of the progress: a desk reports once per journal record, and compaction drops old reports."""
    return [event for event in progress[:-1] if rng.random() < 0.3] + [progress[-1]]
