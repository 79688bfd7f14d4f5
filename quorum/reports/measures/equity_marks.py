"""The book's equity curve as columns, and the curve that its measures are computed from.

A backtest logs a mark only if something was booked. Until the next one, its positions and balances stay the same, so
the points in between follow from the prices.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal
from operator import attrgetter
from typing import NamedTuple

import numpy as np

from quorum.ledger.money import ZERO, add, exact, magnitude, multiply, subtract, total
from quorum.ledger.rates import Rates, converted
from quorum.market.frame import Floats, Ints
from quorum.reports.measures.curves import Curve, exchange_rates
from quorum.reports.measures.trading_days import TradingDays, returns_per_year
from quorum.reports.spool import Column, Scratch
from quorum.runs.rundir import Prices
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.lifecycle import BookChanged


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
Actions = Mapping[str, Sequence[CorporateActionApplied]]


class Priced(NamedTuple):
    """When prices were available; nothing can be traded before the first or after the last. Times in ns."""

    first: int
    last: int

    @classmethod
    def at(cls, times: Sequence[Ints]) -> Priced:
        """Return the earliest and the latest time in several arrays of price times; 0 if there are no arrays."""
        first = min((int(at.min()) for at in times), default=0)
        last = max((int(at.max()) for at in times), default=0)
        return cls(first, last)

    @classmethod
    def of(cls, prices: Prices) -> Priced:
        """Return the times of a run's first and last sampled price."""
        return cls.at([at for at, _ in prices.values() if len(at)])


