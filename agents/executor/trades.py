"""Books fills, fees and funding from the venue's trade history, or from a statement once that has expired.

Event ids are derived from that history, so a trade is booked once however often it is listed. A trade from none of the
book's orders belongs to the account's owner. It is booked only as far as it eats into the book's own position.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from decimal import Decimal

from msgspec.structs import replace

from quorum.agents.executor.actions import awaits_split
from quorum.agents.executor.log import accept, report, signal, start, write
from quorum.agents.executor.messages import Command, ReadHoldings, ReadTrades
from quorum.agents.executor.state import (
    OVERLAP_NS,
    POLL_NS,
    ExecutorState,
    Placed,
    Sighting,
    TradedInstrument,
    VenueMismatch,
    covered,
    sealed,
)
from quorum.agents.executor.tasks import PlannedOrder
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import COST_STEP, ONE, ZERO, plain, quantize, total
from quorum.ledger.order_states import SIGN
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.events.execution import EXTERNAL, FundingPaid, OrderFilled, PositionAdjusted
from quorum.schemas.events.placements import OtherHoldingChanged
from quorum.schemas.venue import FundingReport, TradeReport

IDENTIFY_NS = 5 * NS_PER_S
"""Time that a venue gets to link a trade to the stop that caused it."""
PUSHED_NS = NS_PER_S // 4
"""Shortest interval between lists of trades that pushes ask for."""


def on_push(inst: TradedInstrument) -> None:
    """Poll the venue's trades sooner, because its stream has announced a fill.

    The announcement itself is never booked, so a lost or false one costs only time.
    """
    if inst.live:
        inst.trades_at = min(inst.trades_at, inst.traded_at + PUSHED_NS)
        inst.is_pushed = True


def on_trades(state: ExecutorState, inst: TradedInstrument, trades: Sequence[TradeReport]) -> None:
    """Book the venue's new trades that can be matched to an order, and hold the others until their orders are
    identified.
    """
    _sight(state, inst, trades)
    is_behind = inst.is_pushed and not inst.unbooked and any(p.order.role == "entry" for p in inst.live.values())
    inst.traded_at = state.now
    inst.traded_turn = state.turn
    inst.is_pushed = False
    book_trades(state, inst)
    inst.is_stale = False
    waiting = [placed.changed_at for placed in inst.live.values() if placed.reported > placed.booked]
    inst.trades_at = state.again_at(max(waiting)) if waiting else state.now + (NS_PER_S if is_behind else POLL_NS)
    if inst.is_steady:
        inst.trades_until = max(inst.trades_until, state.asked_at)
        inst.client_ids = {order.venue_order: order.id for order in inst.forgotten or ()}
    forget_booked(inst)
    for placed in () if inst.unbooked else list(inst.live.values()):
        signal(state, placed, "trades_read")


def on_incomplete(state: ExecutorState, inst: TradedInstrument, trades: Sequence[TradeReport]) -> None:
    """Book what is safe from a trade list that could be read only in part, and have the position checked at the venue.

    Trades of unknown orders wait for a complete list. So does an exit larger than the booked position, because its
    entry may be among the missing rows.
    """
    if trades:  # a stop may be waiting for the holdings, so the reconciliation does not try this list again
        state.skipped.add(inst.market.instrument)
    for trade in trades:
        placed = _placement_of(inst, trade)
        name = _event_id(state, inst, "fill", trade.id)
        if not placed or (placed.order.role != "entry" and trade.quantity > inst.closable(trade.side)):
            continue
        was_seen = name in inst.unbooked
        _sight(state, inst, [trade])
        if name in inst.unbooked and not was_seen:
            if not inst.may_lack_trades:
                text = "fills are being booked from a list of trades that is only partly understood"
                advice = "Check that the position at the venue is the book's, and that all of it has a stop."
                report(state, VenueMismatch("trades", trade.instrument, text, advice, halts=False))
            book_trades(state, inst)
            inst.doubt()
            state.reconcile_at = min(state.reconcile_at, state.now)


def _sight(state: ExecutorState, inst: TradedInstrument, trades: Sequence[TradeReport]) -> None:
    since = inst.trades_until - OVERLAP_NS  # older ones may be booked and forgotten
    for trade in trades:
        name = _event_id(state, inst, "fill", trade.id)
        if name in inst.booked:
            _book_coin_fee(state, inst, trade)  # a crash may have come between the two events
        elif _event_id(state, inst, "other", trade.id) in inst.booked:
            continue
        elif trade.at >= since and (trade.at > inst.opened_at or _placement_of(inst, trade)):
            if name not in inst.unbooked and _placement_of(inst, trade) is None:
                inst.seek()
            inst.unbooked.setdefault(name, Sighting(trade, state.now, state.turn))


def on_funding(state: ExecutorState, inst: TradedInstrument, payments: Sequence[FundingReport]) -> None:
    """Book new funding payments, except the part due to positions that the account's owner holds outside the book.

    A payment waits until all earlier trades are booked.
    """
    since = inst.funding_until - OVERLAP_NS
    until = min((seen.trade.at for seen in inst.unbooked.values()), default=NEVER)
    for payment in sorted(payments, key=lambda each: each.at):
        name = _event_id(state, inst, "funding", payment.id)
        if name not in inst.booked and since <= payment.at < until and payment.at > inst.opened_at:
            share = next((share for at, share in reversed(inst.shares) if at <= payment.at), 1)
            if amount := payment.amount if share == 1 else quantize(payment.amount * share, COST_STEP):
                write(state, FundingPaid, name, payment.instrument, payment.at, amount=plain(amount))
    inst.funding_until = max(inst.funding_until, min(state.asked_at, until))
    del inst.shares[: max(sum(at < since for at, _ in inst.shares) - 1, 0)]


def book_trades(state: ExecutorState, inst: TradedInstrument) -> None:
    """Book pending trades in time order, stopping at the first that cannot be attributed yet.

    Then close the venue orders whose trades are all booked.
    """
    for name, seen in sorted(inst.unbooked.items(), key=lambda item: (item[1].trade.at, len(item[0]), item[0])):
        placed = _placement_of(inst, seen.trade)
        if placed and awaits_split(state, inst, placed, seen):
            break
        if placed:
            if seen.trade.quantity >= placed.left:
                record_attached(state, inst, placed, placed.placement.quantity)
            _book(state, inst, name, seen.trade, placed)
        elif _is_unattributed(state, inst, seen):
            break
        else:
            _book_foreign(state, inst, name, seen)
        del inst.unbooked[name]
    for placed in list(inst.live.values()):
        if placed.booked >= (placed.reported if placed.status == "ending" else placed.placement.quantity):
            signal(state, placed, "trades_add_up")


def book_missed(state: ExecutorState, inst: TradedInstrument, trade: TradeReport, placed: Placed) -> None:
    """Book a trade that the venue no longer lists, and that an operator has copied from a statement."""
    accept(state, placed.order)
    if trade.quantity >= placed.left:
        record_attached(state, inst, placed, placed.placement.quantity)
    _book(state, inst, fill_id(state, inst, trade.id), trade, placed)


def fill_id(state: ExecutorState, inst: TradedInstrument, trade: str) -> str:
    """Return the id of the event that books the venue's trade with this id."""
    return _event_id(state, inst, "fill", trade)


