"""Works out whose a trade is, if its venue order id matches none of the book's placements.

It may still be the book's: an unconfirmed order has no such id yet, a stop may get a new one when it triggers, and the
log may lack the order. If it is the account owner's, it may have sold some of the book's position. These are queries;
`trades.py` books the result.
"""

from collections.abc import Iterator
from decimal import Decimal

from quorum.agents.executor.constants import POLL_NS, READ_OVERLAP_NS
from quorum.agents.executor.instrument import TradedInstrument, UnbookedTrade, backed_quantity
from quorum.agents.executor.messages import Command, ReadHoldings, ReadTrades
from quorum.agents.executor.orders import TrackedPlacement
from quorum.agents.executor.state import ExecutorState
from quorum.ledger.money import ZERO, total
from quorum.ledger.order_states import SIGN
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.venue import Market, TradeReport

LINK_DELAY_NS = 5 * NS_PER_S
"""A venue gets this long to link a trade to the stop that caused it."""


def placement_of(instrument: TradedInstrument, trade: TradeReport) -> TrackedPlacement | None:
    """Return the working or recently ended placement that has the trade's venue order id, or None."""
    placements = (*instrument.working_placements.values(), *reversed(instrument.ended_placements.values()))
    return next((placement for placement in placements if trade.venue_order in placement.venue_order_ids), None)


def placements_to_look_up(instrument: TradedInstrument, now: int) -> Iterator[TrackedPlacement]:
    """Yield our orders whose status should be queried now, because an unmatched trade might belong to one of them."""
    for unbooked in instrument.unbooked_trades.values():
        if placement_of(instrument, unbooked.trade) is None:
            for placement in _candidate_placements(instrument, unbooked.trade):
                # It is looked up once after the trade was read, and again when the venue has had time to link the two.
                needs_first_lookup = placement.lookup_answer_number < unbooked.answer_number
                needs_second_lookup = placement.looked_up_at < unbooked.read_at + LINK_DELAY_NS <= now
                if needs_first_lookup or needs_second_lookup:
                    yield placement


def venue_orders_to_identify(state: ExecutorState, instrument: TradedInstrument) -> Iterator[str]:
    """Yield the venue order ids of unmatched trades that might come from orders of ours which the log lacks."""
    for unbooked in instrument.unbooked_trades.values():
        if _needs_client_id(state, instrument, unbooked):
            yield unbooked.trade.venue_order


def reads_to_attribute_spot_sale(instrument: TradedInstrument, now: int) -> Iterator[Command]:
    """Yield the next venue query, for balances or trades, that is needed to attribute a sale made outside Quorum.

    The queries show whether the sale took the book's coins, or other coins that had just been deposited.
    """
    unbooked_trades = instrument.unbooked_trades.values()
    if any(_spot_sale_awaits_holdings(instrument, unbooked, now) for unbooked in unbooked_trades):
        # The holdings must be read after the last new trade, and the trades once more after the holdings. The venue's
        # answers are numbered as they arrive, so a lower number is an earlier read.
        last_new_trade_answer = max(unbooked.answer_number for unbooked in unbooked_trades)
        if instrument.holdings_answer_number < last_new_trade_answer:
            yield ReadHoldings()
        elif instrument.trades_answer_number < instrument.holdings_answer_number:
            yield ReadTrades(instrument.market.instrument, instrument.trades_booked_until - READ_OVERLAP_NS)


def _needs_client_id(state: ExecutorState, instrument: TradedInstrument, unbooked: UnbookedTrade) -> bool:
    """Return whether to ask for the client order id behind a trade, because it may be an order that the log lacks."""
    trade = unbooked.trade
    if trade.venue_order in instrument.client_id_by_venue_id or placement_of(instrument, trade) is not None:
        return False

    # It may be a stop that was placed without the log, or an order from before this executor started.
    has_stop = any(order.role == "stop" and order.request.side == trade.side for order in instrument.orders.values())
    may_be_unlogged_stop = has_stop and instrument.market.has_unlogged_stops
    may_predate_start = trade.at <= state.started_at + instrument.market.in_flight_s * NS_PER_S
    return (may_be_unlogged_stop or may_predate_start) and _is_worth_waiting_for(instrument, unbooked, state.now)


def _spot_sale_awaits_holdings(instrument: TradedInstrument, unbooked: UnbookedTrade, now: int) -> bool:
    """Return whether someone else's spot sale waits for fresh holdings, which show whether it took the book's coins."""
    if placement_of(instrument, unbooked.trade) is not None or not _may_sell_book_coins(instrument, unbooked.trade):
        return False
    return not _do_holdings_match_trades(instrument) and _is_worth_waiting_for(instrument, unbooked, now)


def _may_sell_book_coins(instrument: TradedInstrument, trade: TradeReport) -> bool:
    """Return whether a spot sale is larger than the owner's own holding, so that it may include the book's coins."""
    is_spot_sale = instrument.market.kind == "spot" and trade.side == "sell"
    return is_spot_sale and instrument.position > ZERO and trade.quantity > instrument.owner_holding


def _do_holdings_match_trades(instrument: TradedInstrument) -> bool:
    """Return whether the holdings that the venue last reported include all trades that we have read, and no others."""
    # The venue's answers are numbered as they arrive. The holdings must have come after the last new trade, and before
    # a list of trades that brought nothing new.
    last_new_trade_answer = max(unbooked.answer_number for unbooked in instrument.unbooked_trades.values())
    if not last_new_trade_answer < instrument.holdings_answer_number < instrument.trades_answer_number:
        return False

    # That list must not lack a fill of ours: no order is unconfirmed ("sent"), or has filled more than the list shows.
    return all(
        placement.status != "sent" and instrument.filled_without_trades(placement) == ZERO
        for placement in instrument.working_placements.values()
    )


