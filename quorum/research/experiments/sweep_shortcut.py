"""A sweep's shortcut for plain books: compiled loops find the core's fills and equity, without any event.

A book is plain if it follows a rule on the bars of one spot instrument with market orders, states a tick size, and
leaves every setting outside `KNOWN` at its default. The shortcut models no limit. Where one might act, a number might
overflow, or a float cannot decide a rounding, it gives up, and the core replays that book.
"""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from fractions import Fraction
from math import lcm
from typing import Any, NamedTuple, cast

import msgspec
import numpy as np

from quorum.agents.common.frame import BAR, Floats, Frame, Ints
from quorum.agents.common.indicators import ema_side, next_ema
from quorum.agents.common.kernels import in_place
from quorum.agents.common.money import all_exact, divide, exact, multiply
from quorum.agents.common.records import BARS, EMA_FAST, EMA_SLOW
from quorum.agents.common.sizing import fill_timeout_s
from quorum.agents.desk import Desk
from quorum.agents.risk.breakers.invariants import MOST_MOVE
from quorum.agents.strategy.runner import RuleRunner
from quorum.replay.exchange.costs import FEE_STEP, Costs, on_tick
from quorum.replay.exchange.matching import LONGEST_OPENING_NS, OPENING_SHARE
from quorum.reports.measures.sweep_outcomes import Outcome
from quorum.reports.measures.trading_watch import Holdings
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import Side
from quorum.schemas.fields import LATEST_NS
from quorum.storage.spool import Scratch
from quorum.strategies.shared_indicators import SharedIndicators

KNOWN = {
    "book": "name instruments archive currency cash periods_per_year mark_every_min features text analysts consensus"
    " models strategy risk venue",
    "instrument": "id lot_size tick_size min_notional multiplier volume shortable",
    "strategy": "mode rule settings bias_ttl_min",
    "risk": "order_pct order_quantity max_position_pct max_exposure_pct max_price_age_s log_checks",
    "venue": "maker_bps taker_bps slippage_bps latency_ms max_volume_pct stop_overrun_pct",
}
"""Settings that the shortcut follows, or that do nothing in a plain book."""
MAX_UNITS = 2.0**61
"""Three amounts below this add up within 64 bits."""
ERROR = 1e-14
"""Bound on the relative error of the few float operations behind a size or a limit."""
KEEP = 2
"""In place of a side: the rule does not know."""
_SIDES: tuple[Side, Side] = "sell", "buy"


class _NotPlainError(Exception):
    """A rule has failed, or has answered with more than a side."""


class Traded(NamedTuple):
    """What a book has done."""

    counted: Outcome
    """Its orders, fills, fees and round trips."""
    holdings: Holdings
    times: Ints
    equity: Floats


class Terms(NamedTuple):
    """A book's numbers for `account`. Money is in a unit that divides every amount, and quantities are in lots."""

    cash: int
    tick_value: int
    """Of one lot."""
    fee_step: int
    fee_numerator: int
    fee_denominator: int
    """With the numerator: the fee on `tick_value`, in steps."""
    lots: int
    """Size of an entry; -1 if it is `order_share` of equity."""
    order_share: float
    max_share: float
    min_notional: float


@in_place
def cross(closes: Floats, start: tuple[float, float, float], periods: tuple[float, float], sides: Ints) -> None:
    """Write the side of the EMA cross after each bar. `start` is the number of earlier bars, and their averages."""
    bars, fast, slow = start
    for i in range(len(closes)):
        bars += 1.0
        fast, slow = next_ema(fast, closes[i], bars, periods[0]), next_ema(slow, closes[i], bars, periods[1])
        sides[i] = ema_side(bars, fast, slow, int(periods[1])) or KEEP


@in_place
def decide(sides: Ints, lowest: int, times: Ints, patience: int, turns: Ints) -> int:
    """Write each turn's row, the side held before, the side wanted and the side reached. Return their number.

    An entry expires if the next bar closes more than `patience` ns later. Orders after the last bar never fill.
    """
    count = held = 0
    for i in range(len(sides)):
        wanted = max(sides[i], lowest)
        if wanted != KEEP and wanted != held:  # noqa: PLR1714 # a kernel is faster without the tuple
            turns[count, 0], turns[count, 1], turns[count, 2] = i, held, wanted
            if i + 1 < len(sides):
                held = wanted if times[i + 1] - times[i] <= patience else 0
            turns[count, 3], count = held, count + 1
    return count


