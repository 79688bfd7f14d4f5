"""Equity curves: the book's, buy and hold for comparison, and their daily returns and drawdowns.

Pure functions of arrays. Times are ns since 1970 (UTC), ascending; values are in the book's currency.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

import numpy as np

from quorum.agents.common.frame import Floats, Ints
from quorum.agents.common.rates import Rates
from quorum.agents.common.rejections import MAX_LAG_NS
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.events.actions import ActionApplied

LONGEST_WEEKEND_DAYS = 4


class Curve(NamedTuple):
    """Equity over time, from the start of the run. Times in ns, ascending; values in the book's currency."""

    times: Ints
    values: Floats
    daily: tuple[float, ...]
    """Returns from one UTC midnight to the next, as fractions; see `daily_returns`. Empty if trading stopped early."""
    periods_per_year: int
    """Number of such returns in a year; see `returns_per_year`."""
    is_stopped: bool = False
    """Whether trading stopped before the end of the run. If so, nothing is annualized."""


def _ending(times: Ints) -> Ints:
    """Shift times so that midnight belongs to the day it ends; the start belongs to the day it begins."""
    return np.append(times[:1], times[1:] - 1)


def daily_returns(times: Ints, values: Floats, periods_per_year: int, priced_days: Ints) -> tuple[float, ...]:
    """Return the change from one UTC midnight to the next, as fractions, for each of the `counted_days`.

    Empty if equity was at or below zero at some midnight, because later returns are undefined.
    """
    closes = _closes(times, values, counted_days(times, periods_per_year, priced_days))
    return () if (closes[:-1] <= 0).any() else _changes(closes)


def returns_on(days: Ints, times: Ints, values: Floats) -> tuple[float, ...]:
    """Return one return for each of the days, whatever happened: ruin is -1, and the days after it are 0."""
    closes = _closes(times, values, days)
    return _changes(np.where(np.minimum.accumulate(closes) > 0, closes, 0.0))


def counted_days(times: Ints, periods_per_year: int, priced_days: Ints) -> Ints:
    """Return the days, since 1970, that have a return.

    With 365 periods a year, every calendar day counts. With 252, only days of the market's week with a price count;
    changes on other days are added to the counted day before them. If prices come less often than daily, as weekly bars
    do, only their days count. The first day does not count if it has nothing but the starting price.
    """
    if len(times) == 0:
        return times
    days = _ending(times) // NS_PER_DAY
    counted: Ints = np.arange(days[0], days[-1] + 1)
    is_priced = np.isin(counted, priced_days)
    if _usual_step(priced_days) > 1:
        return counted[is_priced]
    if periods_per_year == 365:  # noqa: PLR2004 - the book's own constant
        return counted[1:] if is_priced.any() and not is_priced[0] else counted
    is_open = is_priced & np.isin(_weekday(counted), _market_week(priced_days))
    return counted[is_open if is_open.any() else is_priced]


def returns_per_year(days: Ints | Sequence[int], periods_per_year: int) -> int:
    """Return how many returns make a year: 52 if the `counted_days` are a week apart, the book's number if daily."""
    step = _usual_step(days)
    if step == 1:
        return periods_per_year
    steps = _steps(days)  # weekends and holidays lengthen some, and longer ones are holes in the data
    mean = float(steps[steps <= step + LONGEST_WEEKEND_DAYS].mean())
    return max(1, round(365 / (mean if step % 7 else max(mean, step))))  # a week that ends on Thursday is still one


def _steps(days: Ints | Sequence[int]) -> Ints:
    """Return the number of days from each distinct day to the next."""
    steps: Ints = np.diff(np.sort(days))
    return steps[steps > 0]


