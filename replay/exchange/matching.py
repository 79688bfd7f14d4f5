"""The matching rules of the simulated exchange: when a working order trades, and at which price.

The rules never assume what the data does not show: if a bar hides the sequence of its prices, the worse case counts.
Prices are compared as floats, as in the data; `replay.exchange.costs` computes what an order then pays.
"""

from __future__ import annotations

from collections.abc import Callable
from decimal import Decimal
from math import inf, nextafter
from typing import Literal, NamedTuple

import msgspec
import numpy as np

from quorum.agents.bulk.layout import Bounds
from quorum.agents.frame import BAR, QUOTE, TRADE, Columns, Frame
from quorum.agents.rules.kernels import in_place
from quorum.schemas.events.execution import OrderRequested, OrderType, Side

Liquidity = Literal["maker", "taker"]


class Working(msgspec.Struct, kw_only=True, gc=False):
    """An order at the venue or on its way there. It is active from `active_at` up to, but not including, `ends_at`."""

    request: OrderRequested
    index: int
    """Index of its instrument in the book."""
    level: float
    """Limit or trigger price; 0 for a market order."""
    active_at: int
    ends_at: int
    open: Decimal
    """Unfilled quantity."""
    reducing: bool
    """Whether it can only reduce the position, to zero at most."""
    triggered: bool
    """Whether it is a market order or has become one."""
    answers: int
    """Number of events emitted for the order so far."""
    told_at: int
    """`observed_at` of the last of these events."""
    met: bool = False
    """Whether it has been matched against a row."""
    is_taking: bool = False
    """Whether it is a limit order that has been marketable ever since it arrived."""
    is_dormant: bool = False
    """Whether it protects an entry that has not filled yet."""
    cancel_reason: str | None = None
    """Set if `ends_at` is the time of a cancel, not the order's own expiry."""
    awaits_row: bool = False
    """Whether only a row can show if the order filled before `ends_at`."""


class Moment(msgspec.Struct, frozen=True, gc=False):
    """A market row in time: its prices occurred from `starts_at` to `last_at`, and were known at `observed_at`."""

    kind: int
    values: list[float]
    starts_at: int
    last_at: int
    occurred_at: int
    observed_at: int


class Hit(msgspec.Struct, frozen=True, gc=False):
    """A trade of an order on a row, either at the row's first instant or at its end."""

    price: float
    at_start: bool
    liquidity: Liquidity = "taker"
    worst: float | None = None
    """For a stop that was triggered inside a bar: the bar's worst price beyond the trigger."""


def moment_of(frame: Frame, row: int) -> Moment:
    """Read a row. A bar starts one interval before it closes, and its last trade came before the close."""
    kind, occurred_at, observed_at = frame.kind.item(row), frame.occurred_at.item(row), frame.observed_at.item(row)
    values: list[float] = frame.values[row].tolist()
    if kind == BAR:
        return Moment(kind, values, occurred_at - int(values[5]), occurred_at - 1, occurred_at, observed_at)
    return Moment(kind, values, occurred_at, occurred_at, occurred_at, observed_at)


def is_late(order: OrderRequested, active_at: int) -> bool:
    """Return whether an order was sent after its `place_by`, or arrives after its expiry."""
    return 0 < order.place_by < order.observed_at or 0 < order.expires_at < active_at


def awaits_row(order: Working, seen: Seen, working: list[Working]) -> bool:
    """Return whether a bar that is not known yet may have filled a market order before the order's end.

    A bar fills the order at its open, or at its close if the order arrived inside the bar. An order that arrives and
    ends inside the same bar has therefore not filled, and neither has one that ends with the last bar seen.

    A stop that is replaced inside a bar counts for that whole bar. Its successor sees only the close, so a low beyond
    both would otherwise trigger neither.
    """
    last_at: int = seen.last_at.item(order.index)
    next_at: int = seen.next_at.item(order.index)
    if seen.source.item(order.index) != BAR or order.ends_at <= max(order.active_at, last_at):
        return False
    if not order.triggered:
        return any(other.request.replaces == order.request.id for other in working)
    return order.active_at <= last_at or order.ends_at >= next_at


