"""Books fills, fees and funding from the venue's trade history, or from a statement once that has expired.

Event ids are derived from that history, so a trade is booked once however often it is listed. A trade from none of the
book's orders belongs to the account's owner. It is booked only as far as it eats into the book's own position.
"""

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


def on_push(instrument: TradedInstrument) -> None:
    """Poll the venue's trades sooner, because its stream has announced a fill.

    The announcement itself is never booked, so a lost or false one costs only time.
    """
    if instrument.live:
        instrument.trades_at = min(instrument.trades_at, instrument.traded_at + PUSHED_NS)
        instrument.is_pushed = True


def on_trades(state: ExecutorState, instrument: TradedInstrument, trades: Sequence[TradeReport]) -> None:
    """Book the venue's new trades that match an order, and hold the others until their orders are identified."""
    _queue_new_trades(state, instrument, trades)

    # If the venue has announced a trade and the list has none to book, an entry's fill may not be listed yet.
    lacks_announced = instrument.is_pushed and not instrument.unbooked
    is_behind = lacks_announced and any(placed.order.role == "entry" for placed in instrument.live.values())
    instrument.traded_at = state.now
    instrument.traded_turn = state.turn
    instrument.is_pushed = False
    book_trades(state, instrument)
    instrument.is_stale = False

    # The next read comes sooner while a fill that the venue has reported or announced is not booked.
    waiting = [placed.changed_at for placed in instrument.live.values() if placed.reported > placed.booked]
    if waiting:
        instrument.trades_at = state.again_at(max(waiting))
    else:
        instrument.trades_at = state.now + (NS_PER_S if is_behind else POLL_NS)

    # Once nothing is pending, later reads start from here, and only the ids of orders that the log lacks are kept.
    if instrument.is_steady:
        instrument.trades_until = max(instrument.trades_until, state.asked_at)
        instrument.client_ids = {order.venue_order: order.id for order in instrument.forgotten or ()}
    forget_booked(instrument)

    # With every trade booked, a placement that the venue does not know counts as lost.
    if not instrument.unbooked:
        for placed in list(instrument.live.values()):
            signal(state, placed, "trades_read")


def on_incomplete(state: ExecutorState, instrument: TradedInstrument, trades: Sequence[TradeReport]) -> None:
    """Book what is safe from a trade list that could be read only in part, and have the position checked at the venue.

    Trades of unknown orders wait for a complete list. So does an exit larger than the booked position, because its
    entry may be among the missing rows.
    """
    if trades:  # a stop may be waiting for the holdings, so the reconciliation does not try this list again
        state.skipped.add(instrument.market.instrument)

    for trade in trades:
        placed = _placement_of(instrument, trade)
        name = _event_id(state, instrument, "fill", trade.id)
        if not placed or (placed.order.role != "entry" and trade.quantity > instrument.closable(trade.side)):
            continue

        # A new trade is booked at once, so that an entry gets its stop. A reconciliation then checks the position.
        was_seen = name in instrument.unbooked
        _queue_new_trades(state, instrument, [trade])
        if name in instrument.unbooked and not was_seen:
            if not instrument.may_lack_trades:
                text = "fills are being booked from a list of trades that is only partly understood"
                advice = "Check that the position at the venue is the book's, and that all of it has a stop."
                report(state, VenueMismatch("trades", trade.instrument, text, advice, halts=False))
            book_trades(state, instrument)
            instrument.doubt()
            state.reconcile_at = min(state.reconcile_at, state.now)


def _queue_new_trades(state: ExecutorState, instrument: TradedInstrument, trades: Sequence[TradeReport]) -> None:
    """Add the new trades to `unbooked`, where they wait until it is clear whose they are.

    A trade from before book and venue first agreed (`opened_at`) is left out, unless a known placement has made it.
    """
    since = instrument.trades_until - OVERLAP_NS  # older ones may be booked and forgotten
    for trade in trades:
        name = _event_id(state, instrument, "fill", trade.id)
        if name in instrument.booked:
            _book_coin_fee(state, instrument, trade)  # a crash may have come between the two events
        elif _event_id(state, instrument, "other", trade.id) in instrument.booked:
            continue
        elif trade.at >= since and (trade.at > instrument.opened_at or _placement_of(instrument, trade)):
            if name not in instrument.unbooked and _placement_of(instrument, trade) is None:
                instrument.seek()  # it may come from a stop that the log lacks
            instrument.unbooked.setdefault(name, Sighting(trade, state.now, state.turn))


