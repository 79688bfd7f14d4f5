"""A sweep's fast path for simple books: compiled loops compute the same fills and equity as the full engine.

The fast path models no risk limits. If a limit might apply, a number might overflow, or a float cannot decide a
rounding, that book is run by the full engine instead.
"""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from fractions import Fraction
from math import inf, lcm
from typing import Any, NamedTuple, cast

import numpy as np

from quorum.agents.breakers.faults import MOST_MOVE
from quorum.agents.common.calendar import Calendar
from quorum.agents.common.frame import BAR, Floats, Frame, Ints
from quorum.agents.common.money import all_exact, divide, exact, multiply
from quorum.agents.risk.cash import FULLY_INVESTED
from quorum.agents.series.graph import Input
from quorum.replay.backtest import Backtest
from quorum.replay.exchange.costs import FEE_STEP, Costs, on_tick
from quorum.reports.measures.sweep_outcomes import Outcome
from quorum.reports.measures.trading_watch import Holdings
from quorum.research.experiments.sweep_decimals import Ledger, Turns, in_decimals
from quorum.research.experiments.sweep_loops import ERROR, MAX_UNITS, Average, Terms, account, cross, decide
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import Side
from quorum.storage.spool import Scratch
from quorum.strategies.host.host import Host
from quorum.strategies.host.inputs import Inputs
from quorum.strategies.host.strategy import StrategyHost

_SIDES: tuple[Side, Side] = "sell", "buy"


class Traded(NamedTuple):
    """The trade counts, positions and equity curve that a sweep's fast path has computed for one book."""

    counted: Outcome
    """Its orders, fills, fees and round trips."""
    holdings: Holdings
    times: Ints
    equity: Floats
    doubt: float
    """What its fills would have cost more at pessimistic prices, in the book's currency."""


def _tick_of(plain_book: Book) -> Decimal:
    return cast("Decimal", plain_book.instruments[0].tick_size)


