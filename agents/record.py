"""Writes an input into the state, and notes which instruments it concerns. `step.decide` places the orders later."""

from __future__ import annotations

from collections.abc import Iterable
from decimal import Decimal

from quorum.agents import accounts, timetable
from quorum.agents.breakers import board, faults, losses, markets, strategy, venue, voters
from quorum.agents.commands.dispatch import COMMANDS, is_allowed
from quorum.agents.consensus import chart, documents, outcomes, questions, tally, voting
from quorum.agents.desk import Desk, Holding
from quorum.agents.goals import authors, progress, restating
from quorum.agents.goals.rolls import roll
from quorum.agents.ingestion import texts
from quorum.agents.ingestion.corporate_actions import record_action
from quorum.agents.memory import trades
from quorum.agents.orders import answers
from quorum.agents.orders.protection import forget_closed_lots
from quorum.agents.orders.reconciliation import is_at_rest
from quorum.agents.risk import permits, reviews
from quorum.agents.rollout import stages
from quorum.ledger.corporate_actions import DELISTED
from quorum.ledger.money import ZERO
from quorum.ledger.order_states import NOT_RESTING, TOO_SMALL_ALONE
from quorum.ledger.position import sign
from quorum.schemas.base import Event
from quorum.schemas.events.control import BacklogFound, Command
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached
from quorum.schemas.events.documents import PassagesRetrieved
from quorum.schemas.events.execution import (
    Booking,
    FundingPaid,
    OrderAccepted,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    PositionAdjusted,
)
from quorum.schemas.events.market import FundingSettled, SeriesPublished
from quorum.schemas.events.placements import DifferenceFound, OtherHoldingChanged
from quorum.schemas.events.rollout import DemotionRequested, ModelStageChanged, PromotionRequested
from quorum.schemas.events.targets import EntryChecked, HaltRequested, StrategyFailed, StrategyWarned, TargetsStated
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven


def record(desk: Desk, event: Event) -> None:  # noqa: C901, PLR0912 - one case for each kind of input
    """Update the book's state with an input such as a fill, a vote or a command.

    Market data and clock events go elsewhere.
    """
    holding = desk.holdings.get(event.key)
    match event:
        # From the venue
        case OrderAccepted() if holding and event.order in holding.orders.ended:
            faults.report_stray_answer(desk, event, event.order)
        case OrderAccepted() if holding:
            answers.record_acceptance(desk, holding, event.order)
            board.count_rate(desk, "rejected_orders", is_bad=False)
        case OrderFilled() | FundingPaid() | PositionAdjusted():
            record_booking(desk, holding, event)
        case OrderCanceled() | OrderRejected() | OrderExpired() if holding:
            record_end(desk, holding, event)
        case DifferenceFound():
            faults.record_difference(desk, event)
        case OtherHoldingChanged() if holding:
            faults.record_owners_trade(desk, holding, event)
        # From the strategy
        case TargetsStated():
            record_targets(desk, event)
        case StrategyFailed():
            strategy.record_failure(desk, event)
        case StrategyWarned():
            desk.alert("warning", event.text)
        case EntryChecked() if holding:
            permits.record_check(desk, holding, event)
        case HaltRequested():
            strategy.record_halt(desk, event)
        # From the models
        case VerdictGiven() | VerdictFailed() if desk.has_voters:
            voters.count_verdict(desk, event)
            record_votes(desk, voting.record_answer(desk, event))
            desk.touch_postponed()
        case PassagesRetrieved():
            documents.record_passages(desk, event)
        # From feeds
        case TweetPosted() | NewsPublished():
            for vetted in texts.vet(desk, event):
                questions.ask_on_news(desk, vetted)
        case SeriesPublished() | FundingSettled():
            chart.record_number(desk, event)
        case CorporateActionTaken() if holding:
            record_corporate_action(desk, holding, event)
        # From the sequencer and from operators
        case BacklogFound():
            strategy.catch_up(desk, event)
        case Command() if is_allowed(desk, event):
            if isinstance(event, PromotionRequested | DemotionRequested):
                record_stages(desk, stages.follow_request(desk, event))
            elif follow := COMMANDS.get(type(event)):
                follow(desk, event)


def record_targets(desk: Desk, event: TargetsStated) -> None:
    """Make the strategy's targets the positions to trade towards. Invalid or outdated targets change nothing."""
    if problem := authors.objection(desk, event):
        if event.targets:
            desk.refuse(f"the targets {event.id} were ignored: {problem}")
        return
    equity, scale = max(desk.equity(), ZERO), 1.0
    if event.unit == "weight":
        weights = {target.instrument: leg.size for target in event.targets for leg in target.legs if leg.size}
        scale = reviews.scale_weights(desk, weights, event.id, equity)
    authors.record_targets(desk, event, scale, equity)
    strategy.note_answer(desk)
    desk.touch_postponed()


def record_votes(desk: Desk, results: Iterable[ConsensusReached | ConsensusFailed]) -> None:
    """Apply finished votes: store each consensus as a signal or as portfolio weights, and update the breakers.

    A failed vote never causes a trade.
    """
    for result in results:
        voters.count_vote(desk, result)
        if isinstance(result, ConsensusFailed):
            if desk.now >= desk.answers.votes_end_at:
                authors.expire_weights(desk)
        elif result.weights is None:
            outcomes.predict(desk, result)
            authors.record_vote(desk, result)
        else:
            weights = authors.voted_weights(desk, result)
            authors.record_weights(
                desk, result, weights, reviews.scale_weights(desk, weights, result.id, desk.equity())
            )