def on_funding(state: ExecutorState, instrument: TradedInstrument, payments: Sequence[FundingReport]) -> None:
    """Book new funding payments, except the part due to positions that the account's owner holds outside the book.

    A payment waits until all earlier trades are booked.
    """
    since = instrument.funding_until - OVERLAP_NS
    until = min((seen.trade.at for seen in instrument.unbooked.values()), default=NEVER)
    for payment in sorted(payments, key=lambda each: each.at):
        name = _event_id(state, instrument, "funding", payment.id)
        if name not in instrument.booked and since <= payment.at < until and payment.at > instrument.opened_at:
            share = next((share for at, share in reversed(instrument.shares) if at <= payment.at), 1)
            amount = payment.amount if share == 1 else quantize(payment.amount * share, COST_STEP)
            if amount:
                write(state, FundingPaid, name, payment.instrument, payment.at, amount=plain(amount))
    instrument.funding_until = max(instrument.funding_until, min(state.asked_at, until))

    # Of the book's shares in the position from before `since`, only the last can still apply to a payment.
    old_shares = sum(at < since for at, _ in instrument.shares)
    del instrument.shares[: max(old_shares - 1, 0)]


def book_trades(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Book pending trades in time order, stopping at the first that cannot be attributed yet.

    Then close the venue orders whose trades are all booked.
    """
    for name, seen in sorted(instrument.unbooked.items(), key=_booking_order):
        placed = _placement_of(instrument, seen.trade)
        if placed and awaits_split(state, instrument, placed, seen):
            break
        if placed:
            if seen.trade.quantity >= placed.left:  # the last fill activates an attached stop
                record_attached(state, instrument, placed, placed.placement.quantity)
            _log_fill(state, instrument, name, seen.trade, placed)
        elif _is_unattributed(state, instrument, seen):
            break
        else:
            _book_foreign(state, instrument, name, seen)
        del instrument.unbooked[name]

    # A placement is done once its trades add up to its quantity, or to what had filled when the venue ended it.
    for placed in list(instrument.live.values()):
        expected = placed.reported if placed.status == "ending" else placed.placement.quantity
        if placed.booked >= expected:
            signal(state, placed, "trades_add_up")


def _booking_order(item: tuple[str, Sighting]) -> tuple[int, int, str]:
    """Return the key that sorts trades by time, and then by id. Shorter ids come first, as smaller numbers do."""
    name, seen = item
    return seen.trade.at, len(name), name


def book_missed(state: ExecutorState, instrument: TradedInstrument, trade: TradeReport, placed: Placed) -> None:
    """Book a trade that the venue no longer lists, and that an operator has copied from a statement."""
    accept(state, placed.order)
    if trade.quantity >= placed.left:
        record_attached(state, instrument, placed, placed.placement.quantity)
    _log_fill(state, instrument, fill_id(state, instrument, trade.id), trade, placed)


def fill_id(state: ExecutorState, instrument: TradedInstrument, trade: str) -> str:
    """Return the id of the event that books the venue's trade with this id."""
    return _event_id(state, instrument, "fill", trade)


def record_attached(state: ExecutorState, instrument: TradedInstrument, entry: Placed, quantity: Decimal) -> None:
    """Log the stop that was sent attached to an entry as a separate venue order, so that its status is tracked.

    Nothing is logged if the entry has no attached stop, or if that stop is already known.
    """
    stop = entry.stop
    name = entry.placement.stop_id
    if stop and not instrument.known(name) and (not stop.is_ended or stop.request.id in instrument.ended_stops):
        start(state, PlannedOrder(stop, "stop", quantity, trigger_price=entry.placement.stop_price), name, state.now)


def to_identify(state: ExecutorState, instrument: TradedInstrument) -> Iterator[Placed]:
    """Yield our orders whose status should be queried now, because an unmatched trade might belong to one of them."""
    for seen in instrument.unbooked.values():
        if _placement_of(instrument, seen.trade) is None:
            for placed in _possible_owners(instrument, seen):
                # It is looked up once after the trade was seen, and again when the venue has had time to link the two.
                if placed.found_turn < seen.turn or placed.found_at < seen.at + IDENTIFY_NS <= state.now:
                    yield placed


def to_attribute(state: ExecutorState, instrument: TradedInstrument) -> Iterator[str]:
    """Yield the venue order ids of unmatched trades that might come from orders of ours which the log lacks."""
    for seen in instrument.unbooked.values():
        if _needs_client_id(state, instrument, seen):
            yield seen.trade.venue_order


def to_count(state: ExecutorState, instrument: TradedInstrument) -> Iterator[Command]:
    """Yield the next venue query, for balances or trades, that is needed to attribute a sale made outside Quorum.

    The queries show whether the sale took the book's coins, or other coins that had just been deposited.
    """
    if any(_needs_count(state, instrument, seen) for seen in instrument.unbooked.values()):
        # The holdings must be read after the last trade was seen, and the trades once more after the holdings.
        if instrument.held_turn < max(seen.turn for seen in instrument.unbooked.values()):
            yield ReadHoldings()
        elif instrument.traded_turn < instrument.held_turn:
            yield ReadTrades(instrument.market.instrument, instrument.trades_until - OVERLAP_NS)


def _needs_client_id(state: ExecutorState, instrument: TradedInstrument, seen: Sighting) -> bool:
    """Return whether to ask for the client order id behind a trade, because it may be an order that the log lacks."""
    trade = seen.trade
    is_unknown = trade.venue_order not in instrument.client_ids and _placement_of(instrument, trade) is None

    # It may be a stop that was placed without the log, or an order from before this executor started.
    has_stop = any(order.role == "stop" and order.request.side == trade.side for order in instrument.orders.values())
    may_be_unlogged = has_stop and instrument.market.has_unlogged_stops
    may_be_forgotten = trade.at <= state.started_at + instrument.market.in_flight_s * NS_PER_S
    return is_unknown and (may_be_unlogged or may_be_forgotten) and _is_recent(state, instrument, seen)


def _needs_count(state: ExecutorState, instrument: TradedInstrument, seen: Sighting) -> bool:
    is_unknown = _placement_of(instrument, seen.trade) is None and _may_sell_coins(instrument, seen.trade)
    return is_unknown and not _has_count(instrument) and _is_recent(state, instrument, seen)


def _may_sell_coins(instrument: TradedInstrument, trade: TradeReport) -> bool:
    """Return whether a spot sale is larger than the owner's own holding, so that it may include the book's coins."""
    return (
        instrument.market.kind == "spot"
        and trade.side == "sell"
        and instrument.position > ZERO
        and trade.quantity > instrument.other
    )


def _has_count(instrument: TradedInstrument) -> bool:
    """Return whether the last holdings reflect exactly the trades that are known.

    They must have been read after the last new trade was seen and before another list, with no fill of ours unlisted.
    """
    is_enclosed = (
        max(seen.turn for seen in instrument.unbooked.values()) < instrument.held_turn < instrument.traded_turn
    )
    live = instrument.live.values()
    return is_enclosed and all(each.status != "sent" and not instrument.unlisted(each) for each in live)


def _is_recent(state: ExecutorState, instrument: TradedInstrument, seen: Sighting) -> bool:
    """Return whether answers about a trade are still worth waiting for. Stops and exits wait, too."""
    return state.now < max(seen.at, instrument.attributed_at) + POLL_NS


def _is_unattributed(state: ExecutorState, instrument: TradedInstrument, seen: Sighting) -> bool:
    """Return whether a trade that matches no placement may still turn out to be the book's, or to take its coins."""
    is_suspect = any(_may_own(state, each, seen) for each in _possible_owners(instrument, seen))
    is_suspect |= any(order.request.side == seen.trade.side for order in instrument.unsought())
    return is_suspect or _needs_client_id(state, instrument, seen) or _needs_count(state, instrument, seen)


def _possible_owners(instrument: TradedInstrument, seen: Sighting) -> Iterator[Placed]:
    """Yield the placements that may have made an unmatched trade, under a venue order id that is not known here.

    An unconfirmed order has no such id yet, and a stop may get a new one when it triggers.
    """
    lost = [each for each in instrument.past.values() if each.status == "lost"]
    for placed in (*instrument.live.values(), *(each for each in lost if seen.trade.at - each.changed_at < NS_PER_DAY)):
        is_unnamed = placed.placement.trigger_price is not None or not placed.venue_orders
        fits = seen.trade.quantity <= placed.left or instrument.has_shares  # a split enlarges a stop
        if is_unnamed and placed.placement.side == seen.trade.side and fits:
            yield placed


def _may_own(state: ExecutorState, placed: Placed, seen: Sighting) -> bool:
    """Return whether a placement may have made a trade, because no lookup has ruled that out yet."""
    if placed.status == "sent" or placed.found_turn < seen.turn:
        return True
    if state.is_read_only or placed.status == "lost":
        return False
    return placed.found_at < seen.at + IDENTIFY_NS


def _placement_of(instrument: TradedInstrument, trade: TradeReport) -> Placed | None:
    known = (*instrument.live.values(), *reversed(instrument.past.values()))
    return next((placed for placed in known if trade.venue_order in placed.venue_orders), None)


def _taken_from_book(instrument: TradedInstrument, trade: TradeReport) -> Decimal:
    """Return the quantity that someone else's trade takes from the book's position. The owner's holding goes first.

    Coins also come and go without trades, so on spot only a count proves it. If in doubt, the trade is the owner's.
    """
    if instrument.market.kind != "spot":
        # Other people's waiting trades on the opposite side are netted against this one first.
        held = instrument.position + instrument.other
        foreign = (seen.trade for seen in instrument.unbooked.values() if _placement_of(instrument, seen.trade) is None)
        opposite = total(each.quantity for each in foreign if each.side != trade.side)
        after = held + SIGN[trade.side] * max(trade.quantity - opposite, ZERO)
        return max(covered(instrument.position, held) - covered(instrument.position, after), ZERO)

    # On spot, the book has lost what the account holds too little, allowing for its own trades that wait.
    if not (_may_sell_coins(instrument, trade) and _has_count(instrument)):
        return ZERO
    own_change = total(
        _holding_change(instrument, seen.trade)
        for seen in instrument.unbooked.values()
        if _placement_of(instrument, seen.trade)
    )
    return max(min(trade.quantity, instrument.position, instrument.position + own_change - instrument.held), ZERO)


def _holding_change(instrument: TradedInstrument, trade: TradeReport) -> Decimal:
    """Return by how much a trade and its fee change the account's holding."""
    return SIGN[trade.side] * trade.quantity - (trade.fee if _is_in_coin(instrument, trade) else ZERO)


def _book_foreign(state: ExecutorState, instrument: TradedInstrument, name: str, seen: Sighting) -> None:
    """Book a trade that no known placement has made.

    The part that closes some of the book's position becomes a fill. The rest changes the account owner's holding.
    """
    trade = seen.trade
    client_id = instrument.client_ids.get(seen.trade.venue_order, "")
    instrument.is_contested = True

    # An order of the book's that the log lacks closes the book's position first. Anyone else's closes it last.
    if sealed(state.book, client_id) == client_id:
        taken = min(trade.quantity, instrument.closable(trade.side))
        text = f"trade {trade.id} ({trade.side} {plain(trade.quantity)}) is the book's, but its order is not in the log"
        advice = "The book's equity lacks it. If it has left a position, close that at the venue and cancel its stop."
        if taken == trade.quantity:
            advice = "It has reduced the position. Check at the venue that whatever remains has a stop."
        report(state, VenueMismatch("trades", trade.instrument, f"{text}, as after a restore from a backup", advice))
    else:
        taken = _taken_from_book(instrument, trade)

    rest = _holding_change(instrument, trade)
    if taken:
        fee = ZERO if _is_in_coin(instrument, trade) else quantize(trade.fee * taken / trade.quantity, COST_STEP)
        _log_fill(state, instrument, name, replace(trade, quantity=taken, fee=fee), None)
        rest -= SIGN[trade.side] * taken
    if rest:
        name = _event_id(state, instrument, "other", trade.id)
        write(state, OtherHoldingChanged, name, trade.instrument, trade.at, quantity=plain(rest), reason="trade")


def _log_fill(
    state: ExecutorState, instrument: TradedInstrument, name: str, trade: TradeReport, placed: Placed | None
) -> None:
    """Log a trade as a fill, with its fee in the book's currency. `placed` is None if no known order has made it."""
    is_third_currency = (
        bool(trade.fee) and trade.fee_currency != instrument.market.quote and not _is_in_coin(instrument, trade)
    )
    if is_third_currency:
        fee_rate = trade.fee_price or ZERO
    elif _is_in_coin(instrument, trade):
        fee_rate = trade.price
    else:
        fee_rate = ONE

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
        fee=plain(trade.fee * fee_rate),
        leaves_quantity=plain(max(placed.order.left - trade.quantity, ZERO)) if placed else ZERO,
        liquidity="maker" if trade.is_maker else "taker",
        fee_currency=trade.fee_currency if is_third_currency else "",
    )
    _book_coin_fee(state, instrument, trade)

    instrument.quoted_at = 0  # a price from before this trade must trigger nothing
    if placed:
        placed.order.failures = 0
        if placed.is_immediate and not instrument.position:  # a predecessor may have put back the stop that made room
            instrument.seek()

    if not fee_rate:
        text = f"trade {trade.id} cost {trade.fee} {trade.fee_currency}, which has no price and was booked as 0"
        advice = f"Have the venue charge fees in {instrument.market.quote}."
        report(state, VenueMismatch("fee", trade.instrument, text, advice))


