"""Follows each trade from its proposal to its last fill, and remembers how it ended.

A position that began without a proposal, or before the book kept its trades, has no situation and is not remembered.
"""

from decimal import Decimal

from quorum.agents import valuation
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.memory import lessons
from quorum.agents.memory.history import weighted_win_rate
from quorum.agents.memory.recall import history_of, similar_trades, situation_now
from quorum.agents.state.memory import TradeRecord
from quorum.ledger.money import ZERO, plain
from quorum.ledger.order_states import SIGN
from quorum.ledger.rates import converted
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.trades import TradeClosed, TradesRecalled

MAX_UNFILLED_ENTRIES = 256
"""At most this many unfilled entries are remembered, besides one for each instrument."""


def emit_similar_trades(desk: Desk, instrument: InstrumentState, side: int, proposal_id: str) -> None:
    """Log the similar past trades that were used to judge a proposed entry, if the book looks for such trades."""
    rag = desk.book.rag
    if not rag:
        return
    neighbours = similar_trades(desk, instrument, side)
    win_rate = weighted_win_rate(neighbours, rag.min_similar_trades)
    name = instrument.name
    desk.emit(TradesRecalled, name, proposal_id, instrument=name, neighbours=neighbours, win_rate=win_rate)


def record_proposal(desk: Desk, instrument: InstrumentState, side: int, proposal_id: str) -> None:
    """Store the market conditions at the time an entry is proposed, since a person may confirm it much later."""
    unfilled = desk.memory.unfilled_entries
    if proposal_id not in unfilled:
        unfilled[proposal_id] = TradeRecord(proposal_id=proposal_id, situation=situation_now(desk, instrument, side))

    # Nothing else removes an entry that never fills, so the oldest makes room.
    if len(unfilled) > MAX_UNFILLED_ENTRIES + len(desk.instrument_list):
        oldest_id = next(iter(unfilled))
        del unfilled[oldest_id]


def record_approval(desk: Desk, instrument: InstrumentState, approval: TradeApproved) -> None:
    """Store the market conditions of an approved entry until it fills, for the memory of past trades."""
    record_proposal(desk, instrument, SIGN[approval.side], approval.proposal)
    # A fill names its approval and not its proposal, so the entry is now kept under that id.
    unfilled = desk.memory.unfilled_entries
    unfilled[approval.id] = unfilled.pop(approval.proposal)


def record_fill(desk: Desk, instrument: InstrumentState, order_id: str) -> None:
    """Start the memory's record of a trade at its first entry fill, and update its peak cost at each later one."""
    # Only an entry order has a lot. If exits have already closed that, a late fill has nothing to record.
    lot = instrument.orders.lots.get(order_id)
    if lot is None or not lot.quantity:
        return

    memory = desk.memory
    approved_entry = memory.unfilled_entries.pop(lot.approval_id, None)
    trade = memory.open_trades.get(instrument.name)
    if trade is None:
        # An entry that adds to an unrecorded position cannot tell in what situation that trade began.
        is_whole_position = lot.quantity == instrument.position_on(lot.side)
        if approved_entry is None or not is_whole_position:
            return
        trade = approved_entry
        memory.open_trades[instrument.name] = trade
    if trade.opened_at == 0:
        trade.opened_at = desk.now

    # The trade's return will be measured against the largest cost that its position has had.
    cost = abs(converted(instrument.position.cost, valuation.exchange_rate(desk, instrument)))
    trade.peak_cost = max(trade.peak_cost, cost)


def on_round_trip(desk: Desk, instrument: InstrumentState, side: int, pnl: Decimal) -> None:
    """Emit a trade that has just closed, and add it with its result to the memory of past trades."""
    record = desk.memory.open_trades.pop(instrument.name, None)
    if record is None:  # the position began without a proposal, or before the book kept its trades
        return

    trade = desk.emit(
        TradeClosed,
        instrument.name,
        desk.cause,
        instrument=instrument.name,
        number=desk.memory.closed.count + 1,
        side="long" if side > 0 else "short",
        proposal=record.proposal_id,
        opened_at=record.opened_at,
        pnl=plain(pnl),
        return_pct=100.0 * float(pnl) / float(record.peak_cost) if record.peak_cost else 0.0,
        situation=record.situation,
    )
    history_of(desk).add(trade)

    totals = desk.memory.totals
    if pnl > ZERO:
        totals.wins += 1
        totals.won_pct += trade.return_pct
    else:
        totals.losses += 1
        totals.lost_pct -= trade.return_pct  # the losses are summed as a positive number
    lessons.count_closed_trade(desk.memory.lessons, desk.book.lessons, desk.now)
