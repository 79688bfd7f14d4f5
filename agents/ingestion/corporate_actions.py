"""Works out what a split, a dividend or a delisting means for the book, and adjusts the prices."""

from quorum.agents.desk import Desk
from quorum.agents.ingestion.indicators import scale_indicators
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.ingestion import MarketState
from quorum.ledger.money import COST_STEP, ZERO, exact, floor_to_step, plain
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.events.corporate_actions import DELISTINGS, CorporateActionApplied, CorporateActionTaken

NOT_APPLIED = "was not applied"


def is_delisted(instrument: InstrumentState) -> bool:
    """Return whether an instrument has been delisted."""
    return not instrument.market.actions.keys().isdisjoint(DELISTINGS)


def on_corporate_action(
    desk: Desk, instrument: InstrumentState, event: CorporateActionTaken
) -> CorporateActionApplied | None:
    """Adjust an instrument's price and indicators for a corporate action, and return the `CorporateActionApplied` to
    book.

    Return None if the action is a duplicate, predates the book's data, or concerns a derivative or a delisted
    instrument. A rename, or an action that cannot be applied, also gives None and raises an alert.
    """
    market = instrument.market
    # An action is new only on a later day than the last of its kind. It is history if the warm-up bars include it,
    # or, without those, if it is from before a live book began.
    is_new = event.occurred_at // NS_PER_DAY > market.actions.get(event.action, 0) // NS_PER_DAY
    is_history = event.occurred_at <= (market.adjusted_until or desk.began_at - 1)
    if not is_new or is_history or instrument.spec.kind != "spot" or is_delisted(instrument):
        return None
    market.actions[event.action] = event.occurred_at

    name = instrument.name
    if event.action == "rename":
        desk.alert("warning", f"{name} now trades as {event.symbol}; a live book needs the new id in its file", name)
        return None
    if problem := _problem(instrument, event):
        text = f"{name}: the {event.action} of {event.per_share:g} {NOT_APPLIED}, because {problem}"
        desk.alert("critical", text, name)
        return None

    # A real broker pays for the shares that were held when the dividend took effect.
    is_at_broker = desk.began_at and desk.book.accounts
    if event.action == "dividend" and is_at_broker and instrument.filled_at > event.occurred_at:
        text = f"{name}: the dividend of {event.per_share:g} is booked on the position after a later fill"
        desk.alert("warning", f"{text}; if the broker pays another amount, correct the book's `cash`", name)

    action = _emit_effects(desk, instrument, event)
    if action.action != "delisting":
        _adjust_prices(market, action)
    return action


def _adjust_prices(market: MarketState, action: CorporateActionApplied) -> None:
    """Adjust the last price and the indicators for a split or a dividend, and the unfinished bar for a split."""
    market.price = float(action.price)
    market.quote = None
    scale_indicators(market, action.factor)

    bar = market.forming
    if bar and action.action == "split":
        bar.open *= action.factor
        bar.high *= action.factor
        bar.low *= action.factor
        bar.close *= action.factor
        bar.volume /= action.factor


def _problem(instrument: InstrumentState, event: CorporateActionTaken) -> str:
    """Return why a corporate action cannot be applied, or an empty string if it can."""
    # An action is late if a price from after it has already arrived.
    is_late = instrument.market.priced_at > event.occurred_at
    if event.action in ("split", "dividend") and is_late and instrument.filled_at > event.occurred_at:
        return "the book has traded since it took effect"

    price = instrument.market.price
    takes_whole_price = event.action == "dividend" and not is_late and 0.0 < price <= event.per_share
    if price < 0.0 or takes_whole_price:
        return f"the last price is only {price:g}"
    return ""


def _emit_effects(desk: Desk, instrument: InstrumentState, event: CorporateActionTaken) -> CorporateActionApplied:
    """Emit the price, the quantity and the cash that the book has after a split, a dividend or a delisting."""
    spec = instrument.spec.at(desk.now)
    held = instrument.position.quantity
    last = exact(instrument.market.price)
    per_share = exact(event.per_share)
    new_shares, old_shares = event.ratio.as_integer_ratio()

    # A price from after the action already reflects it.
    is_in_price = instrument.market.priced_at > event.occurred_at
    if event.action == "dividend":
        price = last if is_in_price or not last else last - per_share
        quantity = held
        cash = held * per_share
    elif event.action == "split":
        price = last if is_in_price else last * old_shares / new_shares
        shares = held * new_shares / old_shares
        quantity = floor_to_step(shares, spec.lot_size)
        cash = (shares - quantity) * price  # a fraction of a lot is paid out
    else:  # a delisting pays the stated amount, or else the last price
        price = ZERO if event.action == "bankruptcy" else per_share or last
        quantity = ZERO
        cash = held * price

    return desk.emit(
        CorporateActionApplied,
        instrument.name,
        event.id,
        instrument=instrument.name,
        action="delisting" if event.action == "bankruptcy" else event.action,
        held=plain(held),
        quantity=plain(quantity),
        cash=plain((cash * spec.multiplier).quantize(COST_STEP)),
        price=plain(exact(float(price))),
        factor=float(price / last) if last else _factor_of_history(instrument, event),
        lot_size=plain(spec.lot_size),
        tick_size=spec.tick_size and plain(spec.tick_size),
        new_shares=new_shares,
        old_shares=old_shares,
    )


def _factor_of_history(instrument: InstrumentState, event: CorporateActionTaken) -> float:
    """Return by what an action scales the indicators of a book that has warmed up, but has not yet seen a price."""
    if event.action == "dividend" and event.per_share < instrument.market.close:
        return 1 - event.per_share / instrument.market.close
    return float(1 / event.ratio)
