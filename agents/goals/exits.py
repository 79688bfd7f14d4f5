"""Applies the `exits` settings to an open position: they may move its stop or close it.

`moves.py` has the exit rules. Each yields *moves*, which are requests to tighten the stop or to close at some price or
time. The rules also work while the book is paused. All entries of a position share one stop and one take-profit.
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
from quorum.agents.goals.progress import close_and_lock_side
from quorum.agents.ingestion.indicators import measured_atr
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.goals import ExitState, Trade
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import ZERO, exact, plain
from quorum.schemas.book.book import Book
from quorum.schemas.book.exits import EXITS
from quorum.schemas.events.execution import ExitKind

MAX_COST_BPS = 5_000.0
"""Trading costs are capped at 50 % here, so that a break-even price stays finite."""
BPS_PER_UNIT = 10_000


@cache
def _exit_function(path: str) -> Callable[[OpenPosition, object], Iterable[Move]]:
    """Return the exit rule that a row of `EXITS` names as `file.function`."""
    file, _, name = path.partition(".")
    function: Callable[..., Iterable[Move]] = getattr(import_module(f"quorum.agents.goals.{file}"), name)
    return function


def apply_exit_rules(desk: Desk, instrument: InstrumentState) -> None:
    """Apply the exit rules whose price or time has been reached, and ask for a decision at the next such price or time.

    The rules see prices multiplied by the position's side, so higher is always better. Prices are compared as floats,
    like those that cause a decision.
    """
    # The rules do not apply to a position that is being closed, or is between two futures contracts.
    trade = instrument.trade
    if trade is None or trade.exit_state is None or trade.ended_by or trade.pending_roll:
        return

    # Nor do they apply to an unwanted position, as when an entry has filled before its cancel reached the venue.
    is_wanted = instrument.goal.side == trade.side and instrument.goal.max_quantity
    if not is_wanted:
        return

    # The ATR is fixed for the life of the position, as soon as it can be measured.
    exit_state = trade.exit_state
    exit_state.atr = exit_state.atr or measured_atr(desk.book, instrument)

    # The stop follows the best price since the last decision, even if the price has fallen back since.
    current = _position_view(desk.book, instrument, trade, exit_state, desk.now)
    best_price = following.best_price_since_trailing(desk.book.exits, instrument, trade)
    if best_price is not None:
        signed_best_price = trade.side * exact(best_price) or exit_state.first_price  # a price of 0 counts as none
        at_best_price = current._replace(price=signed_best_price)
        current = current._replace(stop=_tighten_stop(desk, trade, at_best_price))

    # A rule's request, or move, closes the position only at the last price. Without one, NaN reaches no level, and
    # only the time counts.
    last_price = following.last_price(desk.book.exits, instrument, trade)
    signed_price = nan if last_price is None else trade.side * last_price
    for move in reversed(_requested_moves(desk, current)):  # the last rule wins a tie
        if isinstance(move, Close) and (signed_price >= float(move.at_or_above) or move.due_at <= desk.now):
            exit_state.exit_kind = _checked_kind(move)
            exit_state.reason = move.reason
            close_and_lock_side(desk, instrument, exit_state.side, why="exit")
            return
    _schedule_next_rule_check(desk, instrument, _position_view(desk.book, instrument, trade, exit_state, desk.now))


def _tighten_stop(desk: Desk, trade: Trade, view: OpenPosition) -> Decimal:
    """Tighten a position's stop as far as the exit rules ask at the price in `view`, and return the resulting stop.

    The prices of `view`, of the moves and of the result are multiplied by the position's side, so higher is tighter.
    Raises ValueError if a rule has forgotten that.
    """
    stop = view.stop
    for move in _requested_moves(desk, view):
        if isinstance(move, Tighten) and float(view.price) >= float(move.at_or_above) and move.stop > stop:
            if trade.side < 0 and move.stop > ZERO:
                raise ValueError(f"an exit moves a short's stop to {move.stop}; multiply prices by the position's side")

            # The stop in force follows this bound, and no later target may loosen it again.
            trade.widest_allowed_stop = plain(abs(move.stop))
            trade.widest_allowed_stop_kind = _checked_kind(move)
            stop = move.stop
    return stop


def _position_view(
    book: Book, instrument: InstrumentState, trade: Trade, exit_state: ExitState, now: int
) -> OpenPosition:
    """Build the view of a position that exit rules receive. Its prices are multiplied by the position's side."""
    side = trade.side
    spec = instrument.spec
    stop = tighter_stop(side, trade.stop, trade.widest_allowed_stop)
    last_price = following.last_price(book.exits, instrument, trade)

    # The position breaks even at the exit price that repays the entry and the costs of both orders. For a long, that
    # is: exit * (1 - exit_cost) = entry * (1 + entry_cost). The costs are shares of the price, negated for a short.
    costs = book.venue.at(instrument.name)
    first_price = float(exit_state.first_price)  # the first fill's price, already multiplied by the side
    entry_cost = side * exact(min(costs.in_bps(spec, first_price, side), MAX_COST_BPS)) / BPS_PER_UNIT
    exit_cost = side * exact(min(costs.in_bps(spec, first_price, -side), MAX_COST_BPS)) / BPS_PER_UNIT
    break_even = side * instrument.entry_price() * (1 + entry_cost) / (1 - exit_cost)

    return OpenPosition(
        position=exit_state,
        instrument=spec.at(now),
        price=side * exact(last_price) if last_price else exit_state.first_price,
        break_even=break_even,
        stop=side * stop if stop else ANY_PRICE,  # minus infinity, so that any stop is tighter
        settings=book.exits,
        now=now,
        clock=instrument.clock,
    )


def _requested_moves(desk: Desk, view: OpenPosition) -> list[Move]:
    """Call each of the book's exit rules on a position, and return all their requests to tighten its stop or close."""
    moves: list[Move] = []
    for setting, value in desk.exits_in_use.items():
        moves += _exit_function(EXITS[setting].function)(view, value)
    return moves


def _schedule_next_rule_check(desk: Desk, instrument: InstrumentState, view: OpenPosition) -> None:
    """Ask for a decision at the nearest price, and at the earliest time, at which an exit rule will act."""
    moves = _requested_moves(desk, view)  # the rules' requests to tighten the stop or to close

    # Prices can be skipped only if every rule names its prices in advance, and the ATR that they rest on is known.
    # Otherwise every price counts. The rules' prices are multiplied by the side, so the lowest is reached first.
    can_skip = view.position.atr and all(EXITS[setting].plans_ahead for setting in desk.exits_in_use)
    signed_level = min((float(move.at_or_above) for move in moves), default=inf) if can_skip else -inf
    just_before = nextafter(signed_level, -inf)  # the level itself must cause a decision too
    side = view.position.side
    following.decide_when_price_passes(desk.book.exits, instrument, side, side * just_before)

    close_times = (move.due_at for move in moves if isinstance(move, Close))
    agenda.set_timer(desk, min(close_times, default=NEVER), instrument)


def _checked_kind(move: Tighten | Close) -> ExitKind:
    """Return a move's kind. Raises ValueError for an unknown one, because no executor could decode its order."""
    if move.kind not in get_args(ExitKind):
        raise ValueError(f"an exit's kind is {move.kind!r}; use one of {', '.join(get_args(ExitKind))}")
    return move.kind