def _usual_step(days: Ints | Sequence[int]) -> int:
    """Return the median number of days from one to the next. A single step may be a weekend, and counts as 1."""
    steps = np.sort(_steps(days))
    return int(steps[(len(steps) - 1) // 2]) if len(steps) > 1 else 1


def _closes(times: Ints, values: Floats, days: Ints) -> Floats:
    """Return the first value, and the last one of each day."""
    if len(days) == 0:
        return values[:0]
    last = np.append(np.searchsorted(_ending(times) // NS_PER_DAY, days[1:], side="left"), len(times)) - 1
    return np.append(values[0], values[np.maximum(last, 0)])


def _changes(closes: Floats) -> tuple[float, ...]:
    before, after = closes[:-1], closes[1:]
    return tuple((np.divide(after, before, out=np.ones(len(after)), where=before != 0) - 1).tolist())


def _weekday(days: Ints) -> Ints:
    """Return the weekdays of days since 1970, with Monday as 0. Day 0 was a Thursday."""
    return (days + 3) % 7


def _market_week(priced_days: Ints) -> Ints:
    """Return the five weekdays on which a market's trading days end, in UTC.

    They are Monday to Friday unless prices show otherwise. New York's daily bars close after midnight UTC, on Tuesday
    to Saturday, and Gulf exchanges trade from Sunday to Thursday.
    """
    monday, friday = (bool((_weekday(priced_days) == day).any()) for day in (0, 4))
    shift = 0 if monday and friday else -1 if monday else 1 if friday else 0
    return (np.arange(5) + shift) % 7


def total_return(
    prices: Mapping[str, tuple[Ints, Floats]], actions: Mapping[str, Sequence[ActionApplied]]
) -> dict[str, tuple[Ints, Floats]]:
    """Return the value of one first share of each instrument, through its corporate actions.

    A dividend buys more shares without a fee, at the last price less the dividend. After a delisting, cash is left.
    """
    values = dict(prices)
    for name in actions.keys() & prices.keys():
        at, value = prices[name][0], prices[name][1].copy()
        for action in actions[name]:
            before = int(at.searchsorted(action.observed_at, "right"))
            if action.action != "delisting":
                value[before:] /= action.factor
            elif before:
                paid = value[before - 1] * action.factor
                at, value = np.append(at[:before], action.observed_at), np.append(value[:before], paid)
            else:
                at, value = at[:0], value[:0]
        values[name] = at, value
    return values


def _nearest_in_time(first: Ints, second: Ints, since: int) -> tuple[int, int]:
    """Return the indices of the newest two times that are nearest to each other, if possible from `since` on.

    The ratio of any other two prices would include a move of the market.
    """
    own = np.arange(min(int(first.searchsorted(since)), len(first) - 1), len(first))[::-1]
    after = second.searchsorted(first[own])
    others = np.column_stack([after, after - 1]).clip(0, len(second) - 1)
    lags = np.maximum(abs(second[others] - first[own, None]), MAX_LAG_NS)
    row, column = divmod(int(lags.argmin()), 2)
    return int(own[row]), int(others[row, column])


def spread_times(book: Book, future: Instrument) -> set[int]:
    """Return when the spread to the next contract is sampled: the last 30 bars before the roll, and 96 hours.

    A contract that trades thinly may have no price near the roll, and the hours reach across a long weekend.
    """
    bar_ns = book.features.bar_s * NS_PER_S
    grids = (bar_ns, 30), (3_600 * NS_PER_S, 96 if bar_ns < NS_PER_DAY else 0)
    return {future.closes_at - step * n for step, count in grids for n in range(count + 1)}


def _rolled(first: Instrument, prices: Mapping[str, tuple[Ints, Floats]], book: Book) -> tuple[Ints, Floats]:
    """Return an instrument's prices, continued by those of the futures that it rolls to, adjusted by their ratio."""
    none = np.empty(0, np.int64), np.empty(0)
    held, (at, value) = first, prices.get(first.id, none)
    while held.roll_to:
        at, value = at[is_held := at <= held.closes_at], value[is_held]
        next_at, price = prices.get(held.roll_to, none)
        bought = max(int(next_at.searchsorted(held.closes_at, "right")) - 1, 0)
        if len(at) == 0:
            at, value = next_at[bought:], price[bought:]
        elif len(price):
            old, new = _nearest_in_time(at, next_at[: bought + 1], min(spread_times(book, held)))
            taken = max(bought, int(next_at.searchsorted(at[-1], "right")))
            if price[new] > 0:
                at, value = np.append(at, next_at[taken:]), np.append(value, price[taken:] * value[old] / price[new])
        held = next(each for each in book.instruments if each.id == held.roll_to)
    return at, value


def buy_and_hold(times: Ints, prices: dict[str, tuple[Ints, Floats]], book: Book) -> Floats:
    """Return the value, at each of `times`, of a book's cash split equally over its instruments and held.

    Each instrument is bought at its first price with one taker fee, and its share stays in cash until then. Its value
    is cash/n / (1 + fee) · price / first price. The first of `times` is before any purchase. As in the book, a
    rate acts on the whole of what is bought with exchanged cash, and otherwise on the gain only. Of a dated universe,
    only the first members are bought: later ones joined because they had risen. One without any price in the run, such
    as a ticker's former owner, gets no share. A chain of futures gets one share, which rolls without a fee.
    """
    cash = float(book.cash)
    start = max([*times[:1].tolist(), min(each.member_times[0] for each in book.instruments if each.traded) * NS_PER_S])
    members = [(k, each) for k, each in enumerate(book.instruments) if each.traded and each.is_member(start)]
    successors = {each.roll_to for _, each in members}
    series = ((k, each, _rolled(each, prices, book)) for k, each in members if each.id not in successors)
    bought = [(k, each, own) for k, each, own in series if len(own[0])]
    share, rates = cash / max(len(bought), 1), Rates(book)
    worth = np.full(len(times), 0.0 if bought else cash)
    searched = index = times[:0]
    for k, instrument, own in bought:
        at, price = own
        first = at.searchsorted(instrument.member_times[0] * NS_PER_S)
        at, price = at[first:], price[first:]
        if len(at) == 0 or price[0] <= 0:
            worth += share
            continue
        if not np.array_equal(at, searched):  # the instruments of a universe mostly share their times
            searched, index = at, np.searchsorted(at, times, side="right") - 1
        fee = book.venue.at(instrument.id).in_bps(instrument, price[0], 1) / 1e4
        held = share / (1 + fee) * price[np.maximum(index, 0)] / price[0]
        at_home = 0.0 if k in rates.bought_outright else share
        for place, is_inverse in rates.legs.get(rates.currency(k), ()):
            rate_at, rate = prices.get(book.instruments[place].id, (at[:1], np.ones(1)))
            known = rate[np.maximum(rate_at.searchsorted(np.append(at[0], times), "right") - 1, 0)]
            held = at_home + (held - at_home) * (known[0] / known[1:] if is_inverse else known[1:] / known[0])
        worth += np.where(index >= 0, held, share)
    worth[:1] = cash
    return worth


class Drawdown(NamedTuple):
    """The deepest fall from a peak. Times in ns; `recovered_at` is None if the run ended below the peak."""

    depth: float
    """Share of the peak, 0 to 1; above 1 if equity fell below zero."""
    peak_at: int
    trough_at: int
    recovered_at: int | None
    days: float
    """Days from the last moment at the peak to the recovery, or to the end."""


def drawdowns(values: Floats) -> Floats:
    """Return how far each point is below the highest point so far, as a share of that high (0 or more)."""
    return 1 - values / np.maximum.accumulate(values)


def deepest_drawdown(times: Ints, values: Floats) -> Drawdown | None:
    """Return the deepest drawdown, or None if the curve never fell."""
    if len(values) == 0 or values[0] <= 0:
        return None
    falls = drawdowns(values)
    trough = int(np.argmax(falls))
    if falls[trough] <= 0:
        return None
    peak = trough - int(np.argmax(values[trough::-1]))  # the last point at this height: nothing was lost before it
    above = np.flatnonzero(values[trough:] >= values[peak])
    recovered = trough + int(above[0]) if len(above) else None
    end = times[-1] if recovered is None else times[recovered]
    days = float(end - times[peak]) / NS_PER_DAY
    recovered_at = None if recovered is None else int(times[recovered])
    return Drawdown(float(falls[trough]), int(times[peak]), int(times[trough]), recovered_at, days)


class Month(NamedTuple):
    """Return of one calendar month, as a fraction; the first and last month may be partial."""

    year: int
    month: int
    change: float


def monthly_returns(times: Ints, values: Floats) -> list[Month]:
    """Return the change of each calendar month (UTC). Empty if equity was at or below zero at some month's end."""
    months = _ending(times).astype("datetime64[ns]").astype("datetime64[M]").astype(np.int64)
    last = np.append(np.flatnonzero(np.diff(months)), len(times) - 1)
    closes = [float(values[0]), *values[last].tolist()]
    if min(closes[:-1]) <= 0:
        return []
    return [
        Month(1970 + month // 12, month % 12 + 1, after / before - 1)
        for month, (before, after) in zip(months[last].tolist(), pairwise(closes), strict=True)
    ]
