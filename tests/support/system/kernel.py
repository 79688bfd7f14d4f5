"""Virtual time, and the threads and processes that run in it.

Each thread is a greenlet that runs until it blocks; the clock then jumps to the next event. One seeded generator makes
every choice, so a run repeats exactly.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from heapq import heappop, heappush
from random import Random
from typing import Any, NamedTuple

from greenlet import GreenletExit, greenlet

from quorum.schemas.base import NS_PER_S

START = 1_750_000_000 * NS_PER_S
"""Time at which every run begins: 2025-06-15 15:06:40 UTC."""
FOREVER_S = 1e9
MAX_EVENTS = 3_000_000
"""Events after which a run counts as a busy loop. The longest runs have a tenth of that."""
JITTER_NS = 200_000
"""Maximum delay until a thread that is ready runs."""


class ViolationError(Exception):
    """The system broke one of its promises. `kind` names which."""

    def __init__(self, kind: str, text: str) -> None:
        super().__init__(f"{kind}: {text}")
        self.kind = kind


class Process:
    """A process on its own machine. Each time is in ns."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.tasks: dict[Task, None] = {}
        self.is_dead = False
        self.paused_until = self.cut_until = 0
        self.unaware_until = 0
        """Until when it hears nothing from its consumer groups, while all else works."""
        self.skew = 0
        """How far the machine's wall clock is ahead."""
        self.skewed_until = 0
        self.on_exit: Callable[[], None] = lambda: None


class WrongStart(NamedTuple):
    """A worker has started at `at` on a machine whose clock is `skew` ahead until `until`. Each time is in ns."""

    roles: Sequence[str]
    skew: int
    at: int
    until: int


class Task:
    """A thread."""

    __slots__ = ("greenlet", "idle", "is_stirred", "joiners", "kernel", "name", "process", "ticket")

    def __init__(self, kernel: Kernel, process: Process, name: str, work: Callable[[], object]) -> None:
        self.kernel = kernel
        self.process = process
        self.name = name
        self.ticket = 0
        """Number of times it has run. A timer with an older ticket is void."""
        self.idle = 0
        self.is_stirred = False
        self.joiners: list[Task] = []
        self.greenlet = greenlet(lambda: self._run(work), kernel.main)
        process.tasks[self] = None
        self.wake()

    def _run(self, work: Callable[[], object]) -> None:
        try:
            if not self.process.is_dead:
                work()
        except GreenletExit:
            pass
        except BaseException as error:  # noqa: BLE001 - `Kernel.run` raises it
            if not self.process.is_dead:
                self.kernel.error = self.kernel.error or error
        finally:
            del self.process.tasks[self]
            for task in self.joiners:
                task.wake()

    def wake(self) -> None:
        """Let the thread check what it waits for."""
        self.kernel.at(self.kernel.now + int(self.kernel.random() * JITTER_NS), self.resume, self.ticket)

    def stir(self) -> None:
        """End the thread's doze: something that its loop looks at has changed."""
        self.idle = 0
        self.is_stirred = True
        self.wake()

    def resume(self, ticket: int) -> None:
        if ticket != self.ticket or self.greenlet.dead:
            return
        kernel = self.kernel
        process = self.process
        if process.paused_until > kernel.now and not process.is_dead:
            kernel.at(process.paused_until + int(kernel.random() * 50 * JITTER_NS), self.resume, ticket)
            return
        self.ticket += 1
        kernel.task = self
        self.greenlet.switch()


