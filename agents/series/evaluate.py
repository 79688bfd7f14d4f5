"""Evaluates a graph bar by bar, in plain Python. This defines what a strategy file means; compiled code must equal it.

Bars that close together form a step. Within a step, each node is computed for all its bars before the next node.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import pairwise, repeat
from math import copysign, inf, isfinite, isnan, nan
from operator import itemgetter
from typing import Any, NamedTuple

import numpy as np

from quorum.agents.common.frame import Floats
from quorum.agents.common.periods import FIRST_MONDAY_S, WEEK_S
from quorum.agents.series import bars as b
from quorum.agents.series.dates import TYPES
from quorum.agents.series.define import REMOVE, Bar, Constants, Want
from quorum.agents.series.graph import ALL, Graph, Input, Node, Wanted
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError
from quorum.schemas.fields import MAX_PRICE, MIN_PRICE

BAR, REASON, WANTED = range(3)
SHOWN = WANTED + len(Wanted._fields)
"""Columns of `Results.table`: the bar's index, the reason's index, the fields of Wanted, then `Graph.shown`."""
NO_TERMS = -1.0
"""In place of its index, the reason of an answer that is a bare number."""
USER_FILE = "<strategy>/"
"""How the file name of a user's function begins."""
MAX_MINUTES = 10_000_000
MAX_ORDERS = 50
"""Maximum length of a list of Wants."""
_BOUNDS = {
    "position": "from -1 to 1",
    "minutes": f"above 0 and at most {MAX_MINUTES:,}",
    "trigger": "a price above 0 at which to enter; to leave at a worse price, set a `stop`",
    "bars": "a whole number from 1 on, for an order with a `limit` or a `trigger`",
    "stop_pct": "above 0 and below 100, and not beside a `stop`",
    "target_pct": "above 0 and below 10,000 (100 if short), and not beside a `target`",
    "trail_pct": "above 0 and below 100",
}
Ladder = list[tuple[Wanted, str]]
"""The Wants of one answer, each with its reason."""
_NO_DATES = tuple(map(repeat, Bar._field_defaults.values()))
Step = Callable[[int, Bar], None]


class Results(NamedTuple):
    """One row for each bar on which a rule changed what it wants, returned a list, or has an order that may lapse.

    A table has a row for every bar.
    """

    table: Floats
    reasons: list[str]
    failed_at: int = -1
    """Index of the bar on which a function failed, or -1. The state is then unusable."""
    failure: str = ""
    ladders: Mapping[int, Ladder] = {}
    """The answers that were lists, by row."""


Evaluate = Callable[[Floats, Floats], Results]
"""Takes closed bars and a graph's state, which it updates."""


class Reuse(NamedTuple):
    """What a run shares with others, in a table with a column for each bar. See `strategies.shared_indicators`."""

    skipped: frozenset[int] = frozenset()
    """Nodes that are not computed."""
    rows: Mapping[int, slice] = {}
    """Where the table has a node's fields. They are read if the node is skipped, and else written."""


NO_REUSE, NOTHING_SHARED = Reuse(), np.empty((0, 0))


class AnswerError(ValueError):
    """A function returned something that it may not."""


