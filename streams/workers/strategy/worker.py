"""Runs the strategies of the books in one journal, on Kafka or in an embedded log.

A book's position shows whether a record is its next one. If not, its follower starts from its saved state, reads to the
journal's end, and answers only then. The library's rules run in the caller's thread. A book with a user's code gets a
process, and a thread that waits for it.

A writer in this process may `ask` before its commit. A strategy that has seen uncommitted records is ahead of the log,
and neither publishes nor saves anything until they are committed.
"""

import threading
import time
import zlib
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from hashlib import sha256
from logging import getLogger
from typing import NamedTuple, Protocol

from quorum.schemas.base import NS_PER_S, Event, derived_event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import BookChangeRequested, BookResumed
from quorum.schemas.events.operations import StateSaved, StrategySaved
from quorum.schemas.events.targets import HOST_PREFIX, StrategyWarned
from quorum.schemas.fields import MAX_NOTE_CHARS
from quorum.strategies.host.follower import StrategyRunner
from quorum.strategies.isolation import has_own_code
from quorum.streams.pace import BEHIND_NS, TICK_NS
from quorum.streams.workers.strategy.process import FollowerProcess, ProcessLostError

SAVE_EVERY_NS = 60 * NS_PER_S
SAVED_BYTES_A_ROUND = 200_000
"""Each multiple of this many bytes in a strategy's snapshot delays the next one by another `SAVE_EVERY_NS`."""
MAX_WAITING = 200
"""Batches kept for a process that is busy. It reads older ones from the log."""
RETRY_S = 1.0
END_S = 3.0
ASK_S = 0.05
"""Seconds for which a commit waits for a user's code. All books of the journal partition wait with it."""
log = getLogger("quorum.strategy")


class JournalBatch(NamedTuple):
    """Journal records, and the position in the log from which to read on."""

    records: Sequence[Event]
    end: int


class StrategyLog(Protocol):
    """The interface by which strategies read the journal, publish targets and save snapshots. It is not thread-safe."""

    def restore(self, books: Mapping[str, HostedBook]) -> Mapping[str, int]:
        """Offer each book its saved states, newest first. Return the positions from which to read on."""

    def read(self, start: int) -> Iterable[JournalBatch]:
        """Yield the journal from a position to its present end."""

    def publish(self, answers: Sequence[Event]) -> None:
        """Write to `targets`. Answers that get lost are published again."""

    def copy(self, answers: Sequence[Event]) -> None:
        """Show the readers of `targets` answers that are in the journal already."""

    def save(self, saved: StateSaved, position: int) -> None:
        """Store a state."""

    def close(self) -> None:
        """Finish writing."""


class HostedBook:
    """One book's running strategy, and the position in the log up to which it has read."""

    def __init__(self, name: str, follower: StrategyRunner | FollowerProcess) -> None:
        self.name = name
        self.follower = follower
        self.position = 0
        self.now = 0
        self.save_at = 0
        self.seq = 0
        """Number of the last committed record that the strategy has received."""
        self._answered_seq = -1
        self._early: list[Event] = []
        """The answers to `ask` that no commit has contained."""
        self.journaled: list[Event] = []
        """The answers to `ask` that a commit has contained, until they are copied to `targets`."""

    @property
    def is_ahead(self) -> bool:
        """Whether the strategy has seen records that are not committed."""
        return self.follower.seq > self.seq

    def restore(self, saved: StateSaved) -> bool:
        """Continue from a state. Return False and change nothing if it is damaged or not ours."""
        try:
            snapshot = zlib.decompress(saved.state)
        except zlib.error:
            return False

        is_restored = saved.book == self.name and self.follower.restore(snapshot)
        if is_restored:
            self.now = saved.observed_at
            self.seq = self.follower.seq
        return is_restored

    def is_continued_by(self, records: Sequence[Event]) -> bool:
        """Return whether no records are missing before these."""
        return records[0].seq <= self.follower.seq + 1

    def ask(self, records: Sequence[Event], now: int) -> list[Event]:
        """Pass records to the strategy before their commit, and return its answers, which are dated `now`."""
        answers = self.follower.respond(self._unseen(records), now)
        self._answered_seq = self.follower.seq
        self._early += answers
        return answers

    def feed(self, batch: JournalBatch) -> bool:
        """Pass committed records to the strategy. Return False, and pass none, if earlier records are missing."""
        if not self.is_continued_by(batch.records):
            return False

        last = batch.records[-1]
        if last.seq > self.seq:
            if unseen := self._unseen(batch.records):
                self.follower.feed(unseen)
            self.seq = last.seq
            self.position = batch.end
            self.now = last.observed_at

        # An early answer that is in this commit need not be published.
        if self._early:
            committed = {record.id for record in batch.records}
            self.journaled += [answer for answer in self._early if answer.id in committed]
            self._early = [answer for answer in self._early if answer.id not in committed]
        return True

    def _unseen(self, records: Sequence[Event]) -> list[Event]:
        seq = self.follower.seq
        return [record for record in records if record.seq > seq]

    def answers(self, now: int) -> list[Event]:
        """Return what to publish: the answers that have missed their commit, and new ones, which are dated `now`."""
        answers = self._early
        self._early = []
        if self._answered_seq != self.follower.seq:
            self._answered_seq = self.follower.seq
            answers += self.follower.answers(now)
        return answers

    def is_retried_by(self, batches: Iterable[JournalBatch]) -> bool:
        """Return whether these records call for another attempt to load code that could not be loaded.

        That is the case if an operator resumes the book without changing its settings, as after trusting its file.
        """
        if self.follower.is_loaded:
            return False
        kinds = {type(record) for batch in batches for record in batch.records if record.seq > self.seq}
        return BookResumed in kinds and BookChangeRequested not in kinds

    def save(self, to: StrategyLog, now: int) -> None:
        """Save the state, if there is one."""
        self.save_at = now + SAVE_EVERY_NS
        if snapshot := self.follower.snapshot():
            state = zlib.compress(snapshot, 1)
            name = self.name
            seq = self.follower.seq
            fields = {"seq": seq, "state": state, "state_sha256": sha256(state).hexdigest()}
            saved = derived_event(StrategySaved, name, "strategy-state", seq, book=name, at=self.now, **fields)
            to.save(saved, self.position)
            self.save_at += len(saved.state) // SAVED_BYTES_A_ROUND * SAVE_EVERY_NS


