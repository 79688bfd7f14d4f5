"""Holds a sized entry until the book's risk file has checked it and, if it is large, a person has confirmed it.

Both answer through the journal. An answer only bounds the entry, which is then checked again at fresh prices.
"""

from decimal import Decimal

from msgspec.structs import replace

from quorum.agents import agenda, valuation
from quorum.agents.breakers.strategy import ANSWER_WITHIN_NS
from quorum.agents.desk import Desk
from quorum.agents.goals import votes
from quorum.agents.goals.levels import price_of
from quorum.agents.goals.progress import drop_leg
from quorum.agents.goals.sizer import is_too_small, kept
from quorum.agents.instrument import InstrumentState
from quorum.agents.intents import OrderIntent
from quorum.agents.memory import trades
from quorum.agents.policy.rejections import VETOED, Reason, Rejection
from quorum.agents.risk import decisions
from quorum.agents.risk.headroom import ApprovedSize
from quorum.agents.state.goals import LegKey, SizedLeg
from quorum.agents.state.risk import PendingApproval, PendingManualTrade, RiskFileCheck
from quorum.ledger.money import CENT, COST_STEP, ZERO, exact, floor_to_step, plain, to_cent
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.events.decisions import Clamp, ConfirmationRequested
from quorum.schemas.events.targets import CheckRequested, EntryCap, EntryChecked

_SILENCE = EntryCap(check="risk.code", notional=0.0, reason="the risk file did not answer in time")


def obtain(
    desk: Desk, instrument: InstrumentState, entry: OrderIntent, cut: ApprovedSize
) -> ApprovedSize | Rejection | None:
    """Get an entry cleared by the user's risk file and, if needed, by a person.

    Return the entry at its permitted size, a denial, or None while an answer is pending.
    """
    approvals = instrument.pending

    # The risk file comes first, so that a person is asked only about what it allows. Each answer is used once.
    if desk.book.risk.code:
        check = _answered_check(desk, instrument, entry, cut)
        if check is None:
            return None
        if rejection := _apply_caps(instrument, check, cut):
            return rejection
        approvals.risk_file_checks.remove(check)

    # A person's consent is applied after the caps, or a cap that halves would do so twice.
    if consent := _find(approvals.confirmations, entry):
        cut.quantity = min(cut.quantity, consent.max_quantity)
        approvals.confirmations.remove(consent)
        return cut
    if not needs_person(desk, instrument, entry.leg.side, cut):
        return cut

    # A manual trade that is already the goal is cut to below the threshold, if that saves asking.
    smaller = _without_person(desk, instrument, entry.leg.side, cut) if instrument.goal.request else None
    if smaller:
        return smaller
    proposal = decisions.propose(desk, instrument, entry)
    if desk.keeps_trades:
        trades.note_proposal(desk, instrument, entry.leg.side, proposal)
    approvals.confirmations.append(ask_person(desk, instrument, entry.leg, cut.quantity, cut.unit, proposal))
    return None


def _without_person(desk: Desk, instrument: InstrumentState, side: int, cut: ApprovedSize) -> ApprovedSize | None:
    """Return the part of a manual entry that needs no confirmation, if there is one.

    It needed none when it took the strategy's place, and has grown since. To ask now would hold up the strategy.
    """
    most = desk.exact.get("confirm_above_notional", ZERO)
    quantity = min(cut.quantity, floor_to_step(most / cut.unit, instrument.spec.lot_size))
    before = to_cent(cut.quantity * cut.unit)
    after = to_cent(most)
    clamp = Clamp(limit="confirm_above_notional", value=plain(most), before=before, after=after)
    smaller = replace(cut, quantity=quantity, clamps=[*cut.clamps, clamp])
    return (
        None
        if is_too_small(instrument, quantity, cut.price) or needs_person(desk, instrument, side, smaller)
        else smaller
    )


def _find(approvals: list[PendingApproval], entry: OrderIntent) -> PendingApproval | None:
    return next((each for each in approvals if each.leg_key == entry.leg.key), None) if approvals else None


