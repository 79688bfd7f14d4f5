"""The score of a call. The league, the report, the API, rollouts and a model's own feedback all use this one.

A call starts at the first price that could be traded after its answer: the next tick, or the open of the next bar. It
ends at the last price of the tick or the bar that completes its horizon, which counts in trading time from the start.
Of several answers by one voter before the same start, as on a weekend, only the last counts.
"""

from collections.abc import Sequence
from math import inf
from typing import NamedTuple

from quorum.agents.instrument import InstrumentState
from quorum.agents.state.consensus import NO_MODEL, Call, InstrumentCalls
from quorum.agents.state.snapshot import NEVER
from quorum.market.bars import Candle
from quorum.market.calendar import Clock
from quorum.market.frame import BAR, Row
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.events.accounting import DayOpen
from quorum.schemas.fields import MAX_ITEMS
from quorum.schemas.zones import DAY_S


class PriceSpan(NamedTuple):
    """The times and prices of a bar, or of a tick, which has no length."""

    began_at: int
    ended_at: int
    open: float
    high: float
    low: float
    close: float


def span_of_row(row: Row, last_price: float) -> PriceSpan:
    """Return the times and prices of a market event: a bar, or a tick with its one price."""
    kind, _, _, occurred_at, _, values, _ = row
    if kind != BAR:
        return PriceSpan(occurred_at, occurred_at, last_price, last_price, last_price, last_price)
    open_price, high, low, _, _, length_ns = values
    return PriceSpan(occurred_at - int(length_ns), occurred_at, open_price, high, low, last_price)


def span_of_candle(instrument: InstrumentState, bar: Candle) -> PriceSpan:
    """Return the times and prices of a bar of a day or more. A day lasts from its session's open to its close."""
    began_at = bar.start * NS_PER_S
    ended_at = bar.end * NS_PER_S
    if instrument.calendar and bar.end - bar.start == DAY_S:
        began_at, ended_at = instrument.calendar.span_of_bar(began_at, ended_at, DAY_S * NS_PER_S)
    return PriceSpan(began_at, ended_at, bar.open, bar.high, bar.low, bar.close)


def advance_calls(calls: InstrumentCalls, span: PriceSpan, clock: Clock) -> bool:
    """Start, update and end an instrument's open calls with the next bar or tick. Return whether any is over now."""
    # A shortcut for speed. Most prices come after every call's start, and before any call ends or sees a new day. They
    # can only change the calls' highs and lows, so they are gathered once for all.
    if span.ended_at < calls.skip_checks_until and span.began_at >= calls.last_started_at:
        buffer_high_low(calls, span.high, span.low)
        return False

    # Otherwise each call gets the prices gathered so far, and then this span. It may start and end in the same span.
    apply_buffered_high_low(calls)
    unfinished = [call for call in calls.open if not call.is_over]
    unstarted = [call for call in unfinished if call.awaited_start_price != ""]
    _start_calls(unstarted, span, clock)
    for call in unfinished:
        # A call that starts together with a newer one of its voter is superseded. That alone makes it `is_over`.
        has_started = call.awaited_start_price == ""
        if has_started and not call.is_superseded:
            _advance_call(call, span)
    still_unfinished = [call for call in unfinished if not call.is_over]

    calls.skip_checks_until = _next_change_at(still_unfinished, span.began_at)
    calls.last_started_at = max((call.started_at for call in still_unfinished), default=0)
    return len(still_unfinished) < len(unfinished)


def _next_change_at(unfinished: Sequence[Call], last_price_at: int) -> int:
    """Return the time from which a price can start or end one of these calls, or open a new UTC day for it."""
    next_midnight = (last_price_at // NS_PER_DAY + 1) * NS_PER_DAY
    earliest = NEVER
    for call in unfinished:
        if call.awaited_start_price:
            return 0  # any price may start it
        earliest = min(earliest, call.horizon_ends_at, next_midnight)
    return earliest


def _start_calls(unstarted: Sequence[Call], span: PriceSpan, clock: Clock) -> None:
    """Start the calls that could have been traded at the opening price of a bar or a tick."""
    if span.open <= 0.0:  # no return can be measured from such a price
        return
    starting = [call for call in unstarted if span.began_at >= call.tradable_from]

    # Of one voter's calls that start together, as after a weekend, only the newest counts.
    # A call of `NO_MODEL` is a baseline, which measures the plain price move after its question, and always counts.
    newest_by_model = {call.model: call for call in starting}
    for call in starting:
        call.awaited_start_price = ""  # it awaits none any more, which marks it as started
        call.is_superseded = call.model != NO_MODEL and call is not newest_by_model[call.model]
        call.started_at = span.began_at
        call.horizon_ends_at = clock.after(span.began_at, call.horizon_ns)  # in trading time
        call.start_price = span.open
        call.high = span.open
        call.low = span.open


def _advance_call(call: Call, span: PriceSpan) -> None:
    """Update a started call's high and low with a bar or a tick, and end the call once its horizon is complete."""
    if span.ended_at < call.started_at:  # these prices were delivered late
        return

    # The high and the low of a bar that began before the call may be older than the call.
    is_within_call = span.began_at >= call.started_at
    call.high = max(call.high, span.high if is_within_call else span.close)
    call.low = min(call.low, span.low if is_within_call else span.close)

    # A baseline call, which measures the plain price move, also records the return at each new UTC day's open.
    if call.model == NO_MODEL and len(call.returns_at_day_opens) < MAX_ITEMS:
        last_open_at = call.returns_at_day_opens[-1].at if call.returns_at_day_opens else call.started_at
        is_new_day = span.began_at // NS_PER_DAY > last_open_at // NS_PER_DAY
        if is_new_day:
            return_pct = 100.0 * (span.open / call.start_price - 1.0)
            call.returns_at_day_opens += (DayOpen(at=span.began_at, return_pct=return_pct),)

    if span.ended_at >= call.horizon_ends_at:
        call.ended_at = span.ended_at
        call.end_price = span.close


def buffer_high_low(calls: InstrumentCalls, high: float, low: float) -> None:
    """Record, once for all of an instrument's open calls, the range of prices that neither start nor end one."""
    calls.buffered_high = max(calls.buffered_high, high)
    calls.buffered_low = min(calls.buffered_low, low)


def apply_buffered_high_low(calls: InstrumentCalls) -> None:
    """Copy the high and the low that an instrument's calls share for speed into each running call, and reset them."""
    if calls.buffered_high == -inf:  # no price has come since the buffer was last emptied
        return
    for call in calls.open:
        if not call.is_over:
            call.high = max(call.high, calls.buffered_high)
            call.low = min(call.low, calls.buffered_low)
    calls.buffered_high = -inf
    calls.buffered_low = inf


def adjust_prices(calls: InstrumentCalls, price_factor: float) -> None:
    """Adjust the running calls for a split or a dividend, so that it is not scored as a price move."""
    apply_buffered_high_low(calls)  # those prices are from before the action too, so they must be adjusted as well
    for call in calls.open:
        if not call.is_over:
            call.start_price *= price_factor
            call.high *= price_factor
            call.low *= price_factor
