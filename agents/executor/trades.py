"""Books the venue's ledger: trades, their fees, and funding. Nothing else becomes a fill.

An event's id comes from the ledger alone, so a trade is booked once however often it is listed. A trade that is none
of the book's orders is the owner's. It becomes a fill only as far as it leaves the book's position uncovered.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from decimal import Decimal

from msgspec.structs import replace

from quorum.agents.common.money import COST_STEP, ZERO, plain, quantize, total
from quorum.agents.common.order import SIGN
from quorum.agents.common.snapshot import NEVER
from quorum.agents.executor.log import report, signal, write
from quorum.agents.executor.messages import Command, ReadHoldings, ReadTrades
from quorum.agents.executor.state import OVERLAP_NS, POLL_NS, Difference, Line, Placed, Sighting, State, covered, sealed
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.events.execution import EXTERNAL, FundingPaid, OrderFilled, PositionAdjusted
from quorum.schemas.events.placements import OtherHoldingChanged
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
        elif _event_id(state, line, "other", trade.id) in line.booked:
            continue
        elif trade.at >= since and (trade.at > line.opened_at or _placement_of(line, trade)):
            line.unbooked.setdefault(name, Sighting(trade, state.now, state.turn))
    line.traded_turn = state.turn
    book_trades(state, line)
    line.is_stale = False
    waiting = [placed.changed_at for placed in line.live.values() if placed.reported > placed.booked]
    line.trades_at = state.again_at(max(waiting)) if waiting else state.now + POLL_NS
    if line.is_steady:
        line.trades_until = max(line.trades_until, state.asked_at)
        line.client_ids = {order.venue_order: order.id for order in line.forgotten or ()}
    line.booked = {name: at for name, at in line.booked.items() if at > _horizon(line)}
    for placed in () if line.unbooked else list(line.live.values()):
        signal(state, placed, "trades_read")


def on_funding(state: State, line: Line, payments: Sequence[FundingReport]) -> None:
    """Book the new funding payments, without the owner's share. Those after an unbooked trade wait for it."""
    since = line.funding_until - OVERLAP_NS
    until = min((seen.trade.at for seen in line.unbooked.values()), default=NEVER)
    for payment in sorted(payments, key=lambda each: each.at):
        name = _event_id(state, line, "funding", payment.id)
        if name not in line.booked and since <= payment.at < until and payment.at > line.opened_at:
            share = next((share for at, share in reversed(line.shares) if at <= payment.at), 1)
            if amount := payment.amount if share == 1 else quantize(payment.amount * share, COST_STEP):
                write(state, FundingPaid, name, payment.instrument, payment.at, amount=plain(amount))
    line.funding_until = max(line.funding_until, min(state.asked_at, until))
    del line.shares[: max(sum(at < since for at, _ in line.shares) - 1, 0)]


def book_trades(state: State, line: Line) -> None:
    """Book trades in the venue's order, up to the first whose order is unsettled. End placements that add up."""
    for name, seen in sorted(line.unbooked.items(), key=lambda item: (item[1].trade.at, len(item[0]), item[0])):
        placed = _placement_of(line, seen.trade)
        if placed:
            _book(state, line, name, seen.trade, placed)
        elif _is_unattributed(state, line, seen):
            break
        else:
            _book_foreign(state, line, name, seen)
        del line.unbooked[name]
    for placed in list(line.live.values()):
        if placed.booked >= (placed.reported if placed.status == "ending" else placed.placement.quantity):
            signal(state, placed, "trades_add_up")


def to_identify(state: State, line: Line) -> Iterator[Placed]:
    """Yield the placements to look up now, because a trade without a known order may be theirs."""
    for seen in line.unbooked.values():
        if _placement_of(line, seen.trade) is None:
            for placed in _suspects(line, seen):
                if placed.found_turn < seen.turn or placed.found_at < seen.at + IDENTIFY_NS <= state.now:
                    yield placed


def to_attribute(state: State, line: Line) -> Iterator[str]:
    """Yield the venue's ids of unknown orders that traded before the start. They may be in a lost part of the log."""
    for seen in line.unbooked.values():
        if _needs_client_id(state, line, seen):
            yield seen.trade.venue_order


def to_count(state: State, line: Line) -> Iterator[Command]:
    """Yield the read that shows whether someone has sold the book's coins, or some that were just deposited."""
    if any(_needs_count(state, line, seen) for seen in line.unbooked.values()):
        if line.held_turn < max(seen.turn for seen in line.unbooked.values()):
            yield ReadHoldings()
        elif line.traded_turn < line.held_turn:
            yield ReadTrades(line.market.instrument, line.trades_until - OVERLAP_NS)


def _needs_client_id(state: State, line: Line, seen: Sighting) -> bool:
    trade, may_be_forgotten_until = seen.trade, state.started_at + line.market.in_flight_s * NS_PER_S
    is_unknown = trade.venue_order not in line.client_ids and _placement_of(line, trade) is None
    return is_unknown and trade.at <= may_be_forgotten_until and _is_recent(state, line, seen)


def _needs_count(state: State, line: Line, seen: Sighting) -> bool:
    is_unknown = _placement_of(line, seen.trade) is None and _may_sell_coins(line, seen.trade)
    return is_unknown and not _has_count(line) and _is_recent(state, line, seen)


