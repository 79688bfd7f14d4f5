"""Applies the `exits` settings to an open position: they may move its stop, resize it or close it.

`moves.py` has the exit rules. They also work while the book is paused. All entries of a position share one stop and one
take-profit.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from decimal import Decimal
from functools import cache
from importlib import import_module
from math import inf, nan, nextafter
from operator import attrgetter
from typing import get_args

from quorum.agents.common.money import ZERO, exact, plain, to_tick
from quorum.agents.common.snapshot import NEVER
from quorum.agents.desk import Desk, Holding
from quorum.agents.goals import following
from quorum.agents.goals.adoption import size_trims
from quorum.agents.goals.levels import tightest
from quorum.agents.goals.moves import ANY_PRICE, Add, Close, Move, OpenPosition, Reduce, Tighten
from quorum.agents.goals.progress import give_up
from quorum.agents.goals.sizer import kept, size_entries
from quorum.agents.ingestion.indicators import measured_atr
from quorum.agents.state.trading import Managed, SizedLeg, Trade
from quorum.schemas.book.exits import EXITS
from quorum.schemas.events.execution import ExitKind


@cache
def _function(path: str) -> Callable[[OpenPosition, object], Iterable[Move]]:
    """Return the exit that a row of `EXITS` names as `file.function`."""
    file, _, name = path.partition(".")
    function: Callable[..., Iterable[Move]] = getattr(import_module(f"quorum.agents.goals.{file}"), name)
    return function


def follow(desk: Desk, holding: Holding) -> None:
    """Apply the exit rules whose price or time has been reached, and register the next price or time to wake up at.

    If several rules would trade, the one that leaves the smallest position wins. Levels are compared as floats, as in
    `see`.
    """
    trade = holding.trade
    if not (trade and trade.managed and holding.goal.side == trade.side) or trade.ended_by or trade.rolled:
        return
    if not holding.goal.most:  # an entry has outrun its cancel, and is closed anyway
        return
    managed = trade.managed
    managed.atr = managed.atr or measured_atr(desk, holding)
    last, best = following.last_price(desk, holding, trade), following.best_price(desk, holding, trade)
    price, current = nan if last is None else trade.side * last, describe(desk, holding, trade, managed)
    if best is not None:
        at_best = current._replace(price=trade.side * exact(best) or managed.first_price)
        current = current._replace(stop=_follow_with_stop(desk, holding, trade, at_best))
    moves = _moves(desk, holding, current)[::-1]  # the last wins a tie
    reached = [x for x in moves if price >= float(x.at_or_above) or (isinstance(x, Close) and x.due <= desk.now)]
    if closes := [x for x in reached if isinstance(x, Close)]:
        _close(desk, holding, managed, closes[0])
    elif reductions := [x for x in reached if isinstance(x, Reduce) and (x.profit_atr or _to_close(current, x))]:
        _reduce(desk, holding, current, min(reductions, key=attrgetter("keep")))
    elif adds := [x for x in reached if isinstance(x, Add)]:
        _add(desk, holding, current, adds[0])
    if not trade.ended_by:
        _plan(desk, holding, describe(desk, holding, trade, managed))


def _follow_with_stop(desk: Desk, holding: Holding, trade: Trade, at_best: OpenPosition) -> Decimal:
    """Tighten the stop as far as the best price calls for, and return it, signed."""
    stop = at_best.stop
    for move in _moves(desk, holding, at_best):
        if isinstance(move, Tighten) and float(at_best.price) >= float(move.at_or_above) and move.stop > stop:
            _tighten(trade, move)
            stop = move.stop
    return stop


def describe(desk: Desk, holding: Holding, trade: Trade, managed: Managed) -> OpenPosition:
    """Build the view of a position that exit rules receive. A reduction that is still being traded counts as done."""
    side, instrument, fees = trade.side, holding.instrument, desk.book.venue.at(holding.name)
    first, stop = float(managed.first_price), tightest(side, trade.stop, trade.widest_stop)
    paid, due = (side * exact(min(fees.in_bps(instrument, first, way), 5_000.0)) / 10_000 for way in (side, -side))
    return OpenPosition(
        position=managed,
        instrument=instrument.at(desk.now),
        quantity=min(holding.held(side), holding.goal.most),
        price=side * exact(following.last_price(desk, holding, trade) or 0.0) or managed.first_price,
        break_even=side * holding.entry_price() * (1 + paid) / (1 - due),
        stop=side * stop if stop else ANY_PRICE,
        settings=desk.book.exits,
        now=desk.now,
        clock=holding.clock,
    )


def _moves(desk: Desk, holding: Holding, current: OpenPosition) -> list[Move]:
    """Return the moves that are possible now."""
    managed, leg = current.position, holding.goal.now
    is_busy = holding.orders.working or (leg and (leg.quantity > current.quantity or not leg.is_firm))
    may_add = managed.may_add and managed.adds < current.settings.max_adds and not (is_busy or holding.goal.request)
    return [
        move
        for setting, value in desk.exits.items()
        for move in _function(EXITS[setting].function)(current, value)
        if may_add or not isinstance(move, Add)
        if not isinstance(move, Reduce) or move.profit_atr or move.keep < current.quantity
    ]


def _plan(desk: Desk, holding: Holding, current: OpenPosition) -> None:
    moves, side = _moves(desk, holding, current), current.position.side
    can_skip = current.position.atr and all(EXITS[setting].plans_ahead for setting in desk.exits)
    level = min((float(move.at_or_above) for move in moves), default=inf) if can_skip else -inf
    following.watch_gain(desk, holding, side, side * nextafter(level, -inf))
    desk.wake(min((move.due for move in moves if isinstance(move, Close)), default=NEVER), holding)


def _kind(move: Tighten | Close) -> ExitKind:
    """Return a move's kind. Raises ValueError for an unknown one, because no executor could decode its order."""
    if move.kind not in get_args(ExitKind):
        raise ValueError(f"an exit's kind is {move.kind!r}; use one of {', '.join(get_args(ExitKind))}")
    return move.kind


