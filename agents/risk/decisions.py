"""Writes down what risk has decided, so that every order leads back to a proposal and an approval."""

from __future__ import annotations

from decimal import ROUND_UP, Decimal
from math import inf

from msgspec.structs import asdict, replace

from quorum.agents.desk import Desk, Holding
from quorum.agents.goals import auctions, styles, votes
from quorum.agents.goals.progress import drop_leg
from quorum.agents.memory import trades
from quorum.agents.policy.rejections import EXIT_BARS, Denial, When, proposed_again, retry_bars
from quorum.agents.policy.sizing import before_close, fill_timeout_s
from quorum.agents.risk.checks import collar_price, failures
from quorum.agents.state.snapshot import NEVER
from quorum.agents.state.trading import Missing, Reason, Terms, Trigger, Wait
from quorum.agents.timetable import flat_span
from quorum.ledger.money import COST_STEP, FINEST_TICK, exact, plain
from quorum.schemas.base import NS_PER_S, venue_of
from quorum.schemas.events.decisions import Checked, Clamp, TradeApproved, TradeProposed, TradeRejected
from quorum.schemas.events.execution import ExitKind
from quorum.schemas.fields import LATEST_NS, MAX_NOTE_CHARS
from quorum.schemas.zones import utc_minute

_NO_LEVEL = Trigger()


def _why_exit(desk: Desk, holding: Holding, terms: Terms) -> tuple[Reason, ExitKind | None]:
    """Return what has caused an exit, and its kind. A vote that did not cause it is left out."""
    goal = holding.goal
    trade = holding.trade
    ended_by, managed = (trade.ended_by, trade.managed) if trade else (None, None)
    is_partial = goal.side == -terms.side and goal.most and not ended_by
    if constraint := desk.constrained(holding, "close") or (ended_by == "long only" and "not shortable"):
        return Reason(f"the position must be closed: {constraint}"), None
    if terms.limit:
        return goal.reason, "limit_exit"
    if managed and managed.exit_kind and ended_by == "exit":
        return Reason(managed.reason), managed.exit_kind
    if ended_by == "time limit":
        return Reason("its time is up"), "time_exit"
    if ended_by not in (None, "target"):
        return Reason("the rest of its position was stopped or closed"), "early_exit"
    kind: ExitKind = "rebalance" if goal.unit == "weight" else "scale_out"

    # The goal may have changed again since the position was left.
    reason = goal.reason
    if trade and trade.left_for and not (is_partial or goal.request):
        reason = trade.left_for
    elif not goal.side and holding.ending.side == -terms.side and holding.ending.at >= reason.given_at:
        reason = Reason("its entry has filled after the signal ended")
    if not reason.text:
        reason = Reason("a smaller position is wanted" if is_partial else "no target wants the position")
    return reason, kind if is_partial else None


def _why_entry(desk: Desk, holding: Holding) -> str:
    """Return the target and the vote behind an entry in words. The one that has set the entry off comes first."""
    goal = holding.goal
    vote = votes.vote_on(desk, holding)
    if vote is None or goal.request or goal.author == "vote":
        return _dated(holding, goal.reason)

    reasons = [goal.reason, votes.reason_of(vote)]
    if desk.book.strategy.mode != "advisory" and vote.observed_at >= goal.reason.given_at:
        reasons.reverse()
    return "; ".join(_dated(holding, each) for each in reasons if each.text)[:MAX_NOTE_CHARS]


def _dated(holding: Holding, reason: Reason) -> str:
    """Return a reason's text. If a bar has closed since it was given, its figures are old, and its time is added."""
    if not reason.text or not 0 < reason.given_at < holding.lead.market.closed_at:
        return reason.text
    when = f" (as of {utc_minute(reason.given_at)})"
    return reason.text[: MAX_NOTE_CHARS - len(when)] + when


def _vote_id(desk: Desk, holding: Holding) -> str:
    vote, stated = votes.vote_on(desk, holding), holding.signal.stated
    return "" if holding.goal.request else vote.id if vote else stated.vote if stated else ""


def propose_exit(desk: Desk, holding: Holding, terms: Terms, *, needs_confirmation: bool = False) -> TradeProposed:
    """Emit and return the `TradeProposed` for an order that reduces or closes a position, with the reason for it."""
    goal, name, (reason, kind) = holding.goal, holding.name, _why_exit(desk, holding, terms)
    is_forced = desk.constrained(holding, "close")
    return desk.emit(
        TradeProposed,
        name,
        desk.cause if is_forced else goal.cause or desk.cause,
        instrument=name,
        mode=desk.book.strategy.mode,
        target="flat",
        conviction=1.0,
        price=holding.market.price or float(FINEST_TICK),
        reason=_dated(holding, reason),
        exit_kind=kind,
        weight=None if is_forced else _weight(holding),
        consensus=reason.vote,
        request="" if is_forced or kind else goal.request,
        needs_confirmation=needs_confirmation,
    )