@in_place
def account(turns: Ints, closes: Floats, fills: Ints, volumes: Floats, terms: Terms, after: Ints) -> int:
    """Write the cash and the signed lots after each turn. Return the sum of the fees, or -1 to give up.

    Each turn has its close and its fill's price in ticks, and the lots that its fills may take of the volume.
    """
    cash, held, fees = terms.cash, 0, 0
    for n in range(len(turns)):
        unit, lots = closes[n] * terms.tick_value, 0
        if turns[n, 2]:
            equity, error = cash + held * unit, (abs(cash) + abs(held) * unit) * ERROR
            least, most = (equity - error) * terms.order_share / unit, (equity + error) * terms.order_share / unit
            if terms.lots < 0 and (abs(most) > MAX_UNITS or int(least) != int(most)):
                return -1
            lots = int(least) if terms.lots < 0 else terms.lots
            largest = (lots + 1) * max(closes[n], float(fills[n])) * terms.tick_value  # limits act before rounding
            if lots * unit <= terms.min_notional or largest >= (equity - error) * terms.max_share:
                return -1
        if turns[n, 1] != turns[n, 3]:
            for change in (-held, lots * turns[n, 3]):
                size = abs(float(change)) * fills[n] * max(terms.tick_value, terms.fee_numerator)
                if max(size, abs(cash), fees) > MAX_UNITS or abs(held) + lots > volumes[n]:
                    return -1
                fee, rest = divmod(abs(change) * fills[n] * terms.fee_numerator, terms.fee_denominator)
                fee = (fee + (2 * rest + fee % 2 > terms.fee_denominator)) * terms.fee_step  # half to even
                cash, fees = cash - change * fills[n] * terms.tick_value - fee, fees + fee
            held = lots * turns[n, 3]
        after[n, 0], after[n, 1] = cash, held
    return fees


def is_plain(book: Book) -> bool:
    """Return whether the shortcut knows all of a book's settings."""
    parts = book, book.instruments[0], book.strategy, book.risk, book.venue
    opening_ns = min(OPENING_SHARE * book.features.bar_s * NS_PER_S, LONGEST_OPENING_NS)
    return (
        len(book.instruments) == 1
        and book.instruments[0].tick_size is not None
        and book.strategy.mode == "advisory"
        and not (book.asked or book.has_portfolio)
        and book.venue.latency_ms * NS_PER_MS < opening_ns
        and book.venue.taker_bps >= 0
        and all(map(_has_only, parts, KNOWN.values()))
    )


def _tick_of(plain_book: Book) -> Decimal:
    return cast("Decimal", plain_book.instruments[0].tick_size)


def _has_only(section: msgspec.Struct, names: str) -> bool:
    return section == type(section)(**{name: getattr(section, name) for name in names.split()})


