"""Runs strategies beside the writer of their journal, so that a bar and its answer are committed together.

    inputs ─▶ writer ─▶ ask ─▶ answers ─▶ one commit ─▶ take

The writer's thread runs only the library's rules, and waits only briefly for a user's code. Whatever must be read from
the log, as after a start, is left to this part's own thread. Answers that miss their commit go through `targets`.
"""

import threading
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import closing

from quorum.schemas.base import Event
from quorum.streams.supervisor.restart_loop import Turns, WorkerService, until_stopped
from quorum.streams.workers.strategy.worker import MAX_WAITING, JournalBatch, Strategies, StrategyLog

WAIT_S = 0.5


class AttachedStrategies(WorkerService):
    """The strategies of a journal whose writer runs in this process. A failure restarts this part, never the writer."""

    def __init__(self, connect: Callable[[], StrategyLog], clock: Callable[[], int]) -> None:
        """`connect` opens the log for one thread, and `clock` returns the time in ns."""
        self._connect = connect
        self._clock = clock
        self._strategies: Strategies | None = None
        self._working = threading.Semaphore()
        """Held by the thread that uses the strategies."""
        self._waiting = deque[JournalBatch](maxlen=MAX_WAITING)
        self._wake = threading.Event()
        self._failure: Exception | None = None
        self._is_outdated = False

    # In the writer's thread

    def ask(self, records: Sequence[Event]) -> list[Event]:
        """Show records to the strategies before they are committed, and return the answers that come in time.

        The writer must then either `take` these records, or `forget` them.
        """
        return self._call(lambda strategies: strategies.ask(records)) or []

    def take(self, batch: JournalBatch) -> None:
        """Run the strategies on committed records, or else queue these for this part's own thread."""
        if not self._call(lambda strategies: strategies.take(batch)):
            self._waiting.append(batch)
            self._wake.set()

    def forget(self) -> None:
        """Start the strategies again from the log, because they may have seen records that were not committed."""
        self._is_outdated = True

    def _call[T](self, work: Callable[[Strategies], T]) -> T | None:
        """Return the result of `work`, or None if the strategies are not ready for it."""
        if self._waiting or not self._working.acquire(blocking=False):
            return None
        try:
            if self._strategies and not (self._failure or self._is_outdated):
                return work(self._strategies)
        except Exception as error:  # noqa: BLE001 - `turn` raises it
            self._failure = error
            self._wake.set()
        finally:
            self._working.release()
        return None

    # In its own thread

    def turns(self) -> Turns:
        """Bring strategies up to date until stopped, then save them. Raises what the log raises."""
        with closing(self):
            with until_stopped():
                while True:
                    yield 0
                    self.turn(WAIT_S)
            with self._working:
                if self._strategies and not self._failure:
                    self._strategies.save()

    def turn(self, wait_s: float = 0.0) -> None:
        """Wait up to `wait_s` for records that the writer's thread has left, and run the strategies on them."""
        self._wake.wait(wait_s)
        self._wake.clear()
        if not (self._waiting or self._failure):
            return
        with self._working:
            if self._failure:
                raise self._failure
            batches = [self._waiting.popleft() for _ in range(len(self._waiting))]
            if self._is_outdated:
                self._is_outdated = False
                self._discard()
            self._strategies = self._strategies or Strategies(self._connect, self._clock)
            try:
                self._strategies.process(batches)
            except Exception as error:
                self._failure = error  # or the writer would use their broken state
                raise

    def close(self) -> None:
        """End the strategies' processes. The next turn starts them again."""
        with self._working:
            self._discard()
            self._failure = None

    def _discard(self) -> None:
        if self._strategies:
            self._strategies.close()
        self._strategies = None
