"""Requests orders and cancels, and notes them as working."""

from __future__ import annotations

from quorum.agents.desk import Desk, Holding
from quorum.agents.goals import auctions, following
from quorum.agents.ingestion.indicators import measured_atr
from quorum.agents.state.trading import Lot, Missing, Order, Terms, Trigger
from quorum.ledger.money import distance_on_tick, level_on_tick
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.execution import Auction, CancelRequested, ExitKind, OrderRequested, OrderRole


def place_entry(desk: Desk, holding: Holding, entry: Missing, approval: TradeApproved) -> None:
    """Emit the order request for an approved entry, and track it as an open order.

    The requests for its stop and its take-profit are emitted first, so the executor never sees the entry without them.
    """
    limit = approval.limit_price or approval.collar_price
    request = desk.emit(
        OrderRequested,
        holding.name,
        approval.id,
        instrument=holding.name,
        side=approval.side,
        order_type="stop" if approval.trigger_price else "limit" if limit else "market",
        quantity=approval.quantity,
        role="entry",
        approval=approval.id,
        limit_price=limit,
        trigger_price=approval.trigger_price,
        max_notional=approval.max_notional,
        max_cost=approval.max_cost,
        place_from=auctions.place_from(desk, holding),
        auction=_auction(desk, holding),
        on_news=_may_know_more(desk, holding),
        place_by=approval.place_by,
        expires_at=approval.expires_at,
        post_only=desk.book.execution.style == "post_only"
        and bool(approval.limit_price and not approval.trigger_price),
    )
    desk.events.pop()
    holding.orders.working[request.id] = Order(
        request.id,
        entry.terms,
        approval.quantity,
        desk.seq,
        desk.now,
        expires_at=approval.expires_at,
        market_price=float(entry.limit or holding.market.price),
        is_post_only=request.post_only,
        held_until=request.place_from if request.auction else 0,
    )
    auctions.point_out_missed_close(desk, holding, request)
    desk.open_entries[request.id] = None
    size = entry.leg.size * float(approval.quantity / entry.leg.quantity)
    lot = holding.orders.lots[request.id] = Lot(
        entry.terms.side, approval.quantity, size, approval.id, entry.stop, entry.take_profit
    )
    if following.follows_ticks(desk):
        levels = holding.goal.levels if entry.leg is holding.goal.now else entry.leg.levels
        trail_pct = levels.trail_pct if levels else None
        lot.trails = following.trails_of(desk, holding, trail_pct, measured_atr(desk, holding))
    desk.active[holding.name] = None
    if entry.stop:
        place_protection(desk, holding, request.id, "stop", entry.stop)
    if entry.take_profit:
        place_protection(desk, holding, request.id, "take_profit", entry.take_profit)
    desk.events.append(request)


def place_exit(desk: Desk, holding: Holding, terms: Terms, approval: TradeApproved) -> None:
    """Request an order that can only reduce the position."""
    request = desk.emit(
        OrderRequested,
        holding.name,
        approval.id,
        instrument=holding.name,
        side=approval.side,
        order_type="limit" if terms.limit else "market",
        quantity=approval.quantity,
        role="exit",
        approval=approval.id,
        limit_price=terms.limit,
        reduce_only=True,
        place_from=auctions.place_from(desk, holding),
        auction=_auction(desk, holding),
        on_news=_may_know_more(desk, holding),
        exit_kind=approval.exit_kind,
    )
    holding.orders.working[request.id] = Order(
        request.id,
        terms,
        approval.quantity,
        desk.seq,
        desk.now,
        market_price=holding.market.price,
        held_until=request.place_from if request.auction else 0,
    )
    auctions.point_out_missed_close(desk, holding, request)


def place_protection(
    desk: Desk,
    holding: Holding,
    entry: str,
    role: OrderRole,
    level: Trigger,
    kind: ExitKind | None = None,
    replaces: str = "",
) -> None:
    """Emit the order request for a stop (`role` is `stop`) or a take-profit (`take_profit`) at `level`.

    `entry` is the id of the entry order that it protects, and `replaces` is the id of the order that it supersedes.
    """
    lot, price, distance = holding.orders.lots[entry], level.price, None if level.percent else level.distance
    tick = holding.instrument.at(desk.now).tick_size
    if tick and (price or distance or tick) % tick:  # the tick has changed
        distance = distance_on_tick(distance, tick)
        price = level_on_tick(price, tick, -lot.side if role == "stop" else lot.side)
    request = desk.emit(
        OrderRequested,
        holding.name,
        desk.cause if kind else lot.approval,
        instrument=holding.name,
        side="sell" if lot.side > 0 else "buy",
        order_type="stop" if role == "stop" else "take_profit",
        quantity=lot.ordered,
        role=role,
        approval=lot.approval,
        trigger_price=price,
        trigger_distance=distance,
        trigger_pct=level.percent,
        protects=entry,
        reduce_only=True,
        replaces=replaces,
        exit_kind=kind,
        trails=lot.trails if role == "stop" else (),
    )
    holding.orders.protective[request.id] = Order(
        request.id, Terms(role, -lot.side), lot.ordered, desk.seq, desk.now, entry, level, trails=request.trails
    )


def cancel(desk: Desk, holding: Holding, order: Order, reason: str) -> None:
    """Ask the executor to cancel an order, unless that was already requested. The order may still fill meanwhile."""
    if not order.is_canceling:
        order.is_canceling = True
        desk.emit(CancelRequested, holding.name, desk.cause, instrument=holding.name, order=order.id, reason=reason)


def cancel_entries(desk: Desk, holding: Holding, reason: str) -> None:
    """Cancel an instrument's entry orders. Any that are still wanted go through the risk checks again afterwards."""
    for order in holding.orders.working.values():
        if order.terms.role == "entry":
            cancel(desk, holding, order, reason)


def _auction(desk: Desk, holding: Holding) -> Auction | None:
    timing = auctions.timing_of(desk, holding)
    return timing.auction if timing else None


def _may_know_more(desk: Desk, holding: Holding) -> bool:
    """Return whether an order may rest on something newer than the last price: news, a person, or another program."""
    book, now = desk.book, desk.now
    if holding.goal.request or book.strategy.rule == "external":
        return True
    if not desk.texts.tones:
        return False
    if book.strategy.code and now - desk.texts.tones[-1].observed_at < min(NS_PER_MIN, now % (desk.bar_s * NS_PER_S)):
        return True
    asked_at = desk.voting.questions.news_asked_at.get(holding.lead.name, 0)
    return now < asked_at + book.analysts.deadline_s * NS_PER_S + NS_PER_MIN