class Interpreter:
    """Evaluates one graph. See Evaluate."""

    def __init__(self, graph: Graph, reuse: Reuse = NO_REUSE) -> None:
        """Prepare each node for each instrument."""
        self._graph, count = graph, graph.instruments
        self._values: list[Any] = [None] * (len(graph.nodes) * count)
        """The value of node n for instrument k is at n * count + k. The nodes' settings follow."""
        self._bars, self._reuse, self._shared = np.empty((0, b.WIDTH)), reuse, NOTHING_SHARED
        self._rows: list[tuple[float, ...]] = []
        self._reasons: list[str] = []
        self._ladders: dict[int, Ladder] = {}
        self._steps: list[list[tuple[int, Step]]] = [[] for _ in range(len(graph.timeframes) * count)]
        """Nodes and their steps, by timeframe * count + instrument."""
        self._is_ready: list[bool] = []
        """Whether a node's inputs have values, in the order of the values. Only a former member loses one."""
        for n, node in enumerate(graph.nodes):
            is_idle = node.kind in ("memory", "portfolio") or (n in reuse.skipped and n not in reuse.rows)
            for k in range(0 if is_idle else count):
                step = n * count + k, self._sharing(n, k) if n in reuse.rows else self._step(node, n * count + k, k)
                for timeframe in node.timeframes:
                    self._steps[timeframe * count + k].append(step)

    def __call__(self, bars: Floats, state: Floats, shared: Floats = NOTHING_SHARED) -> Results:
        """Evaluate the bars in order, up to the first on which a function fails."""
        self._load(state)
        self._bars, self._rows, self._reasons, self._ladders, self._shared = bars, [], [""], {}, shared
        is_ready, i, failed_at, failure = self._is_ready, 0, -1, ""
        try:
            for i, bar, steps in self._schedule(bars):
                for slot, step in steps:
                    if is_ready[slot] or self._becomes_ready(slot):
                        step(i, bar)
        except Exception as error:  # noqa: BLE001 - whatever a user's function raises
            failed_at, failure = i, described(error)
        self._store(state)
        table = np.array(self._rows, np.float64).reshape(-1, SHOWN + len(self._graph.shown))
        return Results(table, self._reasons, failed_at, failure, self._ladders)

    def _schedule(self, bars: Floats) -> Iterator[tuple[int, Bar, list[tuple[int, Step]]]]:
        """Yield each bar with its steps. Bars that close together take turns, in the order of the nodes."""
        fields = [each.tolist() for each in bar_fields(self._graph, bars, with_dates=self._graph.reads_dates)]
        unread = () if self._graph.reads_dates else _NO_DATES
        made = list(map(partial(tuple.__new__, Bar), zip(*fields, *unread, strict=False)))
        places = (bars[:, b.TIMEFRAME] * self._graph.instruments + bars[:, b.INSTRUMENT]).astype(np.int64).tolist()
        ends = np.flatnonzero(bars[1:, b.STEP] != bars[:-1, b.STEP]) + 1
        turns: dict[tuple[int, ...], list[tuple[list[tuple[int, Step]], int]]] = {}
        for lo, hi in pairwise([0, *ends.tolist(), len(bars)]):
            if hi - lo == 1:
                yield lo, made[lo], self._steps[places[lo]]
                continue
            together = tuple(places[lo:hi])
            if together not in turns:
                turns[together] = sorted(([step], j) for j, place in enumerate(together) for step in self._steps[place])
            for steps, j in turns[together]:
                yield lo + j, made[lo + j], steps

    def _becomes_ready(self, slot: int) -> bool:
        n, k = divmod(slot, self._graph.instruments)
        node = self._graph.nodes[n]
        for each in self._graph.awaited(node) if node.kind != "table" and n not in self._reuse.skipped else ():
            value = self._values[self._slot(each, k)]
            if isnan(value if type(value) is float else value[0]):
                return False
        self._is_ready[slot] = True
        return True

    def _load(self, state: Floats) -> None:
        graph = self._graph
        self._is_ready = [False] * len(self._values)
        for k, row in enumerate(state.tolist()):
            for n, (node, (lo, hi)) in enumerate(zip(graph.nodes, pairwise(graph.offsets), strict=True)):
                value = row[lo] if node.is_number else tuple.__new__(type(node.initial), row[lo:hi])
                self._values[n * graph.instruments + k] = value

    def _store(self, state: Floats) -> None:
        count = self._graph.instruments
        for k in range(count):
            values = self._values[k : len(self._graph.nodes) * count : count]
            state[k] = [number for value in values for number in ((value,) if type(value) is float else value)]

    def _slot(self, each: Input, k: int) -> int:
        return each.node * self._graph.instruments + (each.instrument if each.instrument >= 0 else k)

    def _reader(self, slot: int, arguments: tuple[Any, ...], k: int) -> Callable[[list[Any]], Any]:
        """Return a function that picks a node's own value, then its arguments, from the values."""
        places: list[int | slice] = []
        for each in arguments:
            if not isinstance(each, Input):
                places.append(len(self._values))
                self._values.append(each.values if isinstance(each, Constants) else each)
            elif each.instrument == ALL:
                places.append(slice(self._slot(each, 0), self._slot(each, self._graph.instruments)))
            else:
                places.append(self._slot(each, k))
        return itemgetter(slot, *places) if places else itemgetter(slice(slot, slot + 1))

    def _of_members(self, node: Node, read: Callable[[list[Any]], Any]) -> Callable[[list[Any]], Any]:
        """Return a node's reader with only the members in each `across`. See `Node.compared`."""
        compared = node.compared
        places = [place for place, each in enumerate(node.arguments, 1) if each in compared]

        def read_members(values: list[Any]) -> list[Any]:
            found, members = list(read(values)), list(self._graph.order)
            for place in places:
                members = [k for k in members if not isnan(found[place][k])]
            for place in places:
                found[place] = [found[place][k] for k in members]
            return found

        return read_members if places else read

    def _sharing(self, n: int, k: int) -> Step:
        """Return the step of a node that is in the shared table. Bars on which it still waits are not written."""
        node, slot, rows, values = self._graph.nodes[n], self._slot(Input(n), k), self._reuse.rows[n], self._values
        compute, make = self._step(node, slot, k), itemgetter(0) if node.is_number else node.initial._make

        def read(i: int, _: Bar) -> None:
            values[slot] = make(self._shared[rows, i].tolist())

        def write(i: int, bar: Bar) -> None:
            compute(i, bar)
            self._shared[rows, i] = values[slot]

        return read if n in self._reuse.skipped else write

    def _step(self, node: Node, slot: int, k: int) -> Step:
        values, function, read = self._values, node.function, self._reader(slot, node.arguments, k)
        read = self._of_members(node, read)

        def column(i: int, _: Bar) -> None:
            values[slot] = self._bars.item(i, node.arguments[0])

        def field(_: int, __: Bar) -> None:
            last, record, place = read(values)
            value = record[place]
            values[slot] = value if isfinite(value) else _checked(node, last, value)

        def member(i: int, _: Bar) -> None:
            last, value = read(values)
            values[slot] = nan if self._bars.item(i, b.ABSENT) else value
            if isnan(values[slot]) and not isnan(last):
                for later in range(slot, len(self._is_ready), self._graph.instruments):
                    self._is_ready[later] = False

        def window(_: int, __: Bar) -> None:
            last, value, _ = read(values)
            values[slot] = (*last[1:], value)

        def indicator(_: int, bar: Bar) -> None:
            value = function(bar, *read(values))
            values[slot] = value if type(value) is plain and isfinite(value) else _checked(node, values[slot], value)

        plain = float if node.is_number else None
        steps: dict[str, Step] = {each.__name__: each for each in (column, field, member, window, indicator)}
        return steps.get(node.kind) or self._root_step(node, slot, k, read)

    def _root_step(self, node: Node, slot: int, k: int, read: Callable[[list[Any]], Any]) -> Step:
        values, function, memory = self._values, node.function, self._graph.memory
        show = self._reader(slot, tuple(each for _, each in self._graph.shown), k)

        def table(i: int, _: Bar) -> None:
            self._rows.append((i, 0, *Wanted(), *show(values)[1:]))

        def rule(i: int, bar: Bar) -> None:
            if self._bars.item(i, b.ABSENT):
                return
            last, *arguments = read(values)
            position = 0.0 if isnan(last[0]) else last[0]
            answer = function(bar, position, *arguments)
            if type(answer) is tuple and len(answer) == len(("position", "state")) and memory is not None:
                place = self._slot(Input(memory), k)
                answer, values[place] = answer[0], _record(node.name, values[place], answer[1])
            if type(answer) is float and answer == last[0] and not (last.locked or last.bars):
                return
            ladder = _ladder(answer) if type(answer) in (list, tuple) else None
            has_terms = type(answer) is Want or ladder is not None
            given = _wanted(position if answer is None else answer) if ladder is None else _summary(ladder, position)
            wanted = next_wanted(last, given, has_terms)
            if ladder is not None and not wanted.locked:
                self._ladders[len(self._rows)] = ladder
            elif wanted == last and not wanted.bars:
                return
            values[slot] = wanted
            self._reasons.append(answer.reason if type(answer) is Want else "")
            self._rows.append((i, len(self._reasons) - 1 if has_terms else NO_TERMS, *wanted, *show(values)[1:]))

        return rule if node.kind == "rule" else table


