"""Calls the book's `@portfolio` at the end of each period, and trades towards its weights, or towards the voters'.

    WeightsWanted ─▶ PortfolioScaled ─▶ reductions, IncreasesProposed ─▶ PortfolioScaled ─▶ increases

- A call is made at a clock tick, which comes after all bars of its moment. Orders follow the order of the ids.
- An instrument is compared with its weight once per call, so prices alone never cause a trade.
- Increases go out together. If they need the room of the reductions, they wait for those fills and are sized then.
- An increase that a vote, a halt or the venue holds up is tried again with each bar, until there are new weights.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from decimal import Decimal
from functools import cache
from typing import cast

import numpy as np

from quorum.agents.common.bars import LATE_BAR_S
from quorum.agents.common.calendar import weekday_of
from quorum.agents.common.money import (
    ZERO,
    add,
    divide,
    exact,
    floor_to_step,
    magnitude,
    multiply,
    percent_of,
    subtract,
)
from quorum.agents.common.position import sign
from quorum.agents.common.rejections import EXIT_BARS, WAITING_FOR_VOTE, When, proposed_again
from quorum.agents.common.snapshot import NEVER
from quorum.agents.series.bars import DONE_UNTIL
from quorum.agents.series.evaluate import described
from quorum.agents.series.loading import printable
from quorum.agents.series.portfolio import ROUNDING, Allocation, Day
from quorum.agents.state.view import View
from quorum.agents.state.voting import voting_setup
from quorum.agents.strategy.agent import Strategy
from quorum.agents.strategy.gap import Size, close_gap
from quorum.agents.strategy.runner import RuleRunner
from quorum.agents.strategy.timetable import Timetable
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import BookResumed, ClockTicked
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached, RuleFailed, TradeApproved, TradeRejected
from quorum.schemas.events.execution import NO_ROOM, OrderCanceled
from quorum.schemas.events.parts import SIDES
from quorum.schemas.events.weights import IncreasesProposed, PortfolioScaled, WeightsWanted
from quorum.schemas.fields import MAX_NOTE_CHARS

MOST_PATIENCE_NS = 30 * NS_PER_S
"""How long after the last bar of a moment the missing ones are awaited; at most a twentieth of a bar. A simulated order
that is this late still fills at the next open."""
UNSIZED = ZERO
"""The goal of an increase that has not been proposed."""
_NUDGE = Decimal("1.000000000000001")
"""The float 1/3 is less than a third, which must not cost a lot."""
_PASSING = ("operator", "breaker", "close")
"""Sources of constraints that keep an instrument flat without ending its membership."""


def _parts(strategy: Strategy) -> tuple[Allocation | None, Timetable]:
    return cast("tuple[Allocation | None, Timetable]", strategy.portfolio)  # this module is off without one


# When to act


def on_bar(strategy: Strategy, k: int, event: Event) -> None:
    """Look at the bars again once all of this moment have been read."""
    state = strategy.state.weights
    state.bars_at = state.bars_at or _parts(strategy)[1].first_end(k)
    _tick_soon(strategy, event)


def _tick_soon(strategy: Strategy, cause: Event) -> None:
    state, now = strategy.state.weights, cause.observed_at
    if state.due > now:
        state.due = now + strategy.view.has_ticked(now)


def _listen(strategy: Strategy, *, is_on: bool) -> None:
    if strategy.state.weights.is_listening != is_on:
        strategy.state.weights.is_listening = is_on
        strategy.view.changed.update(strategy.index_of.values())


def on_clock_ticked(strategy: Strategy, event: ClockTicked) -> Iterable[Event]:
    """Call the portfolio if its period has ended. Otherwise go on towards its last weights."""
    state, now, (_, timetable) = strategy.state.weights, event.observed_at, _parts(strategy)
    if now < state.due and not strategy.view.risk.refusals.retried:
        return ()
    if (end := timetable.revised_end(state.period_ends_at)) != state.period_ends_at:
        state.period_ends_at, state.arrived = end, 0
        state.bars_at = min(state.bars_at, end)
    if now < state.bars_at <= timetable.priced_at.max():  # the local clock is behind
        state.due = state.bars_at
        return ()
    answers: list[Event] = []
    if now >= state.bars_at and not timetable.is_partly_closed(state.bars_at):
        has_bars = _have_bars_arrived(strategy, now)
        _listen(strategy, is_on=not has_bars)
        if not has_bars:
            return ()
        state.arrived, state.bars_to_wait = 0, max(state.bars_to_wait - 1, 0)
        state.unchecked, state.unreduced = dict.fromkeys(sorted(state.unchecked | state.unreduced)), {}
        if timetable.priced_at.max() >= state.period_ends_at:
            answers = _end_period(strategy, event)
    answers = answers or _advance(strategy, event)
    _plan(strategy, now)
    return answers


def _have_bars_arrived(strategy: Strategy, now: int) -> bool:
    """Return whether all awaited bars are in, or no more are coming. If not, set the time at which to give up."""
    state, (_, timetable) = strategy.state.weights, _parts(strategy)
    has_closed = timetable.has_closed(state.bars_at)
    arrived = int(np.count_nonzero(has_closed & (timetable.priced_at >= state.bars_at))) if state.bars_at else 0
    if arrived > state.arrived:
        state.arrived, state.patient_until = arrived, now + min(MOST_PATIENCE_NS, timetable.bar_s * NS_PER_S // 20)
    state.due = state.patient_until if arrived else NEVER
    step_due = strategy.runner.due if strategy.runner else NEVER
    if arrived and step_due <= state.patient_until + LATE_BAR_S * NS_PER_S:  # its windows still wait for a bar
        state.due = max(step_due, now + 1)
        return False
    missing = np.flatnonzero(~has_closed & (timetable.is_alive(state.bars_at) | (not state.period_ends_at))).tolist()
    return bool(arrived) and (now >= state.due or not any(_is_member(strategy.view, k) for k in missing))


def _plan(strategy: Strategy, now: int) -> None:
    """Await the next bar if anything is left to do, or else the end of the period."""
    state, (_, timetable) = strategy.state.weights, _parts(strategy)
    state.bars_at = state.period_ends_at
    if state.bars_at <= timetable.priced_at.max():
        state.bars_at = timetable.next_end(timetable.bar_s, is_first=not state.period_ends_at)
    elif state.unchecked or state.unreduced or state.goals:
        state.bars_at = min(state.bars_at, timetable.next_end(timetable.bar_s))
    state.due = max(state.bars_at, now + 1)


# The call


def _is_member(view: View, k: int) -> bool:
    constraints = view.constraints_on(k)
    return not constraints or all(each.effect != "flat" or each.source in _PASSING for each in constraints)


def _end_period(strategy: Strategy, tick: ClockTicked) -> list[Event]:
    """Return the new weights, if there are any. Until some instrument has all its values, the period goes on."""
    state, view, (allocation, timetable) = strategy.state.weights, strategy.view, _parts(strategy)
    if not allocation or state.skips or state.has_failed or strategy.state.rule.has_failed:
        state.skips, state.period_ends_at = max(state.skips - 1, 0), timetable.next_end(timetable.period_s)
        return []
    values, forming = cast("RuleRunner", strategy.runner).rewind()
    is_alive = timetable.is_alive(state.bars_at, forming[0, :, DONE_UNTIL].astype(np.int64) * NS_PER_S)
    members = [k for k in allocation.with_values(values, is_alive) if _is_member(view, k)]
    if not members:
        return []
    state.skips, state.period_ends_at = timetable.skipped, timetable.next_end(timetable.period_s)
    equity, days = float(view.equity()), timetable.closed_at // NS_PER_DAY
    date, symbols = np.array(days, "datetime64[D]").item(), allocation.symbols
    present = {
        k: float(view.value(k)) / (abs(equity) or 1.0) for k in sorted(view.portfolio.invested, key=symbols.__getitem__)
    }
    shown = tuple(map(symbols.__getitem__, members)), {symbols[k]: weight for k, weight in present.items()}
    last = dict(sorted((symbols[strategy.index_of[key]], weight) for key, weight in state.wanted.items()))
    try:
        day = Day(date.year, date.month, date.day, weekday_of(days), *shown, equity, last)
        weights = allocation.weights(day, members, values)
    except Exception as error:  # noqa: BLE001 - whatever a user's function raises
        state.forget()
        state.has_failed = True
        return [strategy.emit(RuleFailed, tick, file=strategy.file, error=printable(described(error)))]
    return (
        [] if weights is None else _want(strategy, tick, weights, {view.instruments[k]: x for k, x in present.items()})
    )


def _want(strategy: Strategy, cause: Event, weights: dict[str, float], present: dict[str, float]) -> list[Event]:
    state = strategy.state.weights
    state.bars_to_wait = 0 if state.is_waiting else EXIT_BARS  # else new weights with each bar would wait for ever
    last = state.weights  # they count until risk has scaled the new ones
    state.forget()
    state.wanted, state.weights = weights, last
    state.vote = cause if isinstance(cause, ConsensusReached) else None
    before = {key: round(weight, 6) for key, weight in present.items()}
    return [strategy.emit(WeightsWanted, cause, weights=weights, held=before)]


def on_portfolio_scaled(strategy: Strategy, event: PortfolioScaled) -> Iterable[Event]:
    """Trade what risk has left of the weights, or of the increases."""
    state, view = strategy.state.weights, strategy.view
    state.overruled = []
    if event.of == "increases":
        state.is_waiting = bool(event.limit and state.expects_room)
        return () if event.waits else list(_increase(strategy, event))
    last, state.weights = state.weights, {key: weight * event.scale for key, weight in state.wanted.items()}
    busy = sorted(view.instruments[k] for k in view.orders.busy if view.orders.in_flight(k))
    held = (view.instruments[k] for k in view.portfolio.invested)
    expected = view.expected_weights() if busy else {}  # of the working orders alone, as nothing is planned yet
    state.unchecked = dict.fromkeys(sorted({*state.weights, *held, *busy}))
    for key in filter(state.weights.get, busy):
        _review_orders(strategy, key, last.get(key), expected[key])
    answers = _advance(strategy, event)
    _plan(strategy, event.observed_at)
    return answers


def _review_orders(strategy: Strategy, key: str, last: float | None, expected: float) -> None:
    """Decide on the working orders towards the `last` weight, which lead to the `expected` one.

    A vote for no change lets them complete, and the price of their fills causes no further trade. Entries are overruled
    by a lower weight, but not by a higher price.
    """
    state, view, k = strategy.state.weights, strategy.view, strategy.index_of[key]
    weight, side = state.weights[key], sign(state.weights[key])
    is_lowered = last is None or abs(weight) < side * last
    if state.vote and weight == expected:
        state.reducing[key] = state.unchecked.pop(key)
        if any(each.role == "entry" and not each.canceling for each in view.orders.in_flight(k)):
            state.goals[key] = view.open_on(k, side)
    elif is_lowered and abs(weight) < side * expected - _tolerance_pct(strategy) / 100:
        state.overruled.append(key)


# Reductions, then increases


def _advance(strategy: Strategy, cause: Event) -> list[Event]:
    """Propose the reductions that are due, and then all increases as a whole."""
    state, view, index_of = strategy.state.weights, strategy.view, strategy.index_of
    equity = cache(lambda: max(view.equity(), ZERO))  # it values every position, and often nothing is left to size
    state.reducing = {key: None for key in state.reducing if view.orders.in_flight(index_of[key])}
    answers = [proposal for key in list(state.unchecked) for proposal in _compare(strategy, cause, key, equity())]
    can_wait = bool(state.expects_room and state.bars_to_wait)
    awaits_votes = any(view.risk.wait_after(key, WAITING_FOR_VOTE) for key in state.goals)
    state.increases = {} if awaits_votes or (state.is_waiting and can_wait) else dict(_increases(strategy, equity))
    if state.increases:
        answers.append(strategy.emit(IncreasesProposed, cause, quantities=state.increases, can_wait=can_wait))
    return answers


def _compare(strategy: Strategy, cause: Event, key: str, equity: Decimal) -> Iterable[Event]:
    """Reduce a position that is above its weight, and note one that is below. Orders on its side end first."""
    state, view, k = strategy.state.weights, strategy.view, strategy.index_of[key]
    weight, side = state.weights.get(key, 0.0), view.orders.sides[k]
    stays = side * weight > 0.0
    if stays and view.orders.in_flight(k):
        state.reducing[key] = None
        return ()
    del state.unchecked[key]
    wanted, unit = ZERO, view.unit(k)
    if view.is_left_alone(k) or (stays and unit <= ZERO):  # no weight can be measured at a price below zero
        return ()
    if stays:
        wanted = _quantity(view, k, weight, equity, unit)
        excess = subtract(magnitude(view.portfolio.quantity(k)), wanted)
        band = percent_of(equity, exact(_tolerance_pct(strategy)))
        if wanted and (multiply(magnitude(excess), unit) <= band or _is_dust(view, k, magnitude(excess))):
            return ()
        if excess < ZERO:
            state.goals[key] = UNSIZED
            return ()
        if wanted:  # fees in the coin leave part of a lot, which cannot be sold
            wanted = add(wanted, subtract(excess, floor_to_step(excess, strategy.book.instruments[k].lot_size)))
    elif weight:
        state.goals[key] = UNSIZED
    if side or view.portfolio.quantity(k):
        state.reducing[key] = None
    if not side:
        return ()
    return _propose(strategy, k, cause, weight, Size(side, wanted, {"exit_kind": "rebalance" if wanted else None}))


def _tolerance_pct(strategy: Strategy) -> float:
    allocation = _parts(strategy)[0]
    return (allocation.definition if allocation else strategy.book.consensus).tolerance_pct


def _increases(strategy: Strategy, equity: Callable[[], Decimal]) -> Iterator[tuple[str, Decimal]]:
    """Yield the signed quantity of each increase that can go out now, and forget those that are complete.

    A reversal enters beside its exit, as a rule's does, but not once the venue has refused that exit.
    """
    state, view = strategy.state.weights, strategy.view
    most = float(view.risk.exact["max_position_pct"]) / 100
    largest = max(map(abs, state.weights.values())) if state.goals else 0.0
    scale = most / largest if largest > most * ROUNDING else 1.0  # the limit was lowered after the weights were judged
    for key, goal in sorted(state.goals.items()):
        k, weight = strategy.index_of[key], state.weights[key] * scale
        side, orders = sign(weight), view.orders.in_flight(k)
        held = view.open_on(k, side)
        stays_against = view.orders.sides[k] == -side and key not in state.reducing and not view.is_left_alone(k)
        if (orders and held) or stays_against:
            continue
        if UNSIZED < goal <= held or state.has_expired or view.is_left_alone(k) or not _is_member(view, k):
            del state.goals[key]
        elif (unit := view.unit(k)) > ZERO and not _is_held_up(strategy, k, side):
            more = subtract(_quantity(view, k, weight, equity(), unit), held)
            if _is_dust(view, k, more):
                del state.goals[key]
            else:
                yield key, multiply(more, side)


def _is_held_up(strategy: Strategy, k: int, side: int) -> bool:
    """Return whether a constraint or the vote is in the way of an increase."""
    view = strategy.view
    for each in view.constraints_on(k):
        is_refused = each.source == "refusal" and view.bars(k) < each.until_bar
        if is_refused or each.source == "confirmation" or each.effect == "flat":
            return True
    vote = strategy.state.votes.get(view.instruments[k])
    voted = SIDES[vote.action] if vote else 0
    return (
        voted == -side if strategy.book.strategy.mode == "advisory" or strategy.book.votes_on_weights else voted != side
    )


def _increase(strategy: Strategy, scaled: PortfolioScaled) -> Iterator[Event]:
    """Propose each increase at its share of the room.

    A hedge counts from its fill, so what the limit on net exposure has cut follows with the next bars.
    """
    state, view, scale = strategy.state.weights, strategy.view, exact(scaled.scale)
    increases, state.increases = state.increases, {}
    for key, asked in increases.items():
        k, side, weight = strategy.index_of[key], sign(asked), state.weights[key]
        more = floor_to_step(multiply(magnitude(asked), scale), strategy.book.instruments[k].lot_size)
        is_final, is_dust = scaled.limit != "max_net_exposure_pct" and not state.expects_room, _is_dust(view, k, more)
        if not is_dust:
            goal = add(view.open_on(k, side), more)
            state.goals[key] = goal if is_final or not scaled.limit else UNSIZED
            terms = {"stop_price": None, "target_price": None}
            yield from _propose(strategy, k, scaled, weight, Size(side, goal, terms))
        elif is_final:
            del state.goals[key]


def _quantity(view: View, k: int, weight: float, equity: Decimal, unit: Decimal) -> Decimal:
    """Return the whole lots that a weight pays for."""
    notional = multiply(multiply(exact(abs(weight)), _NUDGE), equity)
    return floor_to_step(divide(notional, unit), view.book.instruments[k].lot_size)


def _is_dust(view: View, k: int, quantity: Decimal) -> bool:
    """Return whether the venue would refuse an order as too small."""
    instrument = view.book.instruments[k]
    least = instrument.min_notional
    is_cheap = bool(least) and multiply(quantity, view.unit(k)) < multiply(least, view.rate(k))
    return is_cheap or quantity < instrument.lot_size


def _propose(strategy: Strategy, k: int, cause: Event, weight: float, size: Size) -> tuple[Event, ...]:
    terms, key = {**size.terms, "weight": weight}, strategy.view.instruments[k]
    reason = f"{strategy.file or 'the vote'} rebalances to {100 * weight:.4g} % of equity"
    if vote := strategy.state.weights.vote:
        terms |= {"consensus": vote.id, "conviction": vote.confidence}
        said = {each.model: each.weights for each in vote.votes if each.weights is not None and key not in each.keeps}
        answers = (f"{model} {100 * weights.get(key, 0.0):.4g} %" for model, weights in said.items())
        reason = f"{reason} ({', '.join(answers) or 'all abstain'})"[:MAX_NOTE_CHARS]
    return close_gap(strategy, k, cause, reason, Size(size.side, size.quantity, terms))


# What becomes of the proposals


def on_trade_approved(strategy: Strategy, event: TradeApproved) -> Iterable[Event]:
    """Settle for what the limits have left of an increase. Only what exceeds the largest order follows later.

    A manual trade ends what is left to do in its instrument.
    """
    goals = strategy.state.weights.goals
    if event.request:
        strategy.state.weights.drop(event.key)
    if event.clamps and event.key in goals and event.clamps[-1].limit != "max_order_notional":
        goals[event.key] = add(event.adds_to or ZERO, event.quantity)
    return ()


def on_trade_rejected(strategy: Strategy, event: TradeRejected) -> Iterable[Event]:
    """Drop an increase that has no room, or was refused for good."""
    if not event.request and (event.reason == "too small" or proposed_again(event.reason) is When.NEW_SIGNAL):
        strategy.state.weights.goals.pop(event.key, None)
    return ()


def on_order_ended(strategy: Strategy, event: Event) -> Iterable[Event]:
    """Go on once the orders that a rebalance waits for are done. A reduction that has failed is tried again."""
    state = strategy.state.weights
    is_held = strategy.index_of.get(event.key) in strategy.view.portfolio.invested
    if is_held and type(event) is OrderCanceled and event.reason == NO_ROOM:
        state.goals.pop(event.key, None)  # or else each bar would order the same remainder
    if event.key in state.reducing and not strategy.view.orders.in_flight(strategy.index_of[event.key]):
        del state.reducing[event.key]
        if is_held and type(event) is not PositionChanged and event.key not in state.unchecked:
            state.unreduced[event.key] = None
        if event.key in state.unchecked or state.unreduced or (state.goals and not state.reducing):
            _tick_soon(strategy, event)
    return ()


def on_position_changed(strategy: Strategy, event: PositionChanged) -> Iterable[Event]:
    """Note a position that a halt has closed, to open it again afterwards. One that anything else closed stays so."""
    state, view, key = strategy.state.weights, strategy.view, event.key
    if not event.quantity and view.portfolio.side_before * state.weights.get(key, 0.0) > 0.0:
        order = view.orders.known(event.order)
        if order is None or order.role != "exit" or view.is_left_alone(order.index):
            state.goals.pop(key, None)
            state.unchecked.pop(key, None)
        else:
            state.goals[key] = UNSIZED
            _tick_soon(strategy, event)
    return on_order_ended(strategy, event)


def on_consensus_reached(strategy: Strategy, event: ConsensusReached) -> Iterable[Event]:
    """Trade towards the weights of a vote at once. A vote on one instrument may release its increase.

    A weight that the vote leaves as it is may have drifted above its limit. It is cut alone, and scales no others.
    """
    state, view = strategy.state.weights, strategy.view
    if event.weights is not None:
        state.arrived, expected, most = 0, view.expected_weights(), float(view.risk.exact["max_position_pct"]) / 100
        kept = {key: max(-most, min(x, most)) for key, x in event.weights.items() if x == expected.get(key)}
        _listen(strategy, is_on=False)
        return _want(strategy, event, event.weights | kept, view.weights())
    if state.goals.get(event.key) == UNSIZED:
        _tick_soon(strategy, event)
    return ()


def on_consensus_failed(strategy: Strategy, event: ConsensusFailed) -> Iterable[Event]:
    """Drop the increases that are left of an expired vote on weights. Nothing is traded because of a failure."""
    state, lifetime = strategy.state.weights, strategy.book.strategy.bias_ttl_min * NS_PER_MIN
    if state.vote and event.observed_at - state.vote.observed_at >= lifetime:
        state.goals, state.has_expired = {}, True
    return ()


def left_out(strategy: Strategy) -> list[int]:
    """Return the instruments that stay flat until the next weights, although their last weight pays for an order."""
    state, view, equity = strategy.state.weights, strategy.view, cache(strategy.view.equity)
    settled = (key for key in state.weights if key not in state.goals and key not in state.unchecked)
    flat = ((k, state.weights[key]) for key in settled if not view.orders.sides[k := strategy.index_of[key]])
    return [
        k
        for k, weight in (() if state.has_expired else flat)
        if (unit := view.unit(k)) > ZERO and not _is_dust(view, k, _quantity(view, k, weight, equity(), unit))
    ]


def unlock(strategy: Strategy, cause: Event, k: int) -> Iterable[Event]:
    """Bring an instrument back to its last weight."""
    strategy.state.weights.unchecked[strategy.view.instruments[k]] = None
    _tick_soon(strategy, cause)
    return ()


def on_book_resumed(strategy: Strategy, event: BookResumed) -> Iterable[Event]:
    """Call a portfolio that has failed with the next bar."""
    if strategy.state.weights.has_failed or strategy.state.rule.has_failed:
        _begin_again(strategy)
    return ()


def adapt(strategy: Strategy, before: Book) -> None:
    """Call the portfolio with the next bar if the settings that its weights depend on have changed."""
    book, names = strategy.book, ("strategy", "instruments", "cash", "risk")
    is_void = book.votes_on_weights and voting_setup(before) != voting_setup(book)
    if is_void or any(getattr(before, name) != getattr(book, name) for name in names):
        _begin_again(strategy)


def _begin_again(strategy: Strategy) -> None:
    state, (_, timetable) = strategy.state.weights, _parts(strategy)
    state.forget()
    state.has_failed, state.skips, state.period_ends_at, state.arrived, state.due = False, 0, 0, 0, NEVER
    state.bars_at = state.bars_at and timetable.next_end(timetable.bar_s)
    _listen(strategy, is_on=True)
