"""Keeps a sized entry waiting until the user's risk file has checked it and, if it is large, a person has confirmed it.

The *risk file* is the user's own code of risk checks, `risk.code`. It and the person answer through the journal. An
answer only bounds the entry, which is then checked again at fresh prices.
"""

from decimal import Decimal

from msgspec.structs import replace

from quorum.agents import agenda, valuation
from quorum.agents.breakers.strategy import ANSWER_WITHIN_NS
from quorum.agents.desk import Desk
from quorum.agents.goals import votes
from quorum.agents.goals.levels import level_price
from quorum.agents.goals.progress import drop_leg
from quorum.agents.goals.sizer import is_too_small, position_unless_closing
from quorum.agents.instrument import InstrumentState
from quorum.agents.intents import OrderIntent
from quorum.agents.memory import trades
from quorum.agents.policy.rejections import VETOED, Rejection
from quorum.agents.risk import decisions, proposals
from quorum.agents.risk.checks import restriction_on_entry
from quorum.agents.risk.headroom import ApprovedSize
from quorum.agents.state.goals import LegKey, SizedLeg
from quorum.agents.state.risk import PendingApproval, PendingManualTrade, RiskFileCheck
from quorum.ledger.money import CENT, COST_STEP, ZERO, exact, floor_to_step, plain, to_cent
from quorum.schemas.base import NS_PER_S, venue_of
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.events.decisions import Clamp, ConfirmationRequested
from quorum.schemas.events.targets import CheckRequested, EntryCap, EntryChecked

_NO_ANSWER_CAP = EntryCap(check="risk.code", notional=0.0, reason="the risk file did not answer in time")


def obtain_approvals(desk: Desk, entry: OrderIntent, size: ApprovedSize) -> ApprovedSize | Rejection | None:
    """Have a sized entry allowed by the user's risk file and, if needed, by a person. Each answer is used once.

    Return the size that they allow, a rejection, or None while an answer is pending.
    """
    instrument = entry.instrument
    pending = instrument.pending_approvals
    side = entry.leg.side

    # The risk file comes first, so that a person is asked only about what it allows.
    if desk.book.risk.code:
        check = _poll_risk_file(desk, entry, size)
        if check is None:
            return None
        capped = _capped_by_risk_file(instrument, check, size)
        if isinstance(capped, Rejection):
            return capped
        size = capped
        pending.risk_file_checks.remove(check)

    # A person has confirmed a quantity that was already capped. It is applied only now, because a risk file that halves
    # whatever it is asked about would otherwise halve it again.
    if pending.confirmations and (confirmation := _approval_for(pending.confirmations, entry.leg.key)):
        pending.confirmations.remove(confirmation)
        return replace(size, quantity=min(size.quantity, confirmation.max_quantity))

    if needs_confirmation(desk, instrument, side, size):
        # An operator's trade that has grown past `confirm_above_notional` since it became the goal is cut back to that
        # amount. For any other entry, a person is asked.
        smaller = _cut_below_threshold(desk, instrument, side, size) if instrument.goal.is_manual else None
        if smaller is None:
            _propose_to_person(desk, entry, size)
            return None
        size = smaller

    # Nobody has confirmed this entry, so a higher price at its fill must not lift it above the threshold.
    threshold = desk.decimal_limits.get("confirm_above_notional")
    return size if threshold is None else replace(size, max_notional=min(size.max_notional, threshold))


def _approval_for(approvals: list[PendingApproval], leg_key: LegKey) -> PendingApproval | None:
    """Return the pending approval that is about this leg, if there is one."""
    return next((approval for approval in approvals if approval.leg_key == leg_key), None)