def approve_exit(desk: Desk, holding: Holding, terms: Terms, quantity: Decimal) -> TradeApproved:
    """Approve an exit. No limit ever holds one back."""
    proposal, name = propose_exit(desk, holding, terms), holding.name
    return desk.emit(
        TradeApproved,
        name,
        proposal.id,
        instrument=name,
        proposal=proposal.id,
        side="buy" if terms.side > 0 else "sell",
        quantity=plain(quantity),
        price=plain(exact(proposal.price)),
        reduce_only=True,
        limit_price=terms.limit,
        exit_kind=proposal.exit_kind,
        request=proposal.request,
    )


def _weight(holding: Holding) -> float | None:
    goal = holding.goal
    return None if goal.unit != "weight" else goal.now.side * goal.now.size if goal.now else 0.0


def propose(desk: Desk, holding: Holding, entry: Missing, *, needs_confirmation: bool = False) -> str:
    """Log the proposal of an entry, and return its id.

    An entry that waited for confirmation keeps its first proposal.
    """
    if entry.proposal:
        return entry.proposal
    goal, trade, terms, name = holding.goal, holding.trade, entry.terms, holding.name
    reason = _why_entry(desk, holding)
    vote = votes.backing(desk, holding, terms.side)
    adds = holding.reach(terms.side)
    if trade and trade.rolled and name in desk.predecessors:
        reason = f"roll from {desk.predecessors[name].name}"
    proposal = desk.emit(
        TradeProposed,
        name,
        goal.cause,
        instrument=name,
        mode=desk.book.strategy.mode,
        target="long" if terms.side > 0 else "short",
        conviction=votes.conviction(desk, holding, terms.side),
        confidence=vote.confidence if vote and vote.size_hint is not None else None,
        price=holding.market.price or float(FINEST_TICK),
        reason=reason,
        limit_price=terms.limit and float(terms.limit),
        trigger_price=terms.trigger and float(terms.trigger),
        adds=bool(adds),
        weight=_weight(holding),
        consensus=_vote_id(desk, holding),
        request=goal.request,
        needs_confirmation=needs_confirmation,
    )
    if desk.keeps_trades and not adds:
        trades.show_recalled(desk, holding, terms.side, proposal.id)
    entry.proposal = proposal.id
    return proposal.id


def approve_entry(
    desk: Desk,
    holding: Holding,
    entry: Missing,
    quantity: Decimal,
    max_notional: Decimal,
    clamps: list[Clamp],
    checks: list[Checked],
) -> TradeApproved:
    """Log the approval of an entry of this quantity.

    `max_notional` caps the position's value at the fill price, in the book's currency. The order stays open for as long
    as it is wanted. Only a market order that a price collar or `execution.style` has turned into a limit order
    expires, to be retried at a newer price.
    """
    proposal, terms, now = propose(desk, holding, entry), entry.terms, desk.now
    stop, profit = entry.stop or _NO_LEVEL, entry.take_profit or _NO_LEVEL
    collar, closes_at, expires_at = collar_price(desk, holding, terms), flat_span(desk, holding)[0], NEVER
    sent_at = auctions.place_from(desk, holding) or now
    if holding.entry_hours:
        closes_at = min(closes_at, holding.entry_hours.closes_at(now))
    if collar and not (terms.limit or terms.trigger):
        expires_at = holding.clock.after(sent_at, fill_timeout_s(desk.limits, desk.bar_s) * NS_PER_S)
    if max_notional.is_infinite() and (account := desk.book.accounts.get(venue_of(holding.name))):
        max_notional = account.max_position_notional  # executors derive the highest price of a purchase from it
    if entry.limit:  # the venue ends it, so that it does not outlast a desk that has crashed
        expires_at = holding.clock.after(now, styles.lifetime_s(desk) * NS_PER_S)
    expires_at = before_close(min(expires_at, holding.goal.lapses_at), closes_at)
    if holding.index in desk.rates.foreign:  # the venue bounds the fill in its own currency
        max_notional /= desk.rate(holding)
    max_cost = None if entry.max_cost is None else _in_quote_currency(desk, holding, entry.max_cost)
    if now >= desk.approvals.day_end:
        desk.approvals.day_end, desk.approvals.count = desk.day_end(), 0
    desk.approvals.count += 1
    approval = desk.emit(
        TradeApproved,
        holding.name,
        proposal,
        instrument=holding.name,
        proposal=proposal,
        side="buy" if terms.side > 0 else "sell",
        quantity=plain(quantity),
        price=plain(exact(holding.market.price)),
        reduce_only=False,
        clamps=tuple(clamps),
        checks=tuple(checks) if desk.limits.log_checks else (),
        stop_price=stop.price,
        stop_distance=stop.distance,
        stop_pct=stop.percent,
        take_profit_price=profit.price,
        take_profit_distance=profit.distance,
        take_profit_pct=profit.percent,
        limit_price=terms.limit or entry.limit,
        style=desk.book.execution.style if entry.limit else "",
        routes=entry.routes,
        request=holding.goal.request,
        trigger_price=terms.trigger,
        collar_price=collar,
        adds_to=plain(holding.reach(terms.side)) or None,
        max_notional=plain(max_notional.quantize(COST_STEP)) if max_notional.is_finite() else None,
        max_cost=max_cost,
        place_by=sent_at + desk.limits.max_order_delay_s * NS_PER_S,
        expires_at=expires_at if expires_at < LATEST_NS else 0,
    )
    if desk.keeps_trades:
        trades.note_approval(desk, holding, approval)
    return approval