def record_attached(state: ExecutorState, inst: TradedInstrument, entry: Placed, quantity: Decimal) -> None:
    """Log the stop that was sent attached to an entry as a separate venue order, so that its status is tracked.

    Nothing is logged if the entry has no attached stop, or if that stop is already known.
    """
    stop = entry.stop
    name = entry.placement.stop_id
    if stop and not inst.known(name) and (not stop.is_ended or stop.request.id in inst.ended_stops):
        start(state, PlannedOrder(stop, "stop", quantity, trigger_price=entry.placement.stop_price), name, state.now)


def to_identify(state: ExecutorState, inst: TradedInstrument) -> Iterator[Placed]:
    """Yield our orders whose status should be queried now, because an unmatched trade might belong to one of them."""
    for seen in inst.unbooked.values():
        if _placement_of(inst, seen.trade) is None:
            for placed in _suspects(inst, seen):
                if placed.found_turn < seen.turn or placed.found_at < seen.at + IDENTIFY_NS <= state.now:
                    yield placed


def to_attribute(state: ExecutorState, inst: TradedInstrument) -> Iterator[str]:
    """Yield the venue order ids of unmatched trades that might come from our own orders which are
    missing from the log.
    """
    for seen in inst.unbooked.values():
        if _needs_client_id(state, inst, seen):
            yield seen.trade.venue_order