def end_obsolete(desk: Desk, instrument: InstrumentState) -> None:
    """End the requests to a person or the user's risk file that have timed out, or no longer match the goal."""
    pending = instrument.pending_approvals

    # An entry whose request is merely ended may ask again. One that a person has not confirmed in time may not.
    wanted_legs = {leg.key for leg in instrument.goal.entries}
    for confirmation in list(pending.confirmations):
        side = confirmation.leg_key.side
        if confirmation.leg_key not in wanted_legs:
            _end_confirmation(desk, instrument, confirmation, Rejection("a newer proposal takes its place"))
        elif votes.vetoes(desk.book, instrument, side, desk.now):
            _end_confirmation(desk, instrument, confirmation, Rejection(VETOED))
        elif instrument.position_with_entries(side) != confirmation.position_when_asked:
            _end_confirmation(desk, instrument, confirmation, Rejection("the position has changed since"))
        elif confirmation.expires_at <= desk.now:
            reject_unconfirmed(desk, instrument, confirmation, Rejection("not confirmed in time"))
    if pending.manual_trade and pending.manual_trade.confirmation.expires_at <= desk.now:
        reject_unconfirmed(desk, instrument, pending.manual_trade.confirmation, Rejection("not confirmed in time"))
    _expire_risk_file_checks(desk, instrument)

    # The remaining requests must time out even if no price arrives.
    unanswered_checks = [check for check in pending.risk_file_checks if not check.is_answered]
    for request in awaiting_person(instrument) + unanswered_checks:
        agenda.set_timer(desk, request.expires_at, instrument)


def cancel_all(desk: Desk, instrument: InstrumentState, reason: str) -> None:
    """Cancel an instrument's requests to a person and to the risk file. Entries that are still wanted ask again."""
    instrument.pending_approvals.risk_file_checks.clear()
    for confirmation in awaiting_person(instrument):
        _end_confirmation(desk, instrument, confirmation, Rejection(reason))


# The risk file


def _poll_risk_file(desk: Desk, entry: OrderIntent, size: ApprovedSize) -> PendingApproval | None:
    """Return the answer of the user's risk file about an entry. Without one, ask it once it is free, and return None.

    The risk file gets one entry at a time, because each check must see the entries that were approved before it.
    """
    instrument = entry.instrument
    leg = entry.leg
    check = _approval_for(instrument.pending_approvals.risk_file_checks, leg.key)
    if check and check.is_answered:
        if desk.risk_state.current_check == RiskFileCheck(instrument.name, check.id):
            _release_risk_file(desk)
        return check
    if desk.risk_state.current_check:
        agenda.postpone(desk, instrument)
        return None

    stop = level_price(entry.stop, leg.price, -leg.side)
    notional = float(size.quantity * size.unit_value)
    request_id = _request_check(desk, instrument, leg.key, size.quantity, notional, leg.price, stop)
    desk.risk_state.current_check = RiskFileCheck(instrument.name, request_id)
    return None


def poll_risk_file_about_stop(
    desk: Desk, instrument: InstrumentState, side: int, entry_price: Decimal, stop: Decimal | None
) -> list[EntryCap] | None:
    """Ask the user's risk file whether a position may have a new stop, or collect its answer.

    Return the caps on notional that the position would then exceed, or None while the answer is pending.
    """
    # A request about a stop is stored like one about an entry of no size, with the stop as its trigger.
    leg_key = LegKey(side, size=0.0, limit=None, trigger=stop)
    quantity = max(position_unless_closing(instrument, side).quantity, instrument.position_with_entries(side))
    notional = float(quantity * valuation.unit_value(desk, instrument, entry_price))

    check = _approval_for(instrument.pending_approvals.risk_file_checks, leg_key)
    if check is None:
        _request_check(desk, instrument, leg_key, quantity, notional, entry_price, stop)
        return None
    if not check.is_answered:
        return None
    instrument.pending_approvals.risk_file_checks.remove(check)
    return [cap for cap in check.caps if cap.notional < notional]


