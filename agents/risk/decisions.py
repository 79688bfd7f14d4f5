"""Logs risk's approvals and rejections, and plans the next try of a rejected entry that is still wanted.

Every order leads back to an approval, and every approval or rejection to a proposal.
"""

from decimal import ROUND_UP, Decimal

from msgspec.structs import asdict, replace

from quorum.agents import agenda, valuation
from quorum.agents.breakers.timetable import flat_period
from quorum.agents.desk import Desk
from quorum.agents.goals import auctions, styles
from quorum.agents.goals.levels import is_voted_stop
from quorum.agents.goals.progress import drop_leg, is_exit_final
from quorum.agents.instrument import InstrumentState
from quorum.agents.intents import OrderIntent
from quorum.agents.memory import trades
from quorum.agents.policy.rejections import EXIT_BARS, Rejection, retry_bars
from quorum.agents.policy.sizing import expiry_before_close, fill_timeout_s
from quorum.agents.risk.checks import collar_price
from quorum.agents.risk.enabled_checks import all_failed_checks
from quorum.agents.risk.headroom import ApprovedSize
from quorum.agents.risk.proposals import propose_entry, propose_exit, propose_takeover
from quorum.agents.state.goals import PriceLevel
from quorum.agents.state.orders import OrderParams
from quorum.agents.state.risk import Deferral
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import COST_STEP, exact, plain
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, venue_of
from quorum.schemas.book.check_row import When
from quorum.schemas.book.pre_trade import when_retried
from quorum.schemas.events.decisions import TradeApproved, TradeRejected
from quorum.schemas.fields import LATEST_NS

RETRY_WITHIN_NS = NS_PER_MIN
"""An exit counts as a second try if it follows the failure of another within this time."""
_NO_LEVEL = PriceLevel()


# Approvals


def approve_exit(desk: Desk, instrument: InstrumentState, params: OrderParams, quantity: Decimal) -> TradeApproved:
    """Log the proposal and the approval of an exit. No limit ever blocks one."""
    proposal = propose_exit(desk, instrument, params)
    return desk.emit(
        TradeApproved,
        instrument.name,
        proposal.id,
        instrument=instrument.name,
        proposal=proposal.id,
        side="buy" if params.side > 0 else "sell",
        quantity=plain(quantity),
        price=plain(exact(proposal.price)),
        reduce_only=True,
        limit_price=params.limit,
        exit_kind=proposal.exit_kind,
        request=proposal.request,
        place_by=_exit_deadline(desk, instrument) if desk.is_live else 0,
    )


def _exit_deadline(desk: Desk, instrument: InstrumentState) -> int:
    """Return until when a live exit may be placed, or 0 if it has no deadline.

    A desk cannot know that it is late. So an exit that follows a signal expires like an entry, and the desk then
    decides again on the newest signal.
    """
    if is_exit_final(desk, instrument):
        return 0

    # The second try has none, or an executor that is always slow could never close a position.
    backoff = instrument.orders.backoffs.get("exit")
    if backoff and desk.now <= backoff.until + RETRY_WITHIN_NS:
        return 0
    place_from, _ = auctions.when_to_place(desk, instrument)
    return (place_from or desk.now) + desk.limits.max_order_delay_s * NS_PER_S


def approve_takeover(desk: Desk, entry: OrderIntent) -> TradeApproved:
    """Log the proposal and the approval of a takeover. The user already holds the position, so no limit applies."""
    name = entry.instrument.name
    proposal_id = propose_takeover(desk, entry)
    return desk.emit(
        TradeApproved,
        name,
        proposal_id,
        instrument=name,
        proposal=proposal_id,
        side="buy" if entry.params.side > 0 else "sell",
        quantity=plain(entry.quantity),
        price=plain(exact(entry.instrument.market.price)),
        reduce_only=False,
        stop_price=(entry.stop or _NO_LEVEL).price,
        take_profit_price=(entry.take_profit or _NO_LEVEL).price,
    )