def to_count(state: ExecutorState, inst: TradedInstrument) -> Iterator[Command]:
    """Yield the next venue query, for balances or trades, that is needed to attribute a sale made outside Quorum.

    The queries show whether the sale took the book's coins, or other coins that had just been deposited.
    """
    if any(_needs_count(state, inst, seen) for seen in inst.unbooked.values()):
        if inst.held_turn < max(seen.turn for seen in inst.unbooked.values()):
            yield ReadHoldings()
        elif inst.traded_turn < inst.held_turn:
            yield ReadTrades(inst.market.instrument, inst.trades_until - OVERLAP_NS)


def _needs_client_id(state: ExecutorState, inst: TradedInstrument, seen: Sighting) -> bool:
    trade = seen.trade
    may_be_forgotten_until = state.started_at + inst.market.in_flight_s * NS_PER_S
    is_unknown = trade.venue_order not in inst.client_ids and _placement_of(inst, trade) is None
    has_stop = any(order.role == "stop" and order.request.side == trade.side for order in inst.orders.values())
    may_be_unlogged = has_stop and inst.market.has_unlogged_stops
    return is_unknown and (may_be_unlogged or trade.at <= may_be_forgotten_until) and _is_recent(state, inst, seen)


def _needs_count(state: ExecutorState, inst: TradedInstrument, seen: Sighting) -> bool:
    is_unknown = _placement_of(inst, seen.trade) is None and _may_sell_coins(inst, seen.trade)
    return is_unknown and not _has_count(inst) and _is_recent(state, inst, seen)


def _may_sell_coins(inst: TradedInstrument, trade: TradeReport) -> bool:
    return inst.market.kind == "spot" and trade.side == "sell" and inst.position > ZERO and trade.quantity > inst.other


def _has_count(inst: TradedInstrument) -> bool:
    """Return whether holdings were read between two equal lists of trades, which lack none of the book's."""
    is_enclosed = max(seen.turn for seen in inst.unbooked.values()) < inst.held_turn < inst.traded_turn
    return is_enclosed and all(each.status != "sent" and not inst.unlisted(each) for each in inst.live.values())


def _is_recent(state: ExecutorState, inst: TradedInstrument, seen: Sighting) -> bool:
    """Return whether answers about a trade are still worth waiting for. Stops and exits wait, too."""
    return state.now < max(seen.at, inst.attributed_at) + POLL_NS


def _is_unattributed(state: ExecutorState, inst: TradedInstrument, seen: Sighting) -> bool:
    is_suspect = any(_may_own(state, each, seen) for each in _suspects(inst, seen))
    is_suspect |= any(order.request.side == seen.trade.side for order in inst.unsought())
    return is_suspect or _needs_client_id(state, inst, seen) or _needs_count(state, inst, seen)


def _suspects(inst: TradedInstrument, seen: Sighting) -> Iterator[Placed]:
    """Yield the placements that may have an id at the venue which is not known here."""
    lost = [each for each in inst.past.values() if each.status == "lost"]
    for placed in (*inst.live.values(), *(each for each in lost if seen.trade.at - each.changed_at < NS_PER_DAY)):
        is_unnamed = placed.placement.trigger_price is not None or not placed.venue_orders
        fits = seen.trade.quantity <= placed.left or inst.has_shares  # a split enlarges a stop
        if is_unnamed and placed.placement.side == seen.trade.side and fits:
            yield placed


def _may_own(state: ExecutorState, placed: Placed, seen: Sighting) -> bool:
    if placed.status == "sent" or placed.found_turn < seen.turn:
        return True
    if state.is_read_only or placed.status == "lost":
        return False
    return placed.found_at < seen.at + IDENTIFY_NS


def _placement_of(inst: TradedInstrument, trade: TradeReport) -> Placed | None:
    known = (*inst.live.values(), *reversed(inst.past.values()))
    return next((placed for placed in known if trade.venue_order in placed.venue_orders), None)


def _taken(inst: TradedInstrument, trade: TradeReport) -> Decimal:
    """Return the quantity that someone else's trade takes from the book's position. The owner's holding goes first.

    Coins also come and go without trades, so on spot only a count proves it. If in doubt, the trade is the owner's.
    """
    if inst.market.kind != "spot":
        held = inst.position + inst.other
        foreign = (seen.trade for seen in inst.unbooked.values() if _placement_of(inst, seen.trade) is None)
        undone = total(each.quantity for each in foreign if each.side != trade.side)
        after = held + SIGN[trade.side] * max(trade.quantity - undone, ZERO)
        return max(covered(inst.position, held) - covered(inst.position, after), ZERO)
    if not (_may_sell_coins(inst, trade) and _has_count(inst)):
        return ZERO
    own = total(_change(inst, seen.trade) for seen in inst.unbooked.values() if _placement_of(inst, seen.trade))
    return max(min(trade.quantity, inst.position, inst.position + own - inst.held), ZERO)


