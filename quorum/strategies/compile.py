"""Compiles a graph into one loop that equals `agents.series.evaluate`, bit for bit. Nothing is decided here.

The loop takes a rule's settings as data, so a sweep compiles once. Machine code is cached on disk. Whenever the loop
meets anything unusual, the interpreter repeats the work and has the last word.
"""

from __future__ import annotations

import warnings
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import cache, cached_property
from hashlib import blake2b
from math import isnan
from pathlib import Path
from typing import Any

import numpy as np

from quorum import agents
from quorum.agents.common.frame import Floats
from quorum.agents.series import bars as b
from quorum.agents.series.define import Bar, Constants
from quorum.agents.series.evaluate import (
    BAR,
    NO_REUSE,
    NO_TERMS,
    NOTHING_SHARED,
    REASON,
    SHOWN,
    WANTED,
    Interpreter,
    Results,
    Reuse,
    hour_of,
    invalid_term,
    may_follow,
    next_wanted,
    weekday_of,
)
from quorum.agents.series.graph import ALL, OWN, Graph, Input, Node, Wanted
from quorum.connectors.files.user_folders import cache_folder
from quorum.runtime import jit

BAR_S = 20e-6
"""Time to interpret a typical graph for one bar."""
COMPILE_S = 3.0
"""Time to compile it."""
SIGNATURE = "int64(float64[:, ::1], float64[:, ::1], float64[::1], int64[:, ::1], float64[:, ::1], float64[:, ::1])"
LOOP = """\
def loop(bars, state, numbers, plan, table, shared):
    n = hi = 0 * len(bars)  # numba would compile each step once more for a literal 0
    while hi < len(bars):
        lo = hi
        while hi < len(bars) and bars[hi, {step}] == bars[lo, {step}]:
            hi += 1
        for p in range(len(plan)):
            for i in range(lo, hi):
                if bars[i, {timeframe}] != plan[p, 1]:
                    continue
                step, k, rows = plan[p, 0], int(bars[i, {instrument}]), 0
                if step == {read}: state[k, plan[p, 2]] = shared[plan[p, 3], i]
                if step == {write}: shared[plan[p, 3], i] = state[k, plan[p, 2]]
{calls}
                if rows < 0:
                    return -1
                n += rows
    return n
"""
CALL = "                if step == {0}: rows = step{0}(bars, state, numbers, plan, table, p, i, k, n)"
STEP = "def step{0}(bars, state, numbers, plan, table, p, i, k, n):\n    {1}\n"
READ, WRITE = -1, -2
"""Steps that copy a field of a node from and to the shared table. Sharing changes only the plan, never the code."""
UNCOUNTED: dict[str, Any] = {"_nrt": False}
"""The loop and its steps allocate nothing, so they need not count references to arrays."""

_bars = Counter[str]()
"""Number of bars that this process has evaluated, by digest."""
_loops: dict[str, tuple[Callable[..., int], list[str]] | str] = {}
"""Each compiled loop with its reasons, or why there is none, by digest."""


