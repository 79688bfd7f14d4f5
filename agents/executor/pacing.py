"""Chooses the next call to the venue: the most urgent one that no rate limit and no backoff holds back.

A call is *throttled* if the venue has turned it away for a rate limit, or because it is busy. Less urgent calls then
*queue* behind it for a while, so that they do not use up the rate limit that it needs.
"""

from typing import NamedTuple

from quorum.agents.executor import auctions
from quorum.agents.executor.calls import Priority, VenueCall
from quorum.agents.executor.constants import (
    MAX_CANCELS,
    MAX_FAILURES,
    MAX_RAPID_RETRIES,
    POLL_NS,
    READ_OVERLAP_NS,
    RECONCILE_NS,
)
from quorum.agents.executor.messages import (
    Cancel,
    Command,
    Find,
    Place,
    ReadMarkets,
    ReadQuote,
    VenueFailure,
    instrument_of,
)
from quorum.agents.executor.orders import TrackedPlacement
from quorum.agents.executor.protective_orders import lacks_stop
from quorum.agents.executor.state import CallBackoff, ExecutorState
from quorum.schemas.backoff import backoff_s
from quorum.schemas.base import NS_PER_S
from quorum.schemas.venue import Refusal

FIRST_BACKOFF_S = 0.25
MAX_BACKOFF_S = 4.0
"""No call is made for this long after one failure, and after many. Longer waits would leave a position without its
stop after an outage."""
URGENT_BACKOFF_S = 0.5
"""This is the longest wait while a stop is missing, for `MAX_RAPID_RETRIES` failures. `Retry-After` still counts."""


class _QueueHead(NamedTuple):
    """A throttled call behind which others queue. The most urgent one compares lowest."""

    priority: Priority
    due_at: int
    throttled_since: int


_NO_QUEUE_HEAD = _QueueHead(Priority.RETRY, 0, 0)
"""This stands in if no throttled call is due. It has the lowest priority, so the other calls go ahead of it."""


def dequeue_call(state: ExecutorState, calls: list[VenueCall]) -> VenueCall | None:
    """Return the most urgent call to the venue that may be made now, or None.

    After a call has met a rate limit, less urgent ones queue behind it, but only until `state.queue_until`. This
    records in `state.has_jumped_queue` whether the returned call goes ahead only because that time is up.
    """
    calls_not_queued = _without_queued_calls(state, calls)
    is_queue_enforced = state.now < state.queue_until
    candidates = calls_not_queued if is_queue_enforced else calls
    ready = [call for call in candidates if _is_ready(state, call)]
    if not ready or state.now < state.global_backoff.until:
        return None

    most_urgent = min(ready, key=lambda call: _urgency_key(state, call))
    state.has_jumped_queue = most_urgent not in calls_not_queued
    return most_urgent


def _without_queued_calls(state: ExecutorState, calls: list[VenueCall]) -> list[VenueCall]:
    """Return `calls` without the reads and entries that would use up a rate limit which a more urgent call needs."""
    if state.now >= state.shared_rate_limit_until:  # no read or cancel has met a rate limit recently
        return calls

    # The head of the queue is the most urgent call that is due, and that the venue has throttled.
    throttled = [call for call in calls if _backoff_of(state, call).throttled_since != 0]
    throttled_instruments = {call.instrument for call in throttled}
    due_throttled = [
        _QueueHead(call.priority, call.due_at, _backoff_of(state, call).throttled_since)
        for call in throttled
        if call.due_at <= state.now
    ]
    head = min(due_throttled, default=_NO_QUEUE_HEAD)
    return [call for call in calls if _may_pass_queue(state, call, head, throttled_instruments)]


def _may_pass_queue(state: ExecutorState, call: VenueCall, head: _QueueHead, throttled_instruments: set[str]) -> bool:
    """Return whether a call need not wait behind `head`, the most urgent call that has met the venue's rate limit."""
    # A lower priority is more urgent. Cancels, stops, exits and rereads of the trading filters never queue.
    never_queues = call.priority <= Priority.RECHECK
    is_as_urgent_as_head = (call.priority, call.due_at) <= (head.priority, head.due_at)
    has_separate_limit = isinstance(call.payload, ReadQuote)  # quotes are public calls
    if never_queues or is_as_urgent_as_head or has_separate_limit:
        return True

    # A call that has not been throttled itself waits only briefly: the limit may not apply to it.
    waits_until = max(head.throttled_since, call.due_at) + _jittered_queue_wait_ns(seed=state.answer_number)
    if state.now > waits_until and _backoff_of(state, call).throttled_since == 0:
        return True

    # In an instrument that has not met the limit, the reads on which a stop or an exit depends do not wait at all.
    is_read_for_closing_order = call.priority is Priority.CLARIFY
    return is_read_for_closing_order and call.instrument not in throttled_instruments


