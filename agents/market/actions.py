"""Works out what a corporate action means for the book. All owners then apply that within one journal entry.

The last price changes together with the position and the cash, so neither equity nor any breaker sees a jump.
"""

from __future__ import annotations

from collections.abc import Iterator

from quorum.agents.common import records as r
from quorum.agents.common.money import (
    COST_STEP,
    ZERO,
    divide,
    exact,
    floor_to_step,
    multiply,
    plain,
    quantize,
    subtract,
)
from quorum.agents.market.agent import Market
from quorum.schemas.base import Event
from quorum.schemas.events.actions import ActionApplied, ActionTaken
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised

NOT_APPLIED = "was not applied"
_IN_MONEY = [r.CLOSE, r.EMA_FAST, r.EMA_SLOW, r.GAIN, r.LOSS, r.ATR, r.PEAK, r.ANCHOR, r.ANCHOR_BEFORE]
_IN_MONEY += range(r.FORMING, r.FORMING + 4)


def on_book_changed(market: Market, event: BookChanged) -> tuple[Event, ...]:
    """Note when a live book begins."""
    if event.seq == 1:
        market.state.began_at = event.observed_at
    return ()


def on_action_taken(market: Market, event: ActionTaken) -> Iterator[Event]:
    """Apply a new action of a spot instrument that is still listed, or say why that is impossible."""
    view, key = market.view, event.key
    if not view.is_new_action(event):
        return
    market.state.actions[f"{event.action} {key}"] = event.occurred_at
    k, problem = market.index_of[key], ""
    is_late = view.priced_at(k) > event.occurred_at
    if event.action == "rename":
        text = f"{key} now trades as {event.symbol}. A replay follows it; a live book needs the new id in its file"
        yield market.emit(AlertRaised, event, key, severity="warning", text=text)
        return
    if event.action in ("split", "dividend") and is_late and view.portfolio.filled_at.get(key, 0) > event.occurred_at:
        problem = "the book has traded since it took effect"
    elif view.price(k) < 0.0 or (event.action == "dividend" and not is_late and 0.0 < view.price(k) <= event.per_share):
        problem = f"the last price is only {view.price(k):g}"
    if problem:
        text = f"{key}: the {event.action} of {event.per_share:g} {NOT_APPLIED}, because {problem}"
        yield market.emit(AlertRaised, event, key, severity="critical", text=text)
    else:
        yield _applied(market, event, k, is_late=is_late)


def _applied(market: Market, event: ActionTaken, k: int, *, is_late: bool) -> ActionApplied:
    """Return the effects of an action. If it `is_late`, the last price shows it already."""
    instrument, held = market.book.instruments[k].at(event.observed_at), market.view.portfolio.quantity(k)
    last, value, (new, old) = exact(market.view.price(k)), exact(event.per_share), event.ratio.as_integer_ratio()
    if event.action == "dividend":
        price, quantity, cash = last if is_late or not last else subtract(last, value), held, multiply(held, value)
    elif event.action == "split":
        price, shares = last if is_late else divide(multiply(last, old), new), divide(multiply(held, new), old)
        quantity = floor_to_step(shares, instrument.lot_size)
        cash = multiply(subtract(shares, quantity), price)
    else:
        price, quantity = ZERO if event.action == "bankruptcy" else value or last, ZERO
        cash = multiply(held, price)
    return market.emit(
        ActionApplied,
        event,
        event.key,
        instrument=event.key,
        action="delisting" if event.action == "bankruptcy" else event.action,
        held=plain(held),
        quantity=plain(quantity),
        cash=plain(quantize(multiply(cash, instrument.multiplier), COST_STEP)),
        price=plain(exact(float(price))),
        factor=float(divide(price, last)) if last else old / new,
        lot_size=plain(instrument.lot_size),
        tick_size=instrument.tick_size and plain(instrument.tick_size),
        new_shares=new,
        old_shares=old,
    )


def on_action_applied(market: Market, event: ActionApplied) -> tuple[Event, ...]:
    """Restate the last price and the book's indicators."""
    state, k = market.state, market.index_of[event.key]
    if event.action != "delisting":
        state.rows[k, _IN_MONEY] *= event.factor
        state.rows[k, r.PRICE], state.quotes[k] = float(event.price), None
    market.view.changed.add(k)
    return ()