class Kernel:
    """The event loop of one run."""

    def __init__(self, seed: int, doze_s: float = 0.0) -> None:
        """`doze_s` is the longest that an idle poll may take; see `poll`."""
        self.rng = Random(seed)
        self.random = self.rng.random
        self.now = START
        self.events = 0
        self.main = greenlet.getcurrent()
        self.error: BaseException | None = None
        self.trace: list[tuple[int, str, str]] = []
        self.counts: Counter[str] = Counter()
        self.on_point: Callable[[Process, str], None] = lambda _process, _name: None
        self.task: Task
        """The thread that runs, or ran last."""
        self._doze_s = doze_s
        self.processes: list[Process] = []
        self.wrong_starts: list[WrongStart] = []
        self._heap: list[tuple[int, int, Callable[[Any], object], Any]] = []

    def run(self, work: Callable[[], object]) -> None:
        """Run `work` in a process that no fault strikes, then end all processes. Raises what any thread raises."""
        outside = self.process("outside")
        heap = self._heap
        main = Task(self, outside, "main", work).greenlet
        try:
            while not main.dead and self.error is None:
                self.now, _, action, argument = heappop(heap)
                action(argument)
                if self.events > MAX_EVENTS:
                    raise ViolationError("stuck", f"{self.task.name} of {self.task.process.name} is in a busy loop")
        finally:
            for process in self.processes:
                process.is_dead = True
            for task in [task for process in self.processes for task in process.tasks]:
                task.resume(task.ticket)
            heap.clear()
        if self.error is not None:
            raise self.error

    def at(self, when: int, action: Callable[[Any], object], argument: object = None) -> None:
        """Call `action(argument)` at a time that is not in the past. It runs outside any thread and must not block."""
        self.events += 1
        heappush(self._heap, (when, self.events, action, argument))

    def after(self, seconds: float) -> int:
        return self.now + int(seconds * NS_PER_S)

    def note(self, who: str, text: str, state: str = "") -> None:
        """Add a line to the trace, and count `state` as reached."""
        self.trace.append((self.now, who, text))
        if state:
            self.counts[state] += 1

    # Processes

    def process(self, name: str) -> Process:
        self.processes.append(Process(name))
        return self.processes[-1]

    def kill(self, process: Process) -> None:
        """End a process as kill -9 does. Its threads unwind, but nothing that they do reaches the outside."""
        if not process.is_dead:
            process.is_dead = True
            for task in process.tasks:
                task.wake()
            process.on_exit()

    def alive(self) -> Process:
        """Return the running thread's process, or end the thread if that is dead."""
        process = self.task.process
        if process.is_dead:
            raise GreenletExit
        return process

    def point(self, name: str) -> None:
        """Let a fault strike the running thread here."""
        process = self.alive()
        self.on_point(process, name)
        if process.is_dead or process.paused_until > self.now:
            self._block(self.now)

    # Blocking

    def _block(self, until: int) -> None:
        task = self.task
        if not task.process.is_dead:
            self.at(until + int(self.random() * JITTER_NS), task.resume, task.ticket)
            self.main.switch()
        if task.process.is_dead:
            raise GreenletExit

    def wait(self, is_ready: Callable[[], object], timeout_s: float | None = None) -> bool:
        """Block until `is_ready`, which is checked whenever the thread is woken. Return False after the timeout."""
        until = self.after(FOREVER_S if timeout_s is None else timeout_s)
        self.task.idle = 0
        while not is_ready():
            if self.now >= until:
                return False
            self._block(until)
        return True

    def sleep(self, seconds: float) -> None:
        self.wait(bool, seconds)

    def poll(self, is_ready: Callable[[], object], timeout_s: float) -> None:
        """Wait like `wait`, in a loop that has nothing else to do.

        Such loops would take most of a run's CPU time. So a thread dozes from its third fruitless poll in a row: each
        timeout is four times longer, up to `doze_s`, unless the thread is stirred. A real timeout may be late too.
        """
        task = self.task
        task.idle += 1
        until = late = self.now + int(timeout_s * NS_PER_S)
        if task.idle > 2 and timeout_s < self._doze_s:
            late = self.after(min(timeout_s * 4 ** min(task.idle - 2, 8), self._doze_s))
        while not is_ready():
            self._block(max(until, self.now) if task.is_stirred else late)
            if self.now >= (until if task.is_stirred else late):
                break
        task.is_stirred = False