def _request_check(
    desk: Desk,
    instrument: InstrumentState,
    leg_key: LegKey,
    quantity: Decimal,
    notional: float,
    price: Decimal,
    stop: Decimal | None,
) -> str:
    """Emit a request to the user's risk file, keep it as pending until its deadline, and return its id."""
    goal_cause = instrument.goal.cause
    request = desk.emit(
        CheckRequested,
        instrument.name,
        goal_cause,
        side="buy" if leg_key.side > 0 else "sell",
        price=float(price),
        notional=notional,
        stop_price=None if stop is None else float(stop),
    )
    check = PendingApproval(
        id=request.id,
        leg_key=leg_key,
        max_quantity=quantity,
        position_when_asked=instrument.position_with_entries(leg_key.side),
        expires_at=desk.now + ANSWER_WITHIN_NS,
        goal_cause=goal_cause,
    )
    instrument.pending_approvals.risk_file_checks.append(check)
    agenda.set_timer(desk, check.expires_at, instrument)
    return request.id


def _expire_risk_file_checks(desk: Desk, instrument: InstrumentState) -> None:
    """Count the silence of the user's risk file as a cap of 0, and drop its answers after a new bar or a new goal."""
    for check in list(instrument.pending_approvals.risk_file_checks):
        if check.is_answered:
            has_new_bar = instrument.market.bars > check.bars_when_answered
            if has_new_bar or instrument.goal.cause != check.goal_cause:
                instrument.pending_approvals.risk_file_checks.remove(check)
        elif check.expires_at <= desk.now:
            check.is_answered = True
            check.caps = (_NO_ANSWER_CAP,)
            check.bars_when_answered = instrument.market.bars
            desk.alert("risk_file_silent", instrument.name, instrument=instrument.name)


def record_check_answer(desk: Desk, instrument: InstrumentState, answer: EntryChecked) -> None:
    """Store an answer of the user's risk file for the next decision, unless it is late or a duplicate."""
    for check in instrument.pending_approvals.risk_file_checks:
        if check.id == answer.request and not check.is_answered:
            check.is_answered = True
            check.caps = answer.caps
            check.bars_when_answered = instrument.market.bars
            agenda.mark_dirty(desk, instrument)


def _capped_by_risk_file(
    instrument: InstrumentState, check: PendingApproval, uncapped: ApprovedSize
) -> ApprovedSize | Rejection:
    """Cut an entry to the caps on its notional with which the user's risk file has answered.

    Return the new size, or a rejection if a cap is 0 or leaves too little to trade.
    """
    # The answer does not cover more than was asked about.
    size = replace(uncapped, quantity=min(uncapped.quantity, check.max_quantity), clamps=list(uncapped.clamps))
    for cap in check.caps:
        if not cap.notional > 0.0:  # also for NaN
            return Rejection("risk rule", cap.check, value=cap.reason)
        cap_notional = plain(floor_to_step(exact(min(cap.notional, 1e18)), COST_STEP))  # 1e18 keeps it finite

        # The cap also bounds the fill, in case the price rises before it.
        position_notional = instrument.position_with_entries(check.leg_key.side) * size.unit_value
        size.max_notional = min(size.max_notional, position_notional + cap_notional)
        notional = size.quantity * size.unit_value
        if notional <= cap_notional:
            continue

        after = to_cent(cap_notional)
        clamp = Clamp(limit=cap.check, value=cap_notional, before=to_cent(notional), after=after, reason=cap.reason)
        size.clamps.append(clamp)
        size.quantity = floor_to_step(cap_notional / size.unit_value, instrument.spec.lot_size)
        size.is_final = True  # entering the rest later would get around the cap
        if is_too_small(instrument, size.quantity, size.price):
            return Rejection("too small", cap.check, f"{cap_notional:f}", str(after))
    return size


