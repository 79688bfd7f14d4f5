"""Works out what a split, a dividend or a delisting means for the book, and adjusts the prices."""

from quorum.agents.desk import Desk
from quorum.agents.ingestion.indicators import scale_indicators
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.ingestion import MarketState
from quorum.ledger.money import COST_STEP, ZERO, exact, floor_to_step, plain
from quorum.schemas.alerts.catalog import Problem
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.events.corporate_actions import DELISTINGS, CorporateActionApplied, CorporateActionTaken


def is_delisted(instrument: InstrumentState) -> bool:
    """Return whether an instrument has been delisted."""
    return not instrument.market.actions.keys().isdisjoint(DELISTINGS)


def on_corporate_action(
    desk: Desk, instrument: InstrumentState, event: CorporateActionTaken
) -> CorporateActionApplied | None:
    """Adjust an instrument's prices for a corporate action, and return the event that books its effect on the position.

    Return None if the action is a duplicate, predates the book's data, or concerns a derivative or a delisted
    instrument. A rename, or an action that cannot be applied, also gives None and raises an alert.
    """
    market = instrument.market

    # An action is a duplicate unless it falls on a later day than the last one of its kind.
    previous_action_at = market.actions.get(event.action, 0)
    is_duplicate = event.occurred_at // NS_PER_DAY <= previous_action_at // NS_PER_DAY
    if is_duplicate:
        return None

    # An action must not be applied to prices that already reflect it. Warm-up bars do so up to `adjusted_until`. A book
    # without such bars has no prices from before its start, so it ignores every earlier action.
    if market.adjusted_until:
        predates_data = event.occurred_at <= market.adjusted_until
    else:
        predates_data = event.occurred_at < desk.began_at
    if predates_data or instrument.spec.kind != "spot" or is_delisted(instrument):
        return None
    market.actions[event.action] = event.occurred_at

    name = instrument.name
    if event.action == "rename":
        desk.alert("symbol_renamed", name, instrument=name, symbol=event.symbol)
        return None

    obstacle = _why_not_applicable(instrument, event)
    if obstacle:
        desk.alert(
            "action_not_applied", name, instrument=name, action=event.action, per_share=event.per_share, reason=obstacle
        )
        return None

    # A real broker pays for the shares owned when the dividend took effect, but the book credits its present position.
    has_real_broker = desk.is_live and bool(desk.book.accounts)
    has_traded_since = instrument.filled_at > event.occurred_at
    if event.action == "dividend" and has_real_broker and has_traded_since:
        desk.alert("dividend_after_fill", name, instrument=name, per_share=event.per_share)

    applied = _emit_effects(desk, instrument, event)
    if applied.action != "delisting":
        _adjust_prices(market, applied)
    return applied


def _adjust_prices(market: MarketState, applied: CorporateActionApplied) -> None:
    """Adjust the last price and the indicators for a split or a dividend, so that the gap does not look like a move."""
    market.price = float(applied.price)
    market.quote = None  # its bid and ask are from before the action
    scale_indicators(market, applied.factor)

    # A split changes the unit, so the unfinished bar must continue in new shares.
    forming_bar = market.forming
    if forming_bar and applied.action == "split":
        forming_bar.open *= applied.factor
        forming_bar.high *= applied.factor
        forming_bar.low *= applied.factor
        forming_bar.close *= applied.factor
        forming_bar.volume /= applied.factor


def _why_not_applicable(instrument: InstrumentState, event: CorporateActionTaken) -> Problem | None:
    """Return why a corporate action cannot be applied, or None if it can."""
    # After a fill at an adjusted price, the position mixes shares from before and after the action.
    is_price_adjusted = instrument.market.priced_at > event.occurred_at
    has_traded_since = instrument.filled_at > event.occurred_at
    if event.action in ("split", "dividend") and is_price_adjusted and has_traded_since:
        return Problem("traded_since_action")

    # A dividend is subtracted from the price, which must stay positive. A price of 0 means that none has arrived yet.
    price = instrument.market.price
    would_erase_price = event.action == "dividend" and not is_price_adjusted and 0.0 < price <= event.per_share
    if price < 0.0 or would_erase_price:
        return Problem("price_too_low", price=price)
    return None


def _emit_effects(desk: Desk, instrument: InstrumentState, event: CorporateActionTaken) -> CorporateActionApplied:
    """Emit the new price, the new position and the cash payment that follow from a split, a dividend or a delisting."""
    spec = instrument.spec.at(desk.now)
    old_position = instrument.position.quantity
    old_price = exact(instrument.market.price)  # 0 if no price has arrived yet
    payout_per_share = exact(event.per_share)
    new_shares, old_shares = event.ratio.as_integer_ratio()

    # A price from after the action already reflects it.
    is_price_adjusted = instrument.market.priced_at > event.occurred_at

    if event.action == "dividend":
        new_price = old_price if is_price_adjusted or old_price == 0 else old_price - payout_per_share
        new_position = old_position
        cash = old_position * payout_per_share
    elif event.action == "split":
        new_price = old_price if is_price_adjusted else old_price * old_shares / new_shares
        # A remainder below the lot size cannot be traded, and is paid out as cash in lieu.
        unrounded_position = old_position * new_shares / old_shares
        new_position = floor_to_step(unrounded_position, spec.lot_size)
        cash = (unrounded_position - new_position) * new_price
    else:
        # A delisting closes the position at the announced payout, or else at the last price. A bankruptcy pays nothing.
        new_price = ZERO if event.action == "bankruptcy" else (payout_per_share or old_price)
        new_position = ZERO
        cash = old_position * new_price

    price_factor = float(new_price / old_price) if old_price else _price_factor_before_first_price(instrument, event)
    return desk.emit(
        CorporateActionApplied,
        instrument.name,
        event.id,
        instrument=instrument.name,
        action="delisting" if event.action == "bankruptcy" else event.action,
        held=plain(old_position),
        quantity=plain(new_position),
        cash=plain((cash * spec.multiplier).quantize(COST_STEP)),
        price=plain(exact(float(new_price))),  # the market state will store it as a float
        factor=price_factor,
        lot_size=plain(spec.lot_size),
        tick_size=spec.tick_size and plain(spec.tick_size),
        new_shares=new_shares,
        old_shares=old_shares,
    )


def _price_factor_before_first_price(instrument: InstrumentState, event: CorporateActionTaken) -> float:
    """Return the factor by which a corporate action scales past prices, for a book that has only its warm-up bars."""
    # A dividend lowers the last close by its amount, unless that would leave no positive price.
    last_close = instrument.market.close
    if event.action == "dividend" and event.per_share < last_close:
        return 1 - event.per_share / last_close

    # A split divides prices by its ratio of new shares to old ones. Any other action has the ratio 1.
    return float(1 / event.ratio)
