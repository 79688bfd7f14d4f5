"""Threads for jobs that may be abandoned at any point.

Python waits at exit for the jobs of a `ThreadPoolExecutor`, and a store that does not answer holds one for minutes.
"""

import threading
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from queue import SimpleQueue


class DaemonPool:
    """Runs jobs in threads that do not keep the process alive."""

    def __init__(self, size: int, thread_name_prefix: str) -> None:
        self._size = size
        self._jobs: SimpleQueue[Callable[[], None]] = SimpleQueue()
        self._is_shut_down = False
        for number in range(size):
            threading.Thread(target=self._work, name=f"{thread_name_prefix}_{number}", daemon=True).start()

    def submit[*Arguments, T](self, work: Callable[[*Arguments], T], *arguments: *Arguments) -> Future[T]:
        """Call `work` in the next free thread."""
        future: Future[T] = Future()
        self._jobs.put(partial(_resolve, future, lambda: work(*arguments)))
        return future

    def shutdown(self) -> None:
        """Drop the jobs that have not begun, and let the threads end. It waits for none."""
        self._is_shut_down = True
        for _ in range(self._size):
            self._jobs.put(lambda: None)  # wakes an idle thread

    def _work(self) -> None:
        while not self._is_shut_down:
            self._jobs.get()()


def _resolve[T](future: Future[T], work: Callable[[], T]) -> None:
    try:
        future.set_result(work())
    except BaseException as error:  # noqa: BLE001 - `result` raises it
        future.set_exception(error)
