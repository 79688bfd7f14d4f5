"""Gets a rule what it has returned: another size, other levels, and orders that rest.

Each Want is a rung: a fraction of a full position to hold, now or once a price is reached. `gap` opens a side with its
smallest rung. `follow` proposes the others, each for the difference from the rung before it.

- A rung is used once. One that waits for a price is used again if the rule returns it again.
- An order that no longer matches its rung is canceled, and nothing is proposed until it has ended. So the old and the
  new order never both fill. That includes an add that rests with a stop or a target which the position no longer has.
- A stop entry against the position reverses it: the stop moves to its trigger, and the entry rests behind that.
- A market order is never canceled for a newer answer. What is still missing after it is traded then.
  A schedule of child orders ends once the rule wants less at the market, or a limit exit trades.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from decimal import Decimal, localcontext
from math import ceil
from operator import attrgetter

from msgspec.structs import replace

from quorum.agents.common.money import CONTEXT, ZERO, exact, level_on_tick, plain, subtract, to_step, to_tick
from quorum.agents.common.position import sign
from quorum.agents.common.rejections import WAITING_FOR_VOTE, When, ends_signal, proposed_again, retry_bars
from quorum.agents.common.sizing import SIDE_OF, expected_fill, passed_level
from quorum.agents.common.snapshot import NEVER
from quorum.agents.series.define import REMOVE
from quorum.agents.series.graph import Wanted
from quorum.agents.series.loading import printable
from quorum.agents.state.strategy import Carried, Ladder, ManagedPosition, Rung, RungTrade
from quorum.agents.strategy import exits
from quorum.agents.strategy.agent import Strategy
from quorum.agents.strategy.gap import Size, close_gap, may_increase
from quorum.agents.strategy.moves import OpenPosition
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import BreakerReset, TradeApproved, TradeProposed, TradeRejected
from quorum.schemas.events.execution import OrderCanceled, OrderExpired, OrderFilled, OrderRejected
from quorum.schemas.events.operations import AlertRaised

SAME = 1e-9
"""Fractions that differ by less are the same."""
LEFTOVER = 2 * SAME
"""Fraction of a position that only rounding has left. It differs from 0, so the last rung still closes it."""
STOP_WAITS = "has no stop, because a stop beside `limit` or `trigger` begins with that order's fill"
_ORDER = attrgetter("want.position", "want.limit", "want.trigger")
_FRACTION = attrgetter("fraction")


def _position(strategy: Strategy, k: int) -> ManagedPosition | None:
    """Return the position that the book holds at any listing, unless the strategy is leaving it."""
    view, positions = strategy.view, strategy.state.exits.positions
    for each in view.listings[k]:
        position = positions.get(view.instruments[each])
        if position and (view.is_staying_open(position) or view.is_left_alone(each)):
            return position
    return None


def _held(strategy: Strategy, k: int) -> ManagedPosition | None:
    """Return the position that the rule's answers refer to. A roll does not interrupt it."""
    carried = strategy.state.signals[k].carried
    return carried.position if carried else _position(strategy, k)


# Answers


def restate(strategy: Strategy, k: int, wants: list[tuple[Wanted, str]]) -> float:
    """Make these Wants, each with its reason, the rungs of an instrument. Return the position that stands for them."""
    ladder, position = strategy.state.ladders.of[k], _held(strategy, k)
    strategy.view.changed.update(strategy.listings[k])
    ladder.awaits_fills = False  # a bar comes after its fills
    directed = [want for want, _ in wants if want.position or not want.limit]  # all but limit exits
    sides = [sign(want.position) for want in directed]
    stays = position and (position.side in sides or all(want.trigger for want in directed))
    side = position.side if position and stays else sides[0] if sides else 0
    position = position if position and position.side == side else None
    if side != strategy.answers.sides[k]:
        ladder.rungs, ladder.levels, ladder.new_levels, ladder.first_side = [], None, None, 0
    if not side:
        return 0.0
    if not position:
        ladder.first_side = side if -side in sides else 0
    rungs = [Rung(want, printable(why) if why else "", sign(want.position) or side) for want, why in wants]
    fraction = position.fraction if position else 0.0
    _orient(rungs, fraction, strategy.view.price(k))
    _replace_rungs(ladder, rungs, is_held=position is not None)
    for rung in rungs:
        if rung.rests:
            rung.bars_left = _lifetime(strategy, rung)
        if rung.want.has_levels and rung.side == side and (position or -side not in sides):
            is_reached = not rung.fraction or abs(rung.fraction - fraction) < SAME or not (rung.rests or rung.is_done)
            if is_reached or (not position and rung is ladder.first(side)):
                _set_levels(ladder, rung.want)
    return next(
        (each.want.position for each in rungs if each.want.position * side > 0.0), side * min(fraction or 1.0, 1.0)
    )


