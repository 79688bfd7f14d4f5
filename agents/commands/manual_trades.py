"""Carries out an operator's manual trade, and keeps the strategy from undoing it.

A request is approved or rejected as a whole, so a reversal that is rejected or has to wait closes nothing. The operator
controls the instrument until the trade's orders have ended and its position is closed. After that, the strategy needs a
new signal before it enters. See docs/live.md.
"""

from decimal import Decimal

from msgspec.structs import replace

from quorum.agents import agenda, valuation
from quorum.agents.commands.positions import unknown_instrument
from quorum.agents.desk import Desk
from quorum.agents.goals import manual, progress
from quorum.agents.goals.sizer import size_entries
from quorum.agents.ingestion.corporate_actions import is_delisted
from quorum.agents.instrument import InstrumentState
from quorum.agents.intents import OrderIntent
from quorum.agents.orders.reconciliation import compare_entries, wanted_exits
from quorum.agents.orders.requests import cancel_entries
from quorum.agents.policy.authority import OUT_OF_DATE, is_out_of_date
from quorum.agents.policy.rejections import Rejection
from quorum.agents.policy.sizing import SIDE_OF
from quorum.agents.policy.suggested_levels import MAX_DISTANCE_FRACTION
from quorum.agents.risk import approvals, decisions, proposals
from quorum.agents.risk.entries import dry_run
from quorum.agents.state.goals import Goal, SizedLeg
from quorum.agents.state.orders import OrderParams
from quorum.agents.state.risk import PendingApproval
from quorum.ledger.money import ZERO, exact, plain
from quorum.ledger.position import sign
from quorum.schemas.alerts.catalog import Problem
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import TradeConfirmed, TradeDeclined, TradeRequested, TradeWithdrawn

# Requests


def on_request(desk: Desk, request: TradeRequested) -> None:
    """Start the manual trade that an operator has requested, or refuse it with an alert."""
    if reason := _why_forbidden(desk.book, request) or _why_invalid(desk, request):
        desk.refuse("trade_refused", operator=request.operator, reason=reason)
        return
    instrument = desk.instruments[request.instrument]

    # While a future is being rolled into this contract, the position to close is still in the earlier one.
    earlier = desk.predecessors.get(instrument.name)
    if request.target == "flat" and earlier and earlier.trade and earlier.trade.pending_roll:
        instrument = earlier
    _start_if_allowed(desk, instrument, request, confirmation=None)


def _why_forbidden(book: Book, request: TradeRequested) -> Problem | None:
    """Return why the book's settings do not allow a manual trade, or None if they do."""
    if book.execution.route:
        return Problem("manual_trade_routed")

    # An operator may always close a position, since the kill switch would let them do that anyway. A request that
    # asks for a person's confirmation is only a proposal, and has no such right.
    is_operators_close = request.target == "flat" and not request.needs_confirmation
    if not (is_operators_close or book.risk.manual_trades):
        return Problem("manual_trades_off")
    return None


def _why_invalid(desk: Desk, request: TradeRequested) -> Problem | None:
    """Return why a manual trade is out of date or makes no sense, or None if it may be tried."""
    instrument = desk.instruments.get(request.instrument)
    if instrument is None:
        return unknown_instrument(desk.instruments, request.instrument)
    if is_out_of_date(request):
        return OUT_OF_DATE

    # The operator may give the position that they saw, so that the request cannot hit another one.
    if request.seen_position:
        change = why_position_changed(instrument.name, request.seen_position, instrument.position.quantity)
        if change:
            return change
    if instrument.market.price == 0.0:
        return Problem("no_price", instrument=request.instrument)

    if request.target != "flat":
        return _why_entry_invalid(desk, instrument, request)
    has_params = request.max_quantity or request.limit_price or request.stop_price or request.take_profit_price
    return Problem("flat_with_prices") if has_params else None