def discard_unused_risk_file_answer(desk: Desk) -> None:
    """After a decision, discard the answer of the user's risk file if no entry has used it.

    The risk file checks one entry at a time, so an unused answer would block all other entries, and go stale.
    """
    current = desk.risk_state.current_check
    if current is None:
        return
    checks = desk.instruments[current.instrument_name].pending_approvals.risk_file_checks
    is_awaiting_answer = not all(check.is_answered for check in checks)
    if not is_awaiting_answer:
        checks[:] = [check for check in checks if check.id != current.request_id]
        _release_risk_file(desk)


def _release_risk_file(desk: Desk) -> None:
    """Free the user's risk file for the next entry, and wake the instruments that have waited for it."""
    desk.risk_state.current_check = None
    agenda.retry_postponed(desk)


# A person


def needs_confirmation(desk: Desk, instrument: InstrumentState, side: int, size: ApprovedSize) -> bool:
    """Return whether a person must confirm an entry, as a breaker, real money or a large position may demand."""
    is_real = desk.is_live and venue_of(instrument.name) in desk.book.accounts
    if restriction_on_entry(desk, instrument, "ask") or (is_real and desk.book.risk.confirm_real_entries):
        return True
    threshold = desk.decimal_limits.get("confirm_above_notional")
    if threshold is None:
        return False

    # The whole position counts, or a series of small adds would creep past the threshold.
    return (size.quantity + instrument.position_with_entries(side)) * size.unit_value > threshold


def _cut_below_threshold(desk: Desk, instrument: InstrumentState, side: int, size: ApprovedSize) -> ApprovedSize | None:
    """Cut an operator's entry to `confirm_above_notional`, above which a person would have to confirm it.

    The entry was below that threshold when it replaced the strategy's goal, and has grown since. Waiting for a person
    now would keep the strategy blocked. Return None if the cut entry is too small to trade, or must still be confirmed.
    """
    threshold = desk.decimal_limits.get("confirm_above_notional", ZERO)
    quantity = min(size.quantity, floor_to_step(threshold / size.unit_value, instrument.spec.lot_size))
    before = to_cent(size.quantity * size.unit_value)
    clamp = Clamp(limit="confirm_above_notional", value=plain(threshold), before=before, after=to_cent(threshold))
    smaller = replace(size, quantity=quantity, clamps=[*size.clamps, clamp])
    if is_too_small(instrument, quantity, size.price) or needs_confirmation(desk, instrument, side, smaller):
        return None
    return smaller


def _propose_to_person(desk: Desk, entry: OrderIntent, size: ApprovedSize) -> None:
    """Log the proposal of a goal's entry, and ask a person to confirm it at this size."""
    instrument = entry.instrument
    proposal_id = proposals.propose_entry(desk, entry)
    if desk.keeps_trades:
        trades.record_proposal(desk, instrument, entry.leg.side, proposal_id)
    confirmation = ask_person(desk, instrument, entry.leg, size.quantity, size.unit_value, proposal_id)
    instrument.pending_approvals.confirmations.append(confirmation)


def ask_person(
    desk: Desk,
    instrument: InstrumentState,
    leg: SizedLeg,
    quantity: Decimal,
    unit_value: Decimal,
    proposal_id: str,
    **manual_trade_fields: object,
) -> PendingApproval:
    """Emit a `ConfirmationRequested` for a proposed trade, set a timer for its deadline, and return it as pending.

    `unit_value` is the notional per unit of `quantity`. `manual_trade_fields` are passed on to the event.
    """
    expires_at = desk.now + int(desk.limits.confirm_within_s) * NS_PER_S
    request = desk.emit(
        ConfirmationRequested,
        instrument.name,
        proposal_id,
        instrument=instrument.name,
        proposal=proposal_id,
        side="buy" if leg.side > 0 else "sell",
        quantity=plain(quantity),
        notional=to_cent(max(quantity * unit_value, CENT)),
        expires_at=expires_at,
        request=instrument.goal.request_id,
        breaker=restriction_on_entry(desk, instrument, "ask"),
        **manual_trade_fields,
    )
    agenda.set_timer(desk, expires_at, instrument)
    return PendingApproval(
        id=request.id,
        leg_key=leg.key,
        max_quantity=quantity,
        position_when_asked=instrument.position_with_entries(leg.side),
        expires_at=expires_at,
        proposal_id=proposal_id,
    )


