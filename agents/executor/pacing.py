"""Chooses the next call to the venue: the most urgent one that no rate limit and no backoff holds back."""

from quorum.agents.executor import (
    auctions,
    protection,
)
from quorum.agents.executor import messages as m
from quorum.agents.executor.state import (
    MAX_FAILURES,
    OVERLAP_NS,
    POLL_NS,
    RECONCILE_NS,
    URGENT_TRIES,
    CallBackoff,
    ExecutorState,
    Placed,
)
from quorum.agents.executor.tasks import Rank, VenueCall
from quorum.schemas.backoff import backoff_s
from quorum.schemas.base import NS_PER_S
from quorum.schemas.venue import Refusal

FIRST_PAUSE_S = 0.25
LONGEST_PAUSE_S = 4.0
"""Time without any call after one failure, and after many. The call that failed waits twice as long, so that one
broken endpoint does not starve the others. Longer pauses would leave a position without its stop after an outage."""
URGENT_PAUSE_S = 0.5
"""The longest pause while a stop is known to be missing, for `URGENT_TRIES` failures. `Retry-After` still counts."""


def take_next(state: ExecutorState, tasks: list[VenueCall]) -> VenueCall | None:
    """Return the call to make now, if any, and note whether it goes ahead of its turn."""
    # Under a rate limit, calls queue behind a more urgent one for a limited time.
    in_turn = _in_turn(state, tasks)
    candidates = in_turn if state.now < state.queue_until else tasks
    ready = [task for task in candidates if _is_ready(state, task)]
    if not ready or state.now < state.pause.until:
        return None

    first = min(ready, key=lambda task: _urgency(state, task))
    state.has_jumped_queue = first not in in_turn
    return first


def _in_turn(state: ExecutorState, tasks: list[VenueCall]) -> list[VenueCall]:
    """Leave out the reads and entries that would use up a rate limit for which a more urgent call is waiting."""
    if state.now >= state.throttled_until:
        return tasks

    # The head of the queue is the most urgent call that the venue has put off.
    put_off = [task for task in tasks if task.due <= state.now and _backoff(state, task).put_off_at]
    places = [((task.rank, task.due), _backoff(state, task).put_off_at) for task in put_off]
    head, since = min(places, default=((Rank.RETRY, 0), 0))
    limited = {task.instrument for task in tasks if _backoff(state, task).put_off_at}

    in_turn = []
    for task in tasks:
        is_urgent = task.rank <= Rank.RECHECK or (task.rank, task.due) <= head
        has_own_limit = isinstance(task.what, m.ReadQuote)
        # A call that has not been put off itself waits only briefly: the limit may not apply to it.
        has_waited = state.now > max(since, task.due) + _queue_ns(state) and not _backoff(state, task).put_off_at
        # In an instrument that has not met the limit, the reads on which a stop or an exit depends do not wait at all.
        is_exempt = task.rank is Rank.CLARIFY and task.instrument not in limited
        if is_urgent or has_own_limit or has_waited or is_exempt:
            in_turn.append(task)
    return in_turn


def _awaits_lookup(state: ExecutorState, placed: Placed) -> bool:
    """Return whether a cancel is not repeated for now, because that would use up the rate limit of its lookup.

    That is so once the venue has answered the cancel, and keeps putting off the lookup that would show its effect.
    """
    name = placed.placement.id
    instrument = state.instruments[placed.placement.instrument]
    enough_cancels = protection.MAX_CANCELS if instrument.is_guarded else 1  # so many let an exit go ahead
    is_served = placed.cancels >= enough_cancels and (m.Cancel, name) not in state.backoffs
    return is_served and 0 < state.times_put_off(m.Find, name) < URGENT_TRIES


def _is_ready(state: ExecutorState, task: VenueCall) -> bool:
    """Return whether a task's call may be made now."""
    what = task.what
    if isinstance(what, Placed):  # one that is unconfirmed is looked up first: a cancel could overtake it
        must_wait = _awaits_lookup(state, what) or auctions.is_binding(state, what)
        return what.status in ("open", "canceling") and what.cancel_at <= state.now and not must_wait
    return max(task.due, _backoff(state, task).until) <= state.now


def _urgency(state: ExecutorState, task: VenueCall) -> tuple[Rank, int]:
    """Return the key by which the lowest task wins. Calls that keep failing take turns after all the others."""
    backoff = _backoff(state, task)
    return (task.rank, task.due) if backoff.failures < MAX_FAILURES else (Rank.RETRY, backoff.until)