def why_position_changed(instrument_name: str, expected: Decimal, position: Decimal) -> Problem | None:
    """Return how a position differs from the one that an operator saw, or None if it is that one or a rest of it."""
    is_same_side = position * expected > 0
    if is_same_side and abs(position) <= abs(expected):
        return None
    return Problem(
        "position_changed",
        instrument=instrument_name,
        position=position_in_words(position),
        expected=position_in_words(expected),
    )


def position_in_words(position: Decimal) -> str:
    """Return a signed quantity as `long 2`, `short 0.5` or `flat`."""
    return f"{'long' if position > 0 else 'short'} {abs(position):f}" if position else "flat"


def _why_entry_invalid(desk: Desk, instrument: InstrumentState, request: TradeRequested) -> Problem | None:
    """Return why an operator may not open this position, or None."""
    spec = instrument.spec
    if spec.kept_flat or is_delisted(instrument):
        by_setting = "instrument_closing" if spec.closing else "instrument_not_traded"
        return Problem(by_setting if spec.kept_flat else "instrument_delisted", instrument=request.instrument)
    if instrument.position_with_entries(SIDE_OF[request.target]) != 0:
        return Problem("cannot_add", side=request.target)

    # No strategy will close a manual position, so it must have a stop.
    if not request.stop_price and not desk.book.sets_stop:
        return Problem("stop_needed")
    bars_needed = desk.book.features.atr - instrument.market.bars
    if bars_needed > 0 and desk.uses_atr:
        return Problem("atr_needs_bars", bars=bars_needed)

    # A price far from the market is more likely a typing error than a plan.
    price = instrument.market.price
    levels = {"limit": request.limit_price, "stop": request.stop_price, "take-profit": request.take_profit_price}
    for name, level in levels.items():
        if level and abs(level - price) > MAX_DISTANCE_FRACTION * price:
            return Problem(
                "price_too_far", level=name, level_price=level, price=price, max_distance=MAX_DISTANCE_FRACTION
            )
    return None


def _start_if_allowed(
    desk: Desk, instrument: InstrumentState, request: TradeRequested, confirmation: PendingApproval | None
) -> None:
    """Make a manual trade the instrument's goal, unless risk rejects it or a person has yet to confirm it.

    `confirmation` is a person's confirmation of the request, if it has been given.
    """
    old_goal = instrument.goal
    old_trade = instrument.trade
    was_position_wanted = bool(old_goal.side or old_goal.resting_entries or manual.strategy_side(desk, instrument))

    # Risk can only check an instrument's goal. So the request becomes the goal, and is undone if it cannot go ahead.
    manual.adopt_request(desk, instrument, request)
    if request.target == "flat":
        goes_ahead = _review_exit(desk, instrument, request, confirmation, was_position_wanted=was_position_wanted)
    else:
        goes_ahead = _review_entry(desk, instrument, request, confirmation)
    if not goes_ahead:
        manual.set_goal_and_trade(instrument, old_goal, old_trade)
        return

    _reject_proposals_of(desk, instrument, old_goal)

    # The entry goes through risk again at the next decision, which must not ask the person a second time.
    if confirmation and instrument.goal.entries:
        approvals.keep_confirmation(instrument, confirmation)


def _reject_proposals_of(desk: Desk, instrument: InstrumentState, replaced_goal: Goal) -> None:
    """Reject the trades of a goal that was just replaced, if they have no order yet or still wait for approval."""
    # A rejection is logged in the name of the instrument's goal, so the replaced one is put back meanwhile.
    new_goal = instrument.goal
    manual.set_goal_and_trade(instrument, replaced_goal, instrument.trade)
    _reject_unsent(desk, instrument, Rejection("a newer proposal takes its place"))
    approvals.cancel_all(desk, instrument, "a newer proposal takes its place")
    manual.set_goal_and_trade(instrument, new_goal, instrument.trade)