class Shortcut:
    """The bars of a sweep, and the exact prices that its books share."""

    def __init__(self, frames: Sequence[Frame], indicators: SharedIndicators) -> None:
        """Take the market data of one instrument."""
        self._indicators = indicators
        self._frames, self._times = frames, np.concatenate([each.observed_at for each in frames])
        columns = (np.concatenate([each.values[:, column] for each in frames]) for column in (0, 3, 4))
        self._opens, self._closes, self._volumes = columns
        bar_ns, count = int(frames[0].values[0, 5]), len(self._times)
        is_regular = count > 1 and np.diff(self._times).min() >= bar_ns and all(_are_bars(x, bar_ns) for x in frames)
        self._bar_ns = bar_ns if is_regular else 0
        self._range = min(self._opens.min(), self._closes.min()), max(self._opens.max(), self._closes.max())
        self._sides, self._turns = np.empty(count, np.int64), np.empty((count, 4), np.int64)
        self._fills: dict[tuple[Decimal, float], Ints] = {}
        self._marks: dict[int, tuple[Ints, Any, Any]] = {}

    def trade(self, desk: Desk) -> Traded | None:
        """Return what the new desk of a plain book would do, or None if only the core knows. The desk is used up."""
        book, (lowest, highest) = desk.book, self._range
        instrument, (terms, scale) = book.instruments[0], _terms(book)
        tick = float(_tick_of(book))
        is_in_range = tick < lowest and max(highest / tick, *terms) < MAX_UNITS
        if self._bar_ns != book.features.bar_s * NS_PER_S or not is_in_range or not self._ask_rule(desk):
            return None
        patience = min(fill_timeout_s(book.risk, book.features.bar_s) * NS_PER_S + self._bar_ns, LATEST_NS)
        turns = self._turns[: decide(self._sides, -instrument.shortable, self._times, patience, self._turns)]
        rows, before, wanted, reached = turns.T
        following = np.minimum(rows + 1, len(self._times) - 1)
        closes, fills = self._closes[rows] / tick, self._fill_prices(book, following, (wanted > before).astype(int))
        accounts = np.full((len(rows) + 1, 2), (terms.cash, 0), np.int64)
        fees = account(turns, closes, fills, self._available_lots(book, following), terms, accounts[1:])
        if fees < 0 or (np.maximum(fills / closes, closes / fills) >= MOST_MOVE).any():
            return None
        at, has_filled = self._times[following], before != reached
        opens, ends = has_filled & (reached != 0), has_filled & (before != 0)
        costs = _floats(accounts[1:, 1][opens], instrument.lot_size) * _floats(fills[opens], _tick_of(book))
        holdings = Holdings(Scratch())
        holdings.since.extend(at[opens].tobytes())
        holdings.cost.extend(costs.tobytes())
        holdings.until.extend(at[ends].tobytes())
        holdings.approved_at.extend(self._times[rows].repeat(abs(wanted - before)).tobytes())
        holdings.expired_at.extend(at[(wanted != reached) & (rows < following)].tobytes())
        entries, exits, orders = int(opens.sum()), int(ends.sum()), len(holdings.approved_at)
        counted = Outcome(
            setting={}, orders=orders, fills=entries + exits, fees=fees / scale, trades=exits, ends_open=entries > exits
        )
        return Traded(counted, holdings, *self._marked(book, at, accounts, scale))

    def _available_lots(self, book: Book, rows: Ints) -> Floats:
        """Return how many lots are sure to fill in these bars. One without volume may be a suspension, so it has 0."""
        instrument, pct, volumes = book.instruments[0], book.venue.max_volume_pct, self._volumes[rows]
        if not instrument.has_volume:
            return np.full(len(rows), np.inf)
        if instrument.volume == "notional":  # the exchange rounds this to 14 digits
            volumes = volumes / self._closes[rows] / float(instrument.multiplier) * (1 - 10 * ERROR)
        lots = volumes * (pct / 100 / float(instrument.lot_size) * (1 - ERROR)) if pct else np.inf
        return np.where(volumes > 0, lots, 0.0)

    def _ask_rule(self, desk: Desk) -> bool:
        """Note the side that the rule wants after each bar. Return False if it asks for more, or sees its trades."""
        book, runner = desk.book, desk.strategy.runner
        if book.strategy.rule == "ema_cross":
            start = tuple(desk.market.state.rows[0, [BARS, EMA_FAST, EMA_SLOW]].tolist())
            cross(self._closes, start, (float(book.features.ema_fast), float(book.features.ema_slow)), self._sides)
            return True
        if not runner or runner.graph.position is not None or runner.graph.in_step or runner.graph.series:
            return False
        try:
            with self._indicators.used_by(desk):
                self._follow(runner, (1, 0, -book.instruments[0].shortable))
        except _NotPlainError:
            return False
        return True

    def _follow(self, runner: RuleRunner, allowed: tuple[int, ...]) -> None:
        rows, sides, first = [0], [KEEP], 0
        for frame in self._frames:
            lo = 0
            while lo < len(frame):
                row = runner.next_row(frame, lo)
                runner.advance(max(row, lo + 1))
                if runner.failure():
                    raise _NotPlainError
                for answer in runner.answers():
                    if answer.ladder is not None or answer.last not in allowed:
                        raise _NotPlainError
                    rows.append(first + row)
                    sides.append(int(answer.last))
                lo = max(row, lo + 1)
            first += len(frame)
        self._sides[:] = np.repeat(sides, np.diff([*rows, first]))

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


def _are_bars(frame: Frame, bar_ns: int) -> bool:
    """Return whether all rows are bars of this length that were known when they closed."""
    is_timely = (frame.number + bar_ns == frame.occurred_at) & (frame.occurred_at == frame.observed_at)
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
        order_share=risk.order_pct / 100,
        max_share=min(risk.max_position_pct, risk.max_exposure_pct) / 100,
        min_notional=float(instrument.min_notional) * scale * (1 + ERROR),
    )
    return terms, scale


def _floats(counts: Ints, step: Decimal) -> Floats:
    numerator, denominator = step.as_integer_ratio()
    return counts.astype(np.float64) * float(numerator) / float(denominator)
