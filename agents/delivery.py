"""Delivers each input to the stages that it concerns. They only change their state; `step.decide` places the orders."""

from collections.abc import Callable, Iterable
from typing import Any

from quorum.agents import agenda, holdings, rolls, valuation
from quorum.agents.accounts import stage as accounts
from quorum.agents.breakers import stage as breakers
from quorum.agents.commands import stage as commands
from quorum.agents.consensus import stage as consensus
from quorum.agents.desk import Desk
from quorum.agents.goals import stage as goals
from quorum.agents.ingestion import stage as ingestion
from quorum.agents.memory import stage as memory
from quorum.agents.orders import stage as orders
from quorum.agents.risk import stage as risk
from quorum.agents.rollout import stage as rollout
from quorum.ledger.money import ZERO
from quorum.ledger.position import sign
from quorum.schemas.base import Event
from quorum.schemas.events.control import (
    AnalysisRequested,
    BacklogFound,
    Command,
    HistoryGiven,
    RecordGiven,
    TextAccepted,
    TextRejected,
)
from quorum.schemas.events.corporate_actions import CorporateActionApplied, CorporateActionTaken
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached, NewsVetted
from quorum.schemas.events.documents import PassagesRetrieved
from quorum.schemas.events.execution import (
    Booking,
    FundingPaid,
    OrderAccepted,
    OrderCanceled,
    OrderEnd,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    PositionAdjusted,
)
from quorum.schemas.events.lessons import LessonApproved, LessonDismissed, ReviewRequested
from quorum.schemas.events.market import FundingSettled, SeriesPublished
from quorum.schemas.events.placements import DifferenceFound, OtherHoldingChanged
from quorum.schemas.events.rollout import DemotionRequested, ModelStageChanged, PromotionRequested
from quorum.schemas.events.targets import EntryChecked, HaltRequested, StrategyFailed, StrategyWarned, TargetsStated
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven

Recipient = Callable[[Desk, Any], Iterable[Event] | None]
"""Takes an event, and returns any events that it has emitted for other stages, such as the result of a vote."""


def deliver_to_stages(desk: Desk, event: Event) -> None:
    """Pass an event to its `RECIPIENTS` in turn. What one returns is delivered before the next is called."""
    if isinstance(event, Command) and not commands.authorize(desk, event):
        return
    for recipient in RECIPIENTS.get(type(event), ()):
        if results := recipient(desk, event):
            deliver_all(desk, results)


def deliver_all(desk: Desk, events: Iterable[Event]) -> None:
    """Deliver several events, one after the other."""
    for event in events:
        deliver_to_stages(desk, event)


# The inputs on which one stage needs the result of another


def apply_targets(desk: Desk, event: TargetsStated) -> None:
    """Make the strategy's targets the positions to trade towards. Invalid or outdated targets change nothing."""
    if not goals.accepts(desk, event):
        return

    # A portfolio keeps its proportions, so the limits scale all its weights by one factor.
    equity = max(valuation.equity(desk), ZERO)
    scale = 1.0
    if event.unit == "weight":
        weights = {target.instrument: leg.size for target in event.targets for leg in target.legs if leg.size}
        scale = risk.scale_weights(desk, weights, event.id, equity)

    goals.on_targets(desk, event, scale, equity)
    breakers.on_event(desk, event)
    agenda.retry_postponed(desk)


def apply_consensus(desk: Desk, vote: ConsensusReached) -> None:
    """Make the result of a vote a signal on one instrument, or the weights of the whole portfolio."""
    if vote.weights is None:
        goals.on_event(desk, vote)
        return

    # The voted weights keep their proportions, so the limits scale them all by one factor.
    weights = goals.voted_weights(desk, vote)
    scale = risk.scale_weights(desk, weights, vote.id, valuation.equity(desk))
    goals.on_weights(desk, vote, weights, scale)


def apply_booking(desk: Desk, event: Booking) -> None:
    """Book a fill, a payment or an adjustment unless it is a duplicate, and update the orders and the goal."""
    if not accounts.remember_if_new(desk, event):
        breakers.on_repeat(desk, event)
        return
    if not breakers.allows_booking(desk, event):
        return
    instrument = desk.instruments[event.key]
    position_before = instrument.position.quantity
    desk.equity_changed_seq = desk.seq  # equity changes during this record, so it must not be cached

    if isinstance(event, OrderFilled):
        order = instrument.orders.find(event.order)
        breakers.on_fill(desk, instrument, event, order)  # before it is booked, to compare it with what was open
        pnl = accounts.book(desk, instrument, event)
        breakers.on_position(desk, instrument, event, position_before)
        orders.on_fill(desk, instrument, event, order)
        goals.on_fill(desk, instrument, event, order, position_before)
        holdings.on_fill(desk, instrument, order)

        # The venue may report a fill as an order's last, although the desk expects more.
        is_cut_short = order is not None and order.open_quantity != 0 and not event.leaves_quantity
        if is_cut_short and event.order not in instrument.orders.ended:
            apply_order_end(desk, event)  # no cancel will follow
    else:
        # A payment or an adjustment has no order. An adjustment may still change the position.
        pnl = accounts.book(desk, instrument, event)
        breakers.on_position(desk, instrument, event, position_before)
        if position_before and instrument.position.quantity != position_before:
            orders.on_adjustment(instrument)
            goals.on_adjustment(desk, instrument, position_before)

    # There is a PnL only if a round trip has ended.
    if pnl is not None:
        breakers.on_round_trip(desk, pnl)
        memory.on_round_trip(desk, instrument, sign(position_before), pnl)
    if desk.keeps_trades:
        memory.on_event(desk, event)
    # The roll of a future goes on at once, so that the strategy sees this moment's bar with the rolled position.
    if instrument.spec.roll_to:
        rolls.advance_roll(desk, instrument)

    # A fill that leaves no order to place or cancel needs no decision. It may still free headroom for other entries.
    if isinstance(event, OrderFilled) and orders.is_at_rest(desk, instrument):
        orders.forget_closed_lots(desk, instrument)
    else:
        agenda.mark_dirty(desk, instrument)
    agenda.retry_waiting(desk)