def approve_entry(desk: Desk, entry: OrderIntent, size: ApprovedSize) -> TradeApproved:
    """Log the proposal of an entry and its approval at this size, and count it towards the day's entries."""
    instrument = entry.instrument
    proposal_id = propose_entry(desk, entry)
    _count_entry(desk)

    params = entry.params
    stop = entry.stop or _NO_LEVEL
    take_profit = entry.take_profit or _NO_LEVEL
    worst_price = collar_price(desk, instrument, params)
    max_cost = None if entry.max_cost is None else _max_cost_in_quote_currency(desk, instrument, entry.max_cost)

    # The deadlines of an order that waits for an auction or for the open count from the end of that wait.
    place_from, _ = auctions.when_to_place(desk, instrument)
    sent_at = place_from or desk.now

    approval = desk.emit(
        TradeApproved,
        instrument.name,
        proposal_id,
        instrument=instrument.name,
        proposal=proposal_id,
        side="buy" if params.side > 0 else "sell",
        quantity=plain(size.quantity),
        price=plain(exact(instrument.market.price)),
        reduce_only=False,
        clamps=tuple(size.clamps),
        checks=tuple(entry.passed_checks) if desk.limits.log_checks else (),
        stop_price=stop.price,
        stop_distance=stop.distance,
        stop_pct=stop.percent,
        take_profit_price=take_profit.price,
        take_profit_distance=take_profit.distance,
        take_profit_pct=take_profit.percent,
        limit_price=params.limit or entry.execution_style_limit,
        style=desk.book.execution.style if entry.execution_style_limit else "",
        routes=entry.routes,
        request=instrument.goal.request_id,
        trigger_price=params.trigger,
        collar_price=worst_price,
        adds_to=plain(instrument.position_with_entries(params.side)) or None,
        max_notional=_max_notional_in_quote_currency(desk, instrument, size.max_notional),
        max_cost=max_cost,
        place_by=sent_at + desk.limits.max_order_delay_s * NS_PER_S,
        expires_at=_order_expiry(desk, entry, sent_at, has_collar=bool(worst_price)),
    )
    if desk.keeps_trades:
        trades.record_approval(desk, instrument, approval)
    return approval


def _count_entry(desk: Desk) -> None:
    """Count an approved entry towards `max_orders_per_day`. The count starts again with each day."""
    state = desk.risk_state
    if desk.now >= state.day_end:
        state.day_end = desk.day_end()
        state.entries_today = 0
    state.entries_today += 1


def _order_expiry(desk: Desk, entry: OrderIntent, sent_at: int, *, has_collar: bool) -> int:
    """Return when the venue must end an entry's order, in ns; 0 if it stays open for as long as it is wanted."""
    instrument = entry.instrument

    # A market order that the execution style or a price collar has made a limit order expires, to be retried at a
    # newer price. The venue ends it, so that it does not outlast a desk that has crashed.
    is_at_market = not (entry.params.limit or entry.params.trigger)
    expires_at = NEVER
    if entry.execution_style_limit:
        expires_at = instrument.clock.after(desk.now, styles.lifetime_s(desk) * NS_PER_S)
    elif has_collar and is_at_market:
        expires_at = instrument.clock.after(sent_at, fill_timeout_s(desk.limits, desk.bar_s) * NS_PER_S)

    # No entry may fill once the book must be flat for the night, or outside its trading hours.
    entries_end_at, _ = flat_period(desk.book, instrument, desk.now)
    if instrument.entry_hours:
        entries_end_at = min(entries_end_at, instrument.entry_hours.closes_at(desk.now))
    expires_at = expiry_before_close(min(expires_at, instrument.goal.entries_expire_at), entries_end_at)
    return expires_at if expires_at < LATEST_NS else 0


