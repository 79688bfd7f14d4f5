"""A machine whose time passes only when the test says so.

Each thread is a greenlet that runs until it blocks. Work takes no time, and timers fire at the next whole second.
Python's own events, semaphores, futures and asyncio run unchanged on top. The patches affect the whole interpreter,
so use a process of your own.
"""

import asyncio
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from math import inf
from typing import Any, TypeVarTuple
from unittest.mock import patch

from greenlet import GreenletExit, getcurrent, greenlet

from quorum.schemas.base import NS_PER_S
from tests.support.system.seams import functions_of

Arguments = TypeVarTuple("Arguments")

MAX_SWITCHES = 100_000
"""Switches between threads within one instant that count as a busy loop."""


class Machine:
    """Runs one process at a time. `now` is the wall clock, in ns."""

    current: Machine | None = None

    def __init__(self, now: int) -> None:
        self.now = now
        self.awake_s = 1_000.0
        self.skipped_to = 0
        """End of the last stretch that the process has spent idle."""
        self.is_killed = False
        self._main = getcurrent()
        self._alerter: greenlet | None = None
        """It runs last, or it would find all others silent after a jump."""
        self._ready = deque[greenlet]()
        self._waiting: dict[greenlet, float] = {}

    # What the test calls

    def settle(self) -> None:
        """Run the threads until all of them wait. Raises what a thread raises."""
        due = [thread for thread, until_s in self._waiting.items() if until_s <= self.awake_s]
        self._run([thread for thread in due if thread is not self._alerter])
        self._run([thread for thread in due if thread is self._alerter])

    def _run(self, threads: list[greenlet]) -> None:
        for thread in threads:
            self.wake(thread)
        for _ in range(MAX_SWITCHES):
            if not self._ready:
                self.is_killed = False
                return
            self._ready.popleft().switch()
        raise RuntimeError("the process is in a busy loop")

    def move(self, to: int, *, is_running: bool) -> None:
        """Let time pass without running a thread. As on Linux, timers stand still while the machine is suspended."""
        if is_running:
            self.awake_s += (to - self.now) / NS_PER_S
            self.skipped_to = to if to - self.now > NS_PER_S else self.skipped_to
        self.now = to

    def kill(self) -> None:
        """End the process as kill -9 does. Its threads unwind, but reach neither the log nor the network."""
        self.is_killed = True
        for thread in list(self._waiting):
            self.wake(thread)

    # What its threads call

    def spawn(self, work: Callable[[], object]) -> None:
        def run() -> None:
            try:
                self.require_alive()
                work()
            except Exception:
                if not self.is_killed:
                    raise

        self._ready.append(greenlet(run, self._main))

    def require_alive(self) -> None:
        if self.is_killed:
            raise GreenletExit

    def wake(self, thread: greenlet) -> None:
        if self._waiting.pop(thread, None) is not None:
            self._ready.append(thread)

    def block(self, timeout_s: float) -> None:
        """Wait until woken, or for the timeout."""
        self.require_alive()
        self._waiting[getcurrent()] = self.awake_s + timeout_s
        loop = asyncio._get_running_loop()
        asyncio._set_running_loop(None)
        self._main.switch()
        asyncio._set_running_loop(loop)
        self.require_alive()

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Replace the interpreter's clocks, threads and event loops within the block."""

        def start(thread: Any) -> None:
            def run() -> None:
                self._alerter = getcurrent() if thread.name == "alerts" else self._alerter
                try:
                    thread.run()
                finally:
                    thread.ended.set()

            thread.ended = threading.Event()
            self.spawn(run)

        stand_ins: dict[str, object] = {
            **{f"time.{name}": clock for name, clock in _CLOCKS.items()},
            "time.sleep": self.block,
            "threading._time": _CLOCKS["monotonic"],
            "queue.time": _CLOCKS["monotonic"],
            "threading._allocate_lock": lambda: _Waiter(self),
            "threading.Thread.start": start,
            "threading.Thread.join": lambda thread, timeout=None: thread.ended.wait(timeout),
            "threading.Thread.is_alive": lambda thread: not thread.ended.is_set(),
            "threading.main_thread": lambda: None,  # so that asyncio leaves the signals alone
            "asyncio.events.new_event_loop": lambda: _Loop(self),
        }
        with ExitStack() as patches:
            _replace_default_clocks()
            patches.enter_context(patch.object(Machine, "current", self))
            for name, stand_in in stand_ins.items():
                patches.enter_context(patch(name, stand_in))
            try:
                yield
            finally:
                self.kill()
                self.settle()


def _clock(real: Callable[..., float], read: Callable[[Machine], float]) -> Callable[..., float]:
    """Return a clock that a module may keep: it is the real one while no machine is installed."""
    return lambda *which: read(Machine.current) if Machine.current else real(*which)


_CLOCKS = {
    "time_ns": _clock(time.time_ns, lambda machine: machine.now),
    "time": _clock(time.time, lambda machine: machine.now / NS_PER_S),
    "clock_gettime_ns": _clock(time.clock_gettime_ns, lambda machine: machine.now),
    "monotonic": _clock(time.monotonic, lambda machine: machine.awake_s),
    "monotonic_ns": _clock(time.monotonic_ns, lambda machine: int(machine.awake_s * NS_PER_S)),
}


def _replace_default_clocks() -> None:
    ours = {id(getattr(time, name)): clock for name, clock in _CLOCKS.items()}
    for module in [module for name, module in sys.modules.items() if name.startswith("quorum.")]:
        for function in functions_of(module):
            if defaults := function.__defaults__:
                function.__defaults__ = tuple(ours.get(id(each), each) for each in defaults)
            if named := function.__kwdefaults__:
                function.__kwdefaults__ = {name: ours.get(id(each), each) for name, each in named.items()}


class _Waiter:
    """The lock on which `threading.Condition` puts a thread to sleep."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._thread = getcurrent()
        self._is_held = False

    def acquire(self, blocking: bool = True, timeout: float = inf) -> bool:
        if self._is_held and blocking:
            self._machine.block(timeout)
        was_free = not self._is_held
        self._is_held = True
        return was_free

    def release(self) -> None:
        self._is_held = False
        self._machine.wake(self._thread)


class _Loop(asyncio.BaseEventLoop):
    """An event loop without sockets, which is its own selector."""

    def __init__(self, machine: Machine) -> None:
        super().__init__()
        self._machine = machine
        self._selector = self
        self._thread = getcurrent()
        self._clock_resolution = 1e-6  # a nanosecond is lost in a float of some months

    def select(self, timeout_s: float | None) -> None:
        if timeout_s != 0:
            self._machine.block(timeout_s or inf)

    def run_in_executor(self, executor: Any, func: Callable[[*Arguments], Any], *args: *Arguments) -> Any:
        future = self.create_future()
        future.set_result(func(*args))
        return future

    def _process_events(self, _events: None) -> None:
        pass

    def _write_to_self(self) -> None:
        self._machine.wake(self._thread)
