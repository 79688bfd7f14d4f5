"""Runs the strategies of the books in one journal, on Kafka or in an embedded log.

A book's `seq` shows whether a record is its next one. If not, its strategy starts from its saved state, reads to the
journal's end, and answers only then. The built-in rules run in the caller's thread. A book with a user's code gets a
process, and a thread that waits for it. Ticks for which such a strategy has nothing to do gather for up to `GATHER_S`,
because a call to the process costs far more than they do.

A writer of the journal in this process may `ask` before its commit. A strategy that has seen uncommitted records is
*ahead* of the log, and neither publishes nor saves anything until they are committed.
"""

import threading
import time
import zlib
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from hashlib import sha256
from itertools import chain
from logging import getLogger
from typing import NamedTuple, Protocol

from quorum.schemas.base import NS_PER_S, Event, derived_event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.events.control import BookChangeRequested, BookResumed
from quorum.schemas.events.operations import StateSaved, StrategySaved
from quorum.schemas.events.targets import HOST_PREFIX, StrategyWarned
from quorum.schemas.fields import MAX_NOTE_CHARS
from quorum.strategies.host.follower import StrategyRunner
from quorum.strategies.host.idle import IdlePeriod
from quorum.strategies.isolation import has_own_code
from quorum.streams.pace import BEHIND_NS, TICK_NS
from quorum.streams.workers.strategy.batches import BookBatch, join_by_book, split_by_book
from quorum.streams.workers.strategy.process import ProcessLostError, StrategyProcess

SAVE_EVERY_NS = 60 * NS_PER_S
MAX_BYTES_PER_SAVE_INTERVAL = 200_000
"""Each multiple of this many bytes in a strategy's snapshot delays the next one by another `SAVE_EVERY_NS`."""
MAX_WAITING = 200
"""Batches kept for a process that is busy. It reads older ones from the log."""
GATHER_S = 1.0
MAX_GATHERED_RECORDS = 400
"""Limits on the records that gather for an idle process. It works off that many in a few milliseconds."""
RETRY_S = 1.0
END_S = 3.0
"""Seconds that the strategies' processes get to save their states before they are killed."""
ASK_S = 0.05
"""Seconds for which a commit waits for a user's code. All books of the journal partition wait with it."""
log = getLogger("quorum.strategy")


class JournalBatch(NamedTuple):
    """Journal records, and the offset in the log from which to read on."""

    records: Sequence[Event]
    next_offset: int


class StrategyLog(Protocol):
    """The interface by which strategies read the journal, publish targets and save snapshots. It is not thread-safe."""

    def restore(self, strategies: Mapping[str, BookStrategy], /) -> Mapping[str, int]:
        """Offer each book's strategy its saved states, newest first. Return the offsets to read on from, by book."""

    def read(self, start: int, /) -> Iterable[BookBatch]:
        """Yield the journal from the offset `start` to its present end."""

    def publish(self, answers: Sequence[Event], /) -> None:
        """Write to `targets`. Answers that get lost are published again."""

    def publish_journaled_answers(self, answers: Sequence[Event], /) -> None:
        """Show the readers of `targets` answers that are in the journal already."""

    def save(self, saved: StateSaved, offset: int, /) -> None:
        """Store a state, with the journal offset to resume from."""

    def close(self) -> None:
        """Finish writing."""


