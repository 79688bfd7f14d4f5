"""Runs tasks on processes of this machine. A task that kills its process affects no other task."""

import atexit
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Generator, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import closing, contextmanager
from typing import Protocol

from loky import BrokenProcessPool, ProcessPoolExecutor
from loky.backend.context import LokyContext
from loky.backend.process import LokyProcess

from quorum.runtime.garbage_collection import freeze, tune_garbage_collector
from quorum.runtime.import_path import make_safe, safe_variables
from quorum.user_code.consent import Handover

DIED = "its process crashed or ran out of memory"
ORPHAN_CHECK_S = 1.0
TIMED_S = 0.5
WORTH_A_START_S = 6.0
"""A `GradualPool` starts processes if its pace over `TIMED_S` leaves more work than this."""
_starting = threading.RLock()


class Pool(Protocol):
    """Processes that outlive their tasks, so that they can keep data between them."""

    def run[Result, Task](
        self, work: Callable[[Task], Result], tasks: Sequence[Task]
    ) -> Iterator[tuple[int, Result | None]]:
        """Yield each task's index and result as it ends; None if its process died. Raises what `work` raises."""

    def close(self) -> None:
        """End the processes and the tasks that they are running."""


class LocalPool:
    """A pool with one executor per process, because an executor fails all its tasks when one process dies."""

    def __init__(self, workers: int) -> None:
        """Start no process until there is a task for it."""
        self._executors = [_executor() for _ in range(workers)]
        self._is_busy = False

    def run[Result, Task](
        self, work: Callable[[Task], Result], tasks: Sequence[Task]
    ) -> Iterator[tuple[int, Result | None]]:
        """Yield each task's index and result as it ends; None if its process died. Raises what `work` raises."""
        waiting = iter(range(len(tasks)))
        running: dict[Future[Result], tuple[int, int]] = {}

        def feed(worker: int) -> None:
            if (index := next(waiting, None)) is not None:
                running[self._submit(worker, work, tasks[index])] = worker, index

        self._is_busy = True
        for worker in range(len(self._executors)):
            feed(worker)
        while running:
            for future in wait(running, return_when=FIRST_COMPLETED).done:
                worker, index = running.pop(future)
                result = None if isinstance(future.exception(), BrokenProcessPool) else future.result()
                feed(worker)
                yield index, result
        self._is_busy = False

    def close(self) -> None:
        """End the processes and the tasks that they are running."""
        for executor in self._executors:
            executor.shutdown(kill_workers=self._is_busy)

    def _submit[Result, Task](self, worker: int, work: Callable[[Task], Result], task: Task) -> Future[Result]:
        future: Future[Result]
        try:
            future = self._executors[worker].submit(work, task)
        except BrokenProcessPool:
            self._executors[worker].shutdown()
            self._executors[worker] = _executor()
            future = self._executors[worker].submit(work, task)
        return future


class GradualPool:
    """Runs tasks in this process, and starts others only once the tasks that are left make that worthwhile."""

    def __init__(self, workers: int) -> None:
        """Start at most so many processes; with 1, none."""
        self._workers = workers
        self._others: LocalPool | None = None

    def run[Result, Task](
        self, work: Callable[[Task], Result], tasks: Sequence[Task]
    ) -> Iterator[tuple[int, Result | None]]:
        """Yield each task's index and result as it ends; None if its process died. Raises what `work` raises."""
        done = 0
        timed_from = 0.0
        while done < len(tasks) and self._others is None:
            yield done, work(tasks[done])
            done += 1

            # The first task does not count, because it also imports and loads.
            timed_from = timed_from or time.monotonic()
            spent_s = time.monotonic() - timed_from
            left = len(tasks) - done
            is_long = spent_s > TIMED_S and left > 1 and spent_s / (done - 1) * left > WORTH_A_START_S
            if is_long and self._workers > 1:
                self._others = LocalPool(self._workers)

        if self._others:
            for index, result in self._others.run(work, tasks[done:]):
                yield done + index, result

    def close(self) -> None:
        """End the other processes and the tasks that they are running."""
        if self._others:
            self._others.close()


def run_in_order[Task, Result](
    work: Callable[[Task], Result], tasks: Sequence[Task], workers: int
) -> Generator[Result | None]:
    """Yield the results in the order of the tasks; None where a process died. Closing this ends the processes."""
    finished: dict[int, Result | None] = {}
    due = 0
    with closing(LocalPool(workers)) as pool:
        for index, result in pool.run(work, tasks):
            finished[index] = result
            while due in finished:
                yield finished.pop(due)
                due += 1


@contextmanager
def safe_imports() -> Iterator[None]:
    """Make the import path safe while a library starts processes. Afterwards a user's program has its own again."""
    with _starting:
        path = sys.path.copy()
        variables = {name: os.environ.get(name) for name in safe_variables()}
        make_safe()
        try:
            yield
        finally:
            sys.path[:] = path
            for name, value in variables.items():
                os.environ.pop(name) if value is None else os.environ.update({name: value})


class _Process(LokyProcess):  # type: ignore[misc]
    def start(self) -> None:
        with safe_imports():  # here, because loky also starts a process whenever it replaces one
            super().start()


class _Context(LokyContext):  # type: ignore[misc]
    Process = _Process


def _executor() -> ProcessPoolExecutor:
    # Unlike multiprocessing, loky does not run the caller's script again in each worker.
    with safe_imports():  # the executor's locks start a resource tracker
        inherited = os.getpid(), Handover.of_this_process()
        return ProcessPoolExecutor(1, context=_Context(), initializer=_follow, initargs=inherited)


def _follow(parent: int, handover: Handover) -> None:
    """Leave Ctrl-C to the parent process, and exit if it is killed."""

    def watch() -> None:
        while os.getppid() == parent:
            time.sleep(ORPHAN_CHECK_S)
        os._exit(1)

    tune_garbage_collector(has_batches=True)
    atexit.register(freeze)
    handover.accept()
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.Thread(target=watch, daemon=True).start()