def _max_notional_in_quote_currency(desk: Desk, instrument: InstrumentState, max_notional: Decimal) -> Decimal | None:
    """Convert the cap on a position's value to the instrument's currency. Return None if nothing caps it."""
    if max_notional.is_infinite():
        # No risk limit caps the position. An executor at a real venue derives a purchase's highest price from the
        # cap, so it gets the one in the settings of that venue's account.
        account = desk.book.accounts.get(venue_of(instrument.name))
        if account is None:
            return None
        max_notional = account.max_position_notional
    if instrument.index in desk.rates.foreign:
        max_notional /= valuation.exchange_rate(desk, instrument)
    return plain(max_notional.quantize(COST_STEP)) if max_notional.is_finite() else None


def _max_cost_in_quote_currency(desk: Desk, instrument: InstrumentState, max_cost: Decimal) -> Decimal:
    """Convert the cash that a purchase may spend from the book's currency to the instrument's. The result is never 0.

    It is rounded up, so that rounding cannot cut a purchase that the cash just covers.
    """
    converted = max_cost / valuation.exchange_rate(desk, instrument)
    return plain(max(converted.quantize(COST_STEP, ROUND_UP), COST_STEP))


# Rejections


def reject(desk: Desk, entry: OrderIntent, rejection: Rejection, previous_deferral: Deferral | None) -> None:
    """Reject an entry. Drop it if the reason is final, and otherwise defer it until the reason may have passed.

    `previous_deferral` has the rejections of the instrument's last decision, if there were any.
    """
    instrument = entry.instrument
    goal = instrument.goal
    retry_when = when_retried(rejection.reason)
    waits_for_exits = retry_when is When.EXIT  # other positions are being closed, which will free headroom
    ends_manual_trade = goal.is_manual and not waits_for_exits  # an operator's request gets only one try

    # A rejection that only repeats the previous one is logged once an hour, or once a bar if bars are longer.
    log_again_from_bar = 0
    if previous_deferral and previous_deferral.goal_cause == goal.cause:
        log_again_from_bar = previous_deferral.relog_bar_by_reason.get(rejection.reason, 0)
    is_due_for_log = instrument.market.bars >= log_again_from_bar

    # A proposal that is already in the log always gets its rejection, and so does an operator's request.
    needs_answer = entry.proposal_id or ends_manual_trade
    if is_due_for_log or needs_answer:
        log_again_from_bar = instrument.market.bars + retry_bars(desk.bar_s)
        log_rejected_entry(desk, entry, rejection)
        # A person's confirmation ends with its proposal.
        pending = instrument.pending_approvals
        pending.confirmations = [
            request for request in pending.confirmations if request.proposal_id != entry.proposal_id
        ]

    # Waiting does not remove some reasons, such as a price beyond the stop. Only a new signal gets another try then.
    is_final = ends_manual_trade or (retry_when is When.NEW_SIGNAL and _ends_signal(entry, rejection))
    if is_final:
        has_passed_level = rejection.limit in ("stop_price", "take_profit_price")
        drop_leg(desk, instrument, entry.leg, "passed" if has_passed_level else "refused")
        return

    # Otherwise the entry stays wanted. A wait for exits keeps its first start, so that it can time out.
    deferral = instrument.deferral or Deferral(goal.cause)
    instrument.deferral = deferral
    deferral.relog_bar_by_reason[rejection.reason] = log_again_from_bar
    if waits_for_exits:
        waiting_since = previous_deferral.awaits_exits_since if previous_deferral else 0
        deferral.awaits_exits_since = waiting_since or desk.now
    _plan_retry(desk, instrument, rejection, deferral)