def hand_over(strategy: Strategy, old: int, new: int, spread: float) -> None:
    """Copy a future's rungs and levels to the next one, moved by the spread and without their orders."""
    of = strategy.state.ladders.of
    ladder = of[new] = replace(of[old], rungs=[*map(replace, of[old].rungs)], trades=of[new].trades, awaits_fills=False)
    ladder.levels, ladder.new_levels = (
        each and each.restated(spread=spread) for each in (ladder.levels, ladder.new_levels)
    )
    for rung in ladder.rungs:
        rung.want, rung.trade, rung.shared, rung.sized = rung.want.restated(spread=spread), "", None, None
        rung.from_bar = NEVER if rung.from_bar == NEVER else 0
    if not strategy.state.signals[new].carried:
        start_over(strategy, new, strategy.answers.sides[old] or 0)


def start_over(strategy: Strategy, k: int, side: int) -> None:
    """Let the rungs of a side that was closed be used again, unless their time has run out."""
    ladder = strategy.state.ladders.of[k]
    ladder.rungs = [each for each in ladder.rungs if not (each.is_done and has_lapsed(strategy, each))]
    for rung in ladder.rungs:
        rung.is_done &= rung.side != side
        rung.sized = None


def has_lapsed(strategy: Strategy, rung: Rung) -> bool:
    """Return whether a rung would have been dropped by now, had it not filled."""
    return rung.rests and not rung.bars_left and _lifetime(strategy, rung) > 0


def _orient(rungs: list[Rung], fraction: float, price: float) -> None:
    """Decide which limit orders are exits.

    They are those that want less than the book holds once any market order is done, and those that want less than an
    earlier rung at a better price than the market's.
    """
    now, most = next((each.fraction for each in rungs if not each.rests), fraction), 0.0
    for rung in rungs:
        if rung.want.limit and not rung.want.trigger:
            takes_profit = rung.fraction < most and rung.side * (rung.want.limit - price) > 0.0
            rung.increases = rung.fraction > max(now - SAME, 0.0) and not takes_profit
        most = max(most, rung.fraction)


def _replace_rungs(ladder: Ladder, rungs: list[Rung], *, is_held: bool) -> None:
    """Replace the rungs. Those that the last answer also had keep their progress.

    If a rung has traded, only its changed levels apply, because later rungs may have set their own.
    """
    is_repeated = [*map(_ORDER, rungs)] == [*map(_ORDER, ladder.rungs)]
    before, ladder.rungs = {_ORDER(each): each for each in ladder.rungs}, rungs
    for rung in rungs:
        if (old := before.get(_ORDER(rung))) and (is_repeated or old.increases == rung.increases):
            _continue(rung, old)
            rung.is_done = is_repeated and old.is_done and not rung.rests
            if rung.is_done and is_held and rung.want != old.want:
                changed = Wanted(*(new if new != was else 0.0 for new, was in zip(rung.want, old.want, strict=True)))
                if changed.has_levels:
                    _set_levels(ladder, changed)


def _continue(rung: Rung, old: Rung) -> None:
    """Let a rung take over from the same one in the last answer. A resting entry with new levels is placed anew."""
    rung.increases = old.increases
    if not (rung.rests and rung.increases) or rung.want.over(old.want) == old.want:
        rung.trade, rung.from_bar, rung.failures = old.trade, old.from_bar, old.failures
        rung.shared, rung.sized = old.shared, old.sized


def _lifetime(strategy: Strategy, rung: Rung) -> int:
    """Return after how many of the rule's bars a resting order lapses; 0 if it stands."""
    expiry_s, runner = strategy.book.strategy.limit_expiry_s, strategy.runner
    if rung.want.bars or not (expiry_s and runner and rung.increases):
        return int(rung.want.bars)
    return ceil(expiry_s / runner.bar_s)


