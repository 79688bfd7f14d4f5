"""Keeps the executor's own accounts, as `apply.py` applies the log: positions, lots, the balance and the day's PnL."""

from collections.abc import Iterable
from decimal import Decimal

from quorum.agents.executor.instrument import FundingFraction, TradedInstrument
from quorum.agents.executor.state import ExecutorState
from quorum.ledger.corporate_actions import book_action, price_after_split, quantity_after_split, restated
from quorum.ledger.money import ONE, UNLIMITED, ZERO, total
from quorum.ledger.position import BookedPosition, change_position
from quorum.schemas.events.execution import PositionAdjusted
from quorum.schemas.events.placements import AccountReconciled


def book_position_change(
    state: ExecutorState, instrument: TradedInstrument, signed_quantity: Decimal, price: Decimal, lot_id: str
) -> None:
    """Change the position by a signed quantity at `price`, and book the cash and the realized PnL.

    What is closed comes out of the lot `lot_id` first, then out of the oldest. What is opened goes into that lot, which
    an entry's first fill has created. If there is none, as for a fill of an unknown order, only the position grows.
    """
    is_reduction = signed_quantity * instrument.position < ZERO
    to_close = min(abs(signed_quantity), abs(instrument.position)) if is_reduction else ZERO
    to_open = abs(signed_quantity) - to_close

    for entry_id in (lot_id, *instrument.lots):
        lot = instrument.lots.get(entry_id)
        if lot:
            closed = min(lot.quantity, to_close)
            lot.quantity -= closed
            to_close -= closed
    if lot_id in instrument.lots:
        instrument.lots[lot_id].quantity += to_open

    # An empty lot stays while its entry may still fill.
    instrument.lots = {
        entry_id: lot for entry_id, lot in instrument.lots.items() if lot.quantity or entry_id in instrument.orders
    }

    position = BookedPosition(quantity=instrument.position, cost=instrument.cost)
    notional = signed_quantity * price * instrument.market.multiplier
    realized_pnl = change_position(position, signed_quantity, notional)
    book_payment(state, cash=notional, loss=-realized_pnl)
    instrument.position = position.quantity
    instrument.cost = position.cost


def book_payment(state: ExecutorState, *, cash: Decimal, loss: Decimal) -> None:
    """Take `cash` out of the expected balance, and `loss` out of the day's PnL."""
    state.pnl_today -= loss
    if state.expected_balance is not None:
        state.expected_balance -= cash


def book_adjustment(state: ExecutorState, instrument: TradedInstrument, event: PositionAdjusted) -> None:
    """Book a change of the position without a trade: a fee in the traded coin, or a write-off."""
    instrument.booked_at_by_event_id[event.id] = event.occurred_at
    if event.reason != "fee":  # what is written off stays in the account, as the owner's
        instrument.write_off_count += 1
        instrument.owner_holding -= event.quantity

    # An operator's write-off hands the position to the account's owner. So the executor forgets its orders at the
    # venue, and no change of the holding counts as a missing position or as a split any more.
    write_off_request = instrument.pending_write_offs.pop(event.order, None)  # `event.order` is the request's id
    if write_off_request:
        instrument.working_placements = {}
        instrument.ended_placements = {}
        instrument.shortfall = ZERO
        instrument.split_suspicion_threshold = UNLIMITED

    order = instrument.orders.get(event.order)
    book_position_change(state, instrument, event.quantity, event.price, order.lot_id if order else event.order)


def restate_after_corporate_action(instrument: TradedInstrument, action_id: str) -> None:
    """Restate the position, its lots and its orders after a split or a delisting, if one with this id is pending."""
    if action_id not in instrument.pending_actions:
        return
    action, last_arrival_number = instrument.pending_actions.pop(action_id)

    position = BookedPosition(quantity=instrument.position, cost=instrument.cost)
    book_action(position, action)
    instrument.position = position.quantity
    instrument.cost = position.cost
    instrument.last_price = action.price
    instrument.repriced_at = max(instrument.repriced_at, action.observed_at)

    # The executor cancels its orders at the venue before it applies the action, so any placement left is given up. What
    # the account was found to lack is in old shares, and the next reconciliation measures it again.
    instrument.working_placements = {}
    instrument.shortfall = ZERO

    # Brokers differ in what they do with fractions of a share, so their next count may be off by one lot size.
    instrument.split_suspicion_threshold = action.lot_size if instrument.position != ZERO else UNLIMITED
    instrument.share_count_status = "due"

    # Each lot is converted to new shares and rounded up to the lot size, but their sum must not exceed the position.
    unassigned = abs(instrument.position)
    for lot in instrument.lots.values():
        lot.first_fill_price = price_after_split(lot.first_fill_price, action) or ZERO
        quantity_in_new_shares = quantity_after_split(lot.quantity, action)
        lot.quantity = min(quantity_in_new_shares, unassigned)
        unassigned -= lot.quantity

    # Orders that came after the action are in new shares already.
    for order in instrument.orders.values():
        if order.arrival_number <= last_arrival_number:
            order.request, order.filled = restated(order.request, order.filled, action)


def apply_agreement(state: ExecutorState, instrument: TradedInstrument, event: AccountReconciled) -> None:
    """Record that book and venue have agreed, and take the venue's figures as the new reference."""
    agreed_at = event.occurred_at
    if instrument.first_reconciled_at == 0:
        instrument.first_reconciled_at = agreed_at
    instrument.last_reconciled_at = agreed_at
    instrument.may_lack_trades = False
    instrument.trades_booked_until = max(instrument.trades_booked_until, agreed_at)
    instrument.funding_booked_until = max(instrument.funding_booked_until, agreed_at)

    # The account's holding may change without a trade. While the book has a position, any such change may be a split.
    # While it is flat, a change of any size is put down to the owner.
    instrument.split_suspicion_threshold = ZERO if instrument.position != ZERO else UNLIMITED

    # The expected balance counts every position as paid for, but the venue takes no cash for opening a perpetual.
    if event.balance is not None:
        state.expected_balance = event.balance - cost_of_perpetuals(state.instruments.values())
    if event.other_holding is not None:
        instrument.owner_holding = event.other_holding


def cost_of_perpetuals(instruments: Iterable[TradedInstrument]) -> Decimal:
    """Return the total entry cost of the open perpetual positions.

    The book deducts that cost from its cash and the venue does not, so their cash balances differ by this amount.
    """
    return total(instrument.cost for instrument in instruments if instrument.market.kind == "perpetual")


def record_book_fraction_of_funding(instrument: TradedInstrument, at: int) -> None:
    """Record the book's fraction of the account's perpetual position, if it has changed. Funding is divided by it."""
    if instrument.market.kind != "perpetual":
        return
    holding = instrument.position + instrument.owner_holding
    is_shared = instrument.owner_holding != ZERO
    fraction = instrument.position / holding if is_shared and holding != ZERO else ONE

    last_fraction = instrument.funding_fractions[-1].fraction if instrument.funding_fractions else ONE
    if fraction != last_fraction:
        instrument.funding_fractions.append(FundingFraction(at, fraction))