class Compiled:
    """Evaluates a graph, with compiled code once that is worth it. See Evaluate."""

    def __init__(self, graph: Graph, reuse: Reuse = NO_REUSE) -> None:
        """Write the loop. Nothing is compiled yet."""
        self._graph, self._reuse, writer = graph, reuse, _Writer(graph, reuse)
        self._text, self._numbers = writer.text, np.array(writer.numbers, np.float64)
        self._plan, self._steps = writer.plan, writer.steps
        functions = [(node.function and node.function.__module__, node.name) for node in graph.nodes]
        self._digest = blake2b(repr((self._text, functions, _software())).encode(), digest_size=12).hexdigest()
        self._path = cache_folder() / "strategies" / f"loop_{self._digest}.py"

    def __call__(self, bars: Floats, state: Floats, shared: Floats = NOTHING_SHARED) -> Results:
        """Evaluate the bars."""
        _bars[self._digest] += len(bars)
        if self._digest not in _loops and jit.pays(_bars[self._digest] * BAR_S, COMPILE_S, lambda: self._is_cached):
            self.compile()
        found = _loops.get(self._digest, "")
        if not isinstance(found, str):
            loop, reasons = found
            after, table = state.copy(), np.empty((len(bars), SHOWN + len(self._graph.shown)))
            dated = np.hstack([bars, self._graph.dates(bars)]) if self._graph.reads_dates else bars
            try:
                rows = loop(dated, after, self._numbers, self._plan, table, shared)
            except Exception:  # noqa: BLE001 - the interpreter raises it again, and knows the bar and the line
                rows = -1
            if rows >= 0:
                state[:] = after
                return Results(table[:rows], reasons)
        return self._interpreter(bars, state, shared)

    def compile(self) -> str:
        """Compile now, and return why that is not possible, or an empty string."""
        if jit.mode() == "interpreted":
            return "compiling is switched off"
        if self._digest not in _loops:
            from quorum.strategies.numba_translation import NotCompiledError, numba  # noqa: PLC0415 - imports numba

            try:
                with warnings.catch_warnings(action="ignore"):
                    _loops[self._digest] = self._loop()
            except NotCompiledError as error:
                _loops[self._digest] = str(error)
            except (numba.NumbaError, TypeError, ValueError, NotImplementedError, OverflowError, RecursionError):
                _loops[self._digest] = "numba cannot give each variable one numeric type, or lacks an operation"
        found = _loops[self._digest]
        return found if isinstance(found, str) else ""

    @cached_property
    def _interpreter(self) -> Interpreter:
        return Interpreter(self._graph, self._reuse)

    @cached_property
    def _is_cached(self) -> bool:
        return any(self._path.parent.glob(f"*/{self._path.stem}.*.nbi"))

    def _loop(self) -> tuple[Callable[..., int], list[str]]:
        from quorum.strategies.numba_translation import INNER, Translator, checked, numba  # noqa: PLC0415 - imports numba

        translator = Translator(self._digest)
        scope: dict[str, Any] = {"__name__": __name__, "isnan": isnan, "Bar": Bar, "checked": checked}
        helpers = _bar_at, _dates_at, invalid_term, may_follow, next_wanted
        scope |= {each.__name__: translator.twin(each) for each in helpers}
        for n, node in enumerate(self._graph.nodes):
            scope[f"Record{n}"] = type(node.initial)
            scope[f"function{n}"] = node.function and translator.twin(node.function, is_rule=node.kind == "rule")
        exec(compile(self._text, self._path, "exec"), scope)  # noqa: S102 - written by `_Writer`
        for name in (f"step{j}" for j in self._steps):
            scope[name].__qualname__ = f"{name}_{self._digest}"
            scope[name] = numba.njit(**UNCOUNTED, **INNER)(scope[name])
        scope["loop"].__qualname__ = self._path.stem
        return numba.njit(SIGNATURE, cache=self._save(), **UNCOUNTED)(scope["loop"]), translator.reasons

    def _save(self) -> bool:
        """Save the loop's text, beside which numba caches its machine code. Return whether that was possible."""
        try:
            self._path.parent.mkdir(parents=True, exist_ok=True)
            if not self._path.exists():
                self._path.write_text(self._text, encoding="utf-8")
        except OSError:
            return False
        return True


@cache
def _software() -> str:
    """Return a digest of all code of Quorum that a loop may contain."""
    root = Path(agents.__file__).parent
    folders = root / "common", root / "series", root / "indicators", Path(__file__).parent
    return blake2b(b"".join(path.read_bytes() for each in folders for path in sorted(each.glob("*.py")))).hexdigest()


def _bar_at(bars: Floats, i: int, k: int) -> tuple[Any, ...]:
    time = bars[i, b.TIME]
    first, high, low, last = bars[i, b.OPEN], bars[i, b.HIGH], bars[i, b.LOW], bars[i, b.CLOSE]
    return first, high, low, last, bars[i, b.VOLUME], time, hour_of(time), int(weekday_of(time)), k


def _dates_at(bars: Floats, i: int) -> tuple[Any, ...]:
    month, day, to_next = int(bars[i, -7]), int(bars[i, -6]), int(bars[i, -1])
    return month, day, bars[i, -5], bars[i, -4], bars[i, -3] > 0.0, bars[i, -2] > 0.0, to_next


