"""Writes down what risk has decided, so that every order leads back to a proposal and an approval."""

from decimal import ROUND_UP, Decimal

from msgspec.structs import asdict, replace

from quorum.agents import agenda, valuation
from quorum.agents.breakers.timetable import flat_span
from quorum.agents.desk import Desk
from quorum.agents.goals import auctions, styles, votes
from quorum.agents.goals.levels import is_voted_stop
from quorum.agents.goals.progress import drop_leg
from quorum.agents.instrument import InstrumentState
from quorum.agents.intents import OrderIntent
from quorum.agents.memory import trades
from quorum.agents.policy.rejections import EXIT_BARS, Rejection, When, proposed_again, retry_bars
from quorum.agents.policy.sizing import before_close, fill_timeout_s
from quorum.agents.risk.checks import collar_price, failures
from quorum.agents.state.goals import PriceLevel, StatedReason
from quorum.agents.state.orders import OrderParams
from quorum.agents.state.risk import Deferral
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import COST_STEP, FINEST_TICK, exact, plain
from quorum.schemas.base import NS_PER_S, venue_of
from quorum.schemas.events.decisions import Checked, Clamp, TradeApproved, TradeProposed, TradeRejected
from quorum.schemas.events.execution import ExitKind
from quorum.schemas.fields import LATEST_NS, MAX_NOTE_CHARS
from quorum.schemas.zones import utc_minute

_NO_LEVEL = PriceLevel()


def _why_exit(desk: Desk, instrument: InstrumentState, params: OrderParams) -> tuple[StatedReason, ExitKind | None]:
    """Return what has caused an exit, and its kind. The kind is None for a plain close."""
    trade = instrument.trade
    ended_by = trade.ended_by if trade else None
    restriction = desk.restriction_on(instrument, "close")
    if restriction or ended_by == "long only":
        return StatedReason(f"the position must be closed: {restriction or 'not shortable'}"), None
    if params.limit:
        return instrument.goal.reason, "limit_exit"

    # Nothing has forced this exit: a target or a vote simply wants less.
    if ended_by in (None, "target"):
        return _why_unwanted(instrument, -params.side)

    if trade and trade.exit_state and trade.exit_state.exit_kind and ended_by == "exit":
        return StatedReason(trade.exit_state.reason), trade.exit_state.exit_kind
    if ended_by == "time limit":
        return StatedReason("its time is up"), "time_exit"
    return StatedReason("the rest of its position was stopped or closed"), "early_exit"


def _why_unwanted(instrument: InstrumentState, side: int) -> tuple[StatedReason, ExitKind | None]:
    """Return why the strategy, the vote or an operator wants less of a position on this side, and the kind of exit."""
    goal = instrument.goal
    trade = instrument.trade
    is_partial = goal.side == side and goal.max_quantity and not (trade and trade.ended_by)

    # The goal may have changed again since the position was left.
    reason = goal.reason
    if trade and trade.left_for and not (is_partial or goal.request):
        reason = trade.left_for
    elif not goal.side and instrument.ending.side == side and instrument.ending.at >= reason.given_at:
        reason = StatedReason("its entry has filled after the signal ended")
    if not reason.text:
        reason = StatedReason("a smaller position is wanted" if is_partial else "no target wants the position")

    if not is_partial:
        return reason, None
    return reason, "rebalance" if goal.unit == "weight" else "scale_out"


def _why_entry(desk: Desk, instrument: InstrumentState) -> str:
    """Return the target and the vote behind an entry in words. The one that has set the entry off comes first."""
    goal = instrument.goal
    vote = votes.vote_on(desk, instrument) if desk.has_voters else None
    if vote is None or goal.request or goal.source == "vote":
        return _dated_reason(instrument, goal.reason)

    reasons = [goal.reason, votes.reason_of(vote)]
    if desk.book.strategy.mode != "advisory" and vote.observed_at >= goal.reason.given_at:
        reasons.reverse()
    return "; ".join(_dated_reason(instrument, each) for each in reasons if each.text)[:MAX_NOTE_CHARS]


def _dated_reason(instrument: InstrumentState, reason: StatedReason) -> str:
    """Return a reason's text. If a bar has closed since it was given, its figures are old, and its time is added."""
    if not reason.text or not 0 < reason.given_at < instrument.primary.market.closed_at:
        return reason.text
    when = f" (as of {utc_minute(reason.given_at)})"
    return reason.text[: MAX_NOTE_CHARS - len(when)] + when