class Followers:
    """Feeds new journal records to the strategies of some books, and publishes their answers."""

    def __init__(
        self,
        strategy_log: StrategyLog,
        clock: Callable[[], int],
        start: Callable[[str], StrategyRunner | FollowerProcess],
    ) -> None:
        """`start` returns a new follower for a book."""
        self._log = strategy_log
        self._clock = clock
        self._start = start
        self.books: dict[str, HostedBook] = {}
        self.dropped: set[str] = set()
        """The books that have ended, or that run elsewhere."""

    def drop(self, name: str) -> None:
        """Stop running the strategy of the book `name`."""
        self.books.pop(name, None)
        self.dropped.add(name)

    def ask(self, name: str, records: Sequence[Event]) -> list[Event]:
        """Return the answers of a book's strategy to uncommitted records; none unless it is up to date and loaded."""
        book = self.books.get(name)
        if not (book and book.follower.is_loaded and book.is_continued_by(records)):
            return []
        answers = book.ask(records, self._answer_time())
        return [] if name in self.dropped else answers  # new settings may have moved it to a process

    def needs_log(self, name: str, batch: JournalBatch) -> bool:
        """Return whether `process` would have to read from the log for this batch."""
        book = self.books.get(name)
        if book is None:
            return name not in self.dropped
        return not book.is_continued_by(batch.records) or batch.records[-1].observed_at < self._clock() - BEHIND_NS

    def process(self, batches: Iterable[tuple[str, JournalBatch]], starting: Iterable[str] = ()) -> None:
        """Pass each (book name, batch) to that book's strategy, and publish the answers.

        Books in `starting` are restored and brought up to date even if they have no batch.
        """
        # A book is lost if it is not running yet, or if records are missing before its batch.
        advanced = set[str]()
        lost = set(starting)
        for name, batch in batches:
            book = self.books.get(name)
            if book is None:
                lost.add(name)
            elif batch.records[-1].seq > book.seq:
                if book.feed(batch):
                    advanced.add(name)
                else:
                    lost.add(name)

        unstarted = sorted(lost - {*self.books, *self.dropped})  # a set's order would differ between processes
        new = {name: HostedBook(name, self._start(name)) for name in unstarted}
        self.books |= new
        if new:
            for name, position in self._log.restore(new).items():
                new[name].position = position

        # A book that is lost or far behind reads to the journal's end first, so that its answer is not stale.
        old = self._clock() - BEHIND_NS
        self._catch_up(lost | {book.name for book in self._among(advanced) if book.now < old})
        self._answer(self._among(advanced | lost))

    def _among(self, names: set[str]) -> list[HostedBook]:
        """Return the running books that have these names, in alphabetical order."""
        return [self.books[name] for name in sorted(names & self.books.keys())]

    def _catch_up(self, names: set[str]) -> None:
        """Feed these books the journal from their positions to its end. Drop a book whose records have a gap."""
        if not (behind := self._among(names)):
            return
        for name, batch in by_book(self._log.read(min(book.position for book in behind))):
            book = self.books.get(name) if name in names else None
            if book and not book.follower.has_ended and not book.feed(batch):
                log.critical("strategy stopped: journal records are missing", extra={"book": name})
                self.drop(name)
            if names <= self.dropped:
                return

    def _answer_time(self) -> int:
        """Return the time at which answers are dated, which is slightly in the past.

        Dated now, a prompt answer would move the book's time past the bars on their way, and make them late.
        """
        return self._clock() - TICK_NS

    def _answer(self, books: Sequence[HostedBook]) -> None:
        """Publish these books' answers, save one snapshot that is due, and drop the books that have ended."""
        books = [book for book in books if not book.is_ahead]
        self._log.publish([answer for book in books for answer in book.answers(self._answer_time())])
        for book in books:
            self._log.copy(book.journaled)
            book.journaled = []

        now = self._clock()
        due = (book for book in books if now >= book.save_at and book.follower.is_loaded)
        if unsaved := next(due, None):  # one at a time, because the other books wait meanwhile
            unsaved.save(self._log, now)
        for book in books:
            if book.follower.has_ended:
                self.drop(book.name)

    def close(self) -> None:
        """Save all states."""
        for book in self.books.values():
            if not book.is_ahead:
                book.save(self._log, self._clock())
        self._log.close()