class Shortcut:
    """Backtests simple books with compiled loops, on bars and exact prices that all of a sweep's runs share."""

    def __init__(self, frames: Sequence[Frame], calendar: Calendar | None) -> None:
        """Take the market data of one instrument."""
        self._times = np.concatenate([each.observed_at for each in frames])
        columns = (np.concatenate([each.values[:, column] for each in frames]) for column in range(5))
        self._opens, self._highs, self._lows, self._closes, self._volumes = columns
        bar_ns, count = int(frames[0].values[0, 5]), len(self._times)
        are_apart = count > 1 and np.diff(np.concatenate([each.number for each in frames])).min() >= bar_ns
        is_regular = are_apart and all(_are_bars(each, bar_ns, calendar) for each in frames)
        self._starts = np.concatenate([each.number for each in frames])
        if calendar:
            self._starts = calendar.trading_span(self._starts, self._starts + bar_ns, np.full(count, bar_ns))[0]
        self._series = frames[0].series
        self._bar_ns = bar_ns if is_regular else 0
        self._range = min(self._opens.min(), self._closes.min()), max(self._opens.max(), self._closes.max())
        self._sides, self._rows = np.empty(count), np.empty(count, np.int64)
        self._fills: dict[tuple[Decimal, float], Ints] = {}
        self._marks: dict[int, tuple[Ints, Any, Any]] = {}

    def trade(self, run: Backtest) -> Traded | None:
        """Compute a simple book's trades and equity on the fast path, or return None if it needs the full engine."""
        book, instrument, last = run.desk.book, run.desk.book.instruments[0], len(self._times) - 1
        is_known = self._bar_ns == book.features.bar_s * NS_PER_S and self._range[0] > float(instrument.tick_size or 0)
        if not is_known or (positions := self._positions(run)) is None:
            return None
        rows = self._rows[: decide(positions, lowest := -float(instrument.shortable), self._rows)]
        wanted, following = np.maximum(positions[rows], lowest), np.minimum(rows + 1, last)
        turns = Turns(rows, wanted, self._closes[rows], self._opens[following], self._available_lots(book, following))
        is_whole = instrument.tick_size is not None and not (wanted % 1).any()
        ledger = self._in_ticks(book, turns) if is_whole else in_decimals(run.desk, turns, last)
        return self._traded(book, ledger) if ledger else None

    def _positions(self, run: Backtest) -> Floats | None:
        """Return the position that is wanted after each bar, or NaN for no change."""
        if run.desk.book.strategy.rule == "ema_cross":
            cross(self._closes, _average(run, "fast"), _average(run, "slow"), self._sides)
            return self._sides
        signal = self._series.get(next(iter(_inputs(run).graph.series)))
        if signal is None or (np.diff(signal.occurred_at) < 0).any() or (np.abs(signal.value) > 1).any():
            return None
        return np.append(0.0, signal.value)[signal.observed_at.searchsorted(self._times, "right")]

    def _in_ticks(self, book: Book, turns: Turns) -> Ledger | None:
        """Return what the compiled account makes of whole positions, or None to give up."""
        (terms, scale), tick, rows, wanted = _terms(book), _tick_of(book), turns.rows, turns.wanted.astype(np.int64)
        if max(self._range[1] / float(tick), *terms._replace(max_share=0)) >= MAX_UNITS:
            return None
        before, fills_at = np.append(0, wanted)[:-1], np.minimum(rows + 1, len(self._times) - 1)
        sides = np.column_stack((rows, before, wanted, np.where(fills_at > rows, wanted, before)))
        closes, fills = turns.closes / float(tick), self._fill_prices(book, fills_at, (wanted > before).astype(int))
        accounts = np.full((len(rows) + 1, 2), (terms.cash, 0), np.int64)
        fees = account(sides, closes, fills, turns.available, terms, accounts[1:])
        if fees < 0 or (np.maximum(fills / closes, closes / fills) >= MOST_MOVE).any():
            return None
        count = np.count_nonzero(fills_at > rows)  # orders after the last bar never fill
        costs = _floats(accounts[1:, 1], book.instruments[0].lot_size) * _floats(fills, tick)
        ordered = rows.repeat(abs(wanted - before))
        return Ledger(ordered, fills_at[:count], accounts[: count + 1], costs[:count], fees / scale, scale)

    def _traded(self, book: Book, ledger: Ledger) -> Traded:
        at, sides = self._times[ledger.filled], np.append(0.0, np.sign(ledger.costs))
        was_open, is_open = sides[:-1] != 0, sides[1:] != 0
        holdings = Holdings(Scratch())
        holdings.since.extend(at[is_open].tobytes())
        holdings.cost.extend(ledger.costs[is_open].tobytes())
        holdings.until.extend(at[was_open].tobytes())
        holdings.approved_at.extend(self._times[ledger.ordered].tobytes())
        counted = Outcome(
            setting={},
            orders=len(ledger.ordered),
            fills=int((ledger.ordered < len(self._times) - 1).sum()),
            fees=ledger.fees,
            trades=int((was_open & (np.diff(sides) != 0)).sum()),
            ends_open=bool(sides[-1]),
        )
        return Traded(
            counted, holdings, *self._marked(book, at, ledger.accounts, ledger.scale), self._doubt(book, ledger)
        )

    def _doubt(self, book: Book, ledger: Ledger) -> float:
        """Return the sum of `Costs.doubt` over the fills, which are those of market orders just after an open."""
        rows, instrument = ledger.filled, book.instruments[0]
        units = np.diff(ledger.accounts[:, 1]).astype(np.float64) * float(instrument.lot_size * instrument.multiplier)
        late_ns = np.maximum(self._times[rows - 1] + book.venue.latency_ms * NS_PER_MS - self._starts[rows], 0)
        moves = np.where(units > 0, self._highs[rows], self._lows[rows]) - self._opens[rows]
        return float((units * moves * np.sqrt(late_ns / (self._times[rows] - self._starts[rows]))).sum())

    def _available_lots(self, book: Book, rows: Ints) -> Floats:
        """Return how many lots are sure to fill in these bars. One without volume may be a suspension, so it has 0."""
        instrument, pct, volumes = book.instruments[0], book.venue.max_volume_pct, self._volumes[rows]
        if not instrument.has_volume:
            return np.full(len(rows), np.inf)
        if instrument.volume == "notional":  # the exchange rounds this to 14 digits
            volumes = volumes / self._closes[rows] / float(instrument.multiplier) * (1 - 10 * ERROR)
        lots = volumes * (pct / 100 / float(instrument.lot_size) * (1 - ERROR)) if pct else np.inf
        return np.where(volumes > 0, lots, 0.0)

    def _fill_prices(self, book: Book, rows: Ints, buys: Ints) -> Ints:
        """Return the prices, in ticks, of market orders at the opens of these rows. Each is worked out once."""
        costs, tick = Costs(book.venue, book.instruments[0]), _tick_of(book)
        if (key := (tick, book.venue.slippage_bps)) not in self._fills:
            self._fills = {key: np.zeros((2, len(self._times)), np.int64)}
        known = self._fills[key]
        for is_buy, side in enumerate(_SIDES):
            new = rows[(buys == is_buy) & (known[is_buy, rows] == 0)]
            slipped = (multiply(each, costs.factor[side]) for each in all_exact(self._opens[new].tolist()))
            known[is_buy, new] = [int(divide(on_tick(each, side, tick), tick)) for each in slipped]
        return known[buys, rows]

    def _marked(self, book: Book, booked_at: Ints, accounts: Ints, scale: int) -> tuple[Ints, Floats]:
        """Return the times and values of the equity marks. They are quotients of Python's integers, so exact."""
        every, first, last = book.mark_every_min * NS_PER_MIN, self._times[0], self._times[-1]
        if every not in self._marks:
            times = np.concatenate(([first], np.arange(first // every + 1, -(-last // every)) * every, [last]))
            prices = all_exact(self._closes[self._times.searchsorted(times, "right") - 1].tolist())
            self._marks[every] = times, *np.array([each.as_integer_ratio() for each in prices], object).T
        times, numerators, denominators = self._marks[every]
        cash, lots = accounts[booked_at.searchsorted(times, "right")].astype(object).T
        unit = Fraction(book.instruments[0].lot_size) * Fraction(book.instruments[0].multiplier) * scale
        denominators = denominators * unit.denominator
        equity = (cash * denominators + lots * numerators * unit.numerator) / (denominators * scale)
        return times, equity.astype(np.float64)


def _inputs(run: Backtest) -> Inputs:
    return cast("StrategyHost", cast("Host", run.strategy).strategy).inputs


def _average(run: Backtest, parameter: str) -> Average:
    """Return one of the rule's two averages as the warm-up has left it."""
    inputs = _inputs(run)
    indicators, ema = inputs.indicators, cast("Input", inputs.arguments[parameter])
    seed, _, period, _ = indicators.nodes[ema.node].arguments
    (mean, bars), value = (indicators.values[indicators.slot(each, 0)] for each in (seed, ema))
    return float(period), bars, mean if bars < period else value


def _are_bars(frame: Frame, bar_ns: int, calendar: Calendar | None) -> bool:
    """Return whether all rows are bars of this length in the sessions that were known when they closed."""
    opens, closes = frame.number, frame.number + bar_ns
    if calendar:
        opens, closes = calendar.trading_span(opens, closes, closes - opens)
    is_timely = (opens < closes) & (closes == frame.occurred_at) & (closes == frame.observed_at)
    is_timely &= (opens == frame.number) | (bar_ns >= NS_PER_DAY)
    return bool((is_timely & (frame.kind == BAR) & (frame.values[:, 5] == bar_ns)).all())


def _terms(book: Book) -> tuple[Terms, int]:
    """Return a book's terms, and how many of their units of money make one of its currency."""
    instrument, risk, cash, step = book.instruments[0], book.risk, Fraction(book.cash), Fraction(FEE_STEP)
    lot = Fraction(instrument.lot_size)
    tick_value = lot * Fraction(_tick_of(book)) * Fraction(instrument.multiplier)
    fee = tick_value * Fraction(exact(book.venue.taker_bps)) / 10_000 / step
    scale = lcm(cash.denominator, tick_value.denominator, step.denominator)
    terms = Terms(
        cash=int(cash * scale),
        tick_value=int(tick_value * scale),
        fee_step=int(step * scale),
        fee_numerator=fee.numerator,
        fee_denominator=fee.denominator,
        lots=-1 if risk.order_quantity is None else Fraction(risk.order_quantity) // lot,
        order_share=(risk.order_pct or 100) / 100,
        max_share=min(risk.max_position_pct or inf, risk.max_exposure_pct or inf) / 100,
        min_notional=float(instrument.min_notional) * scale * (1 + ERROR),
        lot_size=float(lot),
        lot_decimals=-int(instrument.lot_size.as_tuple().exponent),
        may_borrow=(risk.order_pct or 100) / 100 > FULLY_INVESTED,
    )
    return terms, scale


def _floats(counts: Ints, step: Decimal) -> Floats:
    numerator, denominator = step.as_integer_ratio()
    return counts.astype(np.float64) * float(numerator) / float(denominator)
