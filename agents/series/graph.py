"""Turns a rule, or some named series, into a graph: nodes in the order of evaluation, each computed once.

All that a graph remembers is a fixed number of floats per instrument, so its state is bounded and can be saved.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from hashlib import blake2b
from itertools import accumulate
from math import isfinite, nan
from typing import Any, Literal, NamedTuple

import numpy as np

from quorum.agents.common.calendar import Calendar
from quorum.agents.common.frame import EVERY_INSTRUMENT, Floats, Frame, Ints, Published
from quorum.agents.common.members import is_outside
from quorum.agents.common.periods import MONTH_S, Periods, periods_of
from quorum.agents.common.snapshot import NEVER
from quorum.agents.series import bars, listings, steps
from quorum.agents.series.dates import Dates, may_read_dates
from quorum.agents.series.define import Constants, Definition, Series, across, close, valued
from quorum.agents.series.dividends import Reinvested, reinvested
from quorum.agents.series.published import NOTHING_PUBLISHED, first_unread, publish, values_at
from quorum.agents.series.quoted import QUOTED, quoted
from quorum.agents.series.score import score_and_shares
from quorum.schemas.base import MARKET, NS_PER_S, base_of
from quorum.schemas.events.market import FundingSettled, SeriesPublished
from quorum.schemas.fields import MIN_PRICE
from quorum.schemas.zones import DAY_S

OWN, ALL = -1, -2
"""Instruments that an input may refer to, besides a fixed one."""
MAX_NODES = 500
MAX_STATE, MAX_OF_ONE = 8_000_000, 40_000
"""Most floats that a graph remembers (64 MB, of which a replay keeps three copies), and most for one instrument."""
_NO_WAITS = np.empty((0, 2), np.int64)
COLUMNS = {
    "open": bars.OPEN,
    "high": bars.HIGH,
    "low": bars.LOW,
    "close": bars.CLOSE,
    "volume": bars.VOLUME,
    "minute": bars.MINUTE,
    "sentiment": bars.SENTIMENT,
    "texts": bars.TEXTS,
}


class Wanted(NamedTuple):
    """A `Want` in floats. A term that is not set is 0."""

    position: float = nan
    """NaN until the rule has answered."""
    stop: float = 0.0
    target: float = 0.0
    limit: float = 0.0
    minutes: float = 0.0
    trigger: float = 0.0
    bars: float = 0.0
    stop_pct: float = 0.0
    target_pct: float = 0.0
    trail_pct: float = 0.0
    locked: float = 0.0
    """Side whose trade has ended. It counts as flat until the rule answers something else."""

    def restated(self, shares: float = 1.0, spread: float = 0.0) -> Wanted:
        """Return the same with the prices that apply once a share has become so many, or in a dearer contract.

        They keep 14 digits. The error in a float's last digit would otherwise be rounded to a whole tick.
        """
        prices = {name: getattr(self, name) for name in ("stop", "target", "limit", "trigger")}
        moved = {name: max(price / shares + spread, MIN_PRICE) for name, price in prices.items() if price > 0.0}
        return self._replace(**{name: float(f"{price:.14g}") for name, price in moved.items()})

    def over(self, earlier: Wanted) -> Wanted:
        """Return the same with the earlier stop, target and trailing distance, where it leaves them out."""
        stop = self if self.stop or self.stop_pct else earlier
        target = self if self.target or self.target_pct else earlier
        return self._replace(
            stop=stop.stop,
            stop_pct=stop.stop_pct,
            target=target.target,
            target_pct=target.target_pct,
            trail_pct=self.trail_pct or earlier.trail_pct,
        )

    @property
    def has_levels(self) -> bool:
        """Whether it sets or removes a stop or a target."""
        return bool(self.stop or self.target or self.stop_pct or self.target_pct or self.trail_pct)


class Input(NamedTuple):
    """The current value of a node."""

    node: int
    instrument: int = OWN


class Node(NamedTuple):
    """One computation per bar and instrument. It waits until all its inputs have a value."""

    kind: Literal["column", "field", "member", "window", "indicator", "memory", "rule", "portfolio", "table"]
    name: str
    timeframe: int
    arguments: tuple[Any, ...]
    """Inputs, numbers and Constants."""
    initial: Any = nan
    """A float, a named tuple of floats, or a window's tuple."""
    function: Any = None

    @property
    def is_number(self) -> bool:
        """Whether the value is a single float."""
        return type(self.initial) is float

    @property
    def timeframes(self) -> tuple[int, ...]:
        """On which bars it is computed. Membership may change within a longer bar."""
        return (0, self.timeframe) if self.kind == "member" and self.timeframe else (self.timeframe,)

    @property
    def compared(self) -> list[Input]:
        """The `across` inputs of a user's function, which sees only the members that have all these values.

        A place that is kept for any other instrument would show that it is going to join.
        """
        is_users = self.function and not self.function.__module__.startswith("quorum.agents.")
        return [each for each in self.arguments if is_users and type(each) is Input and each.instrument == ALL]


