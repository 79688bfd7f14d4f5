"""The score of a call. The league, the report, the API, rollouts and a model's own feedback all use this one.

A call starts at the first price that could be traded after its answer: the next tick, or the open of the next bar. It
ends at the last price of the tick or the bar that completes its horizon, which counts in trading time from the start.
Of several answers by one voter before the same start, as on a weekend, only the last counts.
"""

from collections.abc import Sequence
from math import inf
from typing import NamedTuple

from quorum.agents.instrument import InstrumentState
from quorum.agents.state.consensus import MARKET, Prediction, Predictions
from quorum.agents.state.snapshot import NEVER
from quorum.market.bars import Candle
from quorum.market.calendar import Clock
from quorum.market.frame import BAR, Row
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.events.accounting import DayOpen
from quorum.schemas.fields import MAX_ITEMS
from quorum.schemas.zones import DAY_S


class Span(NamedTuple):
    """The prices of a bar, or of a tick, which has no length. Times are in ns."""

    began_at: int
    ended_at: int
    open: float
    high: float
    low: float
    close: float


def span_of_row(row: Row, price: float) -> Span:
    """Return the span of a market event whose last price is `price`."""
    kind, _, _, occurred_at, _, values, _ = row
    if kind != BAR:
        return Span(occurred_at, occurred_at, price, price, price, price)
    first, high, low, _, _, length_ns = values
    return Span(occurred_at - int(length_ns), occurred_at, first, high, low, price)


def span_of_candle(instrument: InstrumentState, bar: Candle) -> Span:
    """Return the span of a bar of a day or more. A day lasts from its session's open to its close."""
    began_at = bar.start * NS_PER_S
    ended_at = bar.end * NS_PER_S
    if instrument.calendar and bar.end - bar.start == DAY_S:
        began_at, ended_at = instrument.calendar.span_of_bar(began_at, ended_at, DAY_S * NS_PER_S)
    return Span(began_at, ended_at, bar.open, bar.high, bar.low, bar.close)


def follow(predictions: Predictions, span: Span, clock: Clock) -> bool:
    """Show the next prices to an instrument's open calls. Return whether any of them is over now."""
    # Most prices neither start nor end a call, and count in full for all. So only the shared high and low change.
    if span.ended_at < predictions.next_end and span.began_at >= predictions.last_start:
        follow_range(predictions, span.high, span.low)
        return False

    settle(predictions)
    calls = [call for call in predictions.open if not call.is_over]
    _start_calls([call for call in calls if call.awaits], span, clock)
    for call in calls:
        if not (call.awaits or call.is_superseded):
            _advance_call(call, span)

    running = [call for call in calls if not call.is_over]
    # Note until when the shortcut above holds: until a call ends or a new day opens, and not while one waits to start.
    midnight = (span.began_at // NS_PER_DAY + 1) * NS_PER_DAY
    predictions.next_end = min((0 if call.awaits else min(call.until, midnight) for call in running), default=NEVER)
    predictions.last_start = max((call.started_at for call in running), default=0)
    return len(running) < len(calls)


def _start_calls(waiting: Sequence[Prediction], span: Span, clock: Clock) -> None:
    """Start the calls that could be traded at a span's open. No return is measured from zero or below."""
    if span.open <= 0.0:
        return
    starting = [call for call in waiting if span.began_at >= (call.tradable_from or call.made_at)]
    # Of one voter's calls that start together, only the newest counts. Those of `MARKET` belong to no voter.
    newest = {call.model: call for call in starting}
    for call in starting:
        call.awaits = ""
        call.is_superseded = call.model != MARKET and call is not newest[call.model]
        call.started_at = span.began_at
        call.until = clock.after(span.began_at, call.horizon_ns)
        call.price = span.open
        call.high = span.open
        call.low = span.open


def _advance_call(call: Prediction, span: Span) -> None:
    """Follow a call that has started, and end it once its horizon is complete."""
    if span.ended_at < call.started_at:  # it was delivered late
        return

    # The high and the low of a bar that began before the call may be older than the call.
    is_whole = span.began_at >= call.started_at
    call.high = max(call.high, span.high if is_whole else span.close)
    call.low = min(call.low, span.low if is_whole else span.close)

    # A call that only measures the price move also notes the return at each new day's open (UTC).
    if call.model == MARKET and len(call.opens) < MAX_ITEMS:
        last_at = call.opens[-1].at if call.opens else call.started_at
        if span.began_at // NS_PER_DAY > last_at // NS_PER_DAY:
            call.opens += (DayOpen(at=span.began_at, return_pct=100.0 * (span.open / call.price - 1.0)),)

    if span.ended_at >= call.until:
        call.ended_at = span.ended_at
        call.end_price = span.close


def follow_range(predictions: Predictions, high: float, low: float) -> None:
    """Note the range of prices that neither start nor end a call."""
    predictions.high = max(predictions.high, high)
    predictions.low = min(predictions.low, low)


def settle(predictions: Predictions) -> None:
    """Give each running call the high and the low that they share for speed, and reset those."""
    if predictions.high == -inf:
        return
    for call in predictions.open:
        if not call.is_over:
            call.high = max(call.high, predictions.high)
            call.low = min(call.low, predictions.low)
    predictions.high = -inf
    predictions.low = inf


def adjust_prices(predictions: Predictions, factor: float) -> None:
    """Adjust the running calls for a split or a dividend, so that it is no price move."""
    settle(predictions)
    for call in predictions.open:
        if not call.is_over:
            call.price *= factor
            call.high *= factor
            call.low *= factor
