"""The matching rules of the simulated exchange: when a working order trades, and at which price.

An order trades where the path of a row (`replay.exchange.path`) first reaches it, at a price of that path.
Prices are compared as floats, as in the data; `replay.exchange.costs` computes what an order then pays.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from decimal import Decimal
from math import inf, nextafter
from typing import Literal, NamedTuple

import msgspec
import numpy as np

from quorum.agents.common.kernels import in_place
from quorum.agents.frame import BAR, QUOTE, TRADE, Columns
from quorum.agents.scan.layout import Bounds
from quorum.replay.exchange.path import Leg, Moment, Phase, opening, prices_for
from quorum.schemas.events.execution import OrderRequested, OrderType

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

    @property
    def may_take(self) -> bool:
        """Whether a limit order has not come to rest yet."""
        return self.is_taking or not self.met


class Hit(msgspec.Struct, frozen=True, gc=False):
    """The point of a row's path at which an order trades."""

    price: float
    phase: Phase
    liquidity: Liquidity = "taker"
    worst: float | None = None
    """For a stop that was triggered inside a bar: the bar's worst price beyond the trigger."""


def is_late(order: OrderRequested, active_at: int) -> bool:
    """Return whether an order was sent after its `place_by`, or arrives after its expiry."""
    return 0 < order.place_by < order.observed_at or 0 < order.expires_at < active_at


def awaits_row(order: Working, seen: Seen, working: list[Working]) -> bool:
    """Return whether a bar that is not known yet may have filled an order before the order's end.

    A bar fills a market order at its open, or at its close if the order arrived inside the bar. An order that arrives
    and ends inside the same bar has therefore not filled, and neither has one that ends with the last bar seen.

    The cancel of a limit order waits for an open at which the order may take, and for a bar that has ended. Otherwise a
    loss on one instrument could undo a fill on another, whose bar of the same time is read later.

    A stop that is replaced inside a bar counts for that whole bar. Its successor sees only the close, so a low beyond
    both would otherwise trigger neither.
    """
    last_at: int = seen.last_at.item(order.index)
    next_at: int = seen.next_at.item(order.index)
    if seen.source.item(order.index) != BAR or order.ends_at <= max(order.active_at, last_at):
        return False
    takes_open = order.active_at <= last_at and order.may_take and not order.request.post_only
    if order.request.order_type == "limit":
        return order.cancel_reason is not None and (takes_open or order.ends_at >= next_at)
    if not order.triggered:
        return any(other.request.replaces == order.request.id for other in working)
    return order.active_at <= last_at or order.ends_at >= next_at


def meets(order: Working, moment: Moment) -> bool:
    """Return whether an order is active at a row's last instant, or at its open if the open may fill the order."""
    at_open = order.awaits_row and order.active_at <= moment.starts_at
    return order.active_at <= (moment.starts_at if at_open else moment.last_at) < order.ends_at


def outlasts_open(order: Working, bar: Moment) -> bool:
    """Return whether an order that has met a bar's open meets the rest of the bar, too."""
    return bar.last_at < order.ends_at or order.request.order_type != "limit"


def first_hit(orders: Iterable[Working], moment: Moment, leg: Leg) -> tuple[Working, Hit] | None:
    """Return the order that a leg reaches first, and where; None if it reaches none.

    Where the price jumps, market and limit orders go first, by arrival, then stops, then take-profits: a price that
    jumps to a stop has passed the limit of its entry. Where it moves, it touches a trigger before it goes through a
    limit at the same price.
    """
    first, least = None, (inf, False, 0)
    for order in orders:
        if not order.is_dormant and (hit := match(order, moment, leg)):
            rank = 0 if order.triggered else _RANKS[order.request.order_type]
            turn = (abs(hit.price - leg.start), not rank, rank) if leg.phase == "inside" else (0.0, False, rank)
            if turn < least:
                first, least = (order, hit), turn
    return first


