"""Carries out an operator's manual trade, and keeps the strategy from undoing it.

A request is approved or denied as a whole, so a reversal that is denied or has to wait closes nothing. The operator
controls the instrument until the trade's orders have ended and its position is closed. After that, the strategy needs a
new signal before it enters. See docs/live.md.
"""

from decimal import Decimal

from msgspec.structs import replace

from quorum.agents import agenda, valuation
from quorum.agents.commands.positions import not_traded
from quorum.agents.desk import Desk
from quorum.agents.goals import manual, progress
from quorum.agents.goals.sizer import size_entries
from quorum.agents.ingestion.corporate_actions import is_delisted
from quorum.agents.instrument import InstrumentState
from quorum.agents.intents import OrderIntent
from quorum.agents.orders.reconciliation import missing_entries, wanted_exits
from quorum.agents.orders.requests import cancel_entries
from quorum.agents.policy.authority import TOO_OLD, is_old
from quorum.agents.policy.rejections import Rejection
from quorum.agents.policy.sizing import SIDE_OF
from quorum.agents.policy.suggested_levels import FARTHEST
from quorum.agents.risk import approvals, decisions
from quorum.agents.risk.entries import dry_run
from quorum.agents.state.goals import SizedLeg
from quorum.agents.state.orders import OrderParams
from quorum.agents.state.risk import PendingApproval
from quorum.ledger.money import ZERO, exact, plain
from quorum.ledger.position import sign
from quorum.schemas.events.control import TradeConfirmed, TradeDeclined, TradeRequested, TradeWithdrawn


def request(desk: Desk, event: TradeRequested) -> None:
    """Start the manual trade that an operator has requested, or report why it is refused."""
    instrument = desk.instruments.get(event.instrument)
    if (objection := _why_forbidden(desk, event) or _objection(desk, instrument, event)) or instrument is None:
        desk.refuse(f"nothing was traded for {event.operator}: {objection}")
        return

    # While a future is being rolled into this contract, the position to close is still in the earlier one.
    earlier = desk.predecessors.get(instrument.name)
    if event.target == "flat" and earlier and earlier.trade and earlier.trade.rolled:
        instrument = earlier
    _start_if_allowed(desk, instrument, event, consent=None)


def _why_forbidden(desk: Desk, event: TradeRequested) -> str:
    """Return why the book's settings do not allow a manual trade, or an empty string if they do."""
    if desk.book.execution.route:
        return "manual trades cannot be routed; to close a routed position, kill the book"
    only_closes = event.target == "flat" and not event.needs_confirmation  # its sender could kill the book anyway
    if not (only_closes or desk.book.risk.manual_trades):
        return "the book accepts no manual trades; set `risk.manual_trades: true`"
    return ""


def _objection(desk: Desk, instrument: InstrumentState | None, event: TradeRequested) -> str:
    """Return why a manual trade is out of date or makes no sense, or an empty string if it may be tried."""
    if instrument is None:
        return not_traded(desk, event.instrument)
    if is_old(event):
        return TOO_OLD

    # The operator may state the position that they saw, so that the request cannot hit another one.
    if event.seen_position:
        changed = changed_since(instrument.name, event.seen_position, instrument.position.quantity)
        if changed:
            return changed
    if not instrument.market.price:
        return f"the book has no price of {event.instrument} yet; check its feed"
    if event.target != "flat":
        return _entry_objection(desk, instrument, event)
    has_terms = event.max_quantity or event.limit_price or event.stop_price or event.take_profit_price
    return "`flat` closes the whole position at the market; leave out quantity and prices" if has_terms else ""


def changed_since(instrument: str, seen: Decimal, held: Decimal) -> str:
    """Return how a position differs from the one that an operator saw, or "" if it is the same one or a rest of it."""
    if held * seen > 0 and abs(held) <= abs(seen):
        return ""
    return f"the position in {instrument} is now {in_words(held)}, not {in_words(seen)}"


def in_words(position: Decimal) -> str:
    """Return a signed quantity as `long 2`, `short 0.5` or `flat`."""
    return f"{'long' if position > 0 else 'short'} {abs(position):f}" if position else "flat"


