"""Runs strategies beside the writer of their journal, so that a bar and its answer are committed together.

    inputs ─▶ writer ─▶ ask ─▶ answers ─▶ one commit ─▶ on_commit

The writer's thread runs only the built-in rules, and waits only briefly for a user's code. Whatever must be read from
the log, as after a start, is left to this service's thread. Answers that miss their commit go through `targets`.
"""

import threading
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import closing

from quorum.schemas.base import Event
from quorum.streams.supervisor.restart_loop import Turns, WorkerService, until_stopped
from quorum.streams.workers.strategy.batches import BookBatch, split_by_book
from quorum.streams.workers.strategy.worker import MAX_WAITING, JournalBatch, Strategies, StrategyLog

WAIT_S = 0.5


class AttachedStrategies(WorkerService):
    """The strategies of a journal whose writer runs in this process. A failure restarts them, never the writer."""

    def __init__(self, open_log: Callable[[], StrategyLog], clock: Callable[[], int]) -> None:
        """`open_log` opens the log for one thread, and `clock` returns the time in ns."""
        self._open_log = open_log
        self._clock = clock
        self._strategies: Strategies | None = None
        self._strategies_lock = threading.Semaphore()
        self._queued_commits = deque[list[BookBatch]](maxlen=MAX_WAITING)
        """Committed records that the thread which writes the journal has left to this service's thread.

        If the queue is full, the oldest are dropped. The strategies notice the gap, and read those from the log.
        """
        self._wake = threading.Event()
        self._failure: Exception | None = None
        self._must_restart = False
        """Whether the strategies may have seen records that were never committed."""

    # In the writer's thread

    def ask(self, records: Sequence[Event]) -> list[Event]:
        """Show records to the strategies before they are committed, and return the answers that come in time.

        The writer must then call either `on_commit` with these records, or `on_abort`.
        """
        return self._call_if_ready(lambda strategies: strategies.ask(records)) or []

    def on_commit(self, batch: JournalBatch) -> None:
        """Run the strategies on committed records, or else queue these for this service's thread."""
        batches = split_by_book(batch.records, batch.next_offset)
        is_processed = self._call_if_ready(lambda strategies: strategies.process_without_reading(batches))
        if not is_processed:
            self._queued_commits.append(batches)
            self._wake.set()

    def on_abort(self) -> None:
        """Have the strategies start again from the log, because they may have seen records that were not committed."""
        self._must_restart = True

    def _call_if_ready[T](self, work: Callable[[Strategies], T]) -> T | None:
        """Call `work` with the strategies and return its result. Return None if they are not ready, or if it fails.

        This runs in the thread of the journal's writer, which must neither wait for the strategies nor fail with them.
        """
        # Queued records must be processed first.
        if self._queued_commits or not self._strategies_lock.acquire(blocking=False):
            return None
        try:
            if self._strategies and not (self._failure or self._must_restart):
                return work(self._strategies)
        except Exception as error:  # noqa: BLE001 - this service's thread raises it
            self._failure = error
            self._wake.set()
        finally:
            self._strategies_lock.release()
        return None

    # In this service's thread

    def turns(self) -> Turns:
        """Process the queued records until the worker stops, and then save the strategies' states.

        It yields between two rounds, which lets the worker stop it. Raises what the strategies or the log raise.
        """
        with closing(self):
            with until_stopped():
                while True:
                    yield 0  # seconds to pause; none, because `turn` itself waits for records
                    self.turn(WAIT_S)

            with self._strategies_lock:
                if self._strategies and not self._failure:  # after a failure, the states may be half changed
                    self._strategies.save()

    def turn(self, wait_s: float = 0.0) -> None:
        """Wait up to `wait_s` for records that the writer's thread has queued, and run the strategies on them.

        Raises what the strategies raise, here or earlier in the writer's thread.
        """
        self._wake.wait(wait_s)
        self._wake.clear()
        if not (self._queued_commits or self._failure):
            return

        with self._strategies_lock:
            if self._failure:
                raise self._failure
            batches = [batch for _ in range(len(self._queued_commits)) for batch in self._queued_commits.popleft()]

            # Strategies that have seen records of an aborted commit start again from their snapshots.
            if self._must_restart:
                self._must_restart = False
                self._close_strategies()
            if self._strategies is None:
                self._strategies = Strategies(self._open_log, self._clock)

            try:
                self._strategies.process(batches)
            except Exception as error:
                self._failure = error  # or the writer would use their broken state
                raise

    def close(self) -> None:
        """End the strategies' processes. The next records start them again."""
        with self._strategies_lock:
            self._close_strategies()
            self._failure = None

    def _close_strategies(self) -> None:
        """End the strategies' processes, if any run, and drop their states. The caller holds the lock."""
        if self._strategies:
            self._strategies.close()
        self._strategies = None
