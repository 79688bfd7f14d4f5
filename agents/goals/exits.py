"""Applies the `exits` settings to an open position: they may move its stop or close it.

`moves.py` has the exit rules. They also work while the book is paused. All entries of a position share one stop and one
take-profit.
"""

from collections.abc import Callable, Iterable
from decimal import Decimal
from functools import cache
from importlib import import_module
from math import inf, nan, nextafter
from typing import get_args

from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.goals import following
from quorum.agents.goals.levels import tighter_stop
from quorum.agents.goals.moves import ANY_PRICE, Close, Move, OpenPosition, Tighten
from quorum.agents.goals.progress import give_up
from quorum.agents.ingestion.indicators import measured_atr
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.goals import ExitState, Trade
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import ZERO, exact, plain
from quorum.schemas.book.exits import EXITS
from quorum.schemas.events.execution import ExitKind


@cache
def _exit_function(path: str) -> Callable[[OpenPosition, object], Iterable[Move]]:
    """Return the exit that a row of `EXITS` names as `file.function`."""
    file, _, name = path.partition(".")
    function: Callable[..., Iterable[Move]] = getattr(import_module(f"quorum.agents.goals.{file}"), name)
    return function


def follow(desk: Desk, instrument: InstrumentState) -> None:
    """Apply the exit rules whose price or time has been reached, and ask for a decision at the next such price or time.

    Levels are compared as floats, as in `step.on_market_data`.
    """
    trade = instrument.trade
    if not (trade and trade.exit_state and instrument.goal.side == trade.side) or trade.ended_by or trade.pending_roll:
        return
    if not instrument.goal.max_quantity:  # an entry has outrun its cancel, and is closed anyway
        return
    exit_state = trade.exit_state

    # The ATR is fixed for the life of the position, as soon as it can be measured.
    exit_state.atr = exit_state.atr or measured_atr(desk, instrument)

    # The stop follows the best price since the last decision, even if the price has fallen back since.
    current = describe(desk, instrument, trade, exit_state)
    best = following.best_price(desk, instrument, trade)
    if best is not None:
        at_best = current._replace(price=trade.side * exact(best) or exit_state.first_price)
        current = current._replace(stop=_follow_with_stop(desk, trade, at_best))

    # A rule closes the position only at the last price. Without one, NaN reaches no level.
    last = following.last_price(desk, instrument, trade)
    price = nan if last is None else trade.side * last
    for move in reversed(_moves(desk, current)):  # the last wins a tie
        if isinstance(move, Close) and (price >= float(move.at_or_above) or move.due <= desk.now):
            _close(desk, instrument, exit_state, move)
            return
    _watch_next_move(desk, instrument, describe(desk, instrument, trade, exit_state))


def _follow_with_stop(desk: Desk, trade: Trade, at_best: OpenPosition) -> Decimal:
    """Tighten the stop as far as the best price calls for, and return it, signed."""
    stop = at_best.stop
    for move in _moves(desk, at_best):
        if isinstance(move, Tighten) and float(at_best.price) >= float(move.at_or_above) and move.stop > stop:
            _tighten(trade, move)
            stop = move.stop
    return stop


def describe(desk: Desk, instrument: InstrumentState, trade: Trade, exit_state: ExitState) -> OpenPosition:
    """Build the view of a position that exit rules receive."""
    side = trade.side
    spec = instrument.spec
    fees = desk.book.venue.at(instrument.name)
    first = float(exit_state.first_price)
    stop = tighter_stop(side, trade.stop, trade.widest_stop)

    # The costs of the entry and of the exit, as shares of the price. The cap of 50 % keeps `break_even` finite.
    paid, due = (side * exact(min(fees.in_bps(spec, first, way), 5_000.0)) / 10_000 for way in (side, -side))
    return OpenPosition(
        position=exit_state,
        instrument=spec.at(desk.now),
        price=side * exact(following.last_price(desk, instrument, trade) or 0.0) or exit_state.first_price,
        break_even=side * instrument.entry_price() * (1 + paid) / (1 - due),
        stop=side * stop if stop else ANY_PRICE,
        settings=desk.book.exits,
        now=desk.now,
        clock=instrument.clock,
    )


def _moves(desk: Desk, current: OpenPosition) -> list[Move]:
    """Return the moves that the book's exits ask for."""
    moves: list[Move] = []
    for setting, value in desk.exits.items():
        moves += _exit_function(EXITS[setting].function)(current, value)
    return moves


def _watch_next_move(desk: Desk, instrument: InstrumentState, current: OpenPosition) -> None:
    """Ask for a decision at the nearest price, and at the earliest time, at which an exit rule will act."""
    moves = _moves(desk, current)

    # Prices can be skipped only if every rule names its prices in advance, and the ATR that they rest on is known.
    can_skip = current.position.atr and all(EXITS[setting].plans_ahead for setting in desk.exits)
    level = min((float(move.at_or_above) for move in moves), default=inf) if can_skip else -inf
    just_before = nextafter(level, -inf)  # the level itself must cause a decision too
    side = current.position.side
    following.watch_gain(desk, instrument, side, side * just_before)

    due_times = (move.due for move in moves if isinstance(move, Close))
    agenda.set_timer(desk, min(due_times, default=NEVER), instrument)


def _checked_kind(move: Tighten | Close) -> ExitKind:
    """Return a move's kind. Raises ValueError for an unknown one, because no executor could decode its order."""
    if move.kind not in get_args(ExitKind):
        raise ValueError(f"an exit's kind is {move.kind!r}; use one of {', '.join(get_args(ExitKind))}")
    return move.kind


def _tighten(trade: Trade, move: Tighten) -> None:
    if trade.side < 0 and move.stop > ZERO:
        raise ValueError(f"an exit moves a short's stop to {move.stop}; multiply prices by the position's side")
    trade.widest_stop = plain(abs(move.stop))
    trade.widest_stop_kind = _checked_kind(move)


def _close(desk: Desk, instrument: InstrumentState, exit_state: ExitState, move: Close) -> None:
    exit_state.exit_kind = _checked_kind(move)
    exit_state.reason = move.reason
    give_up(desk, instrument, exit_state.side, "exit")
