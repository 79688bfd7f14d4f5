"""Turns an operator's requests into proposals, and keeps the strategy from undoing them.

Once risk approves a manual trade, the instrument's target is any side, until the trade's orders have ended and its
position is closed. The kill switch still closes it. The side that the strategy would enter then is locked until it has
a new signal, or an operator unlocks it. See docs/control.md.
"""

from __future__ import annotations

from collections.abc import Iterable

from quorum.agents.common.authority import TOO_OLD, is_old
from quorum.agents.common.levels import FARTHEST, atr_distance, entry_price, nearest_stop
from quorum.agents.common.order import SIGN
from quorum.agents.common.position import sign
from quorum.agents.common.records import ATR, BARS, PRICE
from quorum.agents.common.sizing import SIDE_OF
from quorum.agents.state.strategy import ManualTrade
from quorum.agents.strategy import model, rolls, rule
from quorum.agents.strategy.agent import Strategy
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import TradeRequested, TradeWithdrawn
from quorum.schemas.events.decisions import TradeApproved, TradeProposed
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.fields import MAX_NOTE_CHARS


def on_trade_requested(strategy: Strategy, event: TradeRequested) -> Iterable[Event]:
    """Propose the trade with the book's stop and target, or say why the request makes no proposal."""
    if objection := _objection(strategy, event):
        return (strategy.refusal(event, f"nothing was traded for {event.operator}: {objection}"),)
    k = strategy.index_of[event.instrument]
    if event.target == "flat" and not event.needs_confirmation and (coming := _coming_side(strategy, k)):
        return _stay_out(strategy, event, k, coming)
    row, settings = strategy.view.market.rows[k], strategy.book.strategy
    price, atr, side = row.item(PRICE), row.item(ATR), SIDE_OF[event.target]
    own = atr_distance(settings.stop_atr, atr, price) if side else None
    stop = nearest_stop(None, event.stop_price or 0.0, own, entry_price(price, event.limit_price, side), side)
    proposal = strategy.emit(
        TradeProposed,
        event,
        event.instrument,
        instrument=event.instrument,
        mode=settings.mode,
        target=event.target,
        conviction=1.0,
        price=price,
        reason=": ".join(filter(None, (f"requested by {event.operator}", event.reason)))[:MAX_NOTE_CHARS],
        stop_price=stop,
        target_price=event.target_price,
        stop_distance=own if stop is None else None,
        target_distance=atr_distance(settings.target_atr, atr, price) if side and not event.target_price else None,
        limit_price=event.limit_price,
        request=event.id,
        max_quantity=event.max_quantity,
        needs_confirmation=event.needs_confirmation,
    )
    return (proposal,)


def _coming_side(strategy: Strategy, k: int) -> int:
    """Return the side that a book with nothing to close may enter after a halt, a wait, a stop or a roll; else 0."""
    view, plan, key = strategy.view, strategy.state.weights, strategy.view.instruments[k]
    if view.is_left_alone(k) or view.left_to_close(k, 1) or view.left_to_close(k, -1):
        return 0
    if strategy.portfolio:
        is_planned = key in plan.goals or key in plan.unchecked or view.portfolio.quantity(k)
        return sign(plan.weights.get(key, 0.0)) if is_planned else 0
    if view.risk.constraint("expiry", key):
        side = _rolled_out_of(strategy, k)
    elif carried := strategy.state.signals[k].carried:
        side = carried.position.side
    elif view.risk.constraint("roll", key):
        side = 0
    else:
        side = strategy.target(k).nearest(0) or rule.freed_side(strategy, k)
    return 0 if side == strategy.state.signals[k].locked else side


def _rolled_out_of(strategy: Strategy, k: int) -> int:
    """Return the side of a position that is being closed to be opened in the next contract, or 0."""
    instrument = strategy.book.instruments[k]
    roll = strategy.view.risk.expiry.rolls.get(instrument.id)
    return sign(roll.quantity) if roll and instrument.roll_to and not roll.is_manual else 0


def _stay_out(strategy: Strategy, event: TradeRequested, k: int, side: int) -> list[Event]:
    """Answer a `flat` that has nothing to close by locking the side. An exit under way becomes the operator's."""
    if strategy.view.portfolio.quantity(k):
        strategy.state.manual[event.instrument] = ManualTrade(event.id, 0)
    strategy.state.weights.drop(event.instrument)
    _lock(strategy, k, side)
    text = f"{event.operator} keeps {event.instrument} flat until the strategy's next signal; no order was needed"
    return [strategy.emit(AlertRaised, event, severity="info", text=text), *_end_signal(strategy, event, k, side)]


def _objection(strategy: Strategy, event: TradeRequested) -> str:
    """Return why a request makes no proposal, or an empty string."""
    k = strategy.index_of.get(event.instrument)
    if not strategy.book.risk.manual_trades:
        return "the book accepts no manual trades; set `risk.manual_trades: true`"
    if k is None:
        return f"the book does not trade {event.instrument}; it trades {', '.join(strategy.index_of)}"
    if is_old(event):
        return TOO_OLD
    if not strategy.view.price(k):
        return f"the book has no price of {event.instrument} yet; check its feed"
    return _exit_objection(strategy, event, k) if event.target == "flat" else _entry_objection(strategy, event, k)


