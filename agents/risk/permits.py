"""Holds a sized entry until the book's risk file has checked it and, if it is large, a person has confirmed it.

Both answer through the journal. An answer only bounds the entry, which is then judged again at fresh prices.
"""

from __future__ import annotations

from decimal import Decimal

from msgspec.structs import replace

from quorum.agents.breakers.strategy import ANSWER_WITHIN_NS
from quorum.agents.desk import Desk, Holding
from quorum.agents.goals import votes
from quorum.agents.goals.levels import price_of
from quorum.agents.goals.progress import drop_leg
from quorum.agents.goals.sizer import is_too_small, kept
from quorum.agents.intents import Missing
from quorum.agents.memory import trades
from quorum.agents.policy.rejections import VETOED, Denial, Reason
from quorum.agents.risk import decisions
from quorum.agents.risk.room import Cut
from quorum.agents.state.goals import LegKey, SizedLeg
from quorum.agents.state.risk import Permit
from quorum.ledger.money import CENT, COST_STEP, ZERO, exact, floor_to_step, plain, to_cent
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.events.decisions import Clamp, ConfirmationRequested
from quorum.schemas.events.targets import CheckRequested, EntryCap, EntryChecked

_SILENCE = EntryCap(check="risk.code", notional=0.0, reason="the risk file did not answer in time")


def obtain(desk: Desk, holding: Holding, entry: Missing, cut: Cut) -> Cut | Denial | None:
    """Get an entry cleared by the user's risk file and, if needed, by a person.

    Return the entry at its permitted size, a denial, or None while an answer is pending.
    """
    permits = holding.permits
    if desk.book.risk.code:
        check = _answered_check(desk, holding, entry, cut)
        if check is None:
            return None
        if denial := _apply_caps(holding, check, cut):
            return denial
        permits.checks.remove(check)

    # A person's consent is applied after the caps, or a cap that halves would do so twice.
    if consent := _find(permits.confirmations, entry):
        cut.quantity = min(cut.quantity, consent.quantity)
        permits.confirmations.remove(consent)
        return cut
    if not needs_person(desk, holding, entry.leg.side, cut):
        return cut

    smaller = _without_person(desk, holding, entry.leg.side, cut) if holding.goal.request else None
    if smaller:
        return smaller
    proposal = decisions.propose(desk, holding, entry)
    if desk.keeps_trades:
        trades.note_proposal(desk, holding, entry.leg.side, proposal)
    permits.confirmations.append(ask_person(desk, holding, entry.leg, cut.quantity, cut.unit, proposal))
    return None


def _without_person(desk: Desk, holding: Holding, side: int, cut: Cut) -> Cut | None:
    """Return the part of a manual entry that needs no confirmation, if there is one.

    It needed none when it took the strategy's place, and has grown since. To ask now would hold up the strategy.
    """
    most = desk.exact.get("confirm_above_notional", ZERO)
    quantity = min(cut.quantity, floor_to_step(most / cut.unit, holding.instrument.lot_size))
    before, after = to_cent(cut.quantity * cut.unit), to_cent(most)
    clamp = Clamp(limit="confirm_above_notional", value=plain(most), before=before, after=after)
    smaller = replace(cut, quantity=quantity, clamps=[*cut.clamps, clamp])
    return None if is_too_small(holding, quantity, cut.price) or needs_person(desk, holding, side, smaller) else smaller


def _find(permits: list[Permit], entry: Missing) -> Permit | None:
    return next((each for each in permits if each.leg == entry.leg.key), None) if permits else None


def pass_time(desk: Desk, holding: Holding) -> None:
    """End the pending confirmations and custom risk checks that have timed out, or whose entries are no
    longer wanted.
    """
    permits, legs = holding.permits, {leg.key for leg in holding.goal.entries}
    for permit in list(permits.confirmations):
        if permit.leg not in legs:
            _end(desk, holding, permit, Denial("a newer proposal takes its place"))
        elif votes.vetoes(desk, holding, permit.leg.side):
            _end(desk, holding, permit, Denial(VETOED))
        elif holding.reach(permit.leg.side) != permit.adds_to:
            _end(desk, holding, permit, Denial("the position has changed since"))
        elif permit.expires_at <= desk.now:
            refuse(desk, holding, permit, Denial("not confirmed in time"))
    if permits.manual and permits.manual[1].expires_at <= desk.now:
        refuse(desk, holding, permits.manual[1], Denial("not confirmed in time"))
    _expire_checks(desk, holding)
    for permit in (*awaiting_person(holding), *(each for each in permits.checks if not each.is_answered)):
        desk.wake(permit.expires_at, holding)


# The risk file