class StrategyRequest:
    """Uncommitted records on their way to a strategy's process, and its answers once it is `done`."""

    def __init__(self, records: Sequence[Event]) -> None:
        self.records = records
        self.answers: list[Event] = []
        self.done = threading.Event()


class IsolatedBook:
    """Feeds the process of one book, and replaces it if it is lost.

    Code that hangs, or crashes twice at the same record, would do so at every attempt. It is banned until the book is
    resumed, so the next process reports the failure, and can reach a corrected file further on in the journal.
    """

    def __init__(self, book: str, connect: Callable[[], StrategyLog], clock: Callable[[], int]) -> None:
        self._name = f"strategy of {book}"
        self.thread = threading.Thread(target=self._run, name=self._name, daemon=True)
        self._book = book
        self._connect = connect
        self._clock = clock
        self._waiting = deque[JournalBatch](maxlen=MAX_WAITING)
        self._question: StrategyRequest | None = None
        """The request that the process has yet to answer."""
        self._is_up_to_date = False
        self._wake = threading.Event()
        self._stopping = threading.Event()
        self._banned: dict[str, str] = {}
        self._crashed_at = -1
        self._warnings: list[Event] = []
        """Warnings about lost processes, which are published when the next one starts."""
        self._process: FollowerProcess | None = None

    def add(self, batch: JournalBatch) -> None:
        """Hand over records without waiting."""
        self._waiting.append(batch)
        self._wake.set()

    def ask(self, records: Sequence[Event]) -> StrategyRequest | None:
        """Hand over uncommitted records without waiting. Return None if the process is starting, or behind."""
        if self._question or not self._is_up_to_date:
            return None
        question = StrategyRequest(records)
        self._question = question
        self._wake.set()
        return question

    def stop(self) -> None:
        """Ask the book's strategy process to save its state and exit. Does not wait."""
        self._stopping.set()
        self._wake.set()

    def kill(self) -> None:
        """Kill the book's strategy process without saving its state."""
        if self._process:
            self._process.kill()

    def _run(self) -> None:
        """Run one process after another, until the book is stopped or has ended."""
        while not self._stopping.is_set():
            try:
                self._run_process()
            except Exception as error:  # noqa: BLE001 - a new process starts from the log, whatever has failed
                log.warning("restarting after a failure", extra={"part": self._name, "error": str(error)})
                self._stopping.wait(RETRY_S)

    def _run_process(self) -> None:
        """Start a process and feed it. If it is lost, ban its code or queue a warning, and raise ProcessLostError."""
        process = FollowerProcess(self._book, self._banned)
        self._process = process
        try:
            strategy_log = self._connect()
            strategy_log.publish(self._warnings)
            self._warnings = []
            self._follow(Followers(strategy_log, self._clock, lambda _: process))
        except ProcessLostError as error:
            if process.code and (error.has_hung or process.seq == self._crashed_at):
                self._banned[process.code] = str(error)
            elif process.seq != self._crashed_at:
                self._warnings.append(self._restart_warning(error))
            self._crashed_at = process.seq
            raise
        finally:
            self._is_up_to_date = False
            self._question = None
            process.close()

    def _restart_warning(self, error: ProcessLostError) -> StrategyWarned:
        """Build the warning that tells the operator why the strategy's process was restarted."""
        at = self._clock() - TICK_NS
        text = f"the strategy was restarted, and continues from its saved state: {error}"[:MAX_NOTE_CHARS]
        name = f"{HOST_PREFIX}{self._book}/restarted/{at}"
        return StrategyWarned(id=name, key=self._book, book=self._book, occurred_at=at, observed_at=at, text=text)

    def _follow(self, followers: Followers) -> None:
        """Bring the process up to date, and then pass it batches and questions as they come, until it must stop.

        This returns early if a resume calls for a new process, which tries to load the code again.
        """
        followers.process((), starting=[self._book])
        self._is_up_to_date = True
        while not followers.dropped:
            is_last = self._stopping.is_set()
            self._wake.clear()

            # The question is read first, so that all batches from before it are processed before it.
            question = self._question
            batches = [self._waiting.popleft() for _ in range(len(self._waiting))]
            if followers.books[self._book].is_retried_by(batches):
                self._banned.clear()
                return
            followers.process((self._book, batch) for batch in batches)
            if question:
                question.answers = followers.ask(self._book, question.records)
                self._question = None
                question.done.set()

            if is_last:
                break
            self._wake.wait(1.0)
        self._stopping.set()
        followers.close()