def _cancel_awaits_lookup(state: ExecutorState, placement: TrackedPlacement) -> bool:
    """Return whether a cancel is not repeated for now, because that would use up the rate limit of its lookup.

    That is so once the venue has answered the cancel, and keeps throttling the lookup that would show its effect.
    """
    client_id = placement.params.id
    instrument = state.instruments[placement.params.instrument]

    # One cancel is normally enough. But where the venue's reduce-only flag prevents a reversal, an exit stops waiting
    # for a stop to be canceled once `MAX_CANCELS` cancels have had no effect. So there, that many are sent first.
    enough_cancels = MAX_CANCELS if instrument.can_rely_on_reduce_only else 1
    has_last_cancel_failed = (Cancel, client_id) in state.backoffs
    if placement.cancels_sent < enough_cancels or has_last_cancel_failed:
        return False

    # The lookup has the rate limit to itself for a limited number of tries. Then the cancel is repeated after all.
    return 0 < state.times_throttled(Find, client_id) < MAX_RAPID_RETRIES


def _is_ready(state: ExecutorState, call: VenueCall) -> bool:
    """Return whether a call to the venue may be made now."""
    if isinstance(call.payload, TrackedPlacement):  # to cancel
        placement = call.payload
        must_wait = _cancel_awaits_lookup(state, placement) or auctions.is_past_cutoff(placement, state.now)
        is_confirmed = placement.status in ("open", "canceling")  # a cancel could overtake an unconfirmed order
        return is_confirmed and placement.next_cancel_at <= state.now and not must_wait
    return max(call.due_at, _backoff_of(state, call).until) <= state.now


def _urgency_key(state: ExecutorState, call: VenueCall) -> tuple[Priority, int]:
    """Return the key by which the lowest call wins. Calls that keep failing take turns after all the others."""
    backoff = _backoff_of(state, call)
    return (call.priority, call.due_at) if backoff.failures < MAX_FAILURES else (Priority.RETRY, backoff.until)


def _backoff_of(state: ExecutorState, call: VenueCall) -> CallBackoff:
    """Return the recent failures of a call, or a blank backoff if it has none."""
    payload = call.payload
    key: tuple[type, str]
    if isinstance(payload, list):  # of orders to place
        key = Place, payload[0].order.request.id
    elif isinstance(payload, TrackedPlacement):  # to cancel
        key = Cancel, payload.params.id
    else:
        key = backoff_key(state, payload)
    return state.backoffs.get(key) or CallBackoff()


def update_backoffs(state: ExecutorState, command: Command, result: object) -> None:
    """Back off after a failure or a rate limit, and clear the backoffs after any other answer."""
    if isinstance(result, VenueFailure | Refusal):
        state.next_reconcile_at = min(state.next_reconcile_at, state.now + POLL_NS)  # something may be wrong there
        if isinstance(result, VenueFailure) or result.kind in ("busy", "late"):
            _back_off(state, command, result)
            return

    # Any other answer, even a rejection, shows that the venue serves calls.
    state.global_backoff.failures = 0
    state.backoffs.pop(backoff_key(state, command), None)