def _answered_check(desk: Desk, holding: Holding, entry: Missing, cut: Cut) -> Permit | None:
    """Return the risk file's answer about an entry. If there is none, ask once it has no other question."""
    check, leg, name = _find(holding.permits.checks, entry), entry.leg, holding.name
    if check and check.is_answered:
        if desk.approvals.checking == (name, check.id):
            _next_turn(desk)
        return check
    if desk.approvals.checking:
        desk.postpone(holding)
        return None
    stop, notional = price_of(entry.stop, leg.price, -leg.side), float(cut.quantity * cut.unit)
    desk.approvals.checking = name, _request_check(desk, holding, leg.key, cut.quantity, notional, leg.price, stop)
    return None


def caps_at_stop(
    desk: Desk, holding: Holding, side: int, entry: Decimal, stop: Decimal | None
) -> list[EntryCap] | None:
    """Ask the user's risk file about a position with a new stop.

    Return the size caps that it exceeds; None while waiting.
    """
    # A question about a stop is stored like one about an entry of no size, with the stop in place of its trigger.
    key = LegKey(side, 0.0, None, stop)
    quantity = max(kept(holding, side).quantity, holding.reach(side))
    notional = float(quantity * desk.unit(holding, entry))

    checks = holding.permits.checks
    check = next((each for each in checks if each.leg == key), None)
    if check is None:
        _request_check(desk, holding, key, quantity, notional, entry, stop)
        return None
    if not check.is_answered:
        return None
    checks.remove(check)
    return [cap for cap in check.caps if cap.notional < notional]


def _request_check(
    desk: Desk, holding: Holding, key: LegKey, quantity: Decimal, notional: float, price: Decimal, stop: Decimal | None
) -> str:
    """Ask the risk file about a position, and return the id of the request."""
    side, goal, expires_at = key.side, holding.goal.cause, desk.now + ANSWER_WITHIN_NS
    terms = {"price": float(price), "notional": notional, "stop_price": None if stop is None else float(stop)}
    id = desk.emit(CheckRequested, holding.name, goal, side="buy" if side > 0 else "sell", **terms).id
    permit = Permit(id=id, leg=key, quantity=quantity, adds_to=holding.reach(side), expires_at=expires_at, goal=goal)
    holding.permits.checks.append(permit)
    desk.wake(expires_at, holding)
    return id


def _expire_checks(desk: Desk, holding: Holding) -> None:
    for check in list(holding.permits.checks):
        if not check.is_answered and check.expires_at <= desk.now:
            check.is_answered, check.caps, check.bars = True, (_SILENCE,), holding.market.bars
            desk.alert("warning", f"{holding.name}: more risk is refused, because {_SILENCE.reason}", holding.name)
        elif check.is_answered and (holding.market.bars > check.bars or holding.goal.cause != check.goal):
            holding.permits.checks.remove(check)


def record_check(desk: Desk, holding: Holding, event: EntryChecked) -> None:
    """Store the result of the user's custom risk checks on an entry, unless it is late or a duplicate."""
    for check in holding.permits.checks:
        if check.id == event.request and not check.is_answered:
            check.is_answered, check.caps, check.bars = True, event.caps, holding.market.bars
            desk.touch(holding)


def _apply_caps(holding: Holding, check: Permit, cut: Cut) -> Denial | None:
    """Reduce an entry's size to the caps that the user's risk file has answered. Return a denial if nothing is left."""
    cut.quantity = min(cut.quantity, check.quantity)  # the answer does not cover more than was asked about
    for cap in check.caps:
        if not cap.notional > 0.0:  # also for NaN
            return Denial("risk rule", cap.check, value=cap.reason)

        # The cap also bounds the fill, in case the price rises before it.
        most = plain(floor_to_step(exact(min(cap.notional, 1e18)), COST_STEP))
        cut.max_notional = min(cut.max_notional, holding.reach(check.leg.side) * cut.unit + most)
        notional = cut.quantity * cut.unit
        if notional <= most:
            continue

        after = to_cent(most)
        cut.clamps.append(Clamp(limit=cap.check, value=most, before=to_cent(notional), after=after, reason=cap.reason))
        cut.quantity = floor_to_step(most / cut.unit, holding.instrument.lot_size)
        cut.is_final = True
        if is_too_small(holding, cut.quantity, cut.price):
            return Denial("too small", cap.check, f"{most:f}", str(after))
    return None


def drop_unused_check(desk: Desk) -> None:
    """Discard a custom risk check's result that was not used.

    It would go stale, and block the checks of other entries.
    """
    if desk.approvals.checking:
        name, id = desk.approvals.checking
        checks = desk.holdings[name].permits.checks
        if all(each.is_answered for each in checks):
            checks[:] = [each for each in checks if each.id != id]
            _next_turn(desk)


