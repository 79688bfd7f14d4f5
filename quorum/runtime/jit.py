"""Decides whether kernels run as plain Python or as numba's machine code. The results have the same bits either way.

A process starts by interpreting, without importing numba, and keeps count of its work: the time that it has spent in
kernels, or that the rows ahead will take. From LOAD_S of work on, it loads the kernels that are cached on disk; from
COMPILE_S on, it compiles the others. A kernel keeps no state, so it can switch between any two calls. Live trading
compiles on another thread.

`QUORUM_KERNELS=compiled` or `interpreted` overrules all of this, as does `NUMBA_DISABLE_JIT=1`.
"""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import chdir, contextmanager, nullcontext
from dataclasses import dataclass, field
from functools import cache, cached_property, update_wrapper
from hashlib import blake2b
from pathlib import Path
from time import perf_counter, thread_time
from types import FunctionType
from typing import Any, Generic, Literal, ParamSpec, TypeVar, cast, get_args
from weakref import WeakSet

import numpy as np

from quorum.runtime.import_path import STANDARD_LIBRARY
from quorum.schemas.errors import QuorumError

P = ParamSpec("P")
R = TypeVar("R")
Mode = Literal["auto", "compiled", "interpreted"]

ROW_S = 100e-6
"""Time to interpret one row of market data."""
LOAD_S = 0.8
"""Time to import numba and load the cached kernels of a replay."""
COMPILE_S = 15.0
"""Time to compile the kernels of a replay."""
BUSY_S = 3.0
"""Time for which a live process must exceed its spare share before it compiles. One burst counts for a second."""
COMPILING = "Compiling to machine code, because this much work is over sooner that way. Later runs reuse the result.\n"


@dataclass
class Process:
    """What this process knows about its work."""

    forced: Mode | None = None
    """Overrules QUORUM_KERNELS."""
    interpreted_s: float = 0.0
    expected_s: float = 0.0
    """What `interpreted_s` would come to by the end of the work that is known."""
    runs: int = 1
    """Number of times that the expected rows will be replayed, here or by other workers."""
    compiled_s: float = 0.0
    """Wall time that numba has spent compiling."""
    began: list[float] = field(default_factory=list)
    """When the compilations in progress began, the outermost first."""
    announces: bool = True
    """Whether the next compilation is announced on the terminal."""
    is_live: bool = False
    spare_share: float = 0.0
    """Share of a live process's time that may go to interpreting before it compiles."""
    paid_until_s: float = 0.0
    """The time by which that share has paid for all interpreting so far, by `perf_counter`."""
    busy_since_s: float = 0.0
    """When it had last paid for all of it."""
    compiler: threading.Lock = field(default_factory=threading.Lock)


process = Process()
_kernels: WeakSet[Kernel[..., Any]] = WeakSet()


def mode() -> Mode:
    """Return how kernels run. Raises QuorumError if QUORUM_KERNELS has an unknown value."""
    if os.environ.get("NUMBA_DISABLE_JIT", "0") not in ("", "0"):
        return "interpreted"
    name = process.forced or os.environ.get("QUORUM_KERNELS") or "auto"
    if name not in get_args(Mode):
        raise QuorumError(f"QUORUM_KERNELS is {name!r}; set it to auto, compiled or interpreted")
    return cast("Mode", name)


@contextmanager
def forced(chosen: Mode) -> Iterator[None]:
    """Run the kernels of this process in one mode within the block."""

    def switch(to: Mode | None) -> None:
        process.forced = to
        for each in _kernels:
            each.reset()

    before = process.forced
    switch(chosen)
    try:
        yield
    finally:
        switch(before)


def expect(rows: float) -> None:
    """Announce that this many rows of market data are about to be replayed."""
    process.expected_s = max(process.expected_s, process.interpreted_s + process.runs * rows * ROW_S)


@contextmanager
def repeated(runs: int) -> Iterator[None]:
    """Count the rows that are expected within the block once for each of `runs` replays."""
    before, process.runs = process.runs, runs
    try:
        yield
    finally:
        process.runs = before