def end_obsolete(desk: Desk, instrument: InstrumentState) -> None:
    """End the pending confirmations and custom risk checks that have timed out, or whose entries are no
    longer wanted.
    """
    approvals = instrument.pending

    # After `_end`, an entry that is still wanted may ask again. `refuse` also drops it from the goal.
    wanted = {leg.key for leg in instrument.goal.entries}
    for pending in list(approvals.confirmations):
        if pending.leg_key not in wanted:
            _end(desk, instrument, pending, Rejection("a newer proposal takes its place"))
        elif votes.vetoes(desk, instrument, pending.leg_key.side):
            _end(desk, instrument, pending, Rejection(VETOED))
        elif instrument.position_with_entries(pending.leg_key.side) != pending.position_when_asked:
            _end(desk, instrument, pending, Rejection("the position has changed since"))
        elif pending.expires_at <= desk.now:
            refuse(desk, instrument, pending, Rejection("not confirmed in time"))
    if approvals.manual_trade and approvals.manual_trade[1].expires_at <= desk.now:
        refuse(desk, instrument, approvals.manual_trade[1], Rejection("not confirmed in time"))
    _expire_checks(desk, instrument)
    for pending in (
        *awaiting_person(instrument),
        *(each for each in approvals.risk_file_checks if not each.is_answered),
    ):
        agenda.set_timer(desk, pending.expires_at, instrument)


# The risk file


def _answered_check(
    desk: Desk, instrument: InstrumentState, entry: OrderIntent, cut: ApprovedSize
) -> PendingApproval | None:
    """Return the risk file's answer about an entry, or None. Without one, ask as soon as the file is free."""
    check = _find(instrument.pending.risk_file_checks, entry)
    leg = entry.leg
    name = instrument.name
    if check and check.is_answered:
        # The risk file gets one entry at a time, since each must see those before it. This one's turn is over.
        if desk.risk_state.current_check == (name, check.id):
            _next_turn(desk)
        return check
    if desk.risk_state.current_check:
        agenda.postpone(desk, instrument)
        return None
    stop = price_of(entry.stop, leg.price, -leg.side)
    notional = float(cut.quantity * cut.unit)
    desk.risk_state.current_check = RiskFileCheck(
        name,
        _request_check(desk, instrument, leg.key, cut.quantity, notional, leg.price, stop),
    )
    return None


def caps_at_stop(
    desk: Desk, instrument: InstrumentState, side: int, entry: Decimal, stop: Decimal | None
) -> list[EntryCap] | None:
    """Ask the user's risk file about a position with a new stop.

    Return the size caps that it exceeds; None while waiting.
    """
    # A question about a stop is stored like one about an entry of no size, with the stop in place of its trigger.
    key = LegKey(side, 0.0, None, stop)
    quantity = max(kept(instrument, side).quantity, instrument.position_with_entries(side))
    notional = float(quantity * valuation.unit_value(desk, instrument, entry))

    checks = instrument.pending.risk_file_checks
    check = next((each for each in checks if each.leg_key == key), None)
    if check is None:
        _request_check(desk, instrument, key, quantity, notional, entry, stop)
        return None
    if not check.is_answered:
        return None
    checks.remove(check)
    return [cap for cap in check.caps if cap.notional < notional]


def _request_check(
    desk: Desk,
    instrument: InstrumentState,
    key: LegKey,
    quantity: Decimal,
    notional: float,
    price: Decimal,
    stop: Decimal | None,
) -> str:
    """Ask the risk file about a position, and return the id of the request."""
    side = key.side
    goal = instrument.goal.cause
    expires_at = desk.now + ANSWER_WITHIN_NS
    params = {"price": float(price), "notional": notional, "stop_price": None if stop is None else float(stop)}
    id = desk.emit(CheckRequested, instrument.name, goal, side="buy" if side > 0 else "sell", **params).id
    pending = PendingApproval(
        id=id,
        leg_key=key,
        max_quantity=quantity,
        position_when_asked=instrument.position_with_entries(side),
        expires_at=expires_at,
        goal_cause=goal,
    )
    instrument.pending.risk_file_checks.append(pending)
    agenda.set_timer(desk, expires_at, instrument)
    return id