def hold_manual_trade(instrument: InstrumentState, request: TradeRequested, confirmation: PendingApproval) -> None:
    """Keep an operator's request until a person answers the confirmation. Until then it changes nothing."""
    instrument.pending_approvals.manual_trade = PendingManualTrade(request, confirmation)


def manual_request_of(instrument: InstrumentState, confirmation: PendingApproval) -> TradeRequested | None:
    """Return the operator's request that waits for this confirmation, or None if an entry of the goal does."""
    manual_trade = instrument.pending_approvals.manual_trade
    return manual_trade.request if manual_trade and manual_trade.confirmation is confirmation else None


def confirm(instrument: InstrumentState, confirmation: PendingApproval) -> None:
    """Record that a person has agreed to a trade. A manual trade then no longer waits."""
    confirmation.is_answered = True
    if manual_request_of(instrument, confirmation):
        instrument.pending_approvals.manual_trade = None


def keep_confirmation(instrument: InstrumentState, confirmation: PendingApproval) -> None:
    """Keep the confirmation of a manual trade that has become the goal, so that its entry does not ask again."""
    instrument.pending_approvals.confirmations.append(confirmation)


def restore_proposal_ids(confirmations: list[PendingApproval], entries: list[OrderIntent]) -> None:
    """Give each entry that a person was asked about the id of its earlier proposal, so that it is proposed once."""
    for entry in entries:
        if confirmation := _approval_for(confirmations, entry.leg.key):
            entry.proposal_id = confirmation.proposal_id


def entries_not_awaiting_person(confirmations: list[PendingApproval], entries: list[OrderIntent]) -> list[OrderIntent]:
    """Return the entries on whose side no request to a person is unanswered."""
    waiting_sides = {confirmation.leg_key.side for confirmation in confirmations if not confirmation.is_answered}
    return [entry for entry in entries if entry.leg.side not in waiting_sides]


def awaiting_person(instrument: InstrumentState) -> list[PendingApproval]:
    """Return an instrument's requests for a person's confirmation that have not yet led to an order or ended."""
    confirmations = list(instrument.pending_approvals.confirmations)
    if instrument.pending_approvals.manual_trade:
        confirmations.append(instrument.pending_approvals.manual_trade.confirmation)
    return confirmations


def reject_unconfirmed(
    desk: Desk, instrument: InstrumentState, confirmation: PendingApproval, rejection: Rejection
) -> None:
    """Reject a trade that a person has not confirmed, and drop it from the goal until there is a new signal."""
    is_about_goal = (
        confirmation in instrument.pending_approvals.confirmations
    )  # a manual trade that waits is not the goal yet
    _end_confirmation(desk, instrument, confirmation, rejection)
    if is_about_goal:
        unconfirmed_legs = [leg for leg in instrument.goal.entries if leg.key == confirmation.leg_key]
        for leg in unconfirmed_legs:
            drop_leg(desk, instrument, leg)


def _end_confirmation(
    desk: Desk, instrument: InstrumentState, confirmation: PendingApproval, rejection: Rejection
) -> None:
    """Drop a request for a person's confirmation, and log the rejection of its proposal."""
    if manual_request := manual_request_of(instrument, confirmation):
        manual_request_id = manual_request.id
        instrument.pending_approvals.manual_trade = None
    else:
        manual_request_id = instrument.goal.request_id
        instrument.pending_approvals.confirmations.remove(confirmation)
    is_add = confirmation.position_when_asked != 0
    decisions.log_rejection(desk, instrument, confirmation.proposal_id, rejection, manual_request_id, is_add=is_add)