def record_stages(desk: Desk, changes: Iterable[ModelStageChanged]) -> None:
    """Remove the influence of a model that may no longer vote, from both current results and undecided questions."""
    for change in changes:
        authors.void_votes(desk, change)
        record_votes(desk, tally.strike(desk, change))


def record_booking(desk: Desk, holding: Holding | None, event: Booking) -> None:
    """Book a fill, a payment or an adjustment unless it is a duplicate, and update the orders and the
    wanted position.
    """
    if accounts.is_repeated(desk, event):
        return
    problem = faults.unbookable(desk, holding, event) if holding else "the book does not trade that"
    if problem or holding is None:
        board.halt(desk, event.key, f"{event.id} was not booked, because {problem}")
        return
    before, desk.priced_seq = holding.position.quantity, desk.seq
    pnl = _book_fill(desk, holding, event) if isinstance(event, OrderFilled) else _book_other(desk, holding, event)
    if pnl is not None:
        board.count_streak(desk, "losing_streak", is_bad=pnl < ZERO)
        trades.close(desk, holding, sign(before), pnl)
    if desk.keeps_trades and isinstance(event, OrderFilled):
        trades.note_fill(desk, holding, event.order)
    if holding.instrument.roll_to:  # at once, so that the strategy sees this moment's bar with the rolled position
        roll(desk, holding)
    if isinstance(event, OrderFilled) and is_at_rest(desk, holding):
        forget_closed_lots(desk, holding)
    else:
        desk.touch(holding)
    desk.touch_waiting()


def _book_fill(desk: Desk, holding: Holding, fill: OrderFilled) -> Decimal | None:
    order, before = answers.find(holding, fill.order), holding.position.quantity
    if problem := faults.wrong_fill(holding, fill, order):
        board.halt(desk, holding.name, problem)
    elif desk.began_at and fill.occurred_at < holding.market.actions.get("split", 0):
        board.halt(desk, holding.name, "a fill in old shares was reported after its split; compare the position")
    elif order:
        faults.doubt_price(holding, fill, order)
        venue.measure_slippage(desk, holding, order, fill)
    if fill.order in holding.orders.ended:
        text = f"{holding.name}: an order has filled after its end. The fill is booked, and any surplus is closed"
        desk.alert("critical", text, holding.name, "invariant")
    pnl = accounts.book(desk, holding, fill)
    if desk.watches_losses:
        losses.follow_fill(holding, fill)
    answers.record_fill(desk, holding, fill, order)
    progress.follow_fill(desk, holding, fill, order, before)
    return pnl


def _book_other(desk: Desk, holding: Holding, event: Booking) -> Decimal | None:
    before, pnl = holding.position.quantity, accounts.book(desk, holding, event)
    if (after := holding.position.quantity) and after * before <= ZERO:
        board.halt(desk, holding.name, f"an adjustment has turned a position of {before} into {after}")
    if before and after != before:
        answers.empty_lots(holding)
        progress.follow_adjustment(desk, holding, before)
    return pnl


def record_end(desk: Desk, holding: Holding, event: OrderCanceled | OrderRejected | OrderExpired) -> None:
    """Record that an order has ended. If its quantity is still wanted, a new order is placed at the next decision."""
    reason = event.reason if isinstance(event, OrderCanceled) else ""
    order = answers.record_end(desk, holding, event.order, reason)
    if order is None:
        faults.report_stray_answer(desk, event, event.order)
        return
    is_rejection = isinstance(event, OrderRejected) and event.reason != NOT_RESTING and not order.is_post_only
    if is_rejection and answers.is_needed(holding, order):
        board.count_rate(desk, "rejected_orders", is_bad=True)
    if holding.orders.backoffs:
        faults.report_refusal(desk, holding, order, is_rejection=is_rejection)
    if not order.protects:
        desk.touch_waiting()
        if order.terms.role == "entry":
            if text := faults.missed_entry(desk, holding, order, reason, has_expired=isinstance(event, OrderExpired)):
                desk.alert("warning", f"{holding.name}: {text}", holding.name)
            progress.follow_end(desk, holding, order, reason)
    elif isinstance(event, OrderCanceled) and event.reason == TOO_SMALL_ALONE:  # it has triggered
        progress.give_up(desk, holding, -order.terms.side, "stop" if order.terms.role == "stop" else "take-profit")
    elif problem := faults.lost_stop(holding, order):
        board.halt(desk, holding.name, problem)


def record_corporate_action(desk: Desk, holding: Holding, event: CorporateActionTaken) -> None:
    """Apply a split, a dividend or a delisting to an instrument's prices, position, wanted position and orders.

    They all change at once, so that no circuit breaker mistakes the action for a price move or a loss.
    """
    market, last_split = holding.market, holding.market.actions.get("split")
    action = record_action(desk, holding, event)
    if market.actions.get("split") != last_split and market.priced_at > event.occurred_at:
        board.halt(desk, holding.name, "its split was reported after its first new price; compare the position")
    if action is None:
        return
    if (pnl := accounts.book_corporate_action(desk, holding, action)) is not None:
        trades.close(desk, holding, sign(action.held), pnl)
    if action.action != "delisting":
        voting.restate(desk, action)
    if action.action != "dividend":
        permits.end_all(desk, holding, "the position has changed since")
    markets.restate_moves(holding, action.factor)
    if action.action == "split":
        restating.split_goal(desk, holding, action)
        answers.split_orders(holding, action)
    elif action.action == "delisting":
        timetable.keep_flat(holding, DELISTED)
    answers.empty_lots(holding)
    if action.held and not action.quantity:
        progress.follow_cash_out(desk, holding, sign(action.held))
    desk.priced_seq = desk.seq
    desk.touch(holding)
    desk.touch_waiting()