def _review_exit(
    desk: Desk,
    instrument: InstrumentState,
    request: TradeRequested,
    confirmation: PendingApproval | None,
    *,
    was_position_wanted: bool,
) -> bool:
    """Return whether a manual request to be flat goes ahead now. If not, ask a person, or reject it as already flat."""
    # What has to be closed is the position and its working entries, on the side that has more of them.
    side = 1 if instrument.position_with_entries(1) > instrument.position_with_entries(-1) else -1
    quantity = instrument.position_with_entries(side)
    must_ask = request.needs_confirmation and confirmation is None

    # Even without a position the request has an effect, if it keeps the strategy from opening one that it wants.
    if not must_ask and (quantity != 0 or was_position_wanted):
        # The approval of an exit order answers the operator. If there will be none, an alert must do that.
        if not _needs_new_exit_order(desk, instrument):
            desk.alert("kept_flat", operator=request.operator, instrument=instrument.name)
        return True

    # Either a person must confirm it, or there is nothing to close. Both are logged under a proposal.
    if confirmation:
        proposal_id = confirmation.proposal_id
    else:
        params = OrderParams("exit", -side)
        proposal_id = proposals.propose_exit(desk, instrument, params, needs_confirmation=must_ask).id
    if quantity != 0:
        _ask_person(desk, instrument, request, SizedLeg(-side, size=0.0), quantity, proposal_id)
    else:
        decisions.log_rejection(desk, instrument, proposal_id, Rejection("already flat"), request.id)
    return False