def _set_levels(ladder: Ladder, want: Wanted) -> None:
    ladder.levels, ladder.new_levels = (
        want.over(each) if each else want for each in (ladder.levels, ladder.new_levels)
    )


def keep_side(ladder: Ladder, first: Rung) -> None:
    """Drop the rungs and the levels of the side that this rung does not open."""
    ladder.rungs = [each for each in ladder.rungs if each.side == first.side]
    ladder.levels, ladder.new_levels = first.want, None


def _take_side(strategy: Strategy, cause: Event, k: int, side: int, why: str) -> Iterable[Event]:
    """If the rule has entries on both sides, keep those on this one, and announce it unless it is the rule's side."""
    ladder = strategy.state.ladders.of[k]
    if not (ladder.first(-side) and (first := ladder.first(side))):
        return ()
    keep_side(ladder, first)
    return (strategy.turn(cause, k, first.want.position, why),) if strategy.answers.sides[k] == -side else ()


def count_bar(strategy: Strategy, k: int) -> None:
    """Drop the rungs that lapse with the bar that the rule has just seen."""
    ladder = strategy.state.ladders.of[k]
    for rung in [each for each in ladder.rungs if each.bars_left]:
        strategy.view.changed.update(strategy.listings[k])
        rung.bars_left -= 1
        if not (rung.bars_left or rung.is_done):
            ladder.rungs.remove(rung)


def last_of(strategy: Strategy, k: int) -> float:
    """Return the rule's `last` at its next bar.

    That is its first rung that outlasts the bar. Without one, or once a ladder has opened, it is what the book holds.
    """
    side, rungs = strategy.state.rule.sides[k] or 0, strategy.state.ladders.of[k].rungs
    position = _held(strategy, k)
    fraction = min(position.fraction, 1.0) if position and position.side == side else 0.0
    for rung in () if fraction and len(rungs) > 1 else rungs:
        counts = rung.side == side if fraction else rung.increases
        if counts and rung.fraction and (rung.bars_left != 1 or rung.is_done):
            return rung.want.position
    return side * fraction + 0.0


# From rungs to proposals


def follow(strategy: Strategy, entry: Event) -> list[Event]:
    """Make the next proposal in each instrument that a journal entry has changed. Reductions come first."""
    answers: list[Event] = []
    for k in sorted(strategy.view.changed, key=strategy.view.instruments.__getitem__):
        ladder = strategy.state.ladders.of[k]
        if (strategy.answers.sides[k] or ladder.trades) and strategy.view.leads[k] == k:
            answers += _follow(strategy, entry, k, ladder)
    return sorted(answers, key=lambda each: type(each) is TradeProposed and each.target != "flat")


def _follow(strategy: Strategy, cause: Event, k: int, ladder: Ladder) -> Iterable[Event]:
    position = _position(strategy, k)
    if ladder.trades and _settle(strategy, k, ladder, position) and (reopened := close_gap(strategy, k, cause)):
        return reopened
    if position and position.side == strategy.answers.sides[k]:
        _note_reversal(ladder, position)
    if not (ladder.new_levels or any(map(_is_open, ladder.rungs))) or _wait_for_fills(strategy, cause, k):
        return ()
    side = 0 if strategy.view.is_left_alone(k) or strategy.state.signals[k].carried else strategy.answers.sides[k]
    if position and position.side == side and (levels := ladder.new_levels):
        ladder.new_levels = None
        if answers := exits.set_levels(strategy, cause, position, levels):
            return answers
    changes = [*_changes(strategy, k, ladder, position)] if side else []
    _end_large_schedules(strategy, ladder, position)
    needed = {rung.trade: change for rung, change in changes}
    for rung in ladder.rungs:
        trade = ladder.trades[rung.trade] if rung.trade and rung.rests else None
        is_stale = trade and position and not trade.has_filled and has_old_levels(strategy, rung, position)
        if is_stale or (trade and (trade.is_unwanted or abs(trade.change - needed.get(rung.trade, 0.0)) > SAME)):
            rung.trade = ""
    strategy.view.changed.update(strategy.listings[k])
    for rung, change in changes:
        waits = rung.trade or rung.from_bar > strategy.view.bars(k) or _must_wait(strategy, k, ladder, change)
        if not waits and (answers := _propose(strategy, cause, k, rung, change, position)):
            return answers
    return _warn_of_waiting_stop(strategy, cause, ladder, position) if position and not ladder.has_warned else ()