def _entry_objection(desk: Desk, instrument: InstrumentState, event: TradeRequested) -> str:
    """Return why an operator may not open this position, or an empty string."""
    spec = instrument.spec
    if spec.kept_flat or is_delisted(instrument):
        setting = "closing" if spec.closing else "traded: false"
        status = f"set to `{setting}`" if spec.kept_flat else "delisted"
        return f"{event.instrument} is {status}"
    if instrument.position_with_entries(SIDE_OF[event.target]):
        return f"the book is already {event.target}, or has such an entry, and cannot add; request `flat` first"

    # No strategy will close a manual position, so it must have a stop.
    if not event.stop_price and not desk.book.sets_stop:
        return "a manual position needs a stop; give a stop price, or set `exits.stop_pct`"
    missing = desk.book.features.atr - instrument.market.bars
    if missing > 0 and desk.uses_atr:
        return f"the book's stop and take-profit depend on the ATR, which needs {missing} more bars; try again then"

    # A price far from the market is more likely a typing error than a plan.
    price = instrument.market.price
    levels = {"limit": event.limit_price, "stop": event.stop_price, "take-profit": event.take_profit_price}
    for name, level in levels.items():
        if level and abs(level - price) > FARTHEST * price:
            return f"the {name} {level:g} is over {FARTHEST:.0%} away from the price {price:g}; give a nearer one"
    return ""


def _start_if_allowed(
    desk: Desk, instrument: InstrumentState, event: TradeRequested, consent: PendingApproval | None
) -> None:
    """Try a request as the goal, and put the old goal back unless it may go ahead now.

    `consent` is a person's confirmation of the request, if it has been given.
    """
    old_goal = instrument.goal
    old_trade = instrument.trade
    is_wanted = bool(old_goal.side or old_goal.resting_entries or manual.strategy_side(desk, instrument))
    manual.adopt_request(desk, instrument, event)
    if event.target == "flat":
        goes_ahead = _may_exit(desk, instrument, event, consent, is_wanted=is_wanted)
    else:
        goes_ahead = _may_enter(desk, instrument, event, consent)
    if not goes_ahead:
        manual.use_goal(instrument, old_goal, old_trade)
        return

    # What the old goal still waits for is rejected in its own name, before the request takes its place.
    new_goal = instrument.goal
    manual.use_goal(instrument, old_goal, instrument.trade)
    _reject_unsent(desk, instrument, Rejection("a newer proposal takes its place"))
    approvals.end_all(desk, instrument, "a newer proposal takes its place")
    manual.use_goal(instrument, new_goal, instrument.trade)
    if consent and new_goal.entries:
        approvals.keep_consent(instrument, consent)


def _may_exit(
    desk: Desk, instrument: InstrumentState, event: TradeRequested, consent: PendingApproval | None, *, is_wanted: bool
) -> bool:
    """Return whether a request to be flat goes ahead now. If not, ask a person, or reject it as already flat.

    `is_wanted` says whether the strategy wants a position, which the request would then keep it from opening.
    """
    side = 1 if instrument.position_with_entries(1) > instrument.position_with_entries(-1) else -1
    quantity = instrument.position_with_entries(side)
    must_ask = event.needs_confirmation and not consent
    if not must_ask and (quantity or is_wanted):
        if not _needs_exit(desk, instrument):
            text = f"{event.operator} keeps {instrument.name} flat until the strategy's next signal"
            desk.alert("info", f"{text}; no order was needed")
        return True

    # Either a person must confirm it, or there is nothing to close. Both are logged under a proposal.
    if consent:
        proposal = consent.proposal_id
    else:
        proposal = decisions.propose_exit(desk, instrument, OrderParams("exit", -side), needs_confirmation=must_ask).id
    if quantity:
        _ask_person(desk, instrument, event, SizedLeg(-side, 0.0), quantity, proposal)
    else:
        decisions.log_rejection(desk, instrument, proposal, Rejection("already flat"), event.id, ZERO)
    return False