def _expire_checks(desk: Desk, instrument: InstrumentState) -> None:
    """Count the risk file's silence as a refusal, and drop its answers once there is a new bar or a new goal."""
    for check in list(instrument.pending.risk_file_checks):
        if not check.is_answered and check.expires_at <= desk.now:
            check.is_answered = True
            check.caps = (_SILENCE,)
            check.bars_when_answered = instrument.market.bars
            desk.alert(
                "warning", f"{instrument.name}: more risk is refused, because {_SILENCE.reason}", instrument.name
            )
        elif check.is_answered and (
            instrument.market.bars > check.bars_when_answered or instrument.goal.cause != check.goal_cause
        ):
            instrument.pending.risk_file_checks.remove(check)


def record_check(desk: Desk, instrument: InstrumentState, event: EntryChecked) -> None:
    """Store the result of the user's custom risk checks on an entry, unless it is late or a duplicate."""
    for check in instrument.pending.risk_file_checks:
        if check.id == event.request and not check.is_answered:
            check.is_answered = True
            check.caps = event.caps
            check.bars_when_answered = instrument.market.bars
            agenda.mark_dirty(desk, instrument)


def _apply_caps(instrument: InstrumentState, check: PendingApproval, cut: ApprovedSize) -> Rejection | None:
    """Reduce an entry's size to the caps that the user's risk file has answered. Return a denial if nothing is left."""
    cut.quantity = min(cut.quantity, check.max_quantity)  # the answer does not cover more than was asked about
    for cap in check.caps:
        if not cap.notional > 0.0:  # also for NaN
            return Rejection("risk rule", cap.check, value=cap.reason)

        # The cap also bounds the fill, in case the price rises before it.
        most = plain(floor_to_step(exact(min(cap.notional, 1e18)), COST_STEP))  # 1e18 keeps it finite
        cut.max_notional = min(cut.max_notional, instrument.position_with_entries(check.leg_key.side) * cut.unit + most)
        notional = cut.quantity * cut.unit
        if notional <= most:
            continue

        after = to_cent(most)
        cut.clamps.append(Clamp(limit=cap.check, value=most, before=to_cent(notional), after=after, reason=cap.reason))
        cut.quantity = floor_to_step(most / cut.unit, instrument.spec.lot_size)
        cut.is_final = True
        if is_too_small(instrument, cut.quantity, cut.price):
            return Rejection("too small", cap.check, f"{most:f}", str(after))
    return None


def drop_unused_check(desk: Desk) -> None:
    """Discard a custom risk check's result that was not used.

    It would go stale, and block the checks of other entries.
    """
    if desk.risk_state.current_check:
        name, id = desk.risk_state.current_check
        checks = desk.instruments[name].pending.risk_file_checks
        if all(each.is_answered for each in checks):
            checks[:] = [each for each in checks if each.id != id]
            _next_turn(desk)


def _next_turn(desk: Desk) -> None:
    """Free the risk file for the next entry, and wake those that have waited for it."""
    desk.risk_state.current_check = None
    agenda.retry_postponed(desk)


# A person


def needs_person(desk: Desk, instrument: InstrumentState, side: int, cut: ApprovedSize) -> bool:
    """Return whether an entry needs a person's confirmation.

    If not, cap it so that its fill stays below that threshold.
    """
    if desk.restriction_on(instrument, "ask"):
        return True
    if (most := desk.exact.get("confirm_above_notional")) is None:
        return False
    if (cut.quantity + instrument.position_with_entries(side)) * cut.unit > most:  # adds must not creep past it
        return True
    cut.max_notional = min(cut.max_notional, most)
    return False