class Strategies:
    """The strategies of one journal partition, or of an embedded log."""

    def __init__(self, connect: Callable[[], StrategyLog], clock: Callable[[], int]) -> None:
        """`connect` opens the log for one thread, and `clock` returns the time in ns."""
        self._connect = connect
        self._clock = clock
        self._followers = Followers(connect(), clock, lambda name: StrategyRunner(name, objection=self._isolate))
        self._isolated: dict[str, IsolatedBook] = {}

    def start(self, names: Iterable[str]) -> None:
        """Restore the named books' strategies from their snapshots, and run them up to the journal's end.

        Any other book's strategy starts when its next record arrives.
        """
        self._followers.process((), starting=names)

    def ask(self, records: Sequence[Event]) -> list[Event]:
        """Pass on records that are about to be committed, and return the answers that come within `ASK_S`.

        If the commit fails, call only `save` and `close`.
        """
        own = list(by_book([JournalBatch(records, 0)]))
        questions = [self._isolated[name].ask(batch.records) for name, batch in own if name in self._isolated]
        answers = [answer for name, batch in own for answer in self._followers.ask(name, batch.records)]
        until_s = time.monotonic() + ASK_S
        for question in filter(None, questions):
            if question.done.wait(max(until_s - time.monotonic(), 0.0)):
                answers += question.answers
        return answers

    def take(self, batch: JournalBatch) -> bool:
        """Process committed records, unless that takes reading from the log. Return whether they were processed."""
        if any(self._followers.needs_log(name, own) for name, own in by_book([batch])):
            return False
        self.process([batch])
        return True

    def process(self, batches: Iterable[JournalBatch]) -> None:
        """Take the journal's newest records. Raises what the log raises; the state is then unusable."""
        own = list(by_book(batches))
        self._followers.process(own)
        for name, batch in own:
            if isolated := self._isolated.get(name):
                isolated.add(batch)

    def _isolate(self, book: Book) -> str:
        """Hand a book with a user's code over to a process, and return the objection to running it here."""
        if not has_own_code(book):
            return ""
        if book.name not in self._isolated:
            self._followers.drop(book.name)
            self._isolated[book.name] = IsolatedBook(book.name, self._connect, self._clock)
            self._isolated[book.name].thread.start()
        return "it runs in its own process"

    def save(self) -> None:
        """Save the states of the library's rules. Each process saves its own as it ends."""
        self._followers.close()

    def close(self) -> None:
        """End the processes."""
        until = time.monotonic() + END_S
        for isolated in self._isolated.values():
            isolated.stop()
        for isolated in self._isolated.values():
            isolated.thread.join(max(until - time.monotonic(), 0.0))
            isolated.kill()


def by_book(batches: Iterable[JournalBatch]) -> Iterable[tuple[str, JournalBatch]]:
    """Split each batch by book."""
    for records, end in batches:
        own: dict[str, list[Event]] = {}
        for record in records:
            own.setdefault(record.book, []).append(record)
        yield from ((name, JournalBatch(each, end)) for name, each in own.items())