def _end_large_schedules(strategy: Strategy, ladder: Ladder, position: ManagedPosition | None) -> None:
    """Have the orders agent end a schedule that leads to more than the rule's newest answer."""
    for key in filter(ladder.trades.__contains__, strategy.view.orders.schedules):
        trade = ladder.trades[key]
        goal = trade.change + (position.fraction if position else 0.0)
        wanted = [each.fraction for each in ladder.rungs if not (each.rests or each.is_done or each.trade)]
        if wanted and goal - wanted[0] >= _least_resize(strategy):
            trade.is_unwanted = True


def _end_schedules(strategy: Strategy, ladder: Ladder) -> None:
    """Have the orders agent end a ladder's schedules, and settle for what they have filled."""
    for key in filter(ladder.trades.__contains__, strategy.view.orders.schedules):
        ladder.trades[key].is_unwanted = True
        if rung := ladder.rung_of(key):
            rung.is_done = True


def _least_resize(strategy: Strategy) -> float:
    return max(SAME, (strategy.book.exits.min_resize_pct or 0.0) / 100 - SAME)


def _wait_for_fills(strategy: Strategy, cause: Event, k: int) -> bool:
    """Let a ladder await the fills that its other venues' bars may bring. Return whether it awaits any fills."""
    state, view, now = strategy.state.ladders, strategy.view, cause.observed_at
    if now < (due := view.other_bars_due(k)):
        state.of[k].awaits_fills, state.due = True, min(state.due, due if view.has_ticked(now) else now)
    return state.of[k].awaits_fills


def _warn_of_waiting_stop(
    strategy: Strategy, cause: Event, ladder: Ladder, position: ManagedPosition
) -> Iterable[Event]:
    """Alert once if the only stop is that of a rung that has not been reached. Its author may have meant it for now."""
    waiting = (each.want for each in ladder.rungs if each.rests and each.trade and each.side == position.side)
    if position.stop.is_finite() or not any(want.position and (want.stop > 0.0 or want.stop_pct) for want in waiting):
        return ()
    ladder.has_warned, key = True, strategy.view.instruments[position.index]
    text = f"A position in {key} {STOP_WAITS}; to have one now, also return Want(side * fraction, stop=...)"
    return (strategy.emit(AlertRaised, cause, key, severity="info", text=text),)


def _note_reversal(ladder: Ladder, position: ManagedPosition) -> None:
    """Have the stop set again if the price at which the position reverses has changed."""
    against = ladder.first(-position.side)
    if position.reverses_at != (price := against.want.trigger if against else 0.0):
        own, position.reverses_at = ladder.levels or Wanted(), price
        stop = Wanted(0.0, own.stop or (0.0 if own.stop_pct else REMOVE), stop_pct=own.stop_pct)
        ladder.new_levels = ladder.new_levels.over(stop) if ladder.new_levels else stop


def _is_open(rung: Rung) -> bool:
    """Return whether a rung may need an order, or another one."""
    return not rung.is_done and (not rung.trade or rung.rests)


def _changes(
    strategy: Strategy, k: int, ladder: Ladder, position: ManagedPosition | None
) -> Iterator[tuple[Rung, float]]:
    """Yield the rungs that should have an order, each with the fraction that it adds; negative for a reduction."""
    rungs = sorted(
        [each for each in ladder.rungs if not each.is_done and (not position or each.side == position.side)],
        key=_FRACTION,
    )
    now, fraction = next((each for each in rungs if not each.rests), None), position.fraction if position else 0.0
    if now and position and not now.trade and all(each.rests for each in ladder.trades.values()):
        now.is_done = abs(now.fraction - fraction) < _least_resize(strategy)
    if now and not now.is_done and now.fraction < fraction - SAME:
        yield now, now.fraction - fraction
        return
    against = ladder.first(-position.side) if position and position.reverses_at else None
    if against and may_increase(strategy, k, against.side):
        yield against, against.fraction
    level = fraction
    for rung in reversed(rungs):
        if not rung.increases and rung.fraction < level - SAME:
            yield rung, rung.fraction - level
            level = rung.fraction
    levels = {1: fraction, -1: fraction}
    for rung in rungs if not position or position.may_add else ():
        change = rung.fraction - levels[rung.side]
        is_sent = rung.trade and not rung.rests
        if rung.increases and not rung.is_done and change > SAME and (is_sent or may_increase(strategy, k, rung.side)):
            yield rung, change
            levels[rung.side] = rung.fraction