def ask_person(
    desk: Desk,
    instrument: InstrumentState,
    leg: SizedLeg,
    quantity: Decimal,
    unit: Decimal,
    proposal: str,
    **manual: object,
) -> PendingApproval:
    """Emit a `ConfirmationRequested` for a trade that a person must approve, and return the pending request.

    `unit` is the notional per unit of `quantity`, and `proposal` is the id of the `TradeProposed`. `manual` has the
    event's fields that describe a manual trade.
    """
    expires_at = desk.now + int(desk.limits.confirm_within_s) * NS_PER_S
    request = desk.emit(
        ConfirmationRequested,
        instrument.name,
        proposal,
        instrument=instrument.name,
        proposal=proposal,
        side="buy" if leg.side > 0 else "sell",
        quantity=plain(quantity),
        notional=to_cent(max(quantity * unit, CENT)),
        expires_at=expires_at,
        request=instrument.goal.request,
        breaker=desk.restriction_on(instrument, "ask"),
        **manual,
    )
    agenda.set_timer(desk, expires_at, instrument)
    adds_to = instrument.position_with_entries(leg.side)
    return PendingApproval(
        id=request.id,
        leg_key=leg.key,
        max_quantity=quantity,
        position_when_asked=adds_to,
        expires_at=expires_at,
        proposal_id=proposal,
    )


def hold_manual_trade(instrument: InstrumentState, request: TradeRequested, pending: PendingApproval) -> None:
    """Keep an operator's request until a person answers `pending`. Until then it changes nothing."""
    instrument.pending.manual_trade = PendingManualTrade(request, pending)


def manual_trade_of(instrument: InstrumentState, pending: PendingApproval) -> TradeRequested | None:
    """Return the operator's request that waits for this confirmation, or None if it is about the goal's own entry."""
    if instrument.pending.manual_trade is None:
        return None
    request, awaited = instrument.pending.manual_trade
    return request if awaited is pending else None


def confirm(instrument: InstrumentState, pending: PendingApproval) -> None:
    """Note that a person has agreed to a trade. A manual trade then no longer waits."""
    pending.is_answered = True
    if manual_trade_of(instrument, pending):
        instrument.pending.manual_trade = None


def keep_consent(instrument: InstrumentState, pending: PendingApproval) -> None:
    """Keep the confirmation of a manual trade that has become the goal, so that its entry does not ask again."""
    instrument.pending.confirmations.append(pending)


def not_awaiting_person(instrument: InstrumentState, entries: list[OrderIntent]) -> list[OrderIntent]:
    """Return the entries in whose direction no confirmation is pending. A confirmed entry keeps its proposal's id."""
    approvals = instrument.pending.confirmations
    for entry in entries:
        if pending := _find(approvals, entry):
            entry.proposal = pending.proposal_id
    return [entry for entry in entries if all(x.is_answered or x.leg_key.side != entry.leg.side for x in approvals)]


def awaiting_person(instrument: InstrumentState) -> list[PendingApproval]:
    """Return an instrument's requests for a person's confirmation that have not yet led to an order or ended."""
    approvals = instrument.pending
    return (
        [*approvals.confirmations, approvals.manual_trade[1]] if approvals.manual_trade else [*approvals.confirmations]
    )


def refuse(desk: Desk, instrument: InstrumentState, pending: PendingApproval, rejection: Rejection) -> None:
    """Reject a trade that a person has not confirmed. It is not proposed again before a new signal."""
    is_about_goal = pending in instrument.pending.confirmations  # a manual trade that waits is not the goal yet
    _end(desk, instrument, pending, rejection)
    if is_about_goal:
        for leg in [leg for leg in instrument.goal.entries if leg.key == pending.leg_key]:
            drop_leg(desk, instrument, leg)


def end_all(desk: Desk, instrument: InstrumentState, reason: Reason) -> None:
    """Cancel an instrument's pending confirmations and custom risk checks. Entries that are still wanted ask again."""
    instrument.pending.risk_file_checks.clear()
    for pending in awaiting_person(instrument):
        _end(desk, instrument, pending, Rejection(reason))


def _end(desk: Desk, instrument: InstrumentState, pending: PendingApproval, rejection: Rejection) -> None:
    """Drop a request for confirmation, and log the rejection of its proposal."""
    if manual_trade := manual_trade_of(instrument, pending):
        request = manual_trade.id
        instrument.pending.manual_trade = None
    else:
        request = instrument.goal.request
        instrument.pending.confirmations.remove(pending)
    decisions.log_rejection(desk, instrument, pending.proposal_id, rejection, request, pending.position_when_asked)