def pays(interpreting_s: float, compiling_s: float, is_cached: Callable[[], bool]) -> bool:
    """Return whether to use machine code for work that takes `interpreting_s` without it."""
    may_load = interpreting_s >= LOAD_S or "numba" in sys.modules
    return (interpreting_s >= compiling_s or (may_load and is_cached())) and mode() != "interpreted"


def compile_in_background(spare_share: float = 0.0) -> None:
    """From now on, compile each kernel on another thread when it is called, and interpret it until then.

    With `spare_share`, that begins only once interpreting has taken more than this share for `BUSY_S` on end. A
    process that sees a few prices a second then never imports numba.
    """
    if mode() == "auto":
        if not spare_share:
            load_numba()
        process.is_live, process.announces, process.spare_share = True, False, spare_share


def _spend(interpreted_s: float) -> None:
    """Count time spent interpreting."""
    process.interpreted_s += interpreted_s
    if share := process.spare_share:
        now = perf_counter()
        if process.paid_until_s < now - interpreted_s:
            process.paid_until_s = process.busy_since_s = now
        process.paid_until_s = min(process.paid_until_s + interpreted_s / share, now + 1.0)
        if now - process.busy_since_s > BUSY_S:
            process.spare_share = 0.0


@cache
def load_numba() -> Any:  # noqa: ANN401 - numba has few type hints
    """Import numba, without the settings that it would read from `.numba_config.yaml` in the working directory.

    That file may be a stranger's. It can name a cache, whose pickles and machine code numba would run. NUMBA_ variables
    still apply.
    """
    with chdir(STANDARD_LIBRARY) if Path(".numba_config.yaml").exists() else nullcontext():
        import numba  # noqa: PLC0415 - takes longer than a short replay
        from numba.core import config, event  # noqa: PLC0415

    class Stopwatch(event.Listener):
        def on_start(self, _: object) -> None:
            if process.announces and os.isatty(2):
                process.announces = False
                sys.stderr.write(COMPILING)
            process.began.append(perf_counter())

        def on_end(self, _: object) -> None:
            began = process.began.pop()
            process.compiled_s += 0.0 if process.began else perf_counter() - began

    config._config_fname = ""  # noqa: SLF001 - numba has no switch for it
    config.reload_config()  # type: ignore[no-untyped-call]
    event.register("numba:compile", Stopwatch())  # type: ignore[no-untyped-call]
    return numba


if Path(".numba_config.yaml").exists():
    load_numba()  # later, the change of directory could disturb other threads