def _must_wait(strategy: Strategy, k: int, ladder: Ladder, change: float) -> bool:
    """Return whether an earlier trade's outcome is still unknown. A reduction does not wait for a person."""
    for key, trade in ladder.trades.items():
        is_wanted = ladder.rung_of(key) is not None
        if (is_wanted and change > 0.0) if trade.left is None else not is_wanted:
            return True
    view, name = strategy.view, strategy.view.instruments[k]
    wait = view.risk.failed_recheck(name) or view.risk.wait_after(name, WAITING_FOR_VOTE)
    if change > 0.0 and wait and view.bars(k) < wait.until_bar:
        return True
    if change > 0.0 and any(each.index in view.listings[k] for each in view.orders.schedules.values()):
        return True
    return any(order.canceling or order.approval not in ladder.trades for order in view.in_flight_anywhere(k))


def _propose(
    strategy: Strategy, cause: Event, k: int, rung: Rung, change: float, position: ManagedPosition | None
) -> list[Event]:
    ladder, price = strategy.state.ladders.of[k], rung.want.trigger or rung.want.limit
    reason = f"{strategy.file} wants {rung.fraction:.0%} of a full position{f' at {price:g}' if price else ''}"
    reason = f"{reason}: {rung.reason}" if rung.reason else reason
    with localcontext(CONTEXT):
        if position and change < 0.0:
            answers = [*_reduction(strategy, cause, rung, change, position, reason)]
        else:
            draft = _increase(strategy, k, rung, change, position, reason)
            answers = [*close_gap(strategy, k, cause, size=draft)] if draft else []
    for proposal in answers:
        rung.trade, ladder.trades[proposal.id] = proposal.id, RungTrade(rung.side, change, rung.rests)
    return answers


def _reduction(
    strategy: Strategy, cause: Event, rung: Rung, change: float, position: ManagedPosition, reason: str
) -> Iterable[Event]:
    """Propose to close a part of the position. One that is too small to trade is left to the next reduction."""
    current = exits.describe(strategy, cause, position)
    quantity = _part(current, rung, change)
    if quantity <= ZERO or (rung.fraction and not current.part(quantity)):
        rung.is_done = True
        return ()
    terms = {"exit_kind": "limit_exit" if rung.rests else "scale_out", "limit_price": rung.want.limit or None}
    size = Size(position.side, current.quantity - quantity, {**terms, "max_quantity": plain(quantity)})
    return close_gap(strategy, position.index, cause, reason, size)


def _part(current: OpenPosition, rung: Rung, change: float) -> Decimal:
    """Return the quantity between a reducing rung and the one above it. All such parts add up to the position."""

    def down_to(fraction: float) -> Decimal:
        quantity = current.quantity * exact(1.0 - fraction / current.position.fraction)
        return current.part(to_step(quantity, current.instrument.lot_size)) if fraction else current.quantity

    return down_to(rung.fraction) - down_to(rung.fraction - change)


def _resize_exits(strategy: Strategy, cause: Event, ladder: Ladder, position: ManagedPosition) -> None:
    """Have the resting exits placed again whose part has changed, as after an add that bought at another price."""
    for rung in ladder.rungs:
        trade = ladder.trades.get(rung.trade)
        if trade and trade.rests and trade.change < 0.0 and trade.left:
            with localcontext(CONTEXT):
                if trade.left != _part(exits.describe(strategy, cause, position), rung, trade.change):
                    trade.is_unwanted = True  # it keeps its rung for now, as it may have filled in the same bar


def levels_of(position: ManagedPosition) -> Wanted:
    """Return the stop and the target of a position, not signed; 0 for none."""
    stop = abs(float(position.stop)) if position.stop.is_finite() else 0.0
    return Wanted(0.0, stop, max(float(position.target_price or ZERO), 0.0))


