"""The matching rules of the simulated exchange: when a working order trades, and at which price.

An order trades where the path of a row (`replay.exchange.bar_path`) first reaches it, at a price of that path.
Prices are compared as floats, as in the data; `replay.exchange.costs` computes what an order then pays.
"""

from collections.abc import Iterable, Mapping
from math import ceil, inf, nextafter
from typing import Literal

import msgspec
from msgspec.structs import replace

from quorum.ledger.triggers import waits_above
from quorum.market.calendar import Calendar
from quorum.market.frame import BAR, QUOTE, TRADE
from quorum.replay.exchange.bar_path import Phase, Stretch, next_bar
from quorum.replay.exchange.quoted_bars import midpoint_at, side_of, stretch_on_side
from quorum.replay.exchange.state import ASK, BID, HIGH, LOW, PRICE, Moment, Working
from quorum.replay.exchange.tape import Tape
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.events.execution import OrderType

Liquidity = Literal["maker", "taker"]
Prices = tuple[float, float, float, float]
"""The fields of `watch.Bounds`, as a plain tuple, which is faster to build."""
_RANKS: dict[OrderType, int] = {"limit": 0, "stop": 1, "take_profit": 2}
_WORST_FOR_BUY = {BAR: HIGH, TRADE: PRICE, QUOTE: ASK}
_WORST_FOR_SALE = {BAR: LOW, TRADE: PRICE, QUOTE: BID}
"""Column of the worst price that each kind of row offers."""
OPENING_SHARE = 0.1
"""Part of a bar for which its open stands."""
LONGEST_OPENING_NS = NS_PER_MIN
"""A question that is scheduled a minute into a bar shows the voters texts from after the open."""


class Hit(msgspec.Struct, frozen=True, gc=False):
    """The price at which a simulated order fills within a bar or tick, before costs, and whether as maker or taker."""

    price: float
    phase: Phase
    liquidity: Liquidity = "taker"
    worst: float | None = None
    """For a stop that was triggered inside a bar: the bar's worst price beyond the trigger."""
    bar_ns: int = 0
    """Length of that bar."""
    half_spread: float = 0.0
    """In a bar with a bid and an ask: `price` less the midpoint, which is its place on the bar's path."""


def meets_open(order: Working, starts_at: int, ends_at: int) -> bool:
    """Return whether an order may fill at the open of the bar between these times.

    That includes an order that arrives just after the open, which estimates its price far better than the close does.
    The order must not be based on anything newer than the open, or the fill would look ahead.
    """
    if order.request.place_from > starts_at:
        return False
    if order.active_at <= starts_at:
        return True
    delay = order.active_at - min(starts_at, order.request.observed_at)
    return order.informed_at <= starts_at and delay < opening_ns(starts_at, ends_at)


def is_market_sale(order: Working) -> bool:
    """Return whether an order sells at the market. What is left of a triggered stop does too."""
    return order.triggered and order.request.side == "sell"


def opening_ns(starts_at: int, ends_at: int) -> int:
    """Return how long after a bar's start an arriving order still gets the opening price, in ns."""
    return min(ceil(OPENING_SHARE * (ends_at - starts_at)), LONGEST_OPENING_NS)


def is_limit_or_stop_entry(order: Working) -> bool:
    """Return whether an order is a limit order, or a stop entry that has not been triggered yet."""
    return order.request.order_type == "limit" or (order.request.is_stop_entry and not order.triggered)


