"""Emits the requests for orders and cancels, and records the orders as working."""

from typing import cast

from msgspec.structs import replace

from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.goals import auctions, following
from quorum.agents.ingestion.indicators import measured_atr
from quorum.agents.instrument import InstrumentState
from quorum.agents.intents import OrderIntent
from quorum.agents.state.goals import PriceLevel
from quorum.agents.state.orders import Lot, Order, OrderParams
from quorum.ledger.money import distance_on_tick, level_on_tick
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.execution import CancelRequested, ExitKind, OrderRequested, OrderRole


def place_entry(desk: Desk, entry: OrderIntent, approval: TradeApproved) -> None:
    """Emit the order requests for an approved entry and for its stop and take-profit, and record them as working."""
    instrument = entry.instrument
    request = _request_entry(desk, instrument, approval)
    instrument.orders.working[request.id] = Order(
        id=request.id,
        params=entry.params,
        open_quantity=approval.quantity,
        seq=desk.seq,
        placed_at=desk.now,
        expires_at=approval.expires_at,
        price_when_sent=float(entry.execution_style_limit or instrument.market.price),
        is_post_only=request.post_only,
        awaits_auction_until=request.place_from if request.auction else 0,
    )
    instrument.orders.lots[request.id] = _new_lot(desk.book, entry, approval, desk.now)
    desk.open_entries[request.id] = None
    agenda.activate(desk, instrument)

    # The stop and the take-profit go into the log before their entry, so the executor never sees it without them.
    # They need its id, so its request is emitted first and then moved behind them.
    desk.events.pop()

    # A target that was meant for an auction may have come too late for it.
    intended_auction = instrument.goal.scheduled_auction
    if intended_auction:
        auctions.warn_of_missed_close(desk, instrument, request)

    if entry.stop:
        place_protection(desk, instrument, request.id, "stop", entry.stop)
    if entry.take_profit:
        place_protection(desk, instrument, request.id, "take_profit", entry.take_profit)
    desk.events.append(request)  # now behind its stop and take-profit


def place_takeover(desk: Desk, entry: OrderIntent, approval: TradeApproved) -> None:
    """Like `place_entry`, for an entry that takes over a position which the user already holds."""
    place_entry(desk, entry, approval)
    request = cast("OrderRequested", desk.events.pop())
    desk.events.append(replace(request, takeover_price=approval.price, place_from=0, auction=None))

    orders = entry.instrument.orders
    orders.working[request.id].takes_over = True
    orders.takeover = "requested"


def refuse_takeover(instrument: InstrumentState) -> None:
    """Mark the takeover of the user's position as refused, so that it is not tried until `renew_takeover`."""
    instrument.orders.takeover = "refused"


def renew_takeover(instrument: InstrumentState) -> None:
    """Let the book try again to take over the user's position."""
    instrument.orders.takeover = "due"


def _request_entry(desk: Desk, instrument: InstrumentState, approval: TradeApproved) -> OrderRequested:
    """Emit and return the request for the entry order that an approval allows."""
    # A price collar turns a market order into a limit order at the worst price that it allows.
    limit_price = approval.limit_price or approval.collar_price
    order_type = "limit" if limit_price else "market"
    if approval.trigger_price:
        order_type = "stop"

    # A collared market order and a triggered stop entry are meant to trade at once, so neither can be post-only.
    is_meant_to_rest = bool(approval.limit_price and not approval.trigger_price)
    place_from, auction = auctions.when_to_place(desk, instrument)

    return desk.emit(
        OrderRequested,
        instrument.name,
        approval.id,
        instrument=instrument.name,
        side=approval.side,
        order_type=order_type,
        quantity=approval.quantity,
        role="entry",
        approval=approval.id,
        limit_price=limit_price,
        trigger_price=approval.trigger_price,
        max_notional=approval.max_notional,
        max_cost=approval.max_cost,
        place_from=place_from,
        auction=auction,
        on_news=_may_know_more_than_last_price(desk, instrument),
        place_by=approval.place_by,
        expires_at=approval.expires_at,
        post_only=is_meant_to_rest and desk.book.execution.style == "post_only",
    )


def _new_lot(book: Book, entry: OrderIntent, approval: TradeApproved, now: int) -> Lot:
    """Build the empty lot that an approved entry will fill."""
    instrument = entry.instrument

    # A leg's quantity is the whole position that it aims for. The lot gets its share of the leg's size.
    size = entry.leg.size * float(approval.quantity / entry.leg.quantity)
    lot = Lot(entry.params.side, approval.quantity, size, approval.id, entry.stop, entry.take_profit)

    # A stop that trails the ticks is moved by the venue, so it must know its distance from the start.
    if following.follows_ticks(book.exits):
        levels = instrument.goal.levels if entry.leg is instrument.goal.market_leg else entry.leg.levels
        trail_pct = levels.trail_pct if levels else None
        lot.trails = following.trailing_distances(book, instrument, trail_pct, measured_atr(book, instrument), now)
    return lot


