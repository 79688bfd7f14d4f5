"""The book's equity marks as columns, and the curve that its measures are computed from."""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from decimal import Decimal
from operator import attrgetter
from typing import NamedTuple

import numpy as np

from quorum.agents.common.frame import Floats, Ints
from quorum.agents.common.money import ZERO, add, exact, magnitude, multiply, subtract, total
from quorum.agents.common.rates import Rates, converted
from quorum.reports.measures.curves import Curve
from quorum.reports.measures.trading_days import TradingDays, returns_per_year
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.storage.spool import Column


class Marks(NamedTuple):
    """A run's periodic records of equity (its marks) as arrays, from the first price on."""

    times: Ints
    equity: Floats
    cash: Floats
    unrealised_pnl: Floats
    realised_pnl: Floats
    fees: Floats
    gross_exposure: Floats


_AMOUNTS = attrgetter(*Marks._fields[1:])


class Priced(NamedTuple):
    """When prices were available; nothing can be traded before the first or after the last. Times in ns."""

    first: int
    last: int

    @classmethod
    def at(cls, times: Sequence[Ints]) -> Priced:
        """Return the earliest and the latest time in several arrays of price times; 0 if there are no arrays."""
        first, last = min((int(at.min()) for at in times), default=0), max((int(at.max()) for at in times), default=0)
        return cls(first, last)


class Marking:
    """Collects a run's equity marks."""

    def __init__(self) -> None:
        self._times, self._amounts = Column[int]("q"), Column[float]("d")
        self._positions: dict[str, PositionChanged] = {}
        self._last: PositionChanged | None = None
        self._mark: tuple[Decimal, ...] = ()
        self._is_marked = False

    def on_position_changed(self, event: PositionChanged) -> None:
        self._last = self._positions[event.instrument] = event
        self._is_marked = False

    def on_equity_marked(self, event: EquityMarked) -> None:
        self._mark, self._is_marked = _AMOUNTS(event), True
        self._times.append(_minute(event))
        self._amounts.extend(map(float, self._mark))

    def marks(self, book: Book, first_clock: int, priced: Priced, closes: Mapping[str, float]) -> Marks:
        """Return the marks from the first price to the last, starting with the book's cash.

        If two marks have the same time, the later one counts. The last mark of a run comes up to one interval after the
        last price. It is moved back to the time of that price, so the length of a run does not depend on the interval.
        If anything was booked after it, the book is valued once more at `closes`, the last prices by instrument.
        """
        start, opening = max(first_clock, priced.first), (book.cash, book.cash, ZERO, ZERO, ZERO, ZERO)
        times, amounts = self._times.whole(), self._amounts.whole()
        first, width = bisect_right(times, start), len(opening)
        times[:first], amounts[: first * width] = array("q", [start]), array("d", map(float, opening))
        if (last := self._last) and not (self._is_marked and len(times) > 1):
            mark = self._mark if len(times) > 1 else opening
            times.append(max(times[-1], priced.last, start + 1))
            amounts.extend(map(float, _closing(mark, last, *_valued(book, last, self._positions, closes))))
        kept, columns = _columns(times, (amounts[k::width] for k in range(width)), priced)
        return Marks(kept, *columns)


def marked_equity(
    events: Iterable[EquityMarked | PositionChanged],
    book: Book,
    first_clock: int,
    priced: Priced,
    closes: Mapping[str, float],
) -> tuple[Ints, Floats]:
    """Return only the times and values of a run's equity curve. A sweep needs no more, and saves a temporary file."""
    start = max(first_clock, priced.first)
    times, equity = [start], [float(book.cash)]
    positions: dict[str, PositionChanged] = {}
    unmarked = None
    for e in events:
        if isinstance(e, PositionChanged):
            unmarked = positions[e.instrument] = e
        elif (at := _minute(e)) > start:
            times.append(at)
            equity.append(float(e.equity))
            unmarked = None
    if unmarked:
        times.append(max(times[-1], priced.last, start + 1))
        equity.append(float(total(_valued(book, unmarked, positions, closes))))
    kept, (column,) = _columns(times, [equity], priced)
    return kept, column


def _minute(mark: EquityMarked) -> int:
    """Return the time that a mark stands for. A live one comes seconds later, but that of midnight still ends a day."""
    return mark.observed_at - mark.observed_at % NS_PER_MIN


def _columns(at: Sequence[int], amounts: Iterable[Iterable[float]], priced: Priced) -> tuple[Ints, list[Floats]]:
    """Return the last mark of each time as columns, with the last of all moved back to the last price."""
    times = np.array(at, np.int64)
    earlier = times[times < times[-1]]
    if len(earlier) and earlier[-1] <= priced.last < times[-1] and priced.last > times[0]:
        times[len(earlier) :] = priced.last
    is_last = np.append(np.diff(times) > 0, True)
    return times[is_last], [np.fromiter(column, np.float64)[is_last] for column in amounts]


def _valued(
    book: Book, last: PositionChanged, positions: Mapping[str, PositionChanged], closes: Mapping[str, float]
) -> Iterator[Decimal]:
    """Yield the cash after the last booking, then each position's notional. One without a price is valued at cost."""
    rates, prices = Rates(book), [closes.get(each.id, 0.0) for each in book.instruments]
    yield rates.worth(last.balances, prices) if last.balances else last.cash
    for k, instrument in enumerate(book.instruments):
        if held := positions.get(instrument.id):
            price = exact(closes[instrument.id]) if instrument.id in closes else held.average_price
            yield converted(multiply(held.quantity, multiply(price, instrument.multiplier)), rates.at(k, prices))


def _closing(mark: Sequence[Decimal], last: PositionChanged, cash: Decimal, *notionals: Decimal) -> tuple[Decimal, ...]:
    """Return the amounts of `Marks` after the last booking. `mark` is the row before it."""
    marked, _, unrealised, realised, fees, _ = mark
    equity, gross = total((cash, *notionals)), total(map(magnitude, notionals))
    booked = subtract(subtract(last.total_realised_pnl, realised), subtract(last.total_fees, fees))
    unrealised = add(unrealised, subtract(subtract(equity, marked), booked))
    return equity, cash, unrealised, last.total_realised_pnl, last.total_fees, gross


def curve_of(book: Book, days: TradingDays, times: Ints, values: Floats, held: Floats, end: int | None = None) -> Curve:
    """Build the curve that measures are computed from.

    `held` is the value of buy and hold at the same times, and `end` is when trading stopped early, in ns.
    """
    yearly, none = returns_per_year(days.counted, book.periods_per_year), values[:0]
    if end is not None:
        count = int(np.searchsorted(times, end)) + 1  # the book is flat then, so the next mark has its equity
        return Curve(np.minimum(times[:count], end), values[:count], none, none, none, yearly, is_stopped=True)
    if (values[days.bounds(times)[:-1]] <= 0).any():  # later returns are undefined
        return Curve(times, values, none, none, none, yearly)
    daily, market = days.returns(times, values), days.returns(times, held)
    return Curve(times, values, daily, days.cash_returns(times, book), market, yearly)