class Marking:
    """Collects a run's equity marks, and what is needed to fill in the points between them."""

    def __init__(self) -> None:
        self._times = Column[int]("q")
        self._amounts = Column[float]("d")
        self._positions: dict[str, PositionChanged] = {}
        self._last: PositionChanged | None = None
        self._mark: tuple[Decimal, ...] = ()
        self._is_marked = False
        self._is_live = False
        self._quantities = _Amounts()
        self._balances = _Amounts()

    def on_book_changed(self, event: BookChanged) -> None:
        self._is_live = True

    def on_position_changed(self, event: PositionChanged) -> None:
        self._last = self._positions[event.instrument] = event
        self._is_marked = False
        self._quantities.change(event.instrument, event.quantity)
        for currency, balance in (event.balances or {}).items():
            self._balances.change(currency, balance)

    def on_equity_marked(self, event: EquityMarked) -> None:
        self._mark = _AMOUNTS(event)
        self._times.append(_minute(event))
        self._amounts.extend(map(float, self._mark))
        if not self._is_marked:
            self._quantities.note_mark(_minute(event))
            self._balances.note_mark(_minute(event))
        self._is_marked = True

    def marks(self, book: Book, first_clock: int, prices: Prices, actions: Actions) -> Marks:
        """Return a point for every `mark_every_min` from the first price to the last, starting with the book's cash.

        If two marks have the same time, the later one counts. The last mark of a run comes up to one interval after the
        last price. It is moved back to the time of that price, so the length of a run does not depend on the interval.
        If anything was booked after it, the book is valued once more at the last prices.
        """
        priced = Priced.of(prices)
        start = max(first_clock, priced.first)
        opening = book.cash, book.cash, ZERO, ZERO, ZERO, ZERO
        times = np.array(self._times.whole(), np.int64)
        amounts = np.array(self._amounts.whole()).reshape(len(times), len(opening))
        is_later = times > start
        times = np.append(start, times[is_later])
        amounts = np.vstack([np.array(opening, np.float64), amounts[is_later]])
        has_marks = len(times) > 1

        if not self._is_live:  # a live book misses marks only while it is down
            times, amounts = self._filled_in(book, times, amounts, priced.last, prices, actions)
        if self._last and not (self._is_marked and has_marks):
            closes = {name: float(price[-1]) for name, (_, price) in prices.items() if len(price)}
            values = _valued(book, self._last, self._positions, closes)
            closing = _closing(self._mark if has_marks else opening, self._last, *values)
            times = np.append(times, max(times.item(-1), priced.last, start + 1))
            amounts = np.vstack([amounts, np.array(closing, np.float64)])
        return _ending_with_prices(times, amounts, priced)

    def _filled_in(
        self, book: Book, times: Ints, amounts: Floats, until: int, prices: Prices, actions: Actions
    ) -> tuple[Ints, Floats]:
        """Add the missing multiples of `mark_every_min`. Each has the mark before it, plus what prices did since."""
        every = book.mark_every_min * NS_PER_MIN
        multiples = np.arange(times[0] // every + 1, max(times[-1], until) // every + 1) * every
        missing = np.setdiff1d(multiples, times, assume_unique=True)
        if not len(missing):
            return times, amounts
        before = times.searchsorted(missing) - 1
        marked_at = times[before]

        rates = Rates(book)
        gains, cash_gains, growth = np.zeros((3, len(missing)))
        for k, instrument in enumerate(book.instruments):
            held, units = self._quantities.held(instrument.id, marked_at)
            if len(held):
                at = np.stack([marked_at[held], missing[held]])
                worth = units * float(instrument.multiplier) * _price_at(at, instrument.id, prices, actions)
                if k in rates.foreign:
                    worth *= [exchange_rates(each, prices, book, rates, k) for each in at]
                gains[held] += worth[1] - worth[0]
                growth[held] += abs(worth[1]) - abs(worth[0])
        for currency, k in {currency: k for k, currency in rates.foreign.items()}.items():
            held, balance = self._balances.held(currency, marked_at)
            then, now = (exchange_rates(at[held], prices, book, rates, k) for at in (marked_at, missing))
            cash_gains[held] += balance * (now - then)

        gains += cash_gains
        nothing = np.zeros(len(missing))
        changes = np.column_stack([gains, cash_gains, gains, nothing, nothing, growth])  # in the order of `Marks`
        return np.insert(times, before + 1, missing), np.insert(amounts, before + 1, amounts[before] + changes, axis=0)


class _Amounts:
    """The quantities of a book's positions, or its cash balances, at each mark at which they had changed."""

    def __init__(self) -> None:
        self._changed: dict[str, Decimal] = {}
        file = Scratch()
        self._times = defaultdict[str, Column[int]](lambda: Column("q", file))
        self._amounts = defaultdict[str, Column[float]](lambda: Column("d", file))

    def change(self, name: str, amount: Decimal) -> None:
        self._changed[name] = amount

    def note_mark(self, at: int) -> None:
        for name, amount in self._changed.items():
            self._times[name].append(at)
            self._amounts[name].append(float(amount))
        self._changed.clear()

    def held(self, name: str, marked_at: Ints) -> tuple[Ints, Floats]:
        """Return the indexes of those of some marks at which the amount was not 0, and the amount at each."""
        if name not in self._times:
            return np.empty(0, np.int64), np.empty(0)
        changes = np.array(self._times[name].whole()).searchsorted(marked_at, "right")
        amounts = np.append(0.0, self._amounts[name].whole())[changes]
        return np.flatnonzero(amounts), amounts[amounts != 0]


def _price_at(times: Ints, instrument: str, prices: Prices, actions: Actions) -> Floats:
    """Return an instrument's last price at each time, or 0. A split or a dividend changes it until the next price."""
    at, price = prices.get(instrument, (np.empty(0, np.int64), np.empty(0)))
    restating = [each for each in actions.get(instrument, ()) if each.action != "delisting"]
    if restating:
        restated_at = [each.observed_at for each in restating]
        places = at.searchsorted(restated_at, "right")
        at = np.insert(at, places, restated_at)
        price = np.insert(price, places, [float(each.price) for each in restating])
    found: Floats = np.append(0.0, price)[at.searchsorted(times, "right")]
    return found


def _minute(mark: EquityMarked) -> int:
    """Return the time that a mark stands for. A live one comes seconds later, but that of midnight still ends a day."""
    return mark.observed_at - mark.observed_at % NS_PER_MIN


def _ending_with_prices(times: Ints, amounts: Floats, priced: Priced) -> Marks:
    """Return the last mark of each time, with the last of all moved back to the last price."""
    earlier = times[times < times[-1]]
    if len(earlier) and earlier[-1] <= priced.last < times[-1] and priced.last > times[0]:
        times[len(earlier) :] = priced.last
    is_last = np.append(np.diff(times) > 0, True)
    return Marks(times[is_last], *np.ascontiguousarray(amounts[is_last].T))


def _valued(
    book: Book, last: PositionChanged, positions: Mapping[str, PositionChanged], closes: Mapping[str, float]
) -> Iterator[Decimal]:
    """Yield the cash after the last booking, then each position's notional. One without a price is valued at cost."""
    rates = Rates(book)
    prices = [closes.get(each.id, 0.0) for each in book.instruments]
    yield rates.worth(last.balances, prices) if last.balances else last.cash
    for k, instrument in enumerate(book.instruments):
        if held := positions.get(instrument.id):
            price = exact(closes[instrument.id]) if instrument.id in closes else held.average_price
            yield converted(multiply(held.quantity, multiply(price, instrument.multiplier)), rates.at(k, prices))


def _closing(mark: Sequence[Decimal], last: PositionChanged, cash: Decimal, *notionals: Decimal) -> tuple[Decimal, ...]:
    """Return the amounts of `Marks` after the last booking. `mark` is the row before it."""
    marked, _, unrealised, realised, fees, _ = mark
    equity = total((cash, *notionals))
    gross = total(map(magnitude, notionals))
    booked = subtract(subtract(last.total_realised_pnl, realised), subtract(last.total_fees, fees))
    unrealised = add(unrealised, subtract(subtract(equity, marked), booked))
    return equity, cash, unrealised, last.total_realised_pnl, last.total_fees, gross


def curve_of(book: Book, days: TradingDays, times: Ints, values: Floats, held: Floats, end: int | None = None) -> Curve:
    """Build the curve that measures are computed from.

    `held` is the value of buy and hold at the same times, and `end` is when trading stopped early, in ns.
    """
    yearly = returns_per_year(days.counted, book.periods_per_year)
    none = values[:0]
    if end is not None:
        count = int(np.searchsorted(times, end)) + 1  # the book is flat then, so the next mark has its equity
        return Curve(np.minimum(times[:count], end), values[:count], none, none, none, yearly, is_stopped=True)
    if (values[days.bounds(times)[:-1]] <= 0).any():  # later returns are undefined
        return Curve(times, values, none, none, none, yearly)
    daily = days.returns(times, values)
    market = days.returns(times, held)
    return Curve(times, values, daily, days.cash_returns(times, book), market, yearly)