def meets(order: Working, moment: Moment) -> bool:
    """Return whether an order is active at a row's last instant, or at its open if the open fills the order."""
    at_open = order.awaits_row and order.active_at <= moment.starts_at
    return order.active_at <= (moment.starts_at if at_open else moment.last_at) < order.ends_at


def turn(order: Working, moment: Moment) -> int:
    """Return an order's priority on a row: trades at the open, then stops, then the rest, then trades at the close.

    A bar does not show whether its high or its low came first, so the worse case is assumed: stops trade first.
    """
    if order.active_at > moment.starts_at:
        return 3
    if order.triggered:
        return 0
    return 1 if order.request.order_type == "stop" else 2


def match(order: Working, moment: Moment) -> Hit | None:
    """Return the trade of an active order on a row, or None if it does not trade.

    A buy order trades at the ask of a quote, a sell order at the bid. A trade or a quote has a single price, which
    serves as first, high, low and last. A market order trades at the first price that is certainly later than the
    order.
    """
    kind, values = moment.kind, moment.values
    buys = order.request.side == "buy"
    if kind == BAR:
        first, high, low, last, _, _ = values
    else:
        first = high = low = last = values[1 if buys and kind == QUOTE else 0]
    was_active = order.active_at <= moment.starts_at
    if order.triggered:
        return Hit(first, at_start=True) if was_active else Hit(last, at_start=False)
    rule, may_take, is_quote = _RULES[order.request.order_type], order.is_taking or not order.met, kind == QUOTE
    if buys:
        return rule(BuyerView(order.level, first, low, high, last, was_active, may_take, is_quote))
    hit = rule(BuyerView(-order.level, -first, -high, -low, -last, was_active, may_take, is_quote))
    if hit is None:
        return None
    return Hit(-hit.price, hit.at_start, hit.liquidity, None if hit.worst is None else -hit.worst)


def keeps_taking(order: Working, moment: Moment, hit: Hit | None) -> bool:
    """Return whether a limit order that was marketable on arrival has still seen no price beyond its limit."""
    if order.request.order_type != "limit" or not (order.is_taking or (hit and hit.liquidity == "taker")):
        return False
    if order.request.side == "buy":
        return moment.values[0 if moment.kind == TRADE else 1] <= order.level  # the price, or the high or the ask
    return moment.values[2 if moment.kind == BAR else 0] >= order.level  # the low, or the price or the bid


def would_take(order: Working, moment: Moment, hit: Hit | None) -> bool:
    """Return whether a limit order was marketable on arrival. Inside a bar, the open stands for the price then."""
    if not order.met and moment.kind == BAR:
        return moment.values[0] < order.level if order.request.side == "buy" else moment.values[0] > order.level
    return hit is not None and hit.liquidity == "taker"


def price_across(hit: Hit, moment: Moment, side: Side) -> float:
    """Return the price for the opposite side at the time of a hit: after a buy, the price at which one could sell."""
    if moment.kind == QUOTE and hit.liquidity == "taker":  # a resting order has traded before the quote moves on
        return moment.values[0 if side == "buy" else 1]
    return hit.price


def rest_of(bar: Moment, hit: Hit) -> Moment:
    """Return what follows a limit order's fill within a bar. The price passes the limit on its way to the stop."""
    if hit.at_start:
        return bar
    return Moment(BAR, [hit.price, *bar.values[1:]], bar.occurred_at, bar.last_at, bar.occurred_at, bar.observed_at)


def size_on_offer(order: Working, moment: Moment) -> float:
    """Return the size of a row: a bar's volume, a trade's size, or the quoted size that the order would take."""
    if moment.kind == BAR:
        return moment.values[4]
    if moment.kind == TRADE:
        return moment.values[1]
    return moment.values[3 if order.request.side == "buy" else 2]


