"""Chooses the next call to the venue: the most urgent one that no rate limit and no backoff holds back.

A call is *throttled* if the venue has turned it away for a rate limit, or because it is busy.
"""

from quorum.agents.executor import auctions
from quorum.agents.executor.calls import Priority, VenueCall
from quorum.agents.executor.constants import (
    MAX_CANCELS,
    MAX_FAILURES,
    POLL_NS,
    READ_OVERLAP_NS,
    RECONCILE_NS,
    URGENT_TRIES,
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
"""This is the longest wait while a stop is missing, for `URGENT_TRIES` failures. `Retry-After` still counts."""


def dequeue_call(state: ExecutorState, calls: list[VenueCall]) -> VenueCall | None:
    """Return the most urgent call that may be made now, if any, and record whether it jumps a rate limit's queue."""
    # Under a rate limit, calls queue behind a more urgent one, but only for a limited time.
    unqueued = _without_queued_calls(state, calls)
    candidates = unqueued if state.now < state.queue_until else calls
    ready = [call for call in candidates if _is_ready(state, call)]
    if not ready or state.now < state.global_backoff.until:
        return None

    most_urgent = min(ready, key=lambda call: _urgency_key(state, call))
    state.has_jumped_queue = most_urgent not in unqueued
    return most_urgent


def _without_queued_calls(state: ExecutorState, calls: list[VenueCall]) -> list[VenueCall]:
    """Leave out the reads and entries that would use up a rate limit for which a more urgent call is waiting."""
    if state.now >= state.shared_rate_limit_until:
        return calls

    # The head of the queue is the most urgent call that is due, and that the venue has throttled.
    throttled = [call for call in calls if _backoff_of(state, call).throttled_since != 0]
    throttled_instruments = {call.instrument for call in throttled}
    queue = [
        (call.priority, call.due_at, _backoff_of(state, call).throttled_since)
        for call in throttled
        if call.due_at <= state.now
    ]
    head_priority, head_due_at, head_throttled_since = min(queue, default=(Priority.RETRY, 0, 0))

    unqueued = []
    for call in calls:
        is_urgent = call.priority <= Priority.RECHECK or (call.priority, call.due_at) <= (head_priority, head_due_at)
        has_separate_limit = isinstance(call.payload, ReadQuote)

        # A call that has not been throttled itself waits only briefly: the limit may not apply to it.
        waits_until = max(head_throttled_since, call.due_at) + _max_queue_wait_ns(state.answer_number)
        has_waited = state.now > waits_until and _backoff_of(state, call).throttled_since == 0

        # In an instrument that has not met the limit, the reads on which a stop or an exit depends do not wait at all.
        is_exempt = call.priority is Priority.CLARIFY and call.instrument not in throttled_instruments
        if is_urgent or has_separate_limit or has_waited or is_exempt:
            unqueued.append(call)
    return unqueued


def _cancel_awaits_lookup(state: ExecutorState, placement: TrackedPlacement) -> bool:
    """Return whether a cancel is not repeated for now, because that would use up the rate limit of its lookup.

    That is so once the venue has answered the cancel, and keeps throttling the lookup that would show its effect.
    """
    client_id = placement.params.id
    instrument = state.instruments[placement.params.instrument]

    # Under reduce-only, enough cancels let an exit go ahead of a stop that still rests, so those are sent first.
    enough_cancels = MAX_CANCELS if instrument.is_capped_by_reduce_only else 1
    is_cancel_answered = placement.cancels_sent >= enough_cancels and (Cancel, client_id) not in state.backoffs
    return is_cancel_answered and 0 < state.times_throttled(Find, client_id) < URGENT_TRIES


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
    forget_before = state.now - READ_OVERLAP_NS
    state.backoffs = {key: backoff for key, backoff in state.backoffs.items() if backoff.until > forget_before}
    call_backoff = state.backoffs.setdefault(backoff_key(state, command), CallBackoff())
    retry_after_s = result.retry_after_s if isinstance(result, Refusal) else 0
    is_stop_missing = any(lacks_stop(instrument) for instrument in state.instruments.values() if instrument.is_listed)

    # Other calls go on if a missing stop can follow a rejected close at once, or if the instrument is known to fail.
    if isinstance(result, Refusal):
        is_close = isinstance(command, Place) and _first_placement(state, command).is_immediate_close
        may_call_at_once = not retry_after_s and state.global_backoff.failures == 0
        others_go_on = is_stop_missing and is_close and may_call_at_once
    else:
        others_go_on = state.is_known_to_fail(command)

    # The call itself waits twice as long as the others, so that one broken endpoint does not starve them.
    backoffs_with_factor = [(call_backoff, 2)]
    if not others_go_on:
        backoffs_with_factor.append((state.global_backoff, 1))

    # An order's timeout is pause enough, so its wait counts from when it was sent.
    has_order_timed_out = isinstance(command, Place) and isinstance(result, VenueFailure)
    wait_starts_at = state.command_sent_at if has_order_timed_out else state.now
    for backoff, factor in backoffs_with_factor:
        backoff.failures += 1
        max_wait_s = URGENT_BACKOFF_S if is_stop_missing and backoff.failures < URGENT_TRIES else MAX_BACKOFF_S
        wait_s = backoff_s(backoff.failures, factor * FIRST_BACKOFF_S, factor * max_wait_s, asked_s=retry_after_s)
        backoff.until = wait_starts_at + int(wait_s * NS_PER_S)

    if not isinstance(command, ReadQuote | ReadMarkets):  # public calls have a separate rate limit
        _record_throttling(state, call_backoff, result)


def _record_throttling(state: ExecutorState, backoff: CallBackoff, result: VenueFailure | Refusal) -> None:
    """Record whether a failed call met a rate limit or a busy venue. If so, have less urgent calls queue behind it."""
    is_throttled = result.is_throttled if isinstance(result, VenueFailure) else result.kind == "busy"
    if not is_throttled:
        backoff.throttled_since = 0
        return

    if backoff.throttled_since == 0:
        backoff.throttled_since = state.now
    if isinstance(result, VenueFailure):  # a read or a cancel has met the limit, so all calls may share it
        state.shared_rate_limit_until = state.now + RECONCILE_NS

    # Calls queue when it is first throttled, and again whenever a call that goes ahead of it fares no better.
    if backoff.failures == 1 or state.has_jumped_queue:
        state.queue_until = state.now + _max_queue_wait_ns(state.answer_number)


def _max_queue_wait_ns(answer_number: int) -> int:
    """Return how long to wait behind a call that may never be served.

    The wait varies from answer to answer, because a fixed time could match the period of the venue's rate limit.
    """
    return POLL_NS + (1 + answer_number % 7) * NS_PER_S


def _first_placement(state: ExecutorState, command: Place) -> TrackedPlacement:
    params = command.placements[0]
    return state.instruments[params.instrument].working_placements[params.id]


def backoff_key(state: ExecutorState, command: Command) -> tuple[type, str]:
    """Return the key under which a command's failures are counted: its type, and its order, placement or instrument."""
    if isinstance(command, Place):
        return Place, _first_placement(state, command).order.request.id
    if isinstance(command, Find | Cancel):
        return type(command), command.placement.id
    return type(command), instrument_of(command)