def place_exit(desk: Desk, instrument: InstrumentState, params: OrderParams, approval: TradeApproved) -> None:
    """Emit the request for an approved exit, which can only reduce the position, and record it as working."""
    place_from, auction = auctions.when_to_place(desk, instrument)
    request = desk.emit(
        OrderRequested,
        instrument.name,
        approval.id,
        instrument=instrument.name,
        side=approval.side,
        order_type="limit" if params.limit else "market",
        quantity=approval.quantity,
        role="exit",
        approval=approval.id,
        limit_price=params.limit,
        reduce_only=True,
        place_from=place_from,
        place_by=approval.place_by,
        auction=auction,
        on_news=_may_know_more_than_last_price(desk, instrument),  # a simulated venue then fills it at no older price
        exit_kind=approval.exit_kind,
    )

    # A backlog's last price is not the present one, so no slippage is measured from it.
    is_catching_up = desk.now < desk.breakers.catching_up_until
    instrument.orders.working[request.id] = Order(
        id=request.id,
        params=params,
        open_quantity=approval.quantity,
        seq=desk.seq,
        placed_at=desk.now,
        price_when_sent=0.0 if is_catching_up else instrument.market.price,
        awaits_auction_until=place_from if auction else 0,
    )

    # A target that was meant for an auction may have come too late for it.
    intended_auction = instrument.goal.scheduled_auction
    if intended_auction:
        auctions.warn_of_missed_close(desk, instrument, request)


def place_protection(
    desk: Desk,
    instrument: InstrumentState,
    entry_id: str,
    role: OrderRole,
    level: PriceLevel,
    exit_kind: ExitKind | None = None,
    replaces: str = "",
) -> None:
    """Emit the request for an entry's stop or take-profit at `level`, and record it as working.

    `exit_kind` says which setting or rule has set the level; it is None for the level that was approved with the entry.
    `replaces` is the id of the order that this one supersedes.
    """
    lot = instrument.orders.lots[entry_id]
    price = level.price
    distance = None if level.percent else level.distance  # the venue derives it from the percentage and the fill

    # The venue may have changed its tick size since the level was set. It is then rounded away from the market.
    tick = instrument.spec.at(desk.now).tick_size
    price_or_distance = price or distance
    is_off_tick = tick and price_or_distance and price_or_distance % tick != 0
    if is_off_tick:
        away_from_market = -lot.side if role == "stop" else lot.side  # a long's stop is below it, its take-profit above
        distance = distance_on_tick(distance, tick)
        price = level_on_tick(price, tick, away_from_market)

    # A level that came with the entry goes back to its approval. A later one goes back to the present input.
    cause = desk.cause if exit_kind else lot.approval_id

    # The order is for the entry's whole quantity. The executor limits it to what is open of that entry.
    request = desk.emit(
        OrderRequested,
        instrument.name,
        cause,
        instrument=instrument.name,
        side="sell" if lot.side > 0 else "buy",
        order_type="stop" if role == "stop" else "take_profit",
        quantity=lot.ordered_quantity,
        role=role,
        approval=lot.approval_id,
        trigger_price=price,
        trigger_distance=distance,
        trigger_pct=level.percent,
        protects=entry_id,
        reduce_only=True,
        replaces=replaces,
        exit_kind=exit_kind,
        trails=lot.trails if role == "stop" else (),
    )
    instrument.orders.protective[request.id] = Order(
        id=request.id,
        params=OrderParams(role, -lot.side),
        open_quantity=lot.ordered_quantity,
        seq=desk.seq,
        placed_at=desk.now,
        protects=entry_id,
        level=level,
        trails=request.trails,
    )


def cancel(desk: Desk, instrument: InstrumentState, order: Order, reason: str) -> None:
    """Ask the executor to cancel an order, unless that was already requested. The order may still fill meanwhile."""
    if not order.is_canceling:
        order.is_canceling = True
        desk.emit(
            CancelRequested, instrument.name, desk.cause, instrument=instrument.name, order=order.id, reason=reason
        )


def cancel_entries(desk: Desk, instrument: InstrumentState, reason: str) -> None:
    """Cancel an instrument's entry orders. Any that are still wanted go through the risk checks again afterwards."""
    for order in instrument.orders.working.values():
        if order.params.role == "entry":
            cancel(desk, instrument, order, reason)


def _may_know_more_than_last_price(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether an order may be based on something newer than the last price: news, a person, or another program.

    A simulated venue does not fill such an order at a price from before that knowledge.
    """
    book = desk.book
    if instrument.goal.is_manual or book.strategy.rule == "external":
        return True
    scored_texts = desk.texts.sentiments
    if not scored_texts:
        return False

    # A strategy that the user has written can read texts. One under a minute old that has come since the last bar's
    # close is newer than that price.
    text_age_ns = desk.now - scored_texts[-1].observed_at
    since_bar_close_ns = desk.now % (desk.bar_s * NS_PER_S)
    has_fresh_text = text_age_ns < min(NS_PER_MIN, since_bar_close_ns)
    if book.strategy.code and has_fresh_text:
        return True

    # The voters may have answered, within the last minute, a question that news has set off.
    asked_at = desk.voting.questions.news_asked_at.get(instrument.primary.name, 0)
    answered_by = asked_at + book.analysts.deadline_s * NS_PER_S
    return desk.now < answered_by + NS_PER_MIN