def _is_in_coin(instrument: TradedInstrument, trade: TradeReport) -> bool:
    return bool(trade.fee) and instrument.market.kind == "spot" and trade.fee_currency == instrument.market.base


def _book_coin_fee(state: ExecutorState, instrument: TradedInstrument, trade: TradeReport) -> None:
    """Reduce the position by a fee that the venue has charged in the traded coin, unless that is booked already."""
    name = _event_id(state, instrument, "fee", trade.id)
    if not _is_in_coin(instrument, trade) or name in instrument.booked:
        return
    if placed := _placement_of(instrument, trade):
        change = {"quantity": plain(-trade.fee), "price": plain(trade.price), "reason": "fee"}
        write(state, PositionAdjusted, name, trade.instrument, trade.at, order=placed.order.request.id, **change)


def forget_booked(instrument: TradedInstrument) -> None:
    """Drop the ids of booked trades and payments that are too old for the venue to list again."""
    instrument.booked = {name: at for name, at in instrument.booked.items() if at > _read_from(instrument)}


def _read_from(instrument: TradedInstrument) -> int:
    """Return a time well before that from which trades or funding are still read."""
    until = (
        min(instrument.trades_until, instrument.funding_until)
        if instrument.market.kind == "perpetual"
        else instrument.trades_until
    )
    return until - 24 * OVERLAP_NS  # MetaTrader's old trades seem an hour younger when summer time ends


def _event_id(state: ExecutorState, instrument: TradedInstrument, kind: str, number: str) -> str:
    return f"{state.book}/{instrument.market.instrument}/{kind}/{number}"