def bar_fields(graph: Graph, bars: Floats, *, with_dates: bool) -> list[Any]:
    """Return the fields of Bar as arrays, up to `instrument` unless `with_dates`."""
    time = bars[:, b.TIME]
    more = hour_of(time), weekday_of(time).astype(np.int64), bars[:, b.INSTRUMENT].astype(np.int64)
    dates = zip(graph.dates(bars).T, TYPES, strict=True) if with_dates else ()
    return [*bars[:, : b.TIME + 1].T, *more, *(column.astype(kind) for column, kind in dates)]


def hour_of(time: Any) -> Any:
    """Return the time of day, in hours, for one time in s or an array of them."""
    return time % 86_400.0 / 3_600.0


def weekday_of(time: Any) -> Any:
    """Return the day of the week, as a float, for one time in s or an array of them."""
    return (time - FIRST_MONDAY_S) % WEEK_S // 86_400.0


def next_wanted(last: Wanted, answer: Wanted, has_terms: bool) -> Wanted:  # noqa: FBT001 - compiled code calls it too
    """Return what a graph remembers after an answer. Its position is the rule's next `last`.

    Returning `last` only counts down `bars`. While a limit exit rests, `last` stays, and the limit is negative.
    """
    if answer.position * last.locked > 0.0:
        return last
    position, limit, bars, terms = answer.position, answer.limit, answer.bars, answer
    if not has_terms and position == last.position:
        limit, bars, terms = last.limit, max(last.bars - 1.0, 0.0), last
    elif position == 0.0:
        position, limit = last.position if limit and not isnan(last.position) else 0.0, 0.0 - limit
    _, stop, target, _, minutes, trigger, _, stop_pct, target_pct, trail_pct, _ = terms
    return Wanted(position, stop, target, limit, minutes, trigger, bars, stop_pct, target_pct, trail_pct, 0.0)