def _exit_objection(strategy: Strategy, event: TradeRequested, k: int) -> str:
    if event.needs_confirmation and _rolled_out_of(strategy, k) and not strategy.view.orders.sides[k]:
        successor = strategy.book.instruments[k].roll_to
        return f"the position is already being closed, to be rolled into {successor}; pause the book to stay flat"
    has_terms = event.max_quantity or event.limit_price or event.stop_price or event.target_price
    return "`flat` closes the whole position at the market; leave out quantity and prices" if has_terms else ""


def _entry_objection(strategy: Strategy, event: TradeRequested, k: int) -> str:
    row, settings = strategy.view.market.rows[k], strategy.book.strategy
    price, missing = row.item(PRICE), strategy.book.features.atr - int(row.item(BARS))
    if (instrument := strategy.book.instruments[k]).kept_flat or strategy.view.risk.constraint(
        "delisting", instrument.id
    ):
        setting = "closing" if instrument.closing else "traded: false"
        return f"{event.instrument} is {f'set to `{setting}`' if instrument.kept_flat else 'delisted'}"
    if strategy.view.orders.sides[k] == SIDE_OF[event.target]:
        return f"the book is already {event.target}, or has such an entry, and cannot add; request `flat` first"
    if not event.stop_price and not settings.stop_atr:
        return "a manual position needs a stop; give a stop price, or set `strategy.stop_atr`"
    if missing > 0 and (settings.stop_atr or settings.target_atr):
        return f"the book's stop and target depend on the ATR, which needs {missing} more bars; try again then"
    for name, level in (("limit", event.limit_price), ("stop", event.stop_price), ("target", event.target_price)):
        if level and abs(level - price) > FARTHEST * price:
            return f"the {name} {level:g} is over {FARTHEST:.0%} away from the price {price:g}; give a nearer one"
    return ""


def on_trade_withdrawn(strategy: Strategy, event: TradeWithdrawn) -> Iterable[Event]:
    """Emit a refusal if there is nothing to withdraw. Otherwise risk and the orders agent withdraw the trade."""
    view = strategy.view
    names = [name for name, trade in strategy.state.manual.items() if trade.request == event.request]
    orders = (order for name in names for order in view.orders.in_flight(strategy.index_of[name]))
    is_entering = any(order.role == "entry" and not order.canceling for order in orders)
    if is_entering or any(sizing.request == event.request for sizing in view.risk.waiting.values()):
        return ()
    why = "it neither awaits confirmation nor has a working entry; to close a position, request `flat`"
    return (strategy.refusal(event, f"request {event.request} was not withdrawn: {why}"),)


def on_trade_approved(strategy: Strategy, event: TradeApproved) -> Iterable[Event]:
    """Leave the instrument to the operator. The entry of a reversal is approved after its exit."""
    if event.request:
        strategy.state.manual[event.instrument] = ManualTrade(
            event.request, 0 if event.reduce_only else SIGN[event.side]
        )
        strategy.view.changed.add(strategy.index_of[event.instrument])
    return ()


def on_progress(strategy: Strategy, event: Event) -> Iterable[Event]:
    """End a manual trade once it has neither a position nor a working entry or exit."""
    answers: list[Event] = []
    for instrument, (_, side) in list(strategy.state.manual.items()):
        k = strategy.index_of[instrument]
        if not strategy.view.orders.in_flight(k) and not (side and strategy.view.open_on(k, side)):
            answers += _end_signal(strategy, event, k, _end(strategy, instrument))
    return answers


def adapt(strategy: Strategy, before: Book) -> None:
    """Return manual positions to the strategy if no request could close them any more."""
    state = strategy.state
    state.manual = {name: trade for name, trade in state.manual.items() if name in strategy.index_of}
    for instrument in () if strategy.book.risk.manual_trades else list(state.manual):
        _end(strategy, instrument)


def _end(strategy: Strategy, instrument: str) -> int:
    """Trade the instrument again. Lock and return the side that the strategy would enter now; 0 if there is none."""
    del strategy.state.manual[instrument]
    k, view = strategy.index_of[instrument], strategy.view
    view.changed.add(k)
    side = 0 if view.orders.sides[k] else strategy.target(k).nearest(0)
    if side:
        _lock(strategy, k, side)
    return side


def _with_successor(strategy: Strategy, k: int) -> list[int]:
    """Return an instrument, and the next contract if that has already taken over its signal."""
    new = rolls.successor(strategy, k)
    return (
        [k, new] if new is not None and strategy.view.risk.constraint("expiry", strategy.view.instruments[k]) else [k]
    )


def _lock(strategy: Strategy, k: int, side: int) -> None:
    for each in _with_successor(strategy, k):
        strategy.lock(each, side)


def _end_signal(strategy: Strategy, cause: Event, k: int, side: int) -> list[Event]:
    """In mode `advisory`, reset the rule or the model. A rule that returns `last` would never signal again."""
    if not strategy.file or strategy.book.strategy.mode != "advisory" or strategy.view.orders.sides[k]:
        return []
    why, ended = "after a manual trade, it must return something else before it enters again", list[Event]()
    locked = strategy.state.ladders.of[k].first_side or side
    for each in _with_successor(strategy, k):
        if not strategy.runner:
            ended += model.end(strategy, cause, each, why, side)
        elif side:
            ended.append(rule.end(strategy, cause, each, why, locked))
    return ended