def apply_order_end(desk: Desk, event: OrderEnd) -> None:
    """Record that an order has ended. If its quantity is still wanted, a new order is placed at the next decision."""
    instrument = desk.instruments.get(event.key)
    if instrument is None:
        return
    reason = event.reason if isinstance(event, OrderCanceled) else ""
    order = orders.on_order_end(desk, instrument, event.order, reason)
    breakers.on_order_end(desk, instrument, event, order)
    if order is None:
        return

    if order.takes_over:
        holdings.on_order_end(desk, instrument, order)
    else:
        goals.on_order_end(desk, instrument, order, reason)
    # The end of an entry or an exit changes the headroom for others. That of a stop or a take-profit does not.
    if not order.protects:
        agenda.retry_waiting(desk)


def apply_corporate_action(desk: Desk, event: CorporateActionTaken) -> None:
    """Apply a split, a dividend or a delisting to an instrument's prices, position, goal and orders.

    They all change at once, so that no circuit breaker mistakes the action for a price move or a loss.
    """
    instrument = desk.instruments.get(event.key)
    if instrument is None:
        return
    if watermark := desk.breakers.watermark:  # the fills from before the action are in the old prices
        breakers.advance_watermark(desk, watermark, min(event.occurred_at, desk.now))

    # Ingestion records the time of each new action, even of one that it cannot apply and returns None for.
    last_taken_at = instrument.market.actions.get(event.action)
    action = ingestion.on_corporate_action(desk, instrument, event)
    is_new = instrument.market.actions.get(event.action) != last_taken_at
    if is_new and event.action == "split":
        breakers.on_split(desk, instrument, event)
    # Prices from after the action have come first, so the voters' calls may have been scored on a false move.
    if is_new and instrument.market.priced_at > event.occurred_at:
        consensus.on_late_action(desk, instrument, event)
    if action is None:
        return

    pnl = accounts.book_corporate_action(desk, instrument, action)
    if pnl is not None:  # a delisting has ended the round trip
        memory.on_round_trip(desk, instrument, sign(action.held), pnl)
    deliver_to_stages(desk, action)
    # The price and the accounts have changed, so equity must not be cached.
    desk.equity_changed_seq = desk.seq
    agenda.mark_dirty(desk, instrument)
    agenda.retry_waiting(desk)


RECIPIENTS: dict[type[Event], tuple[Recipient, ...]] = {
    # From feeds
    TweetPosted: (ingestion.on_event,),
    NewsPublished: (ingestion.on_event,),
    SeriesPublished: (consensus.on_event,),
    FundingSettled: (consensus.on_event,),
    CorporateActionTaken: (apply_corporate_action,),
    BacklogFound: (breakers.on_event, consensus.on_event),
    HistoryGiven: (ingestion.on_event, consensus.on_event),
    RecordGiven: (consensus.on_event,),
    # From the models
    PassagesRetrieved: (consensus.on_event,),
    VerdictGiven: (breakers.on_event, consensus.on_event),
    VerdictFailed: (breakers.on_event, consensus.on_event),
    # From the strategy and the user's risk file
    TargetsStated: (apply_targets,),
    StrategyFailed: (breakers.on_event,),
    StrategyWarned: (breakers.on_event,),
    HaltRequested: (breakers.on_event,),
    EntryChecked: (risk.on_event,),
    # From the venue
    OrderAccepted: (orders.on_event, breakers.on_event),
    OrderFilled: (apply_booking,),
    FundingPaid: (apply_booking,),
    PositionAdjusted: (apply_booking,),
    OrderCanceled: (apply_order_end,),
    OrderRejected: (apply_order_end,),
    OrderExpired: (apply_order_end,),
    DifferenceFound: (breakers.on_event,),
    OtherHoldingChanged: (breakers.on_event,),
    # From operators
    **{command: (handler,) for command, handler in commands.COMMANDS.items()},
    TextAccepted: (ingestion.on_event,),
    TextRejected: (ingestion.on_event,),
    AnalysisRequested: (consensus.on_event,),
    PromotionRequested: (rollout.on_event,),
    DemotionRequested: (rollout.on_event,),
    ReviewRequested: (memory.on_event,),
    LessonApproved: (memory.on_event,),
    LessonDismissed: (memory.on_event,),
    # From one stage to others
    NewsVetted: (consensus.on_event,),
    ConsensusReached: (breakers.on_event, consensus.on_event, apply_consensus),
    ConsensusFailed: (breakers.on_event, consensus.on_event, goals.on_event),
    ModelStageChanged: (goals.on_event, consensus.on_event),
    CorporateActionApplied: (consensus.on_event, risk.on_event, breakers.on_event, orders.on_event, goals.on_event),
}
"""Who receives each kind of event, in this order. `running` handles the requests for new settings."""