def _inherited(rung: Rung, shared: Wanted, fill: float) -> tuple[float | None, float | None]:
    """Return the stop and the target that an add takes from its position: None where it keeps its own, 0 for none."""
    own, side = rung.want if rung.rests else Wanted(), rung.side
    is_nearer = own.stop > 0.0 and side * (own.stop - shared.stop) > 0.0
    keeps_stop = is_nearer or ((own.stop > 0.0 or own.stop_pct) and side * (fill - shared.stop) <= 0.0)
    keeps_target = own.target > 0.0 or (own.target_pct and shared.target and side * (shared.target - fill) <= 0.0)
    return None if keeps_stop or not shared.stop else shared.stop, None if keeps_target else shared.target


def has_old_levels(strategy: Strategy, rung: Rung, position: ManagedPosition) -> bool:
    """Return whether a resting add would now be placed with another stop or target."""
    if rung.shared is None or rung.side != position.side:
        return False
    price, tick = rung.want.trigger or rung.want.limit, strategy.book.instruments[position.index].tick_size
    then, now = (_inherited(rung, levels, price) for levels in (rung.shared, levels_of(position)))
    return any(
        level_on_tick(exact(old), tick, way) != level_on_tick(exact(new), tick, way) if old and new else old != new
        for old, new, way in zip(then, now, (-rung.side, rung.side), strict=True)
    )


def _increase(
    strategy: Strategy, k: int, rung: Rung, change: float, position: ManagedPosition | None, reason: str
) -> TradeProposed | None:
    """Draft an add to a position or to its first entry, or the first entry beside one on the other side."""
    view, ladder, side = strategy.view, strategy.state.ladders.of[k], rung.side
    is_two_sided, first = ladder.first(-side) is not None, ladder.first(side)
    opening = ladder.trades.get(first.trade) if first else None
    if position and position.side != side:
        return replace(strategy.proposal(k, side, reason, rung.want), either_side=True)
    if position:
        shared, fraction = levels_of(position), position.fraction
    elif any(map(view.portfolio.quantity, view.listings[k])) or (opening and not opening.may_add):
        return None
    elif first and opening:
        shared, fraction = opening.levels or Wanted(0.0), first.fraction
    else:
        return replace(strategy.proposal(k, side, reason), either_side=True) if is_two_sided and rung is first else None
    at = next((each for each in view.listings[k] if view.open_on(each, side)), k)
    draft = strategy.proposal(k, side, reason, rung.want._replace(position=side * min(round(change, 15), 1.0)))
    key, (stop, target) = view.instruments[at], _inherited(rung, shared, expected_fill(draft, draft.price, side))
    if stop is not None:
        draft = replace(draft, stop_price=stop, stop_distance=None, stop_pct=None)
    if target is not None:
        draft = replace(draft, target_price=target or None, target_distance=None, target_pct=None)
    if rung.shared and passed_level(draft, draft.price, side):
        return None  # the position would close before this rung, unless its levels move again
    rung.shared = shared if rung.rests else None
    if view.risk.limits.sizing == "risk_per_trade" and fraction:  # a near stop would make it huge
        quantity = abs(view.portfolio.quantity(at)) or (opening and opening.left) or ZERO
        most = to_tick(quantity * exact(change / fraction), strategy.book.instruments[at].lot_size)
        draft = replace(draft, max_quantity=plain(most))
    elif rung.sized and rung.sized[1] and abs(rung.sized[0] - change) < SAME:
        draft = replace(draft, max_quantity=rung.sized[1], is_sized=True)
    return replace(
        draft, key=key, instrument=key, price=view.price(at) or draft.price, adds=True, either_side=is_two_sided
    )


# What becomes of a proposal


def on_trade_proposed(strategy: Strategy, event: TradeProposed) -> Iterable[Event]:
    """Note the entry that opens a side."""
    side, k = SIDE_OF[event.target], strategy.lead_of[event.instrument]
    ladder = strategy.state.ladders.of[k]
    if event.adds or event.request or not (side and strategy.answers.sides[k]):
        return ()
    if carried := strategy.state.signals[k].carried_on(side):  # it belongs to no rung, and the rungs wait for its fill
        ladder.trades[event.id] = RungTrade(side, carried.wanted_by(ladder)[0], rests=False)
    if carried or not (rung := ladder.first(side)):
        return ()
    if rung.trade and strategy.view.orders.sides[k] == side:  # two waits have ended at once, and risk rejects this one
        return ()
    trade = ladder.trades[event.id] = RungTrade(side, rung.fraction, rung.rests)
    rung.trade, rung.is_done, earlier = event.id, False, None if event.either_side else ladder.levels
    if not event.either_side:
        ladder.new_levels = None  # the entry has them
    if earlier or event.either_side or len(ladder.rungs) > 1:
        fill, terms = expected_fill(event, event.price, side), rung.want.over(earlier or rung.want)
        stop = fill - side * event.stop_distance if event.stop_distance else event.stop_price or 0.0
        target = fill + side * event.target_distance if event.target_distance else event.target_price or 0.0
        trade.levels = Wanted(0.0, max(stop, 0.0), max(target, 0.0), trail_pct=terms.trail_pct)
    return ()