def awaits_row(order: Working, tape: Tape, index: int, calendar: Calendar | None, working: Iterable[Working]) -> bool:
    """Return whether an order's cancel or expiry must wait for the next bar, which may show that it filled first.

    `index` is the instrument's, and `working` are its open orders.
    """
    # A market order counts as triggered. A stop or take-profit waits only if it is being replaced.
    is_protective = not (order.triggered or is_limit_or_stop_entry(order))
    successors = [new for new in working if new.request.replaces == order.request.id] if is_protective else []
    if is_protective and (order.is_dormant or not successors):
        return False

    # The next bar cannot fill an order that is never active, or that ends before it starts.
    seen = tape.read_one(index)
    starts_at, ends_at = next_bar(seen, calendar)
    if seen.source != BAR or order.ends_at <= order.active_at or order.ends_at <= starts_at:
        return False
    outlasts_bar = order.ends_at >= ends_at

    # The end of a limit order or a stop entry waits for an open after a break, which may gap through it. A cancel also
    # waits for an open at which the order may take, and for a bar that has ended. Otherwise a loss on one instrument
    # could undo a fill on another, whose bar of the same time is read later. An order that expires with a bar, as a
    # whole second ends, waits for that bar however late it is known.
    if is_limit_or_stop_entry(order):
        is_canceled = order.cancel_reason is not None
        has_break = starts_at > seen.last_at
        may_fill = has_break or (is_canceled and order.may_take and not order.request.post_only)
        ends_with_bar = outlasts_bar and (is_canceled or not order.ends_at % NS_PER_S)
        return ends_with_bar or (may_fill and meets_open(order, starts_at, ends_at))

    # A stop or take-profit that is replaced inside a bar counts for that whole bar. Its successor sees only the close,
    # so a low beyond both would otherwise trigger neither.
    if is_protective:
        return not all(meets_open(new, starts_at, ends_at) for new in successors)

    # A bar fills a market order at its open, or at its close if the order missed the open. One that arrives and ends
    # inside the same bar has therefore not filled.
    return outlasts_bar or meets_open(order, starts_at, ends_at)


def first_hit(
    orders: Iterable[Working], moment: Moment, stretch: Stretch, entered: Mapping[str, float]
) -> tuple[Working, Hit] | None:
    """Return the order that one stretch of a bar's price path reaches first, and where; None if it reaches none.

    Where the price jumps, market and limit orders go first, by arrival, then stops, then take-profits: a price that
    jumps to a stop has passed the limit of its entry. Where it moves, it touches a trigger before it goes through a
    limit at the same price. A stop entry follows the other triggers, so it can reverse a position at its stop.

    `entered` has the prices at which entries have filled on this stretch, by id. Their protective orders start there.
    """
    first = None
    first_turn = (inf, False, 0)
    for order in orders:
        if order.is_dormant:
            continue
        entry = order.request.protects
        own = Stretch(stretch.phase, entered[entry], stretch.end) if entry in entered else stretch
        hit = match(order, moment, own) if moment.spreads else _match_prices(order, moment, own)  # saves a call
        if not hit:
            continue

        if order.triggered:
            rank = 0
        elif order.request.is_stop_entry:
            rank = len(_RANKS)
        else:
            rank = _RANKS[order.request.order_type]
        is_market_or_limit = not rank
        if is_market_or_limit and stretch.phase != "inside":
            return order, hit

        distance = abs(hit.price - hit.half_spread - stretch.start) if stretch.phase == "inside" else 0.0
        turn = distance, is_market_or_limit, rank
        if turn < first_turn:
            first = (order, hit)
            first_turn = turn
    return first


def match(order: Working, moment: Moment, stretch: Stretch) -> Hit | None:
    """Return where an active order fills on one stretch of a bar's price path, or None if it does not."""
    if not moment.spreads:
        return _match_prices(order, moment, stretch)
    side = side_of(moment, buys=order.request.side == "buy")
    hit = _match_prices(order, side, stretch_on_side(stretch, moment, side))
    return hit and replace(hit, half_spread=hit.price - midpoint_at(hit.price, stretch, moment, side))