def invalid_term(answer: Wanted) -> int:
    """Return the index of the first field of an answer that is out of bounds, or -1."""
    position, stop, target, limit, minutes, trigger, bars, stop_pct, target_pct, trail_pct, _ = answer
    are_valid = (
        -1.0 <= position <= 1.0,
        MIN_PRICE <= stop <= MAX_PRICE or stop == REMOVE,
        MIN_PRICE <= target <= MAX_PRICE or target == REMOVE,
        MIN_PRICE <= limit <= MAX_PRICE,
        0.0 < minutes <= MAX_MINUTES,
        MIN_PRICE <= trigger <= MAX_PRICE and position != 0.0,
        1.0 <= bars <= MAX_MINUTES and bars % 1.0 == 0.0 and limit + trigger > 0.0,
        MIN_PRICE <= stop_pct / 100.0 < 1.0 and stop == 0.0,
        MIN_PRICE <= target_pct / 100.0 < (1.0 if position < 0.0 else 100.0) and target == 0.0,
        MIN_PRICE <= trail_pct / 100.0 < 1.0 or trail_pct == REMOVE,
    )
    for place, is_valid in enumerate(are_valid):
        if not is_valid and answer[place] != 0.0:
            return place
    return -1


def term(value: float | None) -> float:
    """Return a term of a Want as Wanted stores it. A term of 0 becomes invalid: it must not pass for "not set"."""
    if value is None:
        return 0.0
    return float(value) if value != 0 else -inf


def may_follow(last: float, value: float) -> bool:
    """Return whether a series may take this value. NaN means "not yet", so it cannot follow a number."""
    return isfinite(value) or (isnan(value) and isnan(last))


def _wanted(answer: object) -> Wanted:
    want: Any = answer if type(answer) is Want else (answer, "")
    if not isinstance(want[0], int | float) or not isinstance(want[-1], str):
        raise AnswerError(
            f"the rule returned a {type(answer).__name__} that is not a position; return LONG, SHORT, FLAT, a number"
            " between them, Want(position, reason=text), or a list of these"
        )
    wanted = Wanted(float(want[0]), *map(term, want[1:-1]))
    if (place := invalid_term(wanted)) >= 0:
        bounds = _BOUNDS.get(Want._fields[place], "a price above 0")
        raise AnswerError(f"the rule returned {want[place]} as its {Want._fields[place]}, which must be {bounds}")
    return wanted