@dataclass(frozen=True)
class Graph:
    """The last node is the root: a rule, a table that reports its inputs, or a portfolio, which its owner calls."""

    nodes: tuple[Node, ...]
    keys: tuple[str, ...]
    """Identity of each node's state. A changed rule keeps the state of nodes whose key stays the same."""
    timeframes: tuple[int, ...]
    """Bar lengths in s, the book's own first."""
    instruments: int
    shown: tuple[tuple[str, Input], ...]
    """Inputs of the root that are single numbers, by name; for a rule, then the shares of its confluence scores."""
    calendars: tuple[Calendar | None, ...] = ()
    """The calendar of each instrument; empty if none has one."""
    reenters: bool = True
    """See `define.rule`."""
    series: tuple[tuple[str, float | None], ...] = ()
    """Name and default of each published series that it reads. Closed bars have a further column for each."""
    members: Ints = field(default_factory=lambda: np.empty(0, np.int64), compare=False)
    """See `agents.common.members`. A rule is not called for an instrument that is no member."""
    order: tuple[int, ...] = ()
    """The instruments in the alphabetical order of their ids."""
    leads: tuple[int, ...] = ()
    """For the rule of a routed book: each instrument's first listing."""

    @cached_property
    def periods(self) -> list[Periods]:
        """Which sessions make a bar, by timeframe."""
        return [periods_of(self.calendars or (None,) * self.instruments, each) for each in self.timeframes]

    @cached_property
    def _grid(self) -> tuple[Periods, int]:
        return steps.grid_of(self.calendars or (None,) * self.instruments, self.timeframes[0])

    @cached_property
    def dates(self) -> Dates:
        """Computes the fields of bars that depend on the calendar."""
        return Dates(self.calendars or (None,) * self.instruments, self.timeframes)

    @cached_property
    def reads_dates(self) -> bool:
        """Whether a node may need those fields. Otherwise they are not computed."""
        return any(node.function and may_read_dates(node.function) for node in self.nodes)

    @cached_property
    def offsets(self) -> list[int]:
        """First column of each node in the state, followed by the number of columns."""
        return [0, *accumulate(1 if node.is_number else len(node.initial) for node in self.nodes)]

    @cached_property
    def in_step(self) -> bool:
        """Whether a node reads another instrument, so that all instruments must advance together.

        A portfolio waits for all bars itself, and needs this only to keep its windows aligned.
        """
        return any(
            each.instrument != OWN and (node.kind != "portfolio" or self.nodes[each.node].kind == "window")
            for node in self.nodes
            for each in self.awaited(node)
        )

    @property
    def holds_bars(self) -> bool:
        """Whether a bar may wait for those of other instruments."""
        return self.in_step or bool(self.leads)

    @cached_property
    def reads_texts(self) -> bool:
        """Whether a node reads the tone of vetted texts."""
        return any(node.kind == "column" and node.arguments[0] in (bars.SENTIMENT, bars.TEXTS) for node in self.nodes)

    @cached_property
    def memory(self) -> int | None:
        """The node that holds the rule's own state, if it has any."""
        return next((n for n, node in enumerate(self.nodes) if node.kind == "memory"), None)

    @cached_property
    def position(self) -> int | None:
        """The node that holds the book's position, if the rule reads it."""
        return next((n for n, node in enumerate(self.nodes) if node.function is valued.function), None)

    @cached_property
    def dividends(self) -> int | None:
        """The node that reinvests dividends, if `adjusted_close` is read."""
        return next((n for n, node in enumerate(self.nodes) if node.function is reinvested.function), None)

    def pay(self, k: int, dividend: float, values: Floats, forming: Floats) -> None:
        """Reinvest a dividend at the last price less the dividend, as Yahoo and LEAN do, if that is above 0."""
        price = forming[0, k, bars.CLOSE]
        if (n := self.dividends) is not None and dividend < price:
            own = values[k, self.offsets[n] : self.offsets[n + 1]]
            last, volume = Reinvested(*own), (forming[:2, k, bars.VOLUME] * forming[:2, k, bars.IS_OPEN]).max()
            own[:] = Reinvested(last.shares, last.due * price / (price - dividend), price, volume)

    def awaited(self, node: Node) -> list[Input]:
        """Return the inputs that must have a value before a node is computed."""
        return [each for each in node.arguments if type(each) is Input and each.node != self.memory]

    def initial(self) -> Floats:
        """Return the state before the first bar, with one row per instrument."""
        return np.tile(np.hstack([node.initial for node in self.nodes]), (self.instruments, 1))

    def nothing_forming(self) -> Floats:
        """Return what `closed_bars` remembers before the first market event."""
        return np.zeros((1 + len(self.timeframes) + len(self.series), self.instruments, bars.FORMING_WIDTH))

    def known(self, forming: Floats) -> dict[str, Floats]:
        """Return the part of `forming` that has the latest values of each published series."""
        return dict(zip(dict(self.series), forming[1 + len(self.timeframes) :], strict=True))

    def publish(self, event: SeriesPublished | FundingSettled, index_of: Mapping[str, int], forming: Floats) -> None:
        """Add a number to `forming`, if the graph reads it."""
        k = EVERY_INSTRUMENT if event.key == MARKET else index_of.get(event.key)
        if k is not None and (known := self.known(forming).get(event.name)) is not None:
            publish.plain(
                known, k, event.occurred_at, event.rate if isinstance(event, FundingSettled) else event.reading
            )

    def with_series(self, closed: Floats, times: Ints, series: Mapping[str, Published], forming: Floats) -> Floats:
        """Return closed bars with the published series as they were known at these times, and update `forming`."""
        columns, k = [], closed[:, bars.INSTRUMENT].astype(np.int64)
        for (name, default), known in zip(self.series, self.known(forming).values(), strict=True):
            rows, before = series.get(name, NOTHING_PUBLISHED), nan if default is None else float(default)
            columns.append(values_at(times, k, known, rows, first_unread(known, rows), before))
        return np.column_stack([closed, *columns])

    def closed_bars(self, frame: Frame, lo: int, hi: int, forming: Floats) -> Floats:
        """Return the bars of all timeframes that rows [lo, hi) close, in order, and update `forming`."""
        return self.bars_and_waits(frame, lo, hi, forming)[0]

    def bars_and_waits(self, frame: Frame, lo: int, hi: int, forming: Floats) -> tuple[Floats, Ints]:
        """Like `closed_bars`, with the waits of `steps.aligned`."""
        bar_s, waits = self.timeframes[0], _NO_WAITS
        closed = bars.from_events(frame.columns, lo, hi, forming[0], bar_s, self.periods[0])
        if self.in_step and len(closed):
            closed, waits = steps.aligned(closed, frame.columns, forming[1], self.members, *self._grid)
        elif self.leads and len(closed):
            closed, waits = listings.gathered(closed, frame.columns, forming[1], np.array(self.leads))
        elif len(self.members):
            k, at = closed[:, (bars.INSTRUMENT, bars.TIME)].T.astype(np.int64)
            closed[:, bars.ABSENT] = is_outside.plain(self.members, k, at)
        closed = self._with_longer(closed, forming)
        if self.series:
            times = frame.observed_at[closed[:, bars.ROW].astype(np.int64)]
            closed = self.with_series(closed, times, frame.series, forming)
            self._read_quotes(closed, frame, lo, hi, forming)
        return closed, waits

    def _read_quotes(self, closed: Floats, frame: Frame, lo: int, hi: int, forming: Floats) -> None:
        """Fill in the series of quotes. Rows stand for time, since a later quote may have the time of a bar's row."""
        for column, (name, default) in enumerate(self.series, bars.WIDTH):
            if name in QUOTED:
                (rows, numbers), before = quoted(name, frame, lo, hi), nan if default is None else float(default)
                at, k = np.vstack((closed[:, (bars.ROW, bars.INSTRUMENT)], (hi, 0))).T.astype(np.int64, order="C")
                values = values_at(at, k, self.known(forming)[name], numbers._replace(observed_at=rows), 0, before)
                closed[:, column] = values[:-1]  # the last one only applies the quotes after the last bar

    def overdue_bars(self, now: int, series: Mapping[str, Published], forming: Floats) -> Floats:
        """Return the bars of all timeframes that close when a step stops waiting, and update `forming`."""
        if self.in_step:
            closed = steps.overdue(forming[0], forming[1], self.members, self._grid[1])
        else:
            closed = listings.overdue(forming[1], now // NS_PER_S)
        closed = self._with_longer(closed, forming)
        return self.with_series(closed, np.full(len(closed), now), series, forming)

    def bars_in_time(self, frame: Frame, forming: Floats, delisted_at: Ints) -> Iterator[tuple[Floats, int]]:
        """Yield a frame's bars as a desk would close them, by its clock and its delistings, and update `forming`.

        The bars of an overdue step come alone, with their due time in ns and the next row. Others come with 0.
        """
        times, lo, span = frame.observed_at, 0, len(frame)
        if not self.holds_bars:
            if len(closed := self.closed_bars(frame, 0, span, forming)):
                yield closed, 0
            return
        while lo < len(frame):
            for closed, due in self.bars_overdue_at(times.item(lo), frame.series, forming, delisted_at):
                closed[:, bars.ROW] = lo
                yield closed, due
            self.delist(has_ended := delisted_at < times[lo], forming)
            until = delisted_at[~has_ended].min(initial=steps.due_at(forming[1]))
            hi, before = min(lo + span, int(times.searchsorted(until, "right"))), forming.copy()
            closed, waits = self.bars_and_waits(frame, lo, hi, forming)
            if late := steps.rows_before_overdue(waits, times, hi):
                hi, forming[:] = late[0] + 1, before
                closed = self.closed_bars(frame, lo, hi, forming)
            if len(closed):
                yield closed, 0
            lo, span = hi, 2 * (hi - lo) + self.instruments  # so that little is read in vain

    def bars_overdue_at(
        self, now: int, series: Mapping[str, Published], forming: Floats, delisted_at: Ints
    ) -> list[tuple[Floats, int]]:
        """Return what `bars_in_time` yields if no market event comes before `now`: the bars that are overdue."""
        found = []
        while (due := steps.due_at(forming[1])) < now:
            self.delist(delisted_at <= due, forming)
            if len(closed := self.overdue_bars(due, series, forming)):
                found.append((closed, due))
        return found

    def delist(self, which: int | np.ndarray, forming: Floats) -> None:
        """Take an instrument, or those of a mask, out of all comparisons. No step waits for their bars any more."""
        forming[1, which, bars.HAS_ENDED] = 1.0

    def forget_delisted(self, delisted_at: Ints, values: Floats, forming: Floats) -> None:
        """Treat the instruments without a bar since their delisting as never listed, so that their ids can return."""
        ended = (delisted_at < NEVER) & (delisted_at // NS_PER_S >= forming[0, :, bars.TIME])
        values[ended], forming[0, ended], forming[1, ended, : bars.DONE_UNTIL] = self.initial()[0], 0.0, 0.0
        forming[1, :, bars.HAS_ENDED] = 0.0

    def _with_longer(self, closed: Floats, forming: Floats) -> Floats:
        bar_s, *longer = self.timeframes
        if longer and len(closed):
            more = [
                bars.resampled(closed, forming[1 + t], bar_s, every_s, t, self.periods[t])
                for t, every_s in enumerate(longer, 1)
            ]
            closed = np.concatenate([closed, *more])
            closed = closed[np.argsort(closed[:, bars.STEP], kind="stable")]
        return closed


def rule_graph(rule: Definition, settings: Mapping[str, float], instruments: Sequence[str], bar_s: int) -> Graph:
    """Return the graph of a rule with a book's settings. Raises TypeError or ValueError, or what a formula raises."""
    if rule.defaults.get("last", 0) != 0:
        raise TypeError("`last` is the last wanted position; keep state in a parameter of its own: `state=State()`")
    builder = Builder(instruments, bar_s)
    timeframe = builder.timeframe(rule.every_s)
    values = with_settings(rule(), settings).arguments
    if sum(is_record(value) is True for value in values) > 1:
        raise TypeError(f"{rule.name} has two named tuples as parameters; keep all its state in one")
    arguments = tuple(
        builder.add(Node("memory", name, timeframe, (), _record(value)), (rule.name, value._fields))
        if is_record(value)
        else builder.argument(name, value, timeframe)
        for name, value in zip(rule.parameters, values, strict=True)
    )
    return builder.graph(Node("rule", rule.name, timeframe, arguments, Wanted(), rule.function), rule.parameters)


def portfolio_graph(root: Definition, settings: Mapping[str, float], instruments: Sequence[str], bar_s: int) -> Graph:
    """Return the graph of a portfolio's inputs. Its `across` takes any series. Raises as `rule_graph` does."""
    builder, arguments = Builder(instruments, bar_s), []
    builder.argument("close", close, 0)  # a graph computes at least one node
    for name, value in zip(root.parameters, with_settings(root(), settings).arguments, strict=True):
        is_across = isinstance(value, Series) and value.definition is across
        found = builder.argument(name, value.arguments[0] if is_across else value, 0)
        if (isinstance(found, Input) and found.instrument == OWN) != is_across:
            raise TypeError(f'`{name}` must choose its instruments once: `across(roc(20))` or `roc(20).of("SPY")`')
        arguments.append(found._replace(instrument=ALL) if is_across and isinstance(found, Input) else found)
    return builder.graph(Node("portfolio", root.name, 0, tuple(arguments), Wanted()), root.parameters)


def table_graph(series: Mapping[str, Series], instruments: Sequence[str], bar_s: int, every_s: int = 0) -> Graph:
    """Return a graph that reports each series, a single number, on every bar. Raises as `rule_graph` does."""
    builder = Builder(instruments, bar_s)
    timeframe = builder.timeframe(every_s)
    arguments = tuple(builder.number(name, each, timeframe) for name, each in series.items())
    return builder.graph(Node("table", "table", timeframe, arguments), tuple(series))


def settings_of(value: object, path: str = "") -> dict[str, float]:
    """Return the numbers in a series that a book may change, by path: `buy`, `strength.period`."""
    if isinstance(value, int | float):
        return {path: value}
    parts = arguments_of(value, path)
    return {name: number for inner, part in parts if inner for name, number in settings_of(part, inner).items()}


def with_settings(series: Series, settings: Mapping[str, float]) -> Series:
    """Return a series with some of its numbers changed. Raises ValueError if it has no setting of some name."""
    known = settings_of(series)
    for name in settings:
        if name not in known:
            raise ValueError(f"`with` sets {name}, but the settings are: {', '.join(known) or 'none'}")
    changed: Series = _changed(series, "", settings)
    return changed


def arguments_of(value: object, path: str) -> list[tuple[str, Any]]:
    """Return the arguments of a series, each with its path; an empty path if it is not a setting."""
    if not isinstance(value, Series):
        return []
    if value.definition == "score":
        return list(zip(("", *(f"{path}.{name}" for name in value.arguments[0])), value.arguments, strict=True))
    if isinstance(value.definition, str):
        return [(path if isinstance(part, Series) else "", part) for part in value.arguments]
    names = value.definition.parameters
    return [(f"{path}.{name}".removeprefix("."), part) for name, part in zip(names, value.arguments, strict=True)]


def _changed(value: Any, path: str, settings: Mapping[str, float]) -> Any:
    if isinstance(value, Series):
        return Series(
            value.definition, tuple(_changed(part, inner, settings) for inner, part in arguments_of(value, path))
        )
    if path not in settings:
        return value
    number = float(settings[path])
    return int(number) if isinstance(value, int) and number.is_integer() else number


def is_record(value: object) -> bool:
    """Return whether a value is a named tuple."""
    return isinstance(value, tuple) and hasattr(value, "_fields")


def _record(value: Any) -> Any:
    if not value or not all(isinstance(field, int | float) for field in value):
        raise TypeError(f"{type(value).__name__} may hold only numbers; use `window` for past values")
    return value._make(map(float, value))


class Builder:
    """Collects nodes, inputs first."""

    def __init__(self, instruments: Sequence[str], bar_s: int) -> None:
        self._instruments, self.timeframes = instruments, [bar_s]
        self.nodes: list[Node] = []
        self._keys: list[str] = []
        self.series: dict[str, float | None] = {}
        self.shares: dict[int, dict[str, int]] = {}
        """The nodes of each confluence score's signals, by the score's node."""

    def graph(self, root: Node, names: Sequence[str]) -> Graph:
        self.add(root, root.name)
        named = zip(names, root.arguments, strict=True)
        shown = tuple((name, each) for name, each in named if self._is_number(each))
        if root.kind == "rule":
            shown += tuple(
                (f"{name}.{signal}", each._replace(node=node))
                for name, each in shown
                for signal, node in self.shares.get(each.node, {}).items()
            )
        graph = Graph(tuple(self.nodes), tuple(self._keys), tuple(self.timeframes), len(self._instruments), shown)
        if root.kind != "rule" and graph.position is not None:
            raise TypeError("only a @rule can read `position`")
        if root.kind == "table" and graph.dividends is not None:
            raise TypeError("only a @rule or a @portfolio can read `adjusted_close`")
        size, most = graph.offsets[-1] * graph.instruments, min(MAX_STATE, MAX_OF_ONE * graph.instruments)
        if size > most:
            raise ValueError(
                f"its state has {size:,} numbers, and {most:,} can be saved; use shorter windows on longer bars"
            )
        order = sorted(range(graph.instruments), key=self._instruments.__getitem__)
        return replace(graph, series=tuple(self.series.items()), order=tuple(order))

    def timeframe(self, every_s: int) -> int:
        bar_s = self.timeframes[0]
        if every_s and (every_s if every_s % MONTH_S else DAY_S) % bar_s:
            raise ValueError(f"bars of {every_s} s cannot be built from the book's of {bar_s} s; lower features.bar_s")
        if every_s and every_s not in self.timeframes:
            self.timeframes.append(every_s)
        return self.timeframes.index(every_s or bar_s)

    def add(self, node: Node, identity: object = None) -> Input:
        """Add a node unless an equal one exists. By default, nodes are equal if they compute the same."""
        if identity is None:
            arguments = [self._identity(each) for each in node.arguments]
            identity = node.function and node.function.__module__, self.timeframes[node.timeframe], arguments
            identity = identity, getattr(node.initial, "_fields", ())
        key = blake2b(repr((node.kind, node.name, identity)).encode(), digest_size=8).hexdigest()
        if key not in self._keys:
            if len(self.nodes) == MAX_NODES:
                raise ValueError(f"it uses more than {MAX_NODES} series")
            self._keys.append(key)
            self.nodes.append(node)
        elif self.nodes[self._keys.index(key)].function is not node.function:
            raise ValueError(f"two indicators are called {node.name}; define each with `def` and a name of its own")
        return Input(self._keys.index(key))

    def _identity(self, argument: Input | Constants | float) -> object:
        if not isinstance(argument, Input):
            return argument
        k = argument.instrument
        return self._keys[argument.node], self._instruments[k] if k >= 0 else k

    def argument(self, name: str, value: object, timeframe: int) -> Input | Constants | float:
        if isinstance(value, Series):
            return self._input(name, value, timeframe)
        if isinstance(value, Constants):
            return value
        if isinstance(value, Definition):
            raise TypeError(f"`{name}` must call its indicator: write {value.name}()")
        if not isinstance(value, int | float) or not isfinite(value):
            raise TypeError(f"`{name}` must be a finite number or an indicator, not this {type(value).__name__}")
        return value

    def number(self, name: str, value: object, timeframe: int) -> Input:
        found = self.argument(name, value, timeframe)
        if not isinstance(found, Input) or not self._is_number(found):
            raise TypeError(f"`{name}` must be a series of single numbers, such as `close` or `macd().line`")
        return found

    def _is_number(self, argument: Input | Constants | float) -> bool:
        return isinstance(argument, Input) and argument.instrument != ALL and self.nodes[argument.node].is_number

    def _input(self, name: str, series: Series, timeframe: int) -> Input:  # noqa: C901 - one case for each kind
        if isinstance(series.definition, Definition):
            return self._defined(series.definition, series.arguments, timeframe)
        inner, detail = series.arguments[0], series.arguments[-1]
        match series.definition:
            case "column":
                found = self.add(Node("column", detail, timeframe, (COLUMNS[detail],)))
            case "position":  # on the book's own bars, so that a longer one's high from before the fill is no peak
                found = self._defined(valued, (inner, self.timeframes[0] / 60), 0)
            case "published":
                found = self._published(inner, detail, timeframe)
            case "window":
                arguments = self.number(name, inner, timeframe), detail
                found = self.add(Node("window", "window", timeframe, arguments, (nan,) * detail))
            case "field":
                found = self._field(self._input(name, inner, timeframe), detail)
            case "every":
                found = self._input(name, inner, self.timeframe(detail))
            case "of":
                found = self._for(self._input(name, inner, timeframe), place_of(detail, self._instruments))
            case "across":
                found = self._of_members(self.number(name, inner, timeframe))
            case "single":
                found = self.number("of", inner, timeframe)
            case "score":
                score, shares = score_and_shares(series.arguments)
                found = self._input(name, score, timeframe)
                self.shares[found.node] = {key: self._input(key, each, timeframe).node for key, each in shares.items()}
        return found

    def _published(self, name: str, default: float | None, timeframe: int) -> Input:
        if self.series.setdefault(name, default) != default:
            raise ValueError(f"the series {name} has two defaults; use the same one everywhere")
        node = Node("column", name, timeframe, (bars.WIDTH + list(self.series).index(name),))
        return self.add(node, (default, self.timeframes[timeframe]))

    def _defined(self, definition: Definition, values: tuple[Any, ...], timeframe: int) -> Input:
        if definition.role == "formula":
            built = definition.function(*values)
            if not isinstance(built, Series):
                raise TypeError(f"the formula {definition.name} must return a series, such as `ema(20) - ema(50)`")
            return self._input(definition.name, built, timeframe)
        named = zip(definition.parameters, values, strict=True)
        arguments = tuple(self.argument(name, value, timeframe) for name, value in named)
        last = definition.defaults.get("last", nan)
        initial = _record(last) if is_record(last) else float(last)
        return self.add(Node("indicator", definition.name, timeframe, arguments, initial, definition.function))

    def _field(self, record: Input, field: str) -> Input:
        node = self.nodes[record.node]
        fields = getattr(node.initial, "_fields", ())
        if field not in fields:
            raise TypeError(f"{node.name.lstrip('_')} has no `{field}`; its fields are: {', '.join(fields) or 'none'}")
        return self.add(Node("field", f"{node.name}.{field}", node.timeframe, (record, fields.index(field))))

    def _of_members(self, found: Input) -> Input:
        """Return a series for all instruments, without a value for those that are no members."""
        own = Input(self._for(found, ALL).node)
        return self._for(self.add(Node("member", "member", self.nodes[own.node].timeframe, (own,))), ALL)

    def _for(self, found: Input, instrument: int) -> Input:
        if found.instrument != OWN:
            raise TypeError("a series chooses its instruments once; remove one `of` or `across`")
        return Input(found.node, instrument)


def place_of(name: str, instruments: Sequence[str]) -> int:
    """Return the index of the instrument with this id or base. Raises ValueError unless there is exactly one."""
    found = [k for k, each in enumerate(instruments) if name in (each, base_of(each))]
    if len(found) != 1:
        raise ValueError(f"{name!r} must name one of the book's instruments: {', '.join(instruments)}")
    return found[0]