def _change(inst: TradedInstrument, trade: TradeReport) -> Decimal:
    """Return by how much a trade and its fee change the account's holding."""
    return SIGN[trade.side] * trade.quantity - (trade.fee if _is_in_coin(inst, trade) else ZERO)


def _book_foreign(state: ExecutorState, inst: TradedInstrument, name: str, seen: Sighting) -> None:
    """Book a trade that no known placement made: as a fill what it has closed, and the rest as the owner's."""
    trade = seen.trade
    client_id = inst.client_ids.get(seen.trade.venue_order, "")
    inst.is_contested = True
    if sealed(state.book, client_id) == client_id:
        taken = min(trade.quantity, inst.closable(trade.side))
        text = f"trade {trade.id} ({trade.side} {plain(trade.quantity)}) is the book's, but its order is not in the log"
        advice = "The book's equity lacks it. If it has left a position, close that at the venue and cancel its stop."
        if taken == trade.quantity:
            advice = "It has reduced the position. Check at the venue that whatever remains has a stop."
        report(state, VenueMismatch("trades", trade.instrument, f"{text}, as after a restore from a backup", advice))
    else:
        taken = _taken(inst, trade)
    rest = _change(inst, trade)
    if taken:
        fee = ZERO if _is_in_coin(inst, trade) else quantize(trade.fee * taken / trade.quantity, COST_STEP)
        _book(state, inst, name, replace(trade, quantity=taken, fee=fee), None)
        rest -= SIGN[trade.side] * taken
    if rest:
        name = _event_id(state, inst, "other", trade.id)
        write(state, OtherHoldingChanged, name, trade.instrument, trade.at, quantity=plain(rest), reason="trade")


def _book(state: ExecutorState, inst: TradedInstrument, name: str, trade: TradeReport, placed: Placed | None) -> None:
    is_third = bool(trade.fee) and trade.fee_currency != inst.market.quote and not _is_in_coin(inst, trade)
    if is_third:
        rate = trade.fee_price or ZERO
    elif _is_in_coin(inst, trade):
        rate = trade.price
    else:
        rate = ONE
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
    _book_coin_fee(state, inst, trade)
    inst.quoted_at = 0  # a price from before this trade must trigger nothing
    if placed:
        placed.order.failures = 0
        if placed.is_immediate and not inst.position:  # a predecessor may have put back the stop that made room
            inst.seek()
    if not rate:
        text = f"trade {trade.id} cost {trade.fee} {trade.fee_currency}, which has no price and was booked as 0"
        advice = f"Have the venue charge fees in {inst.market.quote}."
        report(state, VenueMismatch("fee", trade.instrument, text, advice))


def _is_in_coin(inst: TradedInstrument, trade: TradeReport) -> bool:
    return bool(trade.fee) and inst.market.kind == "spot" and trade.fee_currency == inst.market.base


def _book_coin_fee(state: ExecutorState, inst: TradedInstrument, trade: TradeReport) -> None:
    name = _event_id(state, inst, "fee", trade.id)
    if _is_in_coin(inst, trade) and name not in inst.booked and (placed := _placement_of(inst, trade)):
        change = {"quantity": plain(-trade.fee), "price": plain(trade.price), "reason": "fee"}
        write(state, PositionAdjusted, name, trade.instrument, trade.at, order=placed.order.request.id, **change)


def forget_booked(inst: TradedInstrument) -> None:
    """Drop the ids of booked trades and payments that are too old for the venue to list again."""
    inst.booked = {name: at for name, at in inst.booked.items() if at > _horizon(inst)}


def _horizon(inst: TradedInstrument) -> int:
    """Return a time well before that from which trades or funding are still read."""
    until = min(inst.trades_until, inst.funding_until) if inst.market.kind == "perpetual" else inst.trades_until
    return until - 24 * OVERLAP_NS  # MetaTrader's old trades seem an hour younger when summer time ends


def _event_id(state: ExecutorState, inst: TradedInstrument, kind: str, number: str) -> str:
    return f"{state.book}/{inst.market.instrument}/{kind}/{number}"