def _ladder(answers: Sequence[object]) -> Ladder:
    """Return a list of Wants in floats. Raises AnswerError if they contradict each other."""
    if len(answers) > MAX_ORDERS:
        raise AnswerError(f"the rule returned {len(answers):,} orders; return the nearest {MAX_ORDERS} at most")
    wants = [*map(_wanted, answers)]
    now, positions = [each for each in wants if not (each.limit or each.trigger)], [each.position for each in wants]
    problems = {
        "two positions to hold now; give all but one a `limit` or a `trigger`": len(now) > 1,
        "FLAT beside other orders; give it a `limit`, or return it alone": now and not now[0].position and wants[1:],
        "orders on both sides, which only stop entries can be; give each a `trigger`": (
            wants and min(positions) < 0.0 < max(positions) and not all(each.trigger for each in wants)
        ),
        "one position twice; each names all that is held at its price, as in 0.25, 0.5, 0.75": (
            len({*positions}) < len(positions)
        ),
    }
    for problem in filter(problems.get, problems):
        raise AnswerError(f"the rule returned {problem}")
    return [(want, each.reason if type(each) is Want else "") for want, each in zip(wants, answers, strict=True)]


def _summary(ladder: Ladder, last: float) -> Wanted:
    """Return what stands for a list in a graph's state. Its trigger keeps it from being equal to any single Want."""
    positions = [want.position for want, _ in ladder if want.position]
    position = positions[0] if positions and all(each * last <= 0.0 for each in positions) else last
    return Wanted(position, trigger=-1.0, bars=max((want.bars for want, _ in ladder), default=0.0))


def _checked(node: Node, last: Any, value: Any) -> Any:
    """Return an indicator's new value in floats. Raises AnswerError if it may not follow the last one."""
    if type(last) is not float:
        value = _record(node.name, last, value)
        before, first = last[0], value[0]
    elif isinstance(value, int | float):
        before, first = last, (value := copysign(value, value))  # a new float, as in `_record`
    else:
        raise AnswerError(
            f"{node.name} returned a {type(value).__name__}; return a number, or give `last` a named tuple as default"
        )
    if not may_follow(before, first):
        raise AnswerError(f"{node.name} became {first}; once a series has a value, it must stay a finite number")
    return value


def _record(name: str, last: Any, value: Any) -> Any:
    """Return a record of new floats, as a snapshot gives them: `x in (math.nan,)` can tell one NaN from another."""
    kind = type(last)
    if type(value) is not kind:
        raise AnswerError(f"{name} returned a {type(value).__name__} in place of its {kind.__name__}")
    try:
        return tuple.__new__(kind, map(copysign, value, value))
    except (TypeError, ValueError):
        raise AnswerError(f"{kind.__name__} may hold only numbers; use `window` for past values") from None


def described(error: BaseException) -> str:
    """Return an error in one sentence, with the last line of the user's file that it passed through."""
    line, trace = 0, error.__traceback__
    while trace is not None:
        line = trace.tb_lineno if trace.tb_frame.f_code.co_filename.startswith(USER_FILE) else line
        trace = trace.tb_next
    try:
        text = str(error)
    except (ValueError, RecursionError, MemoryError):  # it holds a number or a tuple that is too large to show
        text = ""
    if isinstance(error, MemoryError):
        text = "it needs too much memory; keep its lists and texts short"
    if not text or not isinstance(error, TypeError | ValueError):
        text = f"{type(error).__name__}: {text}".removesuffix(": ")
    return f"line {line}: {text}" if line else text


def _refuse(code: Code) -> Mapping[str, object]:
    raise BookError(f"{code} was not named as code that may run here")


class Runtime(NamedTuple):
    """How a host runs users' files. The agents run none by themselves, so by default no code from a log can run."""

    load: Callable[[Code], Mapping[str, object]] = _refuse
    """Returns what a file defines. Raises BookError if it may not or cannot run."""
    evaluator: Callable[[Graph], Evaluate] = Interpreter


NO_CODE = Runtime()