def match(order: Working, moment: Moment, leg: Leg) -> Hit | None:
    """Return the trade of an active order on a leg, or None if it does not trade there."""
    buys = order.request.side == "buy"
    start, end = prices_for(leg, moment, buys=buys)
    if order.triggered:
        return Hit(start, leg.phase)
    rule, kind = _RULES[order.request.order_type], moment.kind
    if buys:
        return rule(BuyerView(order.level, leg.phase, start, end, moment.values[1], kind, order.may_take))
    hit = rule(BuyerView(-order.level, leg.phase, -start, -end, -moment.values[2], kind, order.may_take))
    if hit is None:
        return None
    return Hit(-hit.price, hit.phase, hit.liquidity, None if hit.worst is None else -hit.worst)


def keeps_taking(order: Working, moment: Moment, hit: Hit | None) -> bool:
    """Return whether a limit order that was marketable on arrival has still seen no price beyond its limit."""
    if order.request.order_type != "limit" or not (order.is_taking or (hit and hit.liquidity == "taker")):
        return False
    if order.request.side == "buy":
        return moment.values[0 if moment.kind == TRADE else 1] <= order.level  # the price, or the high or the ask
    return moment.values[2 if moment.kind == BAR else 0] >= order.level  # the low, or the price or the bid


def would_take(order: Working, moment: Moment) -> bool:
    """Return whether a limit order is marketable at its first row. Inside a bar, the open stands for the price then."""
    hit = match(order, moment, opening(moment))
    return hit is not None and hit.liquidity == "taker"


def price_across(order: Working, hit: Hit, moment: Moment) -> float:
    """Return the price for the opposite side at the time of a hit: after a buy, the price at which one could sell."""
    if hit.liquidity == "maker":  # a resting order has traded before the price moves on
        return order.level
    return moment.values[0 if order.request.side == "buy" else 1] if moment.kind == QUOTE else hit.price


def size_on_offer(order: Working, moment: Moment) -> float:
    """Return the size of a row: a bar's volume, a trade's size, or the quoted size that the order would take."""
    if moment.kind == BAR:
        return moment.values[4]
    if moment.kind == TRADE:
        return moment.values[1]
    return moment.values[3 if order.request.side == "buy" else 2]


class BuyerView(NamedTuple):
    """An order and the leg that it meets, from a buyer's view.

    For a sell order all prices are negated, and high and low are swapped, so that the same rules apply.
    """

    level: float
    """Limit or trigger price."""
    phase: Phase
    start: float
    end: float
    high: float
    """The high of the row, if that is a bar."""
    kind: int
    may_take: bool

    @property
    def gap_price(self) -> float:
        """The price of a limit or a target that the leg starts beyond. Ticks, unlike bars, have no gap between them."""
        return self.start if self.kind == BAR else self.level


def _stop(m: BuyerView) -> Hit | None:
    """Trade when the trigger is touched, or at the first price if that is beyond it."""
    if m.start >= m.level:
        return Hit(m.start, m.phase)
    return Hit(m.level, m.phase, worst=m.end) if m.end >= m.level else None


def _take_profit(m: BuyerView) -> Hit | None:
    """Trade when the trigger is touched. An order that has arrived inside a bar waits for the next."""
    if m.phase == "close" or min(m.start, m.end) > m.level:
        return None
    return Hit(m.gap_price if m.start <= m.level else m.level, m.phase)


def _limit(m: BuyerView) -> Hit | None:
    """Take what is on offer until the order rests. After that, trade once the price goes through the limit."""
    if m.phase == "open":
        if m.may_take and (m.start < m.level or (m.kind == QUOTE and m.start == m.level)):
            return Hit(m.start, m.phase)
        return Hit(m.gap_price, m.phase, "maker") if m.start < m.level else None
    if m.phase == "close" and m.may_take and m.high < m.level:
        return Hit(m.end, m.phase)
    return Hit(m.level, m.phase, "maker") if m.end < m.level else None


_RANKS: dict[OrderType, int] = {"limit": 0, "stop": 1, "take_profit": 2}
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