class BookStrategy:
    """One book's running strategy, and how far it has read the committed journal."""

    def __init__(self, name: str, runner: StrategyRunner | StrategyProcess) -> None:
        """`name` is the book's."""
        self.name = name
        self.runner = runner
        self.committed_seq = 0
        """The last committed record that the strategy has received."""
        self.now = 0
        """The time of that record."""
        self.next_offset = 0
        """The offset in the log after that record."""
        self.next_save_at = 0
        self._answered_seq = -1
        """The last record after which the runner was asked for its answers."""
        self._uncommitted_answers: list[Event] = []
        """The answers to `ask` that no commit has contained."""
        self.journaled_answers: list[Event] = []
        """The answers to `ask` that a commit has contained, until they are copied to `targets`."""

    @property
    def is_ahead(self) -> bool:
        """Whether the strategy has seen records that are not committed."""
        return self.runner.seq > self.committed_seq

    def restore(self, saved: StateSaved) -> bool:
        """Continue from a saved state. Return False and change nothing if it is damaged or of another book."""
        try:
            snapshot = zlib.decompress(saved.state)
        except zlib.error:
            return False

        is_restored = saved.book == self.name and self.runner.restore(snapshot)
        if is_restored:
            self.now = saved.observed_at
            self.committed_seq = self.runner.seq
        return is_restored

    def has_gap_before(self, batch: BookBatch) -> bool:
        """Return whether journal records are missing between those that the strategy has seen and these."""
        return batch.first_seq > self.runner.seq + 1

    def ask(self, batch: BookBatch, now: int) -> list[Event]:
        """Pass records to the strategy before their commit, and return its answers, which are dated `now`."""
        runner = self.runner
        if isinstance(runner, StrategyRunner):
            answers = runner.respond(batch.records(), now)
        else:
            answers = runner.respond([batch.encoded], now)
        self._answered_seq = runner.seq
        self._uncommitted_answers += answers
        return answers

    def feed(self, batches: Sequence[BookBatch]) -> bool:
        """Pass committed records to the strategy. Return False if it has skipped some for want of earlier ones."""
        # The strategy may have seen some of the records before their commit.
        runner = self.runner
        if new_batches := [batch for batch in batches if batch.last_seq > runner.seq]:
            if isinstance(runner, StrategyRunner):
                runner.feed(chain.from_iterable(batch.records() for batch in new_batches))
            else:
                runner.feed([batch.encoded for batch in new_batches])

        # Only the runner has decoded the records, so its `seq` shows which batches count.
        is_complete = True
        for batch in batches:
            if batch.last_seq <= runner.seq or runner.has_ended:
                self._mark_committed(batch)
            elif batch.records():
                is_complete = False
            else:
                log.warning("skipped journal records that are unreadable", extra={"book": self.name})
        return is_complete

    def _mark_committed(self, batch: BookBatch) -> None:
        """Record that a batch which the strategy has processed is committed, with any of its answers in it."""
        if batch.last_seq > self.committed_seq:
            self.committed_seq = batch.last_seq
            self.next_offset = batch.next_offset
            self.now = batch.last_observed_at

        # An answer that was committed together with its bar need not go through `targets` to reach the journal.
        if self._uncommitted_answers:
            committed_ids = {record.id for record in batch.records()}
            answers = self._uncommitted_answers
            self.journaled_answers += [answer for answer in answers if answer.id in committed_ids]
            self._uncommitted_answers = [answer for answer in answers if answer.id not in committed_ids]

    def pop_answers(self, now: int) -> list[Event]:
        """Return, once, what to publish: the answers that have missed their commit, and new ones, dated `now`."""
        answers = self._uncommitted_answers
        self._uncommitted_answers = []

        has_new_records = self._answered_seq != self.runner.seq
        if has_new_records:
            self._answered_seq = self.runner.seq
            answers += self.runner.answers(now)
        return answers

    def should_retry_loading(self, batches: Iterable[BookBatch]) -> bool:
        """Return whether these records call for another attempt to load code that could not be loaded.

        That is the case if an operator resumes the book without changing its settings, as after trusting its file.
        """
        if self.runner.is_loaded:
            return False

        records = (record for batch in batches for record in batch.records())
        new_types = {type(record) for record in records if record.seq > self.committed_seq}
        return BookResumed in new_types and BookChangeRequested not in new_types

    def save(self, strategy_log: StrategyLog, now: int) -> None:
        """Save the strategy's state, if it has one, and schedule the next save."""
        self.next_save_at = now + SAVE_EVERY_NS
        snapshot = self.runner.snapshot()
        if not snapshot:
            return

        state = zlib.compress(snapshot, level=1)
        book = self.name
        seq = self.runner.seq
        fields = {"seq": seq, "state": state, "state_sha256": sha256(state).hexdigest()}
        saved = derived_event(StrategySaved, book, "strategy-state", seq, book=book, at=self.now, **fields)
        strategy_log.save(saved, self.next_offset)

        # A large state is saved less often, which limits the bytes that a book writes in a day.
        self.next_save_at += len(saved.state) // MAX_BYTES_PER_SAVE_INTERVAL * SAVE_EVERY_NS


