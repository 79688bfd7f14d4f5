"""Books the venue's ledger: trades, their fees, and funding. Nothing else becomes a fill.

An event's id comes from the ledger alone, so a trade is booked once however often it is listed.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from quorum.agents.executor.ledger import report, signal, write
from quorum.agents.executor.state import OVERLAP_NS, POLL_NS, Difference, Line, Placed, Sighting, State
from quorum.agents.rules.money import ZERO, plain
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.events.execution import FundingPaid, OrderFilled, PositionAdjusted
from quorum.schemas.venue import FundingReport, TradeReport

IDENTIFY_NS = 5 * NS_PER_S
"""Time that a venue gets to link a trade to the stop that caused it."""


def on_trades(state: State, line: Line, trades: Sequence[TradeReport]) -> None:
    """Book the new trades whose orders are known, and keep the others until theirs are."""
    since = line.trades_until - OVERLAP_NS  # older ones may be booked and forgotten
    for trade in trades:
        name = _event_id(state, line, "fill", trade.id)
        if name in line.booked:
            _book_coin_fee(state, line, trade)  # a crash may have come between the two events
        elif trade.at >= since and (trade.at > line.opened_at or _owner(line, trade)):
            line.unbooked.setdefault(name, Sighting(trade, state.now, state.turn))
    book_trades(state, line)
    line.is_stale = False
    waiting = [placed.changed_at for placed in line.live.values() if placed.reported > placed.booked]
    line.trades_at = state.again_at(max(waiting)) if waiting else state.now + POLL_NS
    if line.is_steady:
        line.trades_until = max(line.trades_until, state.asked_at)
    line.booked = {name: at for name, at in line.booked.items() if at > _horizon(line)}
    for placed in () if line.unbooked else list(line.live.values()):
        signal(state, placed, "trades_read")


def on_funding(state: State, line: Line, payments: Sequence[FundingReport]) -> None:
    """Book the new funding payments."""
    since = line.funding_until - OVERLAP_NS
    for payment in sorted(payments, key=lambda each: each.at):
        name = _event_id(state, line, "funding", payment.id)
        if name not in line.booked and payment.at >= since and payment.at > line.opened_at:
            write(state, FundingPaid, name, payment.instrument, payment.at, amount=plain(payment.amount))
    line.funding_until = max(line.funding_until, state.asked_at)


def book_trades(state: State, line: Line) -> None:
    """Book trades in the venue's order, up to the first whose order is unsettled. End placements that add up."""
    for name, seen in sorted(line.unbooked.items(), key=lambda item: (item[1].trade.at, len(item[0]), item[0])):
        placed = _owner(line, seen.trade)
        if placed is None and any(_may_own(state, each, seen) for each in _suspects(line, seen)):
            break
        del line.unbooked[name]
        _book(state, line, name, seen.trade, placed)
    for placed in list(line.live.values()):
        if placed.booked >= (placed.reported if placed.status == "ending" else placed.placement.quantity):
            signal(state, placed, "trades_add_up")


def to_identify(state: State, line: Line) -> Iterator[Placed]:
    """Yield the placements to look up now, because a trade without a known order may be theirs."""
    for seen in line.unbooked.values():
        if _owner(line, seen.trade) is None:
            for placed in _suspects(line, seen):
                if placed.found_turn < seen.turn or placed.found_at < seen.at + IDENTIFY_NS <= state.now:
                    yield placed


def _suspects(line: Line, seen: Sighting) -> Iterator[Placed]:
    """Yield the placements that may have an id at the venue which is not known here."""
    lost = [each for each in line.past.values() if each.status == "lost"]
    for placed in (*line.live.values(), *(each for each in lost if seen.trade.at - each.changed_at < NS_PER_DAY)):
        is_unnamed = placed.placement.trigger_price is not None or not placed.venue_orders
        if placed.placement.side == seen.trade.side and is_unnamed:
            yield placed


def _may_own(state: State, placed: Placed, seen: Sighting) -> bool:
    if placed.status == "sent" or placed.found_turn < seen.turn:
        return True
    if state.is_read_only or placed.status == "lost":
        return False
    return placed.found_at < seen.at + IDENTIFY_NS


def _owner(line: Line, trade: TradeReport) -> Placed | None:
    known = (*line.live.values(), *reversed(line.past.values()))
    return next((placed for placed in known if trade.venue_order in placed.venue_orders), None)


def _book(state: State, line: Line, name: str, trade: TradeReport, placed: Placed | None) -> None:
    is_third = bool(trade.fee) and trade.fee_currency != line.market.quote and not _is_in_coin(line, trade)
    rate = (trade.fee_price or ZERO) if is_third else trade.price if _is_in_coin(line, trade) else 1
    write(
        state,
        OrderFilled,
        name,
        trade.instrument,
        trade.at,
        cause=placed.placement.id if placed else "",
        order=placed.order.request.id if placed else f"external/{trade.id}",
        side=trade.side,
        quantity=plain(trade.quantity),
        price=plain(trade.price),
        fee=plain(trade.fee * rate),
        leaves_quantity=plain(max(placed.order.left - trade.quantity, ZERO)) if placed else ZERO,
        liquidity="maker" if trade.is_maker else "taker",
        fee_currency=trade.fee_currency if is_third else "",
    )
    _book_coin_fee(state, line, trade)
    line.quoted_at = 0  # a price from before this trade must trigger nothing
    if placed:
        placed.order.failures = 0
    if not rate:
        text = f"trade {trade.id} cost {trade.fee} {trade.fee_currency}, which has no price and was booked as 0"
        advice = f"Have the venue charge fees in {line.market.quote}."
        report(state, Difference("fee", trade.instrument, text, advice))


def _is_in_coin(line: Line, trade: TradeReport) -> bool:
    return bool(trade.fee) and line.market.kind == "spot" and trade.fee_currency == line.market.base


def _book_coin_fee(state: State, line: Line, trade: TradeReport) -> None:
    if _is_in_coin(line, trade) and (name := _event_id(state, line, "fee", trade.id)) not in line.booked:
        placed = _owner(line, trade)
        change = {"quantity": plain(-trade.fee), "price": plain(trade.price), "reason": "fee"}
        order = placed.order.request.id if placed else ""
        write(state, PositionAdjusted, name, trade.instrument, trade.at, order=order, **change)


def _horizon(line: Line) -> int:
    """Return a time well before that from which any ledger is still read."""
    until = min(line.trades_until, line.funding_until) if line.market.kind == "perpetual" else line.trades_until
    return until - 24 * OVERLAP_NS  # MetaTrader's old trades seem an hour younger when summer time ends


def _event_id(state: State, line: Line, kind: str, number: str) -> str:
    return f"{state.book}/{line.market.instrument}/{kind}/{number}"