class Kernel(Generic[P, R]):
    """A numeric function that is interpreted or compiled, together with the kernels that it calls."""

    def __init__(self, function: Callable[P, R], *, is_eager: bool = False, **options: object) -> None:
        """Take numba's options. An eager kernel is too slow to interpret: its first call waits for the compiler."""
        update_wrapper(self, function)
        self._function, self._is_eager, self._options = cast("FunctionType", function), is_eager, options
        self.reset()
        _kernels.add(self)

    def reset(self) -> None:
        """Decide again at the next call."""
        self._run: Callable[..., R] = self._first_call
        self._thread: threading.Thread | None = None

    def __call__(self, *arguments: P.args, **named: P.kwargs) -> R:
        """Run the function."""
        return self._run(*arguments, **named)

    @property
    def is_compiled(self) -> bool:
        """Whether calls run machine code."""
        return hasattr(self._run, "py_func")

    @cached_property
    def name(self) -> str:
        """The name in numba's cache, which only checks the kernel's own file.

        It therefore has a digest of the code, the constants and records that it uses, and the kernels that it calls.
        That includes where the records of its parameters are defined: numba cannot read a cache that names a moved one.
        """
        code, scope = self._function.__code__, self._function.__globals__
        read = [scope.get(name) for name in (*code.co_names, *self._function.__annotations__.values())]
        values = [each.name if type(each) is Kernel else None if callable(each) else each for each in read]
        fields = [(each, names) for each in read if (names := getattr(each, "_fields", None))]
        text = repr((code.co_code, code.co_consts, code.co_names, values, fields, self._options))
        return f"{self._function.__name__}_{blake2b(text.encode(), digest_size=8).hexdigest()}"

    @cached_property
    def plain(self) -> Callable[..., R]:
        """The function in plain Python."""
        return self._calling(lambda each: each.plain)

    @cached_property
    def compiled(self) -> Any:  # noqa: ANN401 - numba's dispatcher
        """The function as numba runs it. It is compiled or loaded when it is first called."""
        function = self._calling(lambda each: each.compiled)
        function.__qualname__ = self.name
        return load_numba().njit(cache=True, error_model="numpy", fastmath=False, **self._options)(function)

    def for_types_of(self, arguments: tuple[object, ...]) -> Callable[P, R]:
        """Return the machine code for arguments of the same types as these. It does not check them."""
        types = tuple(map(load_numba().typeof, arguments))
        known = self.compiled.overloads.get(types)  # `compile` would wait while another thread compiles
        return cast("Callable[P, R]", known.entry_point if known else self.compiled.compile(types))

    def _calling(self, version: Callable[[Kernel[..., Any]], object]) -> FunctionType:
        """Return a copy of the function that calls one version of other kernels directly."""
        code, scope = self._function.__code__, self._function.__globals__
        called = {name: version(scope[name]) for name in code.co_names if type(scope.get(name)) is Kernel}
        return FunctionType(code, scope | called, None, self._function.__defaults__)

    def _first_call(self, *arguments: object, **named: object) -> R:
        chosen = mode()
        if chosen == "interpreted":
            self._run = self._interpret
        else:
            self._run = self.compiled if chosen == "compiled" or self._is_eager else self._choose
        return self._run(*arguments, **named)

    def _choose(self, *arguments: object, **named: object) -> R:
        work_s = max(process.interpreted_s, process.expected_s)
        if process.is_live:
            if self._thread is None and not process.spare_share:
                self._thread = threading.Thread(target=self._compile, args=arguments, name="compiler", daemon=False)
                self._thread.start()
        elif pays(work_s, COMPILE_S, lambda: self._is_cached):
            self._run = self.compiled
            return self._run(*arguments, **named)
        began = thread_time()
        result = self._interpret(*arguments, **named)
        _spend(thread_time() - began)
        return result

    def _interpret(self, *arguments: object, **named: object) -> R:
        with np.errstate(all="ignore"):  # machine code overflows and divides by zero without a warning
            return cast("R", _as_numba_returns(self.plain(*arguments, **named)))

    def _compile(self, *arguments: object) -> None:
        with process.compiler:
            if threading.main_thread().is_alive():  # an exit waits for one kernel at most
                self.for_types_of(arguments)
                self._run = self.compiled

    @cached_property
    def _is_cached(self) -> bool:
        """Whether one of the folders that numba tries has machine code that is newer than the source."""
        source = Path(self._function.__code__.co_filename)
        index = f"{source.stem}.{self.name}-*.py{sys.version_info.major}{sys.version_info.minor}.nbi"
        if chosen := os.environ.get("NUMBA_CACHE_DIR"):
            found = Path(chosen).glob(f"*/{index}")
        elif os.access(source.parent, os.W_OK):
            found = source.parent.glob(f"__pycache__/{index}")
        else:
            found = Path(os.environ.get("XDG_CACHE_HOME") or "~/.cache").expanduser().glob(f"numba/*/{index}")
        return any(each.stat().st_mtime >= source.stat().st_mtime for each in found)


def _as_numba_returns(value: Any) -> Any:  # noqa: ANN401 - whatever a kernel returns
    """Replace numpy's scalars by Python's, which JSON can encode and which never overflow."""
    if isinstance(value, tuple):
        return tuple.__new__(type(value), map(_as_numba_returns, value))
    return value.item() if isinstance(value, np.generic) else value