class BuyerView(NamedTuple):
    """An order and the row that it meets, from a buyer's view.

    For a sell order all prices are negated, and high and low are swapped, so that the same rules apply.
    """

    level: float
    """Limit or trigger price."""
    first: float
    low: float
    high: float
    last: float
    was_active: bool
    """Whether the order was active by the row's first instant. If not, only `last` is surely later than the order."""
    may_take: bool
    """Whether the order has not come to rest yet."""
    is_quote: bool
    """Whether the price is a quote, which the order can take, and not the print of somebody else's trade."""


def _stop(m: BuyerView) -> Hit | None:
    """Trade when the trigger is touched, or at the open if it is beyond the trigger."""
    if not m.was_active:
        return Hit(m.last, at_start=False) if m.last >= m.level else None
    if m.first >= m.level:
        return Hit(m.first, at_start=True)
    return Hit(m.level, at_start=False, worst=m.high) if m.high >= m.level else None


def _take_profit(m: BuyerView) -> Hit | None:
    """Trade at the trigger when it is touched. A gap beyond it does not improve the price."""
    return Hit(m.level, at_start=m.first <= m.level) if m.was_active and m.low <= m.level else None


def _limit(m: BuyerView) -> Hit | None:
    """Take what is on offer until the order rests. After that, trade at the limit once the price goes through it."""
    if not m.was_active:
        if m.may_take and m.high < m.level:
            return Hit(m.last, at_start=False)
        return Hit(m.level, at_start=False, liquidity="maker") if m.last < m.level else None
    if m.may_take and (m.first < m.level or (m.is_quote and m.first == m.level)):
        return Hit(m.first, at_start=True)
    return Hit(m.level, m.first < m.level, "maker") if m.low < m.level else None


_RULES: dict[OrderType, Callable[[BuyerView], Hit | None]] = {
    "stop": _stop,
    "take_profit": _take_profit,
    "limit": _limit,
}


def tightened(bounds: Bounds, resting: list[Working]) -> Bounds:
    """Return an instrument's bounds, tightened to the prices at which these resting orders may start to trade."""
    buy_below, sell_below, buy_above, sell_above = bounds
    for order in resting:
        level, order_type, buys = order.level, order.request.order_type, order.request.side == "buy"
        if order_type == "limit":  # touching a limit does not fill it
            level = nextafter(level, -inf if buys else inf)
        if order_type == "stop" and buys:
            buy_above = min(buy_above, level)
        elif order_type == "stop":
            sell_below = max(sell_below, level)
        elif buys:
            buy_below = max(buy_below, level)
        else:
            sell_above = min(sell_above, level)
    return Bounds(buy_below, sell_below, buy_above, sell_above)


class Seen(NamedTuple):
    """What the rows so far have shown of each instrument, in the book's order."""

    source: np.ndarray
    """int64: the most detailed kind of row seen. Quotes are more detailed than trades, and trades more than bars."""
    last_price: np.ndarray
    """float64: 0 if there is none yet."""
    last_at: np.ndarray
    """int64: `occurred_at` of the last row."""
    next_at: np.ndarray
    """int64: end of the next bar, if it follows the last one without a gap."""


def empty_seen(count: int) -> Seen:
    """Return the initial `Seen` for `count` instruments."""
    source, last_at, next_at = np.zeros((3, count), np.int64)
    return Seen(source, np.zeros(count, np.float64), last_at, next_at)


@in_place
def see(frame: Columns, lo: int, hi: int, seen: Seen) -> None:
    """Update each instrument's entries in `seen` with rows [lo, hi)."""
    kind, instrument, _, occurred_at, _, values = frame
    source, last_price, last_at, next_at = seen
    row = lo
    while row < hi:
        i = instrument[row]
        finest = source[i]
        while row < hi and instrument[row] == i:
            finest = max(finest, kind[row])
            row += 1
        source[i], last = finest, row - 1
        last_at[i] = next_at[i] = occurred_at[last]
        if kind[last] == BAR:
            last_price[i] = values[last, 3]
            next_at[i] += int(values[last, 5])
        elif kind[last] == QUOTE:
            last_price[i] = (values[last, 0] + values[last, 1]) / 2.0
        else:
            last_price[i] = values[last, 0]