def _back_off(state: ExecutorState, command: Command, result: VenueFailure | Refusal) -> None:
    """Delay the repeat of a call that has failed or been throttled. In most cases, delay all other calls too."""
    # Backoffs that ran out minutes ago are dropped.
    forget_before = state.now - READ_OVERLAP_NS
    state.backoffs = {key: backoff for key, backoff in state.backoffs.items() if backoff.until > forget_before}
    call_backoff = state.backoffs.setdefault(backoff_key(state, command), CallBackoff())

    # The waits grow with each failure. They stay short while a position lacks its stop, unless the venue asks for more.
    retry_after_s = result.retry_after_s if isinstance(result, Refusal) else 0
    is_stop_missing = any(
        lacks_stop(instrument) for instrument in state.instruments.values() if instrument.is_listed_at_venue
    )

    # The call itself waits twice as long as the others, so that one broken endpoint does not starve them.
    backoffs_with_factor = [(call_backoff, 2)]
    if not _may_other_calls_go_on(state, command, result, is_stop_missing=is_stop_missing):
        backoffs_with_factor.append((state.global_backoff, 1))

    # An order's timeout is pause enough, so its wait counts from when it was sent.
    has_order_timed_out = isinstance(command, Place) and isinstance(result, VenueFailure)
    wait_starts_at = state.command_sent_at if has_order_timed_out else state.now
    for backoff, factor in backoffs_with_factor:
        backoff.failures += 1
        max_wait_s = URGENT_BACKOFF_S if is_stop_missing and backoff.failures < MAX_RAPID_RETRIES else MAX_BACKOFF_S
        wait_s = backoff_s(backoff.failures, factor * FIRST_BACKOFF_S, factor * max_wait_s, asked_s=retry_after_s)
        backoff.until = wait_starts_at + int(wait_s * NS_PER_S)

    if not isinstance(command, ReadQuote | ReadMarkets):  # public calls have a separate rate limit
        _record_throttling(state, call_backoff, result)


def _may_other_calls_go_on(
    state: ExecutorState, command: Command, result: VenueFailure | Refusal, *, is_stop_missing: bool
) -> bool:
    """Return whether only the failed `command` has to back off, and not all calls to the venue."""
    # A failure in an instrument that is delisted or keeps failing says nothing about the other instruments.
    if isinstance(result, VenueFailure):
        return state.is_known_to_fail(command)

    # If the venue turns away the order that was to close an unprotected position, the stop may be sent at once.
    is_close = isinstance(command, Place) and _first_placement(state, command).is_immediate_close
    may_call_at_once = not result.retry_after_s and state.global_backoff.failures == 0
    return is_stop_missing and is_close and may_call_at_once


def _record_throttling(state: ExecutorState, backoff: CallBackoff, result: VenueFailure | Refusal) -> None:
    """Record whether a failed call met a rate limit or a busy venue. If so, have less urgent calls queue behind it."""
    is_throttled = result.is_throttled if isinstance(result, VenueFailure) else result.kind == "busy"
    if not is_throttled:
        backoff.throttled_since = 0
        return

    if backoff.throttled_since == 0:
        backoff.throttled_since = state.now

    # A throttled new order comes back as a `Refusal`, and may have met a limit on orders alone. A throttled read or
    # cancel comes back as a `VenueFailure`, and suggests a limit that all calls share.
    if isinstance(result, VenueFailure):
        state.shared_rate_limit_until = state.now + RECONCILE_NS

    # Less urgent calls start to wait at this call's first failure. They wait again if this call was itself one of them,
    # and has met the limit when it went ahead: so the limit does apply to them.
    is_first_failure = backoff.failures == 1
    if is_first_failure or state.has_jumped_queue:
        state.queue_until = state.now + _jittered_queue_wait_ns(seed=state.answer_number)


def _jittered_queue_wait_ns(*, seed: int) -> int:
    """Return the longest time for which other calls wait behind one that has met the venue's rate limit.

    The wait varies, because a fixed time could match the period of that limit. The executor uses no randomness, so
    `seed`, the count of the venue's answers so far, picks a jitter of 1 to 7 seconds.
    """
    jitter_s = 1 + seed % 7
    return POLL_NS + jitter_s * NS_PER_S


def _first_placement(state: ExecutorState, command: Place) -> TrackedPlacement:
    """Return the tracked placement that a command sends; for an OCO order, the first of its two halves."""
    params = command.placements[0]
    return state.instruments[params.instrument].working_placements[params.id]


def backoff_key(state: ExecutorState, command: Command) -> tuple[type, str]:
    """Return the key under which a command's failures are counted: its type, and its order, placement or instrument."""
    if isinstance(command, Place):
        return Place, _first_placement(state, command).order.request.id
    if isinstance(command, Find | Cancel):
        return type(command), command.placement.id
    return type(command), instrument_of(command)
