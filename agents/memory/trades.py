"""Follows each trade from its proposal to its last fill, and remembers how it ended.

A position that began without a proposal, or before the book kept its trades, has no situation and is not remembered.
"""

from decimal import Decimal

from quorum.agents import valuation
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.memory import lessons
from quorum.agents.memory.recall import history_of, similar_trades, situation_now
from quorum.agents.memory.similar import win_rate
from quorum.agents.state.memory import Opening
from quorum.ledger.money import ZERO, plain
from quorum.ledger.order_states import SIGN
from quorum.ledger.rates import converted
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.trades import TradeClosed, TradesRecalled

MAX_PENDING = 256
"""Maximum number of unfilled entries to keep besides one for each instrument."""


def show_recalled(desk: Desk, instrument: InstrumentState, side: int, proposal: str) -> None:
    """Log the similar past trades that were used to judge a proposed entry."""
    if rag := desk.book.rag:
        name = instrument.name
        found = similar_trades(desk, instrument, side)
        desk.emit(TradesRecalled, name, proposal, instrument=name, neighbours=found, win_rate=win_rate(found, rag))


def note_proposal(desk: Desk, instrument: InstrumentState, side: int, proposal: str) -> None:
    """Store the market conditions at the time an entry is proposed, since a person may confirm it much later."""
    pending = desk.memory.pending
    if proposal not in pending:
        pending[proposal] = Opening(proposal=proposal, situation=situation_now(desk, instrument, side))
    if len(pending) > MAX_PENDING + len(desk.instrument_list):
        del pending[next(iter(pending))]


def note_approval(desk: Desk, instrument: InstrumentState, approval: TradeApproved) -> None:
    """Store the market conditions of an approved entry until it fills, for the memory of past trades."""
    note_proposal(desk, instrument, SIGN[approval.side], approval.proposal)
    # A fill names its approval and not its proposal, so the entry is now kept under that id.
    desk.memory.pending[approval.id] = desk.memory.pending.pop(approval.proposal)


def note_fill(desk: Desk, instrument: InstrumentState, order: str) -> None:
    """Start recording a trade at its entry's first fill, and update its cost at later fills.

    A late fill of the same entry order does not start a second record.
    """
    lot = instrument.orders.lots.get(order)
    if not (lot and lot.quantity):
        return

    # Only an entry that makes up the whole position begins a trade.
    approved = desk.memory.pending.pop(lot.approval_id, None)
    opening = desk.memory.open.get(instrument.name)
    if not opening and lot.quantity == instrument.position_on(lot.side):
        opening = approved
    if not opening:
        return

    desk.memory.open[instrument.name] = opening
    opening.opened_at = opening.opened_at or desk.now
    # The trade's return is measured against the largest cost that its position has had.
    cost = abs(converted(instrument.position.cost, valuation.exchange_rate(desk, instrument)))
    opening.notional = max(opening.notional, cost)


def on_round_trip(desk: Desk, instrument: InstrumentState, side: int, pnl: Decimal) -> None:
    """Add a finished round trip and its result to the memory of past trades."""
    if (opening := desk.memory.open.pop(instrument.name, None)) is None:
        return

    trade = desk.emit(
        TradeClosed,
        instrument.name,
        desk.cause,
        instrument=instrument.name,
        number=desk.memory.closed.count + 1,
        side="long" if side > 0 else "short",
        proposal=opening.proposal,
        opened_at=opening.opened_at,
        pnl=plain(pnl),
        return_pct=100.0 * float(pnl) / float(opening.notional) if opening.notional else 0.0,
        situation=opening.situation,
    )
    history_of(desk).add(trade)

    totals = desk.memory.totals
    if pnl > ZERO:
        totals.wins = totals.wins + 1
        totals.won_pct = totals.won_pct + trade.return_pct
    else:
        totals.losses = totals.losses + 1
        totals.lost_pct = totals.lost_pct - trade.return_pct
    lessons.schedule_review(desk)