def _needs_exit(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether the goal calls for an exit that is not under way."""
    return bool(wanted_exits(desk, instrument).keys() - {order.params for order in instrument.orders.working.values()})


def _may_enter(desk: Desk, instrument: InstrumentState, event: TradeRequested, consent: PendingApproval | None) -> bool:
    """Return whether a request for a position goes ahead now. If not, log its rejection or ask a person."""
    rejection = size_entries(desk, instrument, max(valuation.equity(desk), ZERO))

    # While the book works through an outage's backlog, its prices are not the present ones.
    if desk.now < desk.breakers.catching_up_until:
        rejection = Rejection("breaker", "backlog")
    [leg] = instrument.goal.entries
    params = OrderParams("entry", leg.side, leg.limit)
    proposal = consent.proposal_id if consent else ""
    entry = OrderIntent(instrument, leg, params, leg.quantity, leg.stop, leg.take_profit, proposal=proposal)

    cut = rejection or dry_run(desk, entry)
    if isinstance(cut, Rejection):
        decisions.log_rejected_entry(desk, instrument, entry, cut)
        return False
    if consent or not (event.needs_confirmation or approvals.needs_person(desk, instrument, leg.side, cut)):
        return True

    proposal = decisions.propose(desk, instrument, entry, needs_confirmation=True)
    _ask_person(desk, instrument, event, leg, cut.quantity, proposal)
    return False


def _ask_person(
    desk: Desk, instrument: InstrumentState, event: TradeRequested, leg: SizedLeg, quantity: Decimal, proposal: str
) -> None:
    """Ask a person to confirm a manual trade, unless another one in this instrument is already waiting."""
    if instrument.pending.manual_trade:
        decisions.log_rejection(
            desk, instrument, proposal, Rejection("another request awaits confirmation"), event.id, ZERO
        )
        return
    unit = valuation.unit_value(desk, instrument, max(leg.price, exact(instrument.market.price)))
    closes = instrument.position_with_entries(-leg.side)
    pending = approvals.ask_person(
        desk, instrument, leg, quantity, unit, proposal, target=event.target, closes=plain(closes) or None
    )
    approvals.hold_manual_trade(instrument, event, replace(pending, quantity_to_close=closes))


# Answers


def answer(desk: Desk, event: TradeConfirmed | TradeDeclined) -> None:
    """Apply a person's confirmation or refusal of a trade that was waiting for approval."""
    for instrument in desk.instrument_list:
        for pending in approvals.awaiting_person(instrument):
            if pending.id == event.confirmation and not pending.is_answered:
                _follow_answer(desk, instrument, pending, event)
                return
    if isinstance(event, TradeConfirmed):
        desk.refuse(
            f"confirmation {event.confirmation} has no effect: it was answered before, has lapsed, or is unknown"
        )


def _follow_answer(
    desk: Desk, instrument: InstrumentState, pending: PendingApproval, event: TradeConfirmed | TradeDeclined
) -> None:
    """Refuse or confirm a trade that has waited for a person. A confirmed manual trade is checked again at once."""
    agenda.mark_dirty(desk, instrument)
    if isinstance(event, TradeDeclined):
        approvals.refuse(desk, instrument, pending, Rejection("declined", value=event.operator))
        return
    if pending.expires_at <= desk.now:
        approvals.refuse(desk, instrument, pending, Rejection("not confirmed in time"))
        return

    # The strategy's entry goes through risk again at the next decision. A manual trade is not the goal yet.
    request = approvals.manual_trade_of(instrument, pending)
    if request is None:
        approvals.confirm(instrument, pending)
    elif _has_position_changed(instrument, pending):
        approvals.refuse(desk, instrument, pending, Rejection("the position has changed since"))
    else:
        approvals.confirm(instrument, pending)
        _start_if_allowed(desk, instrument, request, pending)


def _has_position_changed(instrument: InstrumentState, pending: PendingApproval) -> bool:
    """Return whether a manual trade would now add to a position, close more than was shown, or close nothing."""
    side = pending.leg_key.side
    would_close = instrument.position_with_entries(-side)
    return bool(
        instrument.position_with_entries(side)
        or would_close > pending.quantity_to_close
        or (pending.quantity_to_close and not would_close)
    )


def withdraw(desk: Desk, event: TradeWithdrawn) -> None:
    """End a manual trade that awaits confirmation, or cancel what has not filled of its entry."""
    for instrument in desk.instrument_list:
        if instrument.pending.manual_trade:
            request, pending = instrument.pending.manual_trade
            if request.id == event.request:
                approvals.refuse(desk, instrument, pending, Rejection("withdrawn", value=event.operator))
                return

        goal = instrument.goal
        if goal.request == event.request and any(
            leg.quantity > instrument.position_on(leg.side) for leg in goal.entries
        ):
            _reject_unsent(desk, instrument, Rejection("withdrawn", value=event.operator))
            progress.drop_entries(instrument)
            cancel_entries(desk, instrument, "withdrawn")
            agenda.mark_dirty(desk, instrument)
            return
    why = "it neither awaits confirmation nor has a working entry; to close a position, request `flat`"
    desk.refuse(f"request {event.request} was not withdrawn: {why}")


def _reject_unsent(desk: Desk, instrument: InstrumentState, rejection: Rejection) -> None:
    """Log the end of a manual trade that has no order yet, so that its request does not go unanswered."""
    goal = instrument.goal
    position = instrument.position.quantity

    # An unsent `flat` shows as a missing exit, and any other unsent request as a missing entry.
    if goal.request and not goal.side and _needs_exit(desk, instrument):
        proposal = decisions.propose_exit(desk, instrument, OrderParams("exit", -sign(position)))
        decisions.log_rejection(desk, instrument, proposal.id, rejection, goal.request, ZERO)
    for entry in missing_entries(instrument)[0] if goal.request else ():
        decisions.log_rejected_entry(desk, instrument, entry, rejection)