def _backoff(state: ExecutorState, task: VenueCall) -> CallBackoff:
    """Return the recent failures of a task's call, or a blank backoff if it has none."""
    what = m.Cancel(task.what.placement, "") if isinstance(task.what, Placed) else task.what
    endpoint = (m.Place, what[0].order.request.id) if isinstance(what, list) else endpoint_of(state, what)
    return state.backoffs.get(endpoint) or CallBackoff()


def on_answer(state: ExecutorState, command: m.Command, result: object) -> None:
    """Back off after a failure or a rate limit, and bring the next reconciliation forward."""
    if isinstance(result, m.VenueFailure | Refusal):
        state.reconcile_at = min(state.reconcile_at, state.now + POLL_NS)
        if isinstance(result, m.VenueFailure) or result.kind in ("busy", "late"):
            _back_off(state, command, result)
            return

    # Any other answer, even a refusal, shows that the venue serves calls.
    state.pause.failures = 0
    state.backoffs.pop(endpoint_of(state, command), None)


def _back_off(state: ExecutorState, command: m.Command, result: m.VenueFailure | Refusal) -> None:
    """Delay the repeat of a call that has failed or been put off. In most cases, pause all other calls too."""
    state.backoffs = {key: each for key, each in state.backoffs.items() if each.until > state.now - OVERLAP_NS}
    own_backoff = state.backoffs.setdefault(endpoint_of(state, command), CallBackoff())
    asked_s = result.retry_after_s if isinstance(result, Refusal) else 0
    is_urgent = any(
        protection.lacks_stop(instrument) for instrument in state.instruments.values() if instrument.is_listed
    )

    # Other calls go on if a missing stop can follow a refused close at once, or if the instrument is known to fail.
    if isinstance(result, Refusal):
        is_close = isinstance(command, m.Place) and _first_leg(state, command).is_close
        others_go_on = is_urgent and is_close and not (asked_s or state.pause.failures)
    else:
        others_go_on = state.is_known_to_fail(command)

    # The call itself waits twice as long as the others, so that one broken endpoint does not starve them.
    waits = [(own_backoff, 2)]
    if not others_go_on:
        waits.append((state.pause, 1))

    # An order's timeout is pause enough, so its wait counts from when it was sent.
    has_waited = isinstance(command, m.Place) and isinstance(result, m.VenueFailure)
    since = state.asked_at if has_waited else state.now
    for backoff, factor in waits:
        backoff.failures += 1
        longest_s = URGENT_PAUSE_S if is_urgent and backoff.failures < URGENT_TRIES else LONGEST_PAUSE_S
        wait_s = backoff_s(backoff.failures, factor * FIRST_PAUSE_S, factor * longest_s, asked_s=asked_s)
        backoff.until = since + int(wait_s * NS_PER_S)

    if not isinstance(command, m.ReadQuote | m.ReadMarkets):  # public calls have their own limit
        _queue(state, own_backoff, result)


def _queue(state: ExecutorState, backoff: CallBackoff, result: m.VenueFailure | Refusal) -> None:
    """Note a call that was put off by a rate limit or a busy venue, and have less urgent calls queue behind it.

    They queue when it is first put off, and again whenever a call that goes ahead of it fares no better.
    """
    is_put_off = result.is_throttled if isinstance(result, m.VenueFailure) else result.kind == "busy"
    if not is_put_off:
        backoff.put_off_at = 0
        return

    backoff.put_off_at = backoff.put_off_at or state.now
    if isinstance(result, m.VenueFailure):  # a read or a cancel has met the limit, so all calls may share it
        state.throttled_until = state.now + RECONCILE_NS
    if backoff.failures == 1 or state.has_jumped_queue:
        state.queue_until = state.now + _queue_ns(state)


def _queue_ns(state: ExecutorState) -> int:
    """Return how long to wait behind a call that may never be served. A fixed time could match the venue's period."""
    return POLL_NS + (1 + state.turn % 7) * NS_PER_S


def _first_leg(state: ExecutorState, command: m.Place) -> Placed:
    first = command.placements[0]
    return state.instruments[first.instrument].live[first.id]


def endpoint_of(state: ExecutorState, command: m.Command) -> tuple[type, str]:
    """Return the key under which a command's failures are counted: its type, and its order, placement or instrument."""
    if isinstance(command, m.Place):
        return m.Place, _first_leg(state, command).order.request.id
    if isinstance(command, m.Find | m.Cancel):
        return type(command), command.placement.id
    return type(command), m.instrument_of(command)