def _in_quote_currency(desk: Desk, holding: Holding, cash: Decimal) -> Decimal:
    """Convert a share of the cash to the quote currency. It is rounded up to keep the last lot, and is never 0."""
    return plain(max((cash / desk.rate(holding)).quantize(COST_STEP, ROUND_UP), COST_STEP))


def reject(desk: Desk, holding: Holding, entry: Missing, denial: Denial, earlier: Wait | None) -> None:
    """Hold back an entry, and arrange for it to be judged again once its reason may have passed.

    A rejection that only repeats the `earlier` one is logged once an hour, or once a bar if bars are longer.
    """
    goal, side, when = holding.goal, entry.terms.side, proposed_again(denial.reason)
    logs_from = earlier.reasons.get(denial.reason, 0) if earlier and earlier.cause == goal.cause else 0
    is_final = goal.request and when is not When.EXIT  # a manual trade is tried once
    if holding.market.bars >= logs_from or entry.proposal or is_final:
        logs_from = holding.market.bars + retry_bars(desk.bar_s)
        log_rejected_entry(desk, holding, entry, denial)
        holding.permits.confirmations = [x for x in holding.permits.confirmations if x.proposal != entry.proposal]
    opens = entry.leg is next((leg for leg in goal.entries if leg.side == side), None) and not holding.reach(side)
    if is_final or (when is When.NEW_SIGNAL and opens):
        drop_leg(
            desk, holding, entry.leg, "passed" if denial.limit in ("stop_price", "take_profit_price") else "refused"
        )
        return
    wait = holding.wait = holding.wait or Wait(goal.cause)
    wait.reasons[denial.reason] = logs_from
    if when is When.EXIT:
        wait.for_exits_since = (earlier and earlier.for_exits_since) or desk.now
        desk.wake(patience_ends(desk, holding, wait.for_exits_since), holding)
    elif denial.reason == "stale price":
        holding.quiet_from = inf
    elif denial.limit == "hours" and holding.entry_hours:
        desk.wake(holding.entry_hours.next_open(desk.now), holding)
    elif when is not When.EVENT:
        holding.wake_bar = min(holding.wake_bar, logs_from if when is When.LATER else holding.market.bars + 1)
    if when in (When.EXIT, When.LATER):
        desk.waiting[holding.name] = None


def log_rejected_entry(desk: Desk, holding: Holding, entry: Missing, denial: Denial) -> None:
    """Emit an entry's proposal and its rejection."""
    if desk.limits.log_checks:
        denial = replace(denial, checks=failures(desk, holding, entry, denial))
    proposal = propose(desk, holding, entry)
    log_rejection(desk, holding, proposal, denial, holding.goal.request, holding.reach(entry.terms.side))


def log_rejection(desk: Desk, holding: Holding, proposal: str, denial: Denial, request: str, adds_to: Decimal) -> None:
    """Emit the `TradeRejected` for the proposal with the id `proposal`.

    `request` is the id of the operator's request if it is a manual trade. `adds_to` is the quantity that the entry
    would have added to, or 0 for a new position.
    """
    name, why = holding.name, asdict(denial)
    desk.emit(
        TradeRejected, name, proposal, instrument=name, proposal=proposal, adds=bool(adds_to), request=request, **why
    )


def patience_ends(desk: Desk, holding: Holding, since: int) -> int:
    """Return when an entry stops waiting for other positions to close, and is cut to what the risk limits allow now."""
    return holding.clock.after(since, EXIT_BARS * desk.bar_s * NS_PER_S)


def awaits_exits(desk: Desk) -> bool:
    """Return whether any entry is waiting for other positions to close, to free capacity under the risk limits."""
    return any(wait.for_exits_since for name in desk.waiting if (wait := desk.holdings[name].wait))