class StrategyGroup:
    """The strategies that one thread runs. It feeds them the journal, and publishes their answers.

    Books are identified by their names.
    """

    def __init__(
        self,
        strategy_log: StrategyLog,
        clock: Callable[[], int],
        make_runner: Callable[[str], StrategyRunner | StrategyProcess],
    ) -> None:
        """`make_runner` returns a new runner for a book."""
        self._log = strategy_log
        self._clock = clock
        self._make_runner = make_runner
        self.strategies: dict[str, BookStrategy] = {}
        self.dropped_books: set[str] = set()
        """The books that have ended, or that run elsewhere."""

    def drop(self, book: str) -> None:
        """Stop running a book's strategy."""
        self.strategies.pop(book, None)
        self.dropped_books.add(book)

    def ask(self, batch: BookBatch) -> list[Event]:
        """Return the answers of a book's strategy to uncommitted records; none unless it is up to date and loaded."""
        strategy = self.strategies.get(batch.book)
        if strategy is None or not strategy.runner.is_loaded or strategy.has_gap_before(batch):
            return []

        answers = strategy.ask(batch, self._answer_time())
        # New settings among the records may bring a user's code. The worker's group of built-in rules has then dropped
        # the book, and a child process answers for it.
        return [] if batch.book in self.dropped_books else answers

    def may_read_log(self, batch: BookBatch) -> bool:
        """Return whether `feed` may have to read from the log for this batch."""
        strategy = self.strategies.get(batch.book)
        if strategy is None:  # it would be restored first
            return batch.book not in self.dropped_books
        if strategy.has_gap_before(batch):
            return True
        # After old records, the strategy reads to the journal's end before it answers.
        return batch.last_observed_at < self._clock() - BEHIND_NS

    def process(self, batches: Iterable[BookBatch], starting: Iterable[str] = ()) -> None:
        """Pass each batch to its book's strategy, and publish the answers; see `feed`."""
        self.publish_and_save(self.feed(batches, starting))

    def feed(self, batches: Iterable[BookBatch], starting: Iterable[str] = ()) -> list[BookStrategy]:
        """Pass each batch to its book's strategy. Return the strategies that may have answers.

        The books in `starting` are restored and brought up to date even if they have no batch.
        """
        # A book must recover if it is not running yet, or if records are missing before its batch.
        advanced = set[str]()
        recovering = set(starting)
        for book, book_batches in join_by_book(batches):
            if strategy := self.strategies.get(book):
                seq_before = strategy.committed_seq
                if not strategy.feed(book_batches):
                    recovering.add(book)
                elif strategy.committed_seq > seq_before:
                    advanced.add(book)
            elif book not in self.dropped_books and any(batch.records() for batch in book_batches):
                recovering.add(book)
        self._restore(recovering - {*self.strategies, *self.dropped_books})

        # A book that recovers or is far behind reads to the journal's end first, so that its answer is not stale.
        stale_before = self._clock() - BEHIND_NS
        answering = (strategy for strategy in self._running(advanced) if strategy.runner.has_answers)
        far_behind = {strategy.name for strategy in answering if strategy.now < stale_before}
        self._catch_up(recovering | far_behind)
        return self._running(advanced | recovering)

    def _restore(self, books: set[str]) -> None:
        """Start the strategies of these books, from their newest snapshots if they have any."""
        # They are sorted, because a set's order would differ between processes.
        started = {book: BookStrategy(book, self._make_runner(book)) for book in sorted(books)}
        self.strategies |= started
        if started:
            for book, offset in self._log.restore(started).items():
                started[book].next_offset = offset

    def _running(self, books: set[str]) -> list[BookStrategy]:
        """Return the strategies that are running for these books, ordered by the books' names."""
        return [self.strategies[book] for book in sorted(books & self.strategies.keys())]

    def _catch_up(self, books: set[str]) -> None:
        """Feed these books' strategies the rest of the journal. Drop a book whose records have a gap even there."""
        behind = self._running(books)
        if not behind:
            return

        start_offset = min(strategy.next_offset for strategy in behind)
        for book, batches in join_by_book(batch for batch in self._log.read(start_offset) if batch.book in books):
            strategy = self.strategies.get(book)
            if strategy and not strategy.runner.has_ended:
                is_fed = strategy.feed(batches)
                if not is_fed:
                    log.critical("strategy stopped: journal records are missing", extra={"book": book})
                    self.drop(book)

            # This group also drops a book whose new settings bring a user's code, which must run in a child process.
            # Once all are dropped, nobody needs the rest of the journal.
            if books <= self.dropped_books:
                return

    def _answer_time(self) -> int:
        """Return the time at which answers are dated, which is slightly in the past.

        Dated now, a prompt answer would move the book's time past the bars on their way, and make them late.
        """
        return self._clock() - TICK_NS

    def publish_and_save(self, strategies: Sequence[BookStrategy]) -> None:
        """Publish these strategies' answers, save one snapshot that is due, and drop the books that have ended."""
        # A strategy that has seen uncommitted records waits, because their commit may still fail.
        ready = [strategy for strategy in strategies if not strategy.is_ahead]
        self._log.publish([answer for strategy in ready for answer in strategy.pop_answers(self._answer_time())])
        for strategy in ready:
            # Answers that went straight into the journal have bypassed `targets`, whose readers should see them too.
            self._log.publish_journaled_answers(strategy.journaled_answers)
            strategy.journaled_answers = []

        # Only one snapshot is saved at a time, because the other books wait meanwhile.
        now = self._clock()
        for strategy in ready:
            if now >= strategy.next_save_at and strategy.runner.is_loaded:
                strategy.save(self._log, now)
                break

        for strategy in ready:
            if strategy.runner.has_ended:
                self.drop(strategy.name)

    def save_all(self) -> None:
        """Save the state of every strategy that reflects only committed records, and finish writing."""
        for strategy in self.strategies.values():
            if not strategy.is_ahead:
                strategy.save(self._log, self._clock())
        self._log.close()