def _vote_id(desk: Desk, instrument: InstrumentState) -> str:
    """Return the id of the vote behind an entry, on its instrument or on all weights; empty if there is none."""
    if instrument.goal.request:
        return ""
    if vote := votes.vote_on(desk, instrument):
        return vote.id
    return instrument.signal.stated.vote if instrument.signal.stated else ""


def propose_exit(
    desk: Desk, instrument: InstrumentState, params: OrderParams, *, needs_confirmation: bool = False
) -> TradeProposed:
    """Emit and return the `TradeProposed` for an order that reduces or closes a position, with the reason for it."""
    goal = instrument.goal
    name = instrument.name
    reason, kind = _why_exit(desk, instrument, params)
    is_forced = desk.restriction_on(instrument, "close")
    return desk.emit(
        TradeProposed,
        name,
        desk.cause if is_forced else goal.cause or desk.cause,
        instrument=name,
        mode=desk.book.strategy.mode,
        target="flat",
        conviction=1.0,
        price=instrument.market.price or float(FINEST_TICK),
        reason=_dated_reason(instrument, reason),
        exit_kind=kind,
        weight=None if is_forced else _weight(instrument),
        consensus=reason.vote,
        request="" if is_forced or kind else goal.request,
        needs_confirmation=needs_confirmation,
    )


def approve_exit(desk: Desk, instrument: InstrumentState, params: OrderParams, quantity: Decimal) -> TradeApproved:
    """Approve an exit. No limit ever holds one back."""
    proposal = propose_exit(desk, instrument, params)
    name = instrument.name
    return desk.emit(
        TradeApproved,
        name,
        proposal.id,
        instrument=name,
        proposal=proposal.id,
        side="buy" if params.side > 0 else "sell",
        quantity=plain(quantity),
        price=plain(exact(proposal.price)),
        reduce_only=True,
        limit_price=params.limit,
        exit_kind=proposal.exit_kind,
        request=proposal.request,
    )


def _weight(instrument: InstrumentState) -> float | None:
    """Return the signed portfolio weight that an instrument's goal asks for, or None if the goal is not a weight."""
    goal = instrument.goal
    if goal.unit != "weight":
        return None
    return goal.market_leg.side * goal.market_leg.size if goal.market_leg else 0.0


def propose(desk: Desk, instrument: InstrumentState, entry: OrderIntent, *, needs_confirmation: bool = False) -> str:
    """Log the proposal of an entry, and return its id.

    An entry that waited for confirmation keeps its first proposal.
    """
    if entry.proposal:
        return entry.proposal
    goal = instrument.goal
    trade = instrument.trade
    params = entry.params
    name = instrument.name
    reason = _why_entry(desk, instrument)
    vote = votes.backing(desk, instrument, params.side) if instrument.signal.vote else None
    adds = instrument.position_with_entries(params.side)
    if trade and trade.rolled and name in desk.predecessors:
        reason = f"roll from {desk.predecessors[name].name}"
    proposal = desk.emit(
        TradeProposed,
        name,
        goal.cause,
        instrument=name,
        mode=desk.book.strategy.mode,
        target="long" if params.side > 0 else "short",
        conviction=votes.conviction(desk, instrument, params.side),
        confidence=vote.confidence if vote and vote.size_hint is not None else None,
        price=instrument.market.price or float(FINEST_TICK),
        reason=reason,
        limit_price=params.limit and float(params.limit),
        trigger_price=params.trigger and float(params.trigger),
        adds=bool(adds),
        weight=_weight(instrument),
        consensus=_vote_id(desk, instrument),
        request=goal.request,
        needs_confirmation=needs_confirmation,
    )
    if desk.keeps_trades and not adds:
        trades.show_recalled(desk, instrument, params.side, proposal.id)
    entry.proposal = proposal.id
    return proposal.id


