"""Keeps a position protected at a venue whose stop orders expire.

A stop that lasts for months is replaced well before its end, so that a book can be stopped for weeks. A day order
cannot be: its successor would end at the same close. It is placed again once it has expired, and the broker holds that
order for the next session. Either way, the new stop is sent only after the venue has confirmed the old one's end.
"""

from collections.abc import Iterator

from quorum.agents.executor import log
from quorum.agents.executor.calls import Priority, VenueCall
from quorum.agents.executor.instrument import TradedInstrument
from quorum.agents.executor.orders import TrackedPlacement
from quorum.agents.executor.protective_orders import is_stop_replacement_blocked, lacks_stop
from quorum.agents.executor.state import ExecutorState, VenueMismatch
from quorum.agents.state.snapshot import NEVER
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN
from quorum.schemas.venue import OrderReport

MAX_DAY_ORDER_NS = 5 * NS_PER_DAY
"""A day order lasts at most this long, if it is placed before a weekend with a holiday."""
OVERDUE_NS = 5 * NS_PER_MIN
"""A day order that is still listed as open this long after its end will not trade again, and is replaced."""


def record_expiry(
    state: ExecutorState, instrument: TradedInstrument, placement: TrackedPlacement, report: OrderReport
) -> None:
    """Note when the venue will end a resting stop. Alert once if the instrument's stops are day orders."""
    expires_at = report.expires_at or 0
    if placement.params.order_type != "stop" or expires_at <= placement.params.send_by:
        return
    placement.expires_at = expires_at

    if _is_day_order(placement) and not instrument.has_alerted_day_stops:
        instrument.has_alerted_day_stops = True
        text = "the venue takes its stop only as a day order, as for a stock that is hard to borrow"
        advice = "The executor renews it after each close. Keep the book running, or the next day has no stop."
        log.report_mismatch(state, VenueMismatch("stop", instrument.market.instrument, text, advice, halts=False))


def renewal_calls(state: ExecutorState, instrument: TradedInstrument) -> Iterator[VenueCall]:
    """Yield the cancels of the stops that are due for renewal. `closing.py` then places them as it does any stop."""
    due = [placement for placement in instrument.working_placements.values() if _renew_at(placement) <= state.now]
    if not due or state.is_stopping:
        return

    # A stop is given up only if it can be placed again at once, and only while all others rest.
    is_position_known = instrument.is_up_to_date and instrument.can_rely_on_position
    if is_position_known and not is_stop_replacement_blocked(instrument) and not lacks_stop(instrument):
        yield from (VenueCall(Priority.CANCEL, placement) for placement in due)


def has_expiring_stop(instrument: TradedInstrument, now: int) -> bool:
    """Return whether the venue will end one of an instrument's stops within days."""
    return any(placement.expires_at <= now + MAX_DAY_ORDER_NS for placement in instrument.working_placements.values())


def _is_day_order(stop: TrackedPlacement) -> bool:
    """Return whether a stop lasts for one session only."""
    return stop.expires_at - stop.params.send_by <= MAX_DAY_ORDER_NS


def _renew_at(stop: TrackedPlacement) -> int:
    """Return when to replace a stop that still rests: a day order once it is overdue, any other in its last third."""
    if stop.expires_at == NEVER:
        return NEVER
    if _is_day_order(stop):
        return stop.expires_at + OVERDUE_NS
    return stop.expires_at - (stop.expires_at - stop.params.send_by) // 3
