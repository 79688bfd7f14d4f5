"""Keeps the venue's latest price with its time, and decides whether the executor may act on it.

The latest price may be hours old. So whatever triggers, sizes or limits an order takes its price from `usable_quote`.
A market exit needs no price, and neither does a stop in order to rest at the venue.
"""

from decimal import Decimal

from quorum.agents.executor.constants import FAST_POLL_NS
from quorum.agents.executor.instrument import TradedInstrument
from quorum.agents.executor.orders import RequestedOrder
from quorum.ledger.money import ZERO
from quorum.ledger.triggers import has_reached
from quorum.market.calendar import Calendar, clock_of
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.events.execution import Side
from quorum.schemas.venue import Quote

MAX_QUOTE_AGE_NS = 5 * NS_PER_MIN
"""The best bid and ask stand until they change, so in a quiet market they count for this long."""
MAX_INDICATIVE_AGE_NS = NS_PER_MIN
"""An indicative price, such as a last trade, counts for this long. The market may have moved without changing it."""


def on_quote(instrument: TradedInstrument, quote: Quote, now: int) -> None:
    """Store the venue's latest price. One without a time counts as of now."""
    instrument.quote = quote
    instrument.quote_read_at = now
    instrument.priced_at = min(quote.at or now, now)

    # Until there is a price to act on, the position is valued at the newest one from the market's hours.
    calendar = instrument.calendar
    is_from_session = calendar is None or calendar.is_open(instrument.priced_at)
    is_current = usable_quote(instrument, now, calendar=None) is not None
    is_newest = instrument.priced_at >= instrument.repriced_at
    if (is_newest and (is_from_session or is_current)) or instrument.last_price == ZERO:
        instrument.last_price = quote.bid


def usable_quote(instrument: TradedInstrument, now: int, calendar: Calendar | None, since: int = 0) -> Quote | None:
    """Return the venue's latest price if the executor may act on it, and otherwise None.

    It must have just been read. Its own time must be recent, not before `since`, and in the present session of
    `calendar`. A price does not age while the market is closed, so an order for the opening auction can be priced.
    """
    quote = instrument.quote
    priced_at = instrument.priced_at
    if quote is None or now >= next_read_at(instrument) or priced_at < since:
        return None

    is_from_before_open = (
        calendar and calendar.is_open(now) and calendar.closes_at(priced_at) != calendar.closes_at(now)
    )
    max_age_ns = MAX_INDICATIVE_AGE_NS if quote.is_indicative else MAX_QUOTE_AGE_NS
    is_too_old = clock_of(calendar).age(priced_at, now) > max_age_ns
    return None if is_from_before_open or is_too_old else quote


def next_read_at(instrument: TradedInstrument) -> int:
    """Return when the price must be read again by whatever waits for it."""
    return instrument.quote_read_at + FAST_POLL_NS


def market_price(instrument: TradedInstrument, side: Side, now: int) -> Decimal | None:
    """Return the price at which a market order would trade, or None without a usable one."""
    quote = usable_quote(instrument, now, instrument.calendar)
    if quote is None:
        return None
    return quote.ask if side == "buy" else quote.bid


def is_at_level(instrument: TradedInstrument, order: RequestedOrder, level: Decimal, now: int) -> bool | None:
    """Return whether the price has reached an order's trigger or limit price, or None if no price may say so.

    Outside trading hours no level is reached, except that of a stop at a venue that has no stop orders.
    """
    calendar = None if order.role == "stop" and not instrument.market.has_stops else instrument.calendar
    if calendar and not calendar.is_open(now):
        return False

    # A price says nothing about an order or a position that did not exist at its time.
    quote = usable_quote(instrument, now, calendar, since=max(order.request.observed_at, instrument.repriced_at))
    if quote is None:
        return None

    # The market's own price lies somewhere between an indicative bid and ask, so both must have reached the level.
    if quote.is_indicative:
        return has_reached(order.request, level, quote.bid) and has_reached(order.request, level, quote.ask)
    return has_reached(order.request, level, quote.ask if order.request.side == "buy" else quote.bid)


def watch_level(instrument: TradedInstrument, order: RequestedOrder, level: Decimal, now: int) -> bool:
    """Record in `order.level_reached_at` since when the price has been at `level`. Return whether it is there now."""
    is_reached = is_at_level(instrument, order, level, now)
    if is_reached is None:
        return False

    if not is_reached:
        order.level_reached_at = 0
    elif order.level_reached_at == 0:
        # The order may have just filled at the venue, or the price may come from a split.
        order.level_reached_at = instrument.priced_at
        instrument.mark_position_stale()
        instrument.schedule_split_check()
    return is_reached


def has_price_stalled(instrument: TradedInstrument, now: int) -> bool:
    """Return whether the venue answers, but has had no new price for minutes of trading time."""
    is_answering = instrument.quote is not None and now - instrument.quote_read_at < NS_PER_MIN
    if not is_answering or instrument.is_closed(now):
        return False
    return clock_of(instrument.calendar).age(instrument.priced_at, now) > MAX_QUOTE_AGE_NS