def approve_entry(
    desk: Desk,
    instrument: InstrumentState,
    entry: OrderIntent,
    quantity: Decimal,
    max_notional: Decimal,
    clamps: list[Clamp],
    checks: list[Checked],
) -> TradeApproved:
    """Log the approval of an entry of this quantity.

    `max_notional` caps the position's value at the fill price, in the book's currency. `clamps` are the cuts that led
    to the quantity, and `checks` are the limits that it has passed.
    """
    proposal = propose(desk, instrument, entry)
    _count_order(desk)

    params = entry.params
    stop = entry.stop or _NO_LEVEL
    profit = entry.take_profit or _NO_LEVEL
    collar = collar_price(desk, instrument, params)

    # An order that waits for an auction or for the open gets its time to be placed from then on.
    place_from, _ = auctions.when_to_place(desk, instrument)
    sent_at = place_from or desk.now
    max_cost = None if entry.max_cost is None else _in_quote_currency(desk, instrument, entry.max_cost)

    approval = desk.emit(
        TradeApproved,
        instrument.name,
        proposal,
        instrument=instrument.name,
        proposal=proposal,
        side="buy" if params.side > 0 else "sell",
        quantity=plain(quantity),
        price=plain(exact(instrument.market.price)),
        reduce_only=False,
        clamps=tuple(clamps),
        checks=tuple(checks) if desk.limits.log_checks else (),
        stop_price=stop.price,
        stop_distance=stop.distance,
        stop_pct=stop.percent,
        take_profit_price=profit.price,
        take_profit_distance=profit.distance,
        take_profit_pct=profit.percent,
        limit_price=params.limit or entry.limit,
        style=desk.book.execution.style if entry.limit else "",
        routes=entry.routes,
        request=instrument.goal.request,
        trigger_price=params.trigger,
        collar_price=collar,
        adds_to=plain(instrument.position_with_entries(params.side)) or None,
        max_notional=_bound_at_venue(desk, instrument, max_notional),
        max_cost=max_cost,
        place_by=sent_at + desk.limits.max_order_delay_s * NS_PER_S,
        expires_at=_order_expiry(desk, entry, sent_at, has_collar=bool(collar)),
    )
    if desk.keeps_trades:
        trades.note_approval(desk, instrument, approval)
    return approval


def _count_order(desk: Desk) -> None:
    """Count an approved entry towards the limit on orders per day."""
    counts = desk.risk_state
    if desk.now >= counts.day_end:
        counts.day_end = desk.day_end()
        counts.entries_today = 0
    counts.entries_today += 1


def _order_expiry(desk: Desk, entry: OrderIntent, sent_at: int, *, has_collar: bool) -> int:
    """Return when the venue must end an entry's order, in ns; 0 if it stays open for as long as it is wanted."""
    instrument = entry.instrument

    # A market order that has become a limit order expires, to be retried at a newer price. The venue ends it, so that
    # it does not outlast a desk that has crashed.
    expires_at = NEVER
    if entry.limit:
        expires_at = instrument.clock.after(desk.now, styles.lifetime_s(desk) * NS_PER_S)
    elif has_collar and not (entry.params.limit or entry.params.trigger):
        expires_at = instrument.clock.after(sent_at, fill_timeout_s(desk.limits, desk.bar_s) * NS_PER_S)

    # No entry may fill once the book must be flat for the night, or outside its trading hours.
    closes_at, _ = flat_span(desk, instrument)
    if instrument.entry_hours:
        closes_at = min(closes_at, instrument.entry_hours.closes_at(desk.now))
    expires_at = before_close(min(expires_at, instrument.goal.lapses_at), closes_at)
    return expires_at if expires_at < LATEST_NS else 0


def _bound_at_venue(desk: Desk, instrument: InstrumentState, max_notional: Decimal) -> Decimal | None:
    """Convert the cap on a position's value to the instrument's own currency. Return None if nothing caps it."""
    if max_notional.is_infinite():
        # Real executors derive the highest price of a purchase from it, so they get the account's own cap.
        account = desk.book.accounts.get(venue_of(instrument.name))
        if account is None:
            return None
        max_notional = account.max_position_notional
    if instrument.index in desk.rates.foreign:
        max_notional /= valuation.exchange_rate(desk, instrument)
    return plain(max_notional.quantize(COST_STEP)) if max_notional.is_finite() else None


def _in_quote_currency(desk: Desk, instrument: InstrumentState, cash: Decimal) -> Decimal:
    """Convert a share of the cash to the quote currency. It is rounded up to keep the last lot, and is never 0."""
    return plain(max((cash / valuation.exchange_rate(desk, instrument)).quantize(COST_STEP, ROUND_UP), COST_STEP))