class StrategyRequest:
    """Uncommitted records on their way to a strategy's process, and its answers once it is `done`."""

    def __init__(self, batch: BookBatch) -> None:
        self.batch = batch
        self.answers: list[Event] = []
        self.done = threading.Event()


class IsolatedStrategy:
    """Runs one book's strategy in a child process: a thread feeds the process, and replaces it if it is lost.

    Code that hangs, or crashes twice at the same record, would do so at every attempt. It is banned until the book is
    resumed, so the next process reports the failure, and can reach a corrected file further on in the journal.
    """

    def __init__(self, book: str, open_log: Callable[[], StrategyLog], clock: Callable[[], int]) -> None:
        """Prepare the `thread`, which the caller starts. `open_log` opens the log for each new process."""
        self._thread_name = f"strategy of {book}"
        self.thread = threading.Thread(target=self._run, name=self._thread_name, daemon=True)
        self._book = book
        self._group: StrategyGroup | None = None
        self._open_log = open_log
        self._clock = clock
        self._process: StrategyProcess | None = None

        self._queued_batches = deque[BookBatch](maxlen=MAX_WAITING)
        self._request: StrategyRequest | None = None
        """The request that the process has yet to answer."""
        self._is_up_to_date = False
        self._idle_period = IdlePeriod()
        """The records that need not wake the thread. There are none while it works, because they may then change."""
        self._wake = threading.Event()
        self._stopping = threading.Event()

        self._reasons_not_to_load: dict[str, str] = {}
        """Why code must not be loaded again, by the digests of its files."""
        self._last_crash_seqs = range(0)
        """The journal records that the previous process was working on when it was lost."""
        self._warnings: list[Event] = []
        """Warnings about lost processes, which are published when the next one starts."""

    def enqueue(self, batch: BookBatch) -> None:
        """Hand over committed records without waiting."""
        self._queued_batches.append(batch)
        if not self._can_wait(batch):
            self._wake.set()

    def ask(self, batch: BookBatch) -> StrategyRequest | None:
        """Hand over uncommitted records without waiting, and return the request that will receive the answers.

        Return None if the process is still starting, has not answered the previous request, or would have no answer.
        """
        if self._request or not self._is_up_to_date or self._can_wait(batch):
            return None
        request = StrategyRequest(batch)
        self._request = request
        self._wake.set()
        return request

    def _can_wait(self, batch: BookBatch) -> bool:
        """Return whether the strategy has nothing to do for a batch, and there is room for it to wait in the queue."""
        if self._process is None or batch.last_seq - self._process.seq > MAX_GATHERED_RECORDS:
            return False
        if len(self._queued_batches) > MAX_WAITING // 2:
            return False
        try:
            return self._idle_period.covers(batch.encoded.lines)
        except UNREADABLE:
            return False

    def stop(self) -> None:
        """Ask the book's strategy process to save its state and exit. Does not wait."""
        self._stopping.set()
        self._wake.set()

    @property
    def next_offset(self) -> int:
        """The offset after the last record that the process has finished. Any thread may read it."""
        strategy = self._group.strategies.get(self._book) if self._group else None
        return strategy.next_offset if strategy else 0

    @property
    def has_backlog(self) -> bool:
        """Whether committed records wait for the process."""
        return bool(self._queued_batches) and not self._stopping.is_set()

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
                log.warning("restarting after a failure", extra={"part": self._thread_name, "error": str(error)})
                self._stopping.wait(RETRY_S)

    def _run_process(self) -> None:
        """Start a process for the strategy, and feed it until it must stop. Raises ProcessLostError if it is lost."""
        process = StrategyProcess(self._book, self._reasons_not_to_load)
        self._process = process
        try:
            strategy_log = self._open_log()
            strategy_log.publish(self._warnings)
            self._warnings = []
            self._feed_until_stopped(StrategyGroup(strategy_log, self._clock, lambda _: process))
        except ProcessLostError as error:
            # A user's code that hangs, or crashes twice at the same record, would do so at every attempt.
            # Each process gets the records in other batches, so the same record shows as an overlap.
            crash_seqs = range(process.seq + 1, max(process.sent_seq, process.seq + 1) + 1)
            is_repeated_crash = crash_seqs.start in self._last_crash_seqs or self._last_crash_seqs.start in crash_seqs
            if process.code_digests and (error.has_hung or is_repeated_crash):
                self._reasons_not_to_load[process.code_digests] = str(
                    error
                )  # the next process refuses to load this code
            elif not is_repeated_crash:  # the operator is warned only of the first crash at a record
                self._warnings.append(self._restart_warning(error))
            self._last_crash_seqs = crash_seqs
            raise
        finally:
            self._is_up_to_date = False
            self._request = None
            process.close()

    def _restart_warning(self, error: ProcessLostError) -> StrategyWarned:
        """Build the warning that tells the operator why the strategy's process was restarted."""
        at = self._clock() - TICK_NS  # slightly in the past like any answer, so that it makes no bar late
        text = f"the strategy was restarted, and continues from its saved state: {error}"[:MAX_NOTE_CHARS]
        event_id = f"{HOST_PREFIX}{self._book}/restarted/{at}"
        return StrategyWarned(id=event_id, key=self._book, book=self._book, occurred_at=at, observed_at=at, text=text)

    def _feed_until_stopped(self, group: StrategyGroup) -> None:
        """Bring the process up to date, and then pass it batches and requests as they come, until it must stop.

        `group` runs only this book. This returns early if a resume calls for a new process to load the code again.
        """
        self._group = group
        group.process((), starting=[self._book])
        self._is_up_to_date = True

        while not group.dropped_books:
            is_last_round = self._stopping.is_set()  # read first, so that all batches before the stop are processed
            self._idle_period = IdlePeriod()
            self._wake.clear()

            # The request is read before the queue, so that all batches from before it are processed before it.
            request = self._request
            batches = [self._queued_batches.popleft() for _ in range(len(self._queued_batches))]
            strategy = group.strategies[self._book]
            if strategy.should_retry_loading(batches):
                # Code that hung or crashed gets another try. The next process reads these batches from the log.
                self._reasons_not_to_load.clear()
                return
            group.process(batches)

            if request:
                request.answers = group.ask(request.batch)
                self._request = None
                request.done.set()

            if is_last_round:
                break
            # A strategy that is ahead has work at the next commit: it publishes the answers that have missed it.
            if not strategy.is_ahead:
                self._idle_period = strategy.runner.idle_period
            self._wake.wait(GATHER_S)

        # The book has ended or the worker stops, so no further process starts.
        self._stopping.set()
        group.save_all()