def _needs_new_exit_order(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether the goal calls for an exit order that has not been sent yet."""
    working_params = {order.params for order in instrument.orders.working.values()}
    return not wanted_exits(desk, instrument).keys() <= working_params


def _review_entry(
    desk: Desk, instrument: InstrumentState, request: TradeRequested, confirmation: PendingApproval | None
) -> bool:
    """Size and check a manual entry that has provisionally become the goal, and return whether it goes ahead now.

    If it does not, log its rejection or ask a person.
    """
    rejection = size_entries(desk, instrument, max(valuation.equity(desk), ZERO))

    # While the book works through an outage's backlog, its prices are not the present ones.
    if desk.now < desk.breakers.catching_up_until:
        rejection = Rejection("breaker", "backlog")

    [leg] = instrument.goal.entries
    params = OrderParams("entry", leg.side, leg.limit)
    proposal_id = confirmation.proposal_id if confirmation else ""
    entry = OrderIntent(instrument, leg, params, leg.quantity, leg.stop, leg.take_profit, proposal_id=proposal_id)
    outcome = rejection or dry_run(desk, entry)
    if isinstance(outcome, Rejection):
        decisions.log_rejected_entry(desk, entry, outcome)
        return False

    if confirmation:
        return True
    if request.needs_confirmation or approvals.needs_confirmation(desk, instrument, leg.side, outcome):
        proposal_id = proposals.propose_entry(desk, entry, needs_confirmation=True)
        _ask_person(desk, instrument, request, leg, outcome.quantity, proposal_id)
        return False
    return True


def _ask_person(
    desk: Desk, instrument: InstrumentState, request: TradeRequested, leg: SizedLeg, quantity: Decimal, proposal_id: str
) -> None:
    """Ask a person to confirm a manual trade. Reject it if another one in this instrument is already waiting."""
    if instrument.pending_approvals.manual_trade:
        rejection = Rejection("another request awaits confirmation")
        decisions.log_rejection(desk, instrument, proposal_id, rejection, request.id)
        return

    # The person sees the notional at the higher of the order's price and the last one, and what would be closed.
    unit_value = valuation.unit_value(desk, instrument, max(leg.price, exact(instrument.market.price)))
    quantity_to_close = instrument.position_with_entries(-leg.side)
    confirmation = approvals.ask_person(
        desk,
        instrument,
        leg,
        quantity,
        unit_value,
        proposal_id,
        target=request.target,
        closes=plain(quantity_to_close) or None,
    )
    approvals.hold_manual_trade(instrument, request, replace(confirmation, quantity_to_close=quantity_to_close))


# Answers and withdrawals


def on_answer(desk: Desk, answer: TradeConfirmed | TradeDeclined) -> None:
    """Apply a person's answer to the trade that waits for it. Refuse a confirmation for which none waits."""
    for instrument in desk.instrument_list:
        for confirmation in approvals.awaiting_person(instrument):
            if confirmation.id == answer.confirmation and not confirmation.is_answered:
                _apply_answer(desk, instrument, confirmation, answer)
                return
    if isinstance(answer, TradeConfirmed):
        desk.refuse("confirmation_refused", confirmation=answer.confirmation)


def _apply_answer(
    desk: Desk, instrument: InstrumentState, confirmation: PendingApproval, answer: TradeConfirmed | TradeDeclined
) -> None:
    """Reject or confirm a trade that has waited for a person's answer."""
    agenda.mark_dirty(desk, instrument)
    if isinstance(answer, TradeDeclined):
        approvals.reject_unconfirmed(desk, instrument, confirmation, Rejection("declined", value=answer.operator))
        return
    if confirmation.expires_at <= desk.now:
        approvals.reject_unconfirmed(desk, instrument, confirmation, Rejection("not confirmed in time"))
        return

    # The strategy's entry goes through risk again at the next decision. A manual trade is not the goal yet, so it is
    # checked again at once.
    manual_request = approvals.manual_request_of(instrument, confirmation)
    if manual_request is None:
        approvals.confirm(instrument, confirmation)
    elif _has_position_changed(instrument, confirmation):
        approvals.reject_unconfirmed(desk, instrument, confirmation, Rejection("the position has changed since"))
    else:
        approvals.confirm(instrument, confirmation)
        _start_if_allowed(desk, instrument, manual_request, confirmation)


def _has_position_changed(instrument: InstrumentState, confirmation: PendingApproval) -> bool:
    """Return whether a manual trade would now do something other than what the person was asked to confirm."""
    side = confirmation.leg_key.side
    quantity_to_close = instrument.position_with_entries(-side)
    would_add = instrument.position_with_entries(side) != 0
    would_close_more = quantity_to_close > confirmation.quantity_to_close
    is_already_closed = confirmation.quantity_to_close != 0 and quantity_to_close == 0
    return would_add or would_close_more or is_already_closed


def on_withdrawal(desk: Desk, withdrawal: TradeWithdrawn) -> None:
    """End a manual trade that awaits confirmation, or cancel what has not filled of its entry. Otherwise refuse."""
    rejection = Rejection("withdrawn", value=withdrawal.operator)
    for instrument in desk.instrument_list:
        waiting = instrument.pending_approvals.manual_trade
        if waiting and waiting.request.id == withdrawal.request:
            approvals.reject_unconfirmed(desk, instrument, waiting.confirmation, rejection)
            return

        # The request may have become the goal. What has filled of it stays as a position.
        goal = instrument.goal
        is_goal = goal.request_id == withdrawal.request
        if is_goal and any(leg.quantity > instrument.position_on(leg.side) for leg in goal.entries):
            _reject_unsent(desk, instrument, rejection)
            progress.drop_entries(instrument)
            cancel_entries(desk, instrument, "withdrawn")
            agenda.mark_dirty(desk, instrument)
            return

    desk.refuse("withdrawal_refused", request=withdrawal.request)


def _reject_unsent(desk: Desk, instrument: InstrumentState, rejection: Rejection) -> None:
    """Log a rejection if the goal is a manual trade that has no order yet, so that its request gets an answer."""
    goal = instrument.goal
    if not goal.is_manual:
        return

    # An unsent `flat` shows as a missing exit, and any other unsent request as a missing entry.
    if goal.side == 0 and _needs_new_exit_order(desk, instrument):
        params = OrderParams("exit", -sign(instrument.position.quantity))
        proposal = proposals.propose_exit(desk, instrument, params)
        decisions.log_rejection(desk, instrument, proposal.id, rejection, goal.request_id)
    missing_entries, _ = compare_entries(instrument)
    for entry in missing_entries:
        decisions.log_rejected_entry(desk, entry, rejection)