def _match_prices(order: Working, moment: Moment, stretch: Stretch) -> Hit | None:
    """Do what `match` does, for a tick, or a bar whose prices are those at which the order can trade."""
    buys = order.request.side == "buy"
    phase = stretch.phase
    start = stretch.start
    end = stretch.end
    if buys and moment.kind == QUOTE:  # a quote's stretch has the bid
        start = moment.values[ASK]
        end = start
    if order.triggered:
        return Hit(start, phase)

    # The excess is how much worse for the order a price is than its level. A stop waits for a worse price, and any
    # other order for a better one.
    level = order.level
    order_type = order.request.order_type
    start_excess = start - level if buys else level - start
    end_excess = end - level if buys else level - end
    stays_better = start_excess < 0.0 and end_excess < 0.0
    stays_worse = start_excess > 0.0 and end_excess > 0.0
    is_short_of_level = stays_better if order_type == "stop" else stays_worse
    if is_short_of_level:
        return None

    # A stop trades when its trigger is touched, or at the first price if that is beyond it.
    if order_type == "stop":
        price = start if start_excess >= 0.0 else level
        worst = end if end_excess > start_excess else None  # also if another order has just traded at this trigger
        if worst is not None and stretch.extreme is not None:
            worst = stretch.extreme
        return Hit(price, phase, "taker", worst, moment.occurred_at - moment.starts_at)

    # So does a take-profit, if the market may have jumped. One that has arrived inside a bar waits for the next.
    gap_price = start if start_excess <= 0.0 and moment.may_gap else level
    if order_type == "take_profit":
        is_passed = start_excess <= 0.0 and order.may_take and order.request.exit_kind  # it was moved behind the market
        price = start if is_passed else gap_price
        return None if phase == "close" else Hit(price, phase)

    # A limit order takes what is on offer until it rests. After that, it trades once the price goes through the limit.
    if phase == "close":
        is_marketable = moment.values[HIGH] < level if buys else moment.values[LOW] > level  # throughout the bar
    else:
        is_marketable = phase == "open" and (start_excess < 0.0 or moment.kind == QUOTE)
    if order.may_take and is_marketable:
        return Hit(end, phase)
    resting_price = gap_price if phase == "open" else level
    if phase == "close" and is_marketable:  # it came to rest in an overlapping bar, and this one never had its price
        resting_price = moment.values[HIGH if buys else LOW]
    return Hit(resting_price, phase, "maker") if end_excess < 0.0 else None


def stays_marketable(order: Working, moment: Moment) -> bool:
    """Return whether a limit order could fill throughout a bar or tick: no price there is worse than its limit."""
    if order.request.side == "buy":
        return side_of(moment, buys=True).values[_WORST_FOR_BUY[moment.kind]] <= order.level
    return side_of(moment, buys=False).values[_WORST_FOR_SALE[moment.kind]] >= order.level


def would_lose(entry: Working, protective: Working, hit: Hit, moment: Moment, price: float) -> bool:
    """Return whether an entry at `price` would already be at or beyond `protective`, its own stop or take-profit."""
    is_stop = protective.request.order_type == "stop"
    if is_stop and hit.liquidity == "maker":  # a resting order has traded before the price moves on
        price = entry.level
    elif is_stop and moment.kind == QUOTE:  # after a buy, what counts is the price at which one could sell
        price = moment.values[BID if entry.request.side == "buy" else ASK]
    elif is_stop:
        price = hit.price - 2 * hit.half_spread
    return price >= protective.level if waits_above(protective.request) else price <= protective.level


def tightened(bounds: Prices, order: Working) -> Prices:
    """Narrow the range of prices that the simulation may skip, so that it ends where this resting order could fill."""
    buy_below, sell_below, buy_above, sell_above = bounds
    level = order.level
    order_type = order.request.order_type
    buys = order.request.side == "buy"
    if order_type == "limit":  # touching a limit does not fill it
        level = nextafter(level, -inf if buys else inf)

    # A stop buys above the market and sells below it. Limit orders and take-profits do the opposite.
    if order_type == "stop" and buys:
        return (buy_below, sell_below, level, sell_above) if level < buy_above else bounds
    if order_type == "stop":
        return (buy_below, level, buy_above, sell_above) if level > sell_below else bounds
    if buys:
        return (level, sell_below, buy_above, sell_above) if level > buy_below else bounds
    return (buy_below, sell_below, buy_above, level) if level < sell_above else bounds


def widened(bounds: Prices, half_spread: float) -> Prices:
    """Return bounds that a bar's midpoints reach whenever its bids or asks reach the given ones."""
    buy_below, sell_below, buy_above, sell_above = bounds
    margin = 1.01 * half_spread  # a little more, since a bid or an ask is rounded
    return buy_below + margin, sell_below + margin, buy_above - margin, sell_above - margin