def _next_turn(desk: Desk) -> None:
    desk.approvals.checking = None
    desk.touch_postponed()


# A person


def needs_person(desk: Desk, holding: Holding, side: int, cut: Cut) -> bool:
    """Return whether an entry needs a person's confirmation.

    If not, cap it so that its fill stays below that threshold.
    """
    if desk.constrained(holding, "ask"):
        return True
    if (most := desk.exact.get("confirm_above_notional")) is None:
        return False
    if (cut.quantity + holding.reach(side)) * cut.unit > most:  # adds must not creep past it
        return True
    cut.max_notional = min(cut.max_notional, most)
    return False


def ask_person(
    desk: Desk, holding: Holding, leg: SizedLeg, quantity: Decimal, unit: Decimal, proposal: str, **manual: object
) -> Permit:
    """Emit a `ConfirmationRequested` for a trade that a person must approve, and return the pending request.

    `unit` is the notional per unit of `quantity`, and `proposal` is the id of the `TradeProposed`. `manual` has the
    event's fields that describe a manual trade.
    """
    expires_at = desk.now + int(desk.limits.confirm_within_s) * NS_PER_S
    request = desk.emit(
        ConfirmationRequested,
        holding.name,
        proposal,
        instrument=holding.name,
        proposal=proposal,
        side="buy" if leg.side > 0 else "sell",
        quantity=plain(quantity),
        notional=to_cent(max(quantity * unit, CENT)),
        expires_at=expires_at,
        request=holding.goal.request,
        breaker=desk.constrained(holding, "ask"),
        **manual,
    )
    desk.wake(expires_at, holding)
    adds_to = holding.reach(leg.side)
    return Permit(
        id=request.id, leg=leg.key, quantity=quantity, adds_to=adds_to, expires_at=expires_at, proposal=proposal
    )


def hold_manual_trade(holding: Holding, request: TradeRequested, permit: Permit) -> None:
    """Keep an operator's request until a person answers `permit`. Until then it changes nothing."""
    holding.permits.manual = request, permit


def manual_trade_of(holding: Holding, permit: Permit) -> TradeRequested | None:
    """Return the operator's request that waits for this confirmation, or None if it is about the goal's own entry."""
    if holding.permits.manual is None:
        return None
    request, awaited = holding.permits.manual
    return request if awaited is permit else None


def confirm(holding: Holding, permit: Permit) -> None:
    """Note that a person has agreed to a trade. A manual trade then no longer waits."""
    permit.is_answered = True
    if manual_trade_of(holding, permit):
        holding.permits.manual = None


def keep_consent(holding: Holding, permit: Permit) -> None:
    """Keep the confirmation of a manual trade that has become the goal, so that its entry does not ask again."""
    holding.permits.confirmations.append(permit)


def not_awaiting_person(holding: Holding, entries: list[Missing]) -> list[Missing]:
    """Return the entries in whose direction no confirmation is pending. A confirmed entry keeps its proposal's id."""
    permits = holding.permits.confirmations
    for entry in entries:
        if permit := _find(permits, entry):
            entry.proposal = permit.proposal
    return [entry for entry in entries if all(x.is_answered or x.leg.side != entry.leg.side for x in permits)]


def awaiting_person(holding: Holding) -> list[Permit]:
    """Return an instrument's requests for a person's confirmation that have not yet led to an order or ended."""
    permits = holding.permits
    return [*permits.confirmations, permits.manual[1]] if permits.manual else [*permits.confirmations]


def refuse(desk: Desk, holding: Holding, permit: Permit, denial: Denial) -> None:
    """Reject a trade that a person has not confirmed. It is not proposed again before a new signal."""
    legs = [leg for leg in holding.goal.entries if leg.key == permit.leg and permit in holding.permits.confirmations]
    _end(desk, holding, permit, denial)
    for leg in legs:
        drop_leg(desk, holding, leg)


def end_all(desk: Desk, holding: Holding, reason: Reason) -> None:
    """Cancel an instrument's pending confirmations and custom risk checks. Entries that are still wanted ask again."""
    holding.permits.checks.clear()
    for permit in awaiting_person(holding):
        _end(desk, holding, permit, Denial(reason))


def _end(desk: Desk, holding: Holding, permit: Permit, denial: Denial) -> None:
    """Drop a request for confirmation, and log the rejection of its proposal."""
    if manual_trade := manual_trade_of(holding, permit):
        request = manual_trade.id
        holding.permits.manual = None
    else:
        request = holding.goal.request
        holding.permits.confirmations.remove(permit)
    decisions.log_rejection(desk, holding, permit.proposal, denial, request, permit.adds_to)