def on_trade_approved(strategy: Strategy, event: TradeApproved) -> Iterable[Event]:
    """Note a trade's quantity. The exit of a reversal has the same proposal as its entry."""
    k = strategy.lead_of[event.instrument]
    ladder = strategy.state.ladders.of[k]
    trade = ladder.trades.get(event.proposal)
    if trade and event.reduce_only == (trade.change < 0.0):
        trade.left, ladder.trades[event.id] = event.quantity, ladder.trades.pop(event.proposal)
        if rung := ladder.rung_of(event.proposal):
            rung.trade, rung.sized = event.id, (trade.change, event.quantity) if event.adds_to and rung.rests else None
        elif carried := strategy.state.signals[k].carried_on(trade.side):
            _reopen_rungs(ladder, trade, event, carried)
    return on_progress(strategy, event)


def _reopen_rungs(ladder: Ladder, roll: RungTrade, approval: TradeApproved, carried: Carried) -> None:
    """If `max_order_notional` has cut the roll of a position with adds, reopen the rungs that it does not cover."""
    if carried.position.increases and any(each.limit == "max_order_notional" for each in approval.clamps):
        roll.change = carried.position.fraction * float(approval.quantity) / float(carried.quantity)
        for rung in ladder.rungs:
            rung.is_done &= not (rung.increases and rung.fraction > roll.change)


def on_trade_rejected(strategy: Strategy, event: TradeRejected) -> Iterable[Event]:
    """Hold back a rung for as long as the reason for its rejection may last."""
    k = strategy.lead_of[event.instrument]
    ladder, when = strategy.state.ladders.of[k], proposed_again(event.reason)
    if (trade := ladder.trades.pop(event.proposal, None)) and ends_signal(event):
        strategy.state.signals[k].proposed = trade.side  # there may have been others while it waited for a person
    if trade and (rung := ladder.rung_of(event.proposal)):
        soon = 0 if when in (When.OTHER_BARS, When.VOTE) else 1  # `_wait_for_fills` and `_must_wait` cover those
        bars = retry_bars(strategy.book.features.bar_s) if when in (When.LATER, When.EVENT, When.OPEN) else soon
        rung.trade, rung.from_bar = "", NEVER if when is When.NEW_SIGNAL else strategy.view.bars(k) + bars
    return on_progress(strategy, event)


def on_room_made(strategy: Strategy, event: Event) -> Iterable[Event]:
    """Retry rejected rungs once a halt is over or the limits have changed. Each is sized at a bar's close."""
    for k, ladder in enumerate(strategy.state.ladders.of):
        strategy.view.changed.add(k)
        is_due = type(event) is BreakerReset and strategy.view.has_just_closed(k, event.observed_at)
        for rung in ladder.rungs:
            rung.from_bar = min(rung.from_bar, strategy.view.bars(k) + (not is_due)) if rung.from_bar < NEVER else NEVER
            rung.sized = None
    return ()