def _may_sell_coins(line: Line, trade: TradeReport) -> bool:
    return line.market.kind == "spot" and trade.side == "sell" and line.position > ZERO and trade.quantity > line.other


def _has_count(line: Line) -> bool:
    """Return whether holdings were read between two equal lists of trades, which lack none of the book's."""
    is_enclosed = max(seen.turn for seen in line.unbooked.values()) < line.held_turn < line.traded_turn
    return is_enclosed and all(each.status != "sent" and not line.unlisted(each) for each in line.live.values())


def _is_recent(state: State, line: Line, seen: Sighting) -> bool:
    """Return whether answers about a trade are still worth waiting for. Stops and exits wait, too."""
    return state.now < max(seen.at, line.attributed_at) + POLL_NS


def _is_unattributed(state: State, line: Line, seen: Sighting) -> bool:
    is_suspect = any(_may_own(state, each, seen) for each in _suspects(line, seen))
    return is_suspect or _needs_client_id(state, line, seen) or _needs_count(state, line, seen)


def _suspects(line: Line, seen: Sighting) -> Iterator[Placed]:
    """Yield the placements that may have an id at the venue which is not known here."""
    lost = [each for each in line.past.values() if each.status == "lost"]
    for placed in (*line.live.values(), *(each for each in lost if seen.trade.at - each.changed_at < NS_PER_DAY)):
        is_unnamed = placed.placement.trigger_price is not None or not placed.venue_orders
        if is_unnamed and placed.placement.side == seen.trade.side and seen.trade.quantity <= placed.left:
            yield placed


def _may_own(state: State, placed: Placed, seen: Sighting) -> bool:
    if placed.status == "sent" or placed.found_turn < seen.turn:
        return True
    if state.is_read_only or placed.status == "lost":
        return False
    return placed.found_at < seen.at + IDENTIFY_NS


def _placement_of(line: Line, trade: TradeReport) -> Placed | None:
    known = (*line.live.values(), *reversed(line.past.values()))
    return next((placed for placed in known if trade.venue_order in placed.venue_orders), None)


def _taken(line: Line, trade: TradeReport) -> Decimal:
    """Return the quantity that someone else's trade takes from the book's position. The owner's holding goes first.

    Coins also come and go without trades, so on spot only a count proves it. If in doubt, the trade is the owner's.
    """
    if line.market.kind != "spot":
        held = line.position + line.other
        foreign = (seen.trade for seen in line.unbooked.values() if _placement_of(line, seen.trade) is None)
        undone = total(each.quantity for each in foreign if each.side != trade.side)
        after = held + SIGN[trade.side] * max(trade.quantity - undone, ZERO)
        return max(covered(line.position, held) - covered(line.position, after), ZERO)
    if not (_may_sell_coins(line, trade) and _has_count(line)):
        return ZERO
    own = total(_change(line, seen.trade) for seen in line.unbooked.values() if _placement_of(line, seen.trade))
    return max(min(trade.quantity, line.position, line.position + own - line.held), ZERO)


def _change(line: Line, trade: TradeReport) -> Decimal:
    """Return by how much a trade and its fee change the account's holding."""
    return SIGN[trade.side] * trade.quantity - (trade.fee if _is_in_coin(line, trade) else ZERO)


def _book_foreign(state: State, line: Line, name: str, seen: Sighting) -> None:
    """Book a trade that no known placement made: as a fill what it has closed, and the rest as the owner's."""
    trade, client_id = seen.trade, line.client_ids.get(seen.trade.venue_order, "")
    if sealed(state.book, client_id) == client_id:
        taken = min(trade.quantity, line.closable(trade.side))
        text = f"trade {trade.id} ({trade.side} {plain(trade.quantity)}) is the book's, but its order is not in the log"
        advice = "What it has opened is not the book's and has no stop: close that at the venue."
        report(state, Difference("trades", trade.instrument, text, advice))
    else:
        taken = _taken(line, trade)
    rest = _change(line, trade)
    if taken:
        fee = ZERO if _is_in_coin(line, trade) else quantize(trade.fee * taken / trade.quantity, COST_STEP)
        _book(state, line, name, replace(trade, quantity=taken, fee=fee), None)
        rest -= SIGN[trade.side] * taken
    if rest:
        name = _event_id(state, line, "other", trade.id)
        write(state, OtherHoldingChanged, name, trade.instrument, trade.at, quantity=plain(rest), reason="trade")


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
        order=placed.order.request.id if placed else f"{EXTERNAL}{trade.id}",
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
    name = _event_id(state, line, "fee", trade.id)
    if _is_in_coin(line, trade) and name not in line.booked and (placed := _placement_of(line, trade)):
        change = {"quantity": plain(-trade.fee), "price": plain(trade.price), "reason": "fee"}
        write(state, PositionAdjusted, name, trade.instrument, trade.at, order=placed.order.request.id, **change)


def _horizon(line: Line) -> int:
    """Return a time well before that from which any ledger is still read."""
    until = min(line.trades_until, line.funding_until) if line.market.kind == "perpetual" else line.trades_until
    return until - 24 * OVERLAP_NS  # MetaTrader's old trades seem an hour younger when summer time ends


def _event_id(state: State, line: Line, kind: str, number: str) -> str:
    return f"{state.book}/{line.market.instrument}/{kind}/{number}"