class Strategies:
    """All strategies of one journal partition, or of an embedded log."""

    def __init__(self, open_log: Callable[[], StrategyLog], clock: Callable[[], int]) -> None:
        """`open_log` opens the log for one thread, and `clock` returns the time in ns."""
        self._open_log = open_log
        self._clock = clock

        # A runner asks before it loads a strategy, and leaves it alone if the book has moved to a child process.
        self.built_in = StrategyGroup(
            open_log(), clock, lambda book: StrategyRunner(book, reason_not_to_load=self._move_to_process_if_user_code)
        )
        """The strategies that run in the caller's thread. Every book begins here, until it turns out to have code."""
        self._isolated: dict[str, IsolatedStrategy] = {}
        """The strategies with a user's code, by book."""

    @property
    def next_offset(self) -> int | None:
        """The journal offset that all strategies have reached; None before any has begun. Any thread may read it."""
        isolated = self._isolated.copy().values()
        if waiting_offsets := [strategy.next_offset for strategy in isolated if strategy.has_backlog]:
            return min(waiting_offsets) or None

        # Nothing waits, so a book with a lower offset has had no records since.
        offsets = [strategy.next_offset for strategy in self.built_in.strategies.copy().values()]
        return max([*offsets, *(strategy.next_offset for strategy in isolated)], default=0) or None

    def start(self, books: Iterable[str]) -> None:
        """Restore the named books' strategies from their snapshots, and run them up to the journal's end.

        Any other book's strategy starts when its next record arrives.
        """
        self.built_in.process((), starting=books)

    def ask(self, records: Sequence[Event]) -> list[Event]:
        """Show the strategies records that are about to be committed, and return the answers that come within `ASK_S`.

        If the commit fails, call only `save` and `close`.
        """
        batches = split_by_book(records, next_offset=0)  # they have no offset yet

        # The processes are asked first, so that they work while the built-in rules do.
        requests = [self._isolated[batch.book].ask(batch) for batch in batches if batch.book in self._isolated]
        answers = [answer for batch in batches for answer in self.built_in.ask(batch)]

        # A process that answers too late publishes its answers on `targets` instead.
        deadline_s = time.monotonic() + ASK_S
        for request in requests:
            if request and request.done.wait(max(deadline_s - time.monotonic(), 0.0)):
                answers += request.answers
        return answers

    def process_without_reading(self, committed: Sequence[BookBatch]) -> bool:
        """Process committed records, unless that may take reading from the log. Return whether they were processed."""
        if any(map(self.built_in.may_read_log, committed)):
            return False
        self.process(committed)
        return True

    def process(self, committed: Sequence[BookBatch]) -> None:
        """Run the strategies on newly committed records. Raises what the log raises; the state is then unusable."""
        self.built_in.process(committed)
        self.forward_to_processes(committed)

    def forward_to_processes(self, batches: Iterable[BookBatch]) -> None:
        """Queue each batch for its book's process, if the book has a user's code."""
        for batch in batches:
            isolated = self._isolated.get(batch.book)
            if isolated:
                isolated.enqueue(batch)

    def _move_to_process_if_user_code(self, book: Book) -> str:
        """Move a book to a child process if it has a user's code.

        A runner in the worker's process calls this before it loads a book's strategy, and loads it only if the result
        is "". That is the result for a built-in rule. For a book that was moved, it is the reason not to load it.
        """
        if not has_own_code(book):
            return ""

        if book.name not in self._isolated:
            self.built_in.drop(book.name)
            isolated = IsolatedStrategy(book.name, self._open_log, self._clock)
            self._isolated[book.name] = isolated
            isolated.thread.start()
        return "it runs in its own process"

    def save(self) -> None:
        """Save the states of the built-in rules. Each process saves its state as it ends."""
        self.built_in.save_all()

    def close(self) -> None:
        """End the strategies' processes. Together they get `END_S` to save their states, and are then killed."""
        deadline_s = time.monotonic() + END_S
        for isolated in self._isolated.values():
            isolated.stop()
        for isolated in self._isolated.values():
            isolated.thread.join(max(deadline_s - time.monotonic(), 0.0))
            isolated.kill()