def reject(
    desk: Desk, instrument: InstrumentState, entry: OrderIntent, rejection: Rejection, earlier: Deferral | None
) -> None:
    """Reject an entry. Drop it if the reason is final, and otherwise check it again once the reason may have passed.

    `earlier` is why the instrument was held back at the decision before, if it was.
    """
    goal = instrument.goal
    side = entry.params.side
    when = proposed_again(rejection.reason)
    is_final = goal.request and when is not When.EXIT  # a manual trade is tried once

    # A rejection that only repeats the earlier one is logged once an hour, or once a bar if bars are longer.
    # `logs_from` counts closed bars. A proposal that is already in the log always gets its rejection.
    logs_from = 0
    if earlier and earlier.goal_cause == goal.cause:
        logs_from = earlier.relog_bar_by_reason.get(rejection.reason, 0)
    if instrument.market.bars >= logs_from or entry.proposal or is_final:
        logs_from = instrument.market.bars + retry_bars(desk.bar_s)
        log_rejected_entry(desk, instrument, entry, rejection)
        instrument.pending.confirmations = [
            x for x in instrument.pending.confirmations if x.proposal_id != entry.proposal
        ]

    # Some reasons end a new position's signal for good. A vote's stop says nothing against the strategy's signal.
    first_leg = next((leg for leg in goal.entries if leg.side == side), None)
    opens_position = entry.leg is first_leg and not instrument.position_with_entries(side)
    is_due_to_vote = rejection.limit == "stop_price" and is_voted_stop(instrument, entry.leg, entry.stop)
    is_signal_intact = is_due_to_vote and goal.source == "strategy"
    if is_final or (when is When.NEW_SIGNAL and opens_position and not is_signal_intact):
        has_passed_level = rejection.limit in ("stop_price", "take_profit_price")
        drop_leg(desk, instrument, entry.leg, "passed" if has_passed_level else "refused")
        return

    # Otherwise the entry stays wanted. A wait for exits keeps its first start, so that it can time out.
    instrument.deferral = instrument.deferral or Deferral(goal.cause)
    instrument.deferral.relog_bar_by_reason[rejection.reason] = logs_from
    if when is When.EXIT:
        instrument.deferral.awaits_exits_since = (earlier and earlier.awaits_exits_since) or desk.now
    _plan_retry(desk, instrument, rejection, instrument.deferral)


def _plan_retry(desk: Desk, instrument: InstrumentState, rejection: Rejection, wait: Deferral) -> None:
    """Ask for a decision at the first time, price or bar at which the reason for a denial may have passed."""
    when = proposed_again(rejection.reason)
    if when is When.EXIT:
        agenda.set_timer(desk, patience_ends(desk, instrument, wait.awaits_exits_since), instrument)
    elif rejection.reason == "stale price":
        instrument.watch_next_price()
    elif rejection.limit == "hours" and instrument.entry_hours:
        agenda.set_timer(desk, instrument.entry_hours.next_open(desk.now), instrument)
    elif when is When.LATER:
        instrument.watch_close(wait.relog_bar_by_reason[rejection.reason])
    elif when is not When.EVENT:
        instrument.watch_next_close()

    # These may also pass sooner, when another instrument's position or orders change.
    if when in (When.EXIT, When.LATER):
        agenda.wait_for_headroom(desk, instrument)


def log_rejected_entry(desk: Desk, instrument: InstrumentState, entry: OrderIntent, rejection: Rejection) -> None:
    """Emit an entry's proposal and its rejection."""
    if desk.limits.log_checks:
        rejection = replace(rejection, checks=failures(desk, instrument, entry, rejection))
    proposal = propose(desk, instrument, entry)
    log_rejection(
        desk,
        instrument,
        proposal,
        rejection,
        instrument.goal.request,
        instrument.position_with_entries(entry.params.side),
    )


def log_rejection(
    desk: Desk, instrument: InstrumentState, proposal: str, rejection: Rejection, request: str, adds_to: Decimal
) -> None:
    """Emit the `TradeRejected` for the proposal with the id `proposal`.

    `request` is the id of the operator's request if it is a manual trade. `adds_to` is the quantity that the entry
    would have added to, or 0 for a new position.
    """
    name = instrument.name
    why = asdict(rejection)
    desk.emit(
        TradeRejected, name, proposal, instrument=name, proposal=proposal, adds=bool(adds_to), request=request, **why
    )


def patience_ends(desk: Desk, instrument: InstrumentState, since: int) -> int:
    """Return when an entry stops waiting for other positions to close, and is cut to what the risk limits allow now."""
    return instrument.clock.after(since, EXIT_BARS * desk.bar_s * NS_PER_S)


def awaits_exits(desk: Desk) -> bool:
    """Return whether any entry is waiting for other positions to close, to free headroom under the risk limits."""
    waits = (desk.instruments[name].deferral for name in desk.waiting)
    return any(wait.awaits_exits_since for wait in waits if wait)