def _is_worth_waiting_for(instrument: TradedInstrument, unbooked: UnbookedTrade, now: int) -> bool:
    """Return whether to go on waiting for the venue to clarify whose an unmatched trade is.

    The wait is only one polling interval, because the position's stops and exits are held up meanwhile.
    """
    # The wait starts when the trade is read, and again whenever the venue reveals the client id behind some trade.
    last_progress_at = max(unbooked.read_at, instrument.client_id_read_at)
    return now < last_progress_at + POLL_NS


def is_origin_unclear(state: ExecutorState, instrument: TradedInstrument, unbooked: UnbookedTrade) -> bool:
    """Return whether it is too early to book a trade that matches no placement as one of the account's owner."""
    # A lookup may yet link it to one of our placements. A read-only check of the account waits less long for that.
    candidates = _candidate_placements(instrument, unbooked.trade)
    if any(_may_have_made_trade(placement, unbooked, is_read_only=state.is_read_only) for placement in candidates):
        return True

    # It may come from a stop that was sent during an outage of the log, and that is still being searched for.
    if any(stop.request.side == unbooked.trade.side for stop in instrument.stops_to_search_for()):
        return True

    # Its client order id may show that it is ours. And if the owner has sold on spot, only fresh holdings show whether
    # the coins were the owner's or the book's.
    return _needs_client_id(state, instrument, unbooked) or _spot_sale_awaits_holdings(instrument, unbooked, state.now)


def _candidate_placements(instrument: TradedInstrument, trade: TradeReport) -> Iterator[TrackedPlacement]:
    """Yield the placements that may have made an unmatched trade, under a venue order id that is not known here."""
    recently_lost = [
        placement
        for placement in instrument.ended_placements.values()
        if placement.status == "lost" and trade.at - placement.changed_at < NS_PER_DAY
    ]
    for placement in (*instrument.working_placements.values(), *recently_lost):
        # An unconfirmed order has no venue order id yet, and a stop may get a new one when it triggers.
        may_have_unknown_id = placement.params.trigger_price is not None or not placement.venue_order_ids
        does_quantity_fit = trade.quantity <= placement.remaining or instrument.has_shares  # a split enlarges a stop
        if may_have_unknown_id and placement.params.side == trade.side and does_quantity_fit:
            yield placement


def _may_have_made_trade(placement: TrackedPlacement, unbooked: UnbookedTrade, *, is_read_only: bool) -> bool:
    """Return whether a placement may have made an unmatched trade, because no lookup has ruled that out yet."""
    if placement.status == "sent" or placement.lookup_answer_number < unbooked.answer_number:
        return True

    # One lookup after the trade is enough for a lost order, and for a read-only check. Otherwise the venue gets some
    # time to link the trade to its order.
    if is_read_only or placement.status == "lost":
        return False
    return placement.looked_up_at < unbooked.read_at + LINK_DELAY_NS


def quantity_taken_from_book(instrument: TradedInstrument, trade: TradeReport) -> Decimal:
    """Return the quantity that someone else's trade takes from the book's position. The owner's holding goes first."""
    if instrument.market.kind == "spot":
        return _coins_taken_from_book(instrument, trade)

    # Other people's unbooked trades on the opposite side are netted against this one first.
    unbooked_trades = (unbooked.trade for unbooked in instrument.unbooked_trades.values())
    foreign_trades = (other for other in unbooked_trades if placement_of(instrument, other) is None)
    opposite_quantity = total(other.quantity for other in foreign_trades if other.side != trade.side)

    # The book loses as much of its position as the account's holding covered before the trade, but not after it.
    holding_before = instrument.position + instrument.owner_holding
    holding_after = holding_before + SIGN[trade.side] * max(trade.quantity - opposite_quantity, ZERO)
    covered_before = backed_quantity(instrument.position, holding_before)
    covered_after = backed_quantity(instrument.position, holding_after)
    return max(covered_before - covered_after, ZERO)


def _coins_taken_from_book(instrument: TradedInstrument, trade: TradeReport) -> Decimal:
    """Return how many of the book's coins someone else has sold in a spot trade on the same account."""
    # Coins also come and go without trades, so on spot only fresh holdings prove a loss. In doubt, it is the owner's.
    if not (_may_sell_book_coins(instrument, trade) and _do_holdings_match_trades(instrument)):
        return ZERO

    # The book has lost the amount by which the account falls short of its position, once its own trades are booked.
    unbooked_change = total(
        holding_change(instrument.market, unbooked.trade)
        for unbooked in instrument.unbooked_trades.values()
        if placement_of(instrument, unbooked.trade)
    )
    missing_quantity = instrument.position + unbooked_change - instrument.account_holding
    return max(min(trade.quantity, instrument.position, missing_quantity), ZERO)


def holding_change(market: Market, trade: TradeReport) -> Decimal:
    """Return by how much a trade and its fee change the account's holding."""
    return SIGN[trade.side] * trade.quantity - (trade.fee if is_fee_in_traded_coin(market, trade) else ZERO)


def is_fee_in_traded_coin(market: Market, trade: TradeReport) -> bool:
    """Return whether a spot trade's fee comes out of the coin that was traded, and so reduces the holding."""
    return trade.fee != ZERO and market.kind == "spot" and trade.fee_currency == market.base