def on_order_filled(strategy: Strategy, event: OrderFilled) -> Iterable[Event]:
    """Count a fill towards the position's fraction. Of two stop entries, the one that fills decides the side."""
    k, order = strategy.lead_of[event.key], strategy.view.orders.known(event.order)
    ladder, position = strategy.state.ladders.of[k], strategy.state.exits.positions.get(event.key)
    if (len(ladder.rungs) > 1 or (order and order.adds)) and not strategy.view.has_ticked(event.observed_at):
        ladder.awaits_fills, strategy.state.ladders.due = True, event.observed_at
    if order and order.protects and position:
        rest = abs(float(strategy.view.portfolio.quantity(order.index)))
        position.fraction *= rest / (rest + float(event.quantity))
    if not order or order.protects or not (trade := ladder.trades.get(order.approval)) or not trade.left:
        return ()
    if order.exit_kind == "limit_exit":
        _end_schedules(strategy, ladder)
    part = trade.change * min(float(event.quantity) / float(trade.left), 1.0)
    trade.change, trade.left, trade.has_filled = (
        trade.change - part,
        max(subtract(trade.left, event.quantity), ZERO),
        True,
    )
    if not position or position.side != trade.side:
        return ()
    position.fraction, rung = max(position.fraction + part, 0.0), ladder.rung_of(order.approval)
    if part > 0.0:
        _resize_exits(strategy, event, ladder, position)
    elif position.fraction < SAME and strategy.view.portfolio.quantity(order.index):
        position.fraction = LEFTOVER
    if order.adds and order.price:  # it was placed with the levels of its time
        position.stop_kind = position.stop_kind or ("rule_stop" if position.stop.is_finite() else None)
        position.target_kind = position.target_kind or ("rule_target" if position.target_price else None)
    if rung and rung.want.has_levels and not trade.levels:
        _set_levels(ladder, rung.want)
    is_first_fill = order.role == "entry" and not order.adds and order.filled == event.quantity
    decides = order.price and is_first_fill
    return _take_side(strategy, event, k, trade.side, "that stop entry has filled first") if decides else ()


def on_clock_ticked(strategy: Strategy, event: ClockTicked) -> Iterable[Event]:
    """Go on with the ladders that have awaited fills. A clock tick comes after all else of its moment."""
    state = strategy.state.ladders
    if event.observed_at >= state.due:
        state.due = NEVER
        for k in [k for k, each in enumerate(state.of) if each.awaits_fills]:
            state.of[k].awaits_fills = False
            strategy.view.changed.update(strategy.listings[k])
    return ()


def on_order_ended(strategy: Strategy, event: OrderRejected | OrderCanceled | OrderExpired) -> Iterable[Event]:
    """Note whether a resting order, or an add that no longer fitted, has ended through no fault of its own."""
    order = strategy.view.orders.known(event.order)
    if order and (order.price or order.adds):
        view, k = strategy.view, strategy.view.leads[order.index]
        trade = strategy.state.ladders.of[k].trades.get(order.approval)
        if trade and (order.price or view.risk.failed_recheck(view.instruments[k])):
            trade.was_recalled = order.canceling or type(event) is OrderExpired
    return on_progress(strategy, event)


def on_position_changed(strategy: Strategy, event: PositionChanged) -> Iterable[Event]:
    """Start the ladder from its first rung again once its position is closed, in case the rule still wants it."""
    k = strategy.lead_of[event.instrument]
    if not event.quantity and (side := strategy.view.portfolio.side_before):
        start_over(strategy, k, side)
    return on_progress(strategy, event)


def on_progress(strategy: Strategy, event: Event) -> Iterable[Event]:
    """Have `follow` look at an instrument whose orders or position have changed."""
    if event.key in strategy.index_of:
        strategy.view.changed.update(strategy.listings[strategy.index_of[event.key]])
    return ()


def _settle(strategy: Strategy, k: int, ladder: Ladder, position: ManagedPosition | None) -> bool:
    """Forget the trades whose orders have ended. Return whether the book has recalled one, which may open a gap.

    An entry that the venue has cut short counts as complete, like one that a limit has cut.
    """
    view, has_recalled = strategy.view, False
    working = {order.approval for order in view.in_flight_anywhere(k)}
    for key in [key for key, each in ladder.trades.items() if each.left is not None and key not in working]:
        trade, rung = ladder.trades.pop(key), ladder.rung_of(key)
        was_recalled = trade.was_recalled or trade.is_unwanted
        is_complete = not trade.left or (trade.has_filled and trade.change > 0.0 and not was_recalled)
        has_recalled |= was_recalled
        if rung:
            rung.trade, rung.sized = "", None if trade.has_filled else rung.sized
        if is_complete and position and position.side == trade.side:
            position.fraction = max(position.fraction + trade.change, 0.0)
            if rung:
                rung.is_done = rung.fraction > 0.0 or position.fraction < SAME  # an entry may fill beside a full exit
                if abs(rung.fraction - position.fraction) < SAME:
                    position.fraction = rung.fraction
        elif rung and not was_recalled:
            rung.failures += 1
            rung.from_bar = strategy.view.bars(k) + rung.failures + (trade.change < 0.0)
    return has_recalled
