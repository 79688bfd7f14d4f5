"""What the roles use of `time`, `threading`, `queue` and `concurrent.futures`, on the kernel.

Locks stay real: threads switch only where they block, and no role blocks while it holds a lock.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from queue import Empty
from typing import Any

from quorum.schemas.base import NS_PER_S
from tests.support.system.kernel import START, Kernel, Task

BOOTED = START - 1_000 * NS_PER_S


class Time:
    """The module `time` of the running thread's machine."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.sleep = kernel.sleep

    def time_ns(self) -> int:
        return self._kernel.now + self._kernel.task.process.skew

    def monotonic_ns(self) -> int:
        return self._kernel.now - BOOTED

    def monotonic(self) -> float:
        return (self._kernel.now - BOOTED) / NS_PER_S

    def clock_gettime_ns(self, _clock: int) -> int:
        return self._kernel.now - BOOTED


class Thread:
    def __init__(
        self, kernel: Kernel, *, target: Callable[..., object], args: tuple[Any, ...] = (), name: str = "", **_: bool
    ) -> None:
        self._kernel = kernel
        self._name = name or target.__name__
        self._work = lambda: target(*args)

    def start(self) -> None:
        self._task = Task(self._kernel, self._kernel.alive(), self._name, self._work)

    def join(self, timeout: float | None = None) -> None:
        self._task.joiners.append(self._kernel.task)
        self._kernel.wait(lambda: self._task not in self._task.process.tasks, timeout)


class _Watched:
    """Stirs the threads that have looked at it when it changes."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._watchers: dict[Task, None] = {}

    def _changed(self) -> None:
        for task in self._watchers:
            task.stir()
        self._watchers.clear()


class Event(_Watched):
    _is_set = False

    def is_set(self) -> bool:
        self._watchers[self._kernel.task] = None
        return self._is_set

    def set(self) -> None:
        self._is_set = True
        self._changed()

    def clear(self) -> None:
        self._is_set = False

    def wait(self, timeout: float | None = None) -> bool:
        if timeout is None:
            return self._kernel.wait(self.is_set)
        self._kernel.poll(self.is_set, timeout)
        return self._is_set


class Semaphore(_Watched):
    _is_held = False

    def __enter__(self) -> None:
        if self._is_held:
            self._kernel.wait(self._is_free)
        self._is_held = True

    def __exit__(self, *_: object) -> None:
        self.release()

    def acquire(self, *, blocking: bool) -> bool:
        assert not blocking, "a role that waits uses `with`"
        was_free = not self._is_held
        self._is_held = True
        return was_free

    def release(self) -> None:
        self._is_held = False
        self._changed()

    def _is_free(self) -> bool:
        if self._is_held:
            self._watchers[self._kernel.task] = None
        return not self._is_held


class Queue(_Watched):
    def __init__(self, kernel: Kernel) -> None:
        super().__init__(kernel)
        self._items: deque[Any] = deque()

    def put(self, item: object) -> None:
        self._items.append(item)
        self._changed()

    def get(self, timeout: float | None = None) -> Any:
        self._kernel.wait(self._has_items, timeout)
        return self.get_nowait()

    def get_nowait(self) -> Any:
        if not self._has_items():
            raise Empty
        return self._items.popleft()

    def _has_items(self) -> bool:
        self._watchers[self._kernel.task] = None
        return bool(self._items)


class Future(Event):
    _value: Any = None
    _error: Exception | None = None
    done = Event.is_set

    def resolve(self, work: Callable[..., object], *arguments: object) -> Future:
        try:
            self._value = work(*arguments)
        except Exception as error:  # noqa: BLE001 - `result` raises it
            self._error = error
        self.set()
        return self

    def exception(self) -> Exception | None:
        self.wait()
        return self._error

    def result(self) -> Any:
        if (error := self.exception()) is not None:
            raise error
        return self._value


class Pool:
    """A `ThreadPoolExecutor`. As with the real one, jobs that have begun outlive `shutdown`."""

    def __init__(self, kernel: Kernel, size: int, thread_name_prefix: str = "pool") -> None:
        self._kernel = kernel
        self._free = size
        self._name = thread_name_prefix
        self._jobs: deque[tuple[Future, Callable[..., object], tuple[object, ...]]] = deque()

    def __enter__(self) -> Pool:  # noqa: PYI034
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()

    def submit(self, work: Callable[..., object], *arguments: object) -> Future:
        future = Future(self._kernel)
        self._jobs.append((future, work, arguments))
        if self._free:
            self._free -= 1
            Task(self._kernel, self._kernel.alive(), self._name, self._work)
        return future

    def map(self, work: Callable[..., object], *items: Iterable[object]) -> Iterator[object]:
        return map(work, *items)

    def shutdown(self, **_: bool) -> None:
        self._jobs.clear()

    def _work(self) -> None:
        while self._jobs:
            future, work, arguments = self._jobs.popleft()
            future.resolve(work, *arguments)
        self._free += 1