class _Writer:
    """Writes a graph's loop, which returns the number of rows in its table, or -1 if an answer is invalid.

    Numba needs minutes for one long function, so each node is a small one, a step, and nodes of the same form share it.
    A node's row of the plan has its step, its timeframe, and the places in `state[k]` and `numbers` that the step uses.
    The text contains nothing from a user's file: functions, records and fields go by their numbers.
    """

    def __init__(self, graph: Graph, reuse: Reuse) -> None:
        self._graph, self._reuse = graph, reuse
        self._rows: list[list[int]] = []
        self._steps: dict[str, int] = {}
        self.numbers: list[float] = []
        for n, node in enumerate(graph.nodes):
            if node.kind not in ("memory", "portfolio"):
                self._add(n, node)
        width, self.steps = max(map(len, self._rows)), range(len(self._steps))
        self.plan = np.array([row + [0] * (width - len(row)) for row in self._rows], np.int64)
        calls = "\n".join(map(CALL.format, self.steps))
        loop = LOOP.format(
            step=b.STEP, timeframe=b.TIMEFRAME, instrument=b.INSTRUMENT, calls=calls, read=READ, write=WRITE
        )
        self.text = "".join([loop, *map(STEP.format, self.steps, self._steps)])

    def _add(self, n: int, node: Node) -> None:
        self._places: dict[tuple[str, int], int] = {}
        self._gathered: dict[Input, str] = {}
        awaited = self._graph.awaited(node) if node.kind != "table" else []
        body = [*(f"if isnan({self._cell(each)}): return 0" for each in awaited), *self._gather(node)]
        body += self._body(Input(n), node)
        head = [f"at{j} = plan[p, {j + 2}]" for j in range(len(self._places))]
        text = "\n    ".join([*head, *body, f"return {int(node.kind in ('rule', 'table'))}"])
        step = self._steps.setdefault(text, len(self._steps))
        if not (is_skipped := n in self._reuse.skipped):
            self._rows += [[step, timeframe, *self._places.values()] for timeframe in node.timeframes]
        if rows := self._reuse.rows.get(n):
            cells = enumerate(range(rows.start, rows.stop), self._graph.offsets[n])
            self._rows += [[READ if is_skipped else WRITE, node.timeframe, *each] for each in cells]

    def _gather(self, node: Node) -> Iterator[str]:
        """Copy the members' values of `Node.compared` to spare places in `numbers`."""
        if not node.compared:
            return
        order, count = self._append(self._graph.order), self._graph.instruments
        self._gathered = {each: self._append([0.0] * count) for each in node.compared}
        cells = {at: f"state[int(j), {self._start(each.node)}]" for each, at in self._gathered.items()}
        yield "members = 0"
        yield f"for j in numbers[{order} : {order} + len(state)]:"
        yield from (f"    if isnan({cell}): continue" for cell in cells.values())
        yield from (f"    numbers[{at} + members] = {cell}" for at, cell in cells.items())
        yield "    members += 1"

    def _append(self, values: Sequence[float]) -> str:
        """Add values to `numbers`, and return the variable that has the place of the first."""
        start = len(self.numbers)
        self.numbers += values
        return self._place("number", start, start)

    def _place(self, kind: str, n: int, place: int) -> str:
        """Put a place into the plan, and return its variable. That depends on `kind` and `n`, so not on a setting."""
        self._places[kind, n] = place
        return f"at{list(self._places).index((kind, n))}"

    def _start(self, n: int) -> str:
        return self._place("start", n, self._graph.offsets[n])

    def _end(self, n: int) -> str:
        return self._place("end", n, self._graph.offsets[n + 1])

    def _cell(self, each: Input, field: int = 0) -> str:
        return f"state[{_instrument(each)}, {self._start(each.node)}{f' + {field}' if field else ''}]"

    def _first_like(self, node: Node) -> int:
        """Return the first node with the same function and type, which gives them their names."""
        return [(each.function, type(each.initial)) for each in self._graph.nodes].index(
            (node.function, type(node.initial))
        )

    def _body(self, own: Input, node: Node) -> Iterator[str]:
        n = own.node
        match node.kind:
            case "column":
                yield f"{self._cell(own)} = bars[i, {self._place('column', n, node.arguments[0])}]"
            case "member":
                yield f"{self._cell(own)} = float('nan') if bars[i, {b.ABSENT}] else {self._cell(node.arguments[0])}"
            case "window":
                yield f"window = {self._read(own)}"  # indices that cannot be negative let LLVM move it as a block
                yield "for j in range(len(window) - 1): window[j] = window[j + 1]"
                yield f"window[-1] = {self._cell(node.arguments[0])}"
            case "field" | "indicator":
                value = self._cell(*node.arguments) if node.kind == "field" else self._call(node, self._read(own))
                yield f"value = {value}{' * 1.0' if node.is_number else ''}"
                yield f"if not may_follow({self._cell(own)}, value{'' if node.is_number else '[0]'}): return -1"
                yield from self._store(own, "value")
            case "rule":
                yield f"if bars[i, {b.ABSENT}]: return 0"
                yield from self._rule(own, node)
            case "table":
                yield from self._row("0.0", ["float('nan')", *["0.0"] * (len(Wanted._fields) - 1)])

    def _rule(self, own: Input, node: Node) -> Iterator[str]:
        fields = range(len(Wanted._fields))
        yield f"last = {self._read(own)}"
        yield f"answer, memory = {self._call(node, '0.0 if isnan(last[0]) else last[0]')}"
        if self._graph.memory is not None:
            yield from self._store(Input(self._graph.memory), "memory")
        yield "if invalid_term(answer) >= 0: return -1"
        terms = ", ".join(f"answer[{j}]" for j in fields[:-1])
        yield f"wanted = next_wanted(last, Record{own.node}({terms}, 0.0), answer.locked != {NO_TERMS})"
        yield f"if not wanted.bars and {' and '.join(f'wanted[{j}] == last[{j}]' for j in fields)}: return 0"
        yield from self._store(own, "wanted")
        yield from self._row("answer.locked", [f"wanted[{j}]" for j in fields])

    def _row(self, reason: str, wanted: list[str]) -> Iterator[str]:
        yield f"table[n, {BAR}], table[n, {REASON}] = i, {reason}"
        for column, value in enumerate([*wanted, *(self._cell(each) for _, each in self._graph.shown)], WANTED):
            yield f"table[n, {column}] = {value}"

    def _call(self, node: Node, last: str) -> str:
        arguments = ", ".join([last, *map(self._read, node.arguments)])
        dates = "_dates_at(bars, i)" if self._graph.reads_dates else tuple(Bar._field_defaults.values())
        return f"function{self._first_like(node)}(Bar(*(_bar_at(bars, i, k) + {dates})), {arguments})"

    def _read(self, each: Input | Constants | float) -> str:
        if isinstance(each, Constants):
            start = len(self.numbers)
            return f"numbers[{self._append(each.values)} : {self._place('stop', start, len(self.numbers))}]"
        if not isinstance(each, Input):
            return f"{'int' if isinstance(each, int) else ''}(numbers[{self._append([each])}])"
        node, n = self._graph.nodes[each.node], each.node
        if each.instrument == ALL:
            at = self._gathered.get(each)
            return f"numbers[{at} : {at} + members]" if at else f"state[:, {self._start(n)}]"
        if node.kind == "window":
            return f"state[{_instrument(each)}, {self._start(n)} : {self._end(n)}]"
        if node.is_number:
            return self._cell(each)
        return f"Record{self._first_like(node)}({', '.join(self._cell(each, j) for j in range(len(node.initial)))})"

    def _store(self, own: Input, value: str) -> Iterator[str]:
        node = self._graph.nodes[own.node]
        if node.is_number:
            yield f"{self._cell(own)} = {value}"
        else:
            yield f"record = checked({value}, Record{self._first_like(node)})"
            yield from (f"{self._cell(own, j)} = record[{j}]" for j in range(len(node.initial)))


def _instrument(each: Input) -> str:
    return "k" if each.instrument in (OWN, ALL) else str(each.instrument)