def _to_close(current: OpenPosition, move: Reduce) -> Decimal:
    """Return the quantity that a reduction can close now."""
    return current.part(current.quantity - move.keep) if move.keep > ZERO else current.quantity


def _tighten(trade: Trade, move: Tighten) -> None:
    if trade.side < 0 and move.stop > ZERO:
        raise ValueError(f"an exit moves a short's stop to {move.stop}; multiply prices by the position's side")
    trade.widest_stop, trade.widest_kind = plain(abs(move.stop)), _kind(move)


def _close(desk: Desk, holding: Holding, managed: Managed, move: Close) -> None:
    managed.exit_kind, managed.reason = _kind(move), move.reason
    give_up(desk, holding, managed.side, "exit")


def _reduce(desk: Desk, holding: Holding, current: OpenPosition, move: Reduce) -> None:
    """Lower the goal. The strategy's `size` stays, so stating it again does not buy the part back."""
    managed, goal, quantity = current.position, holding.goal, _to_close(current, move)
    kind: ExitKind = "partial_take_profit" if move.profit_atr else "scale_out"
    managed.may_add, managed.taken_atr = False, move.profit_atr or managed.taken_atr
    if quantity == current.quantity:
        _close(desk, holding, managed, Close(move.at_or_above, move.reason, kind=kind))
    elif quantity:
        managed.exit_kind, managed.reason, goal.most = kind, move.reason, current.quantity - quantity
        size = goal.now.size if goal.now else kept(holding, goal.side)[0]
        goal.now = SizedLeg(goal.side, size, quantity=goal.most, is_firm=True)
        for leg in goal.adds:
            leg.quantity -= quantity if leg.side == goal.side else ZERO
        size_trims(holding)
    else:
        text = f"{move.reason}, but no profit is taken: the part or the rest would be too small to trade"
        desk.alert("info", f"{holding.name}: {text}", holding.name)


def _add(desk: Desk, holding: Holding, current: OpenPosition, move: Add) -> None:
    """Raise the goal by a part of the first entry. Sized by its risk alone, a near stop would make an add huge."""
    managed, goal = current.position, holding.goal
    if desk.constrained(holding, "close"):  # after a roll, it is still due
        return
    managed.added_at = current.price
    managed.reason = f"add {managed.adds + 1} of at most {current.settings.max_adds}: {move.reason}"
    at_most = current.quantity + to_tick(managed.opening * move.fraction, current.instrument.lot_size)
    goal.now = SizedLeg(goal.side, kept(holding, goal.side)[0], at_most=at_most, extra=float(move.fraction))
    size_entries(desk, holding, max(desk.equity(), ZERO))