def _ends_signal(entry: OrderIntent, rejection: Rejection) -> bool:
    """Return whether the book gives up a signal whose entry was rejected for a reason that waiting cannot remove.

    It does if the entry would have opened the position. A rejected addition to a position leaves the signal in force.
    """
    instrument = entry.instrument
    side = entry.params.side
    first_leg = next((leg for leg in instrument.goal.entries if leg.side == side), None)
    opens_position = entry.leg is first_leg and instrument.position_with_entries(side) == 0

    # That the price has passed a stop which the voters suggested says nothing against the strategy's signal.
    is_due_to_vote = rejection.limit == "stop_price" and is_voted_stop(instrument, entry.leg, entry.stop)
    is_signal_intact = is_due_to_vote and instrument.goal.source == "strategy"
    return opens_position and not is_signal_intact


def _plan_retry(desk: Desk, instrument: InstrumentState, rejection: Rejection, deferral: Deferral) -> None:
    """Ask for a decision at the first time, price or bar at which the reason for a rejection may have passed."""
    retry_when = when_retried(rejection.reason)
    if retry_when is When.EXIT:  # it waits for other positions to close, but not for ever
        agenda.set_timer(desk, exit_wait_ends_at(instrument, deferral.awaits_exits_since, desk.bar_s), instrument)
    elif rejection.reason == "stale price" or _awaits_calmer_price(desk, instrument, rejection):
        instrument.watch_next_price()
    elif rejection.limit == "hours" and instrument.entry_hours:
        agenda.set_timer(desk, instrument.entry_hours.next_open(desk.now), instrument)
    elif retry_when is When.LATER:  # in about an hour, at the bar from which its rejection would be logged again
        instrument.watch_close(deferral.relog_bar_by_reason[rejection.reason])
    elif retry_when is not When.EVENT:  # an event, such as a resume, causes a decision by itself
        instrument.watch_next_close()

    # These reasons may also pass sooner, when another instrument's position or orders change.
    if retry_when in (When.EXIT, When.LATER):
        agenda.wait_for_headroom(desk, instrument)


def _awaits_calmer_price(desk: Desk, instrument: InstrumentState, rejection: Rejection) -> bool:
    """Return whether an entry was rejected for a breaker that has not tripped yet, and may not if the price returns."""
    return rejection.reason == "breaker" and not desk.restriction_on(instrument, "stop", "close")


def log_rejected_entry(desk: Desk, entry: OrderIntent, rejection: Rejection) -> None:
    """Emit an entry's proposal and its rejection. With `log_checks`, that lists every check that the entry fails."""
    instrument = entry.instrument
    if desk.limits.log_checks:
        rejection = replace(rejection, checks=all_failed_checks(desk, entry, rejection))
    proposal_id = propose_entry(desk, entry)
    is_add = instrument.position_with_entries(entry.params.side) != 0
    log_rejection(desk, instrument, proposal_id, rejection, instrument.goal.request_id, is_add=is_add)


def log_rejection(
    desk: Desk,
    instrument: InstrumentState,
    proposal_id: str,
    rejection: Rejection,
    manual_request_id: str,
    *,
    is_add: bool = False,
) -> None:
    """Emit the `TradeRejected` for a proposal.

    `manual_request_id` is empty unless an operator has requested the trade. `is_add` says whether the trade would have
    enlarged a position.
    """
    desk.emit(
        TradeRejected,
        instrument.name,
        proposal_id,
        instrument=instrument.name,
        proposal=proposal_id,
        adds=is_add,
        request=manual_request_id,
        **asdict(rejection),
    )


def exit_wait_ends_at(instrument: InstrumentState, waiting_since: int, bar_s: int) -> int:
    """Return when an entry stops waiting for other positions to close, and is cut to what the risk limits allow."""
    return instrument.clock.after(waiting_since, EXIT_BARS * bar_s * NS_PER_S)


def awaits_exits(desk: Desk) -> bool:
    """Return whether any entry is waiting for other positions to close, to free headroom under the risk limits."""
    deferrals = (desk.instruments[name].deferral for name in desk.awaiting_headroom)
    return any(deferral.awaits_exits_since > 0 for deferral in deferrals if deferral)
