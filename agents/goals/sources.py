"""Decides who sets an instrument's goal: an operator first, then an overriding vote, then the strategy.

The strategy's newest target and the models' last vote are both stored, so that either can take over later.
"""

from decimal import Decimal
from math import inf

from msgspec.structs import replace

from quorum.agents import agenda, valuation
from quorum.agents.desk import Desk
from quorum.agents.goals import auctions, missed, votes
from quorum.agents.goals.adoption import closes_at_market, make_goal, with_inherited_levels
from quorum.agents.goals.levels import tighter_stop
from quorum.agents.goals.progress import drop_entries
from quorum.agents.goals.sizer import max_target_size, position_unless_closing
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.rejections import NOT_CURRENT
from quorum.agents.state.consensus import is_voided
from quorum.agents.state.goals import ReceivedTarget, TargetWatermarks, Trade
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import ZERO, exact
from quorum.ledger.position import sign
from quorum.market.bars import LATE_BARS
from quorum.schemas.alerts.catalog import Problem
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.events.decisions import ConsensusReached, PositionWanted
from quorum.schemas.events.parts import SIDES
from quorum.schemas.events.rollout import ModelStageChanged
from quorum.schemas.events.targets import Leg, Levels, Target, TargetsStated
from quorum.schemas.fields import MAX_NOTE_CHARS

# The strategy


def on_targets(desk: Desk, event: TargetsStated, scale: float, equity: Decimal) -> None:
    """Apply the targets that a strategy has sent, with weights multiplied by `scale`, all sized on the same equity."""
    # The book's strategy names the last journal record that it `saw`. Another program names its newest `bar_end`.
    is_from_books_strategy = event.saw != 0
    watermarks = desk.target_watermarks
    if is_from_books_strategy:
        watermarks.answered_seq = event.saw
    watermarks.epoch = event.epoch  # copies of another program with a lower epoch are ignored from now on
    tolerance_pct = event.tolerance_pct or 0.0
    max_age_ns = LATE_BARS * desk.bar_s * NS_PER_S

    for target in event.targets:
        instrument = desk.instruments[target.instrument].routed_listing
        watermarks.bar_ends[target.instrument] = event.bar_end

        # A stop may have filled while the strategy worked out this target, which must not reopen that position.
        usable = _without_side_closed_meanwhile(desk, instrument, event, target)
        received = ReceivedTarget(usable, event.id, event.unit, scale, tolerance_pct, received_at=desk.now)

        # The desk waits for the book's strategy. Another program's target may arrive too late to open anything.
        is_in_time = is_from_books_strategy or instrument.clock.age(event.bar_end, desk.now) <= max_age_ns
        if is_in_time:
            _apply_or_queue_target(desk, instrument, received, equity)
        else:
            _apply_late_target(desk, instrument, received, equity)


def forget_epoch(target_watermarks: TargetWatermarks) -> None:
    """Accept targets of any epoch again, in case a wrong one has locked the strategy out."""
    target_watermarks.epoch = 0


def _without_side_closed_meanwhile(
    desk: Desk, instrument: InstrumentState, event: TargetsStated, target: Target
) -> Target:
    """Return a target without the side that the book has given up unknown to the strategy, and alert if there is one.

    For example, a stop has filled while the strategy was working out this target. That must not reopen the position.
    """
    # The book's strategy names the last journal record that it `saw`. Another program names its newest `bar_end`.
    signal_end = instrument.signal_end
    has_ended_since = signal_end.seq > event.saw if event.saw else signal_end.at > event.bar_end
    if not has_ended_since:
        return target

    remainder = without_side(target, signal_end.side)
    if remainder is not target:
        desk.alert("target_overtaken", instrument.name, instrument=instrument.name, ended_by=signal_end.why)
    return remainder


def without_side(target: Target, side: int) -> Target:
    """Return a target without its long legs (`side` 1) or its short legs (-1). It is unchanged if it has none."""
    if any(leg.size * side > 0.0 for leg in target.legs):
        return replace(target, legs=tuple(leg for leg in target.legs if leg.size * side < 0.0))
    return target


def _apply_or_queue_target(desk: Desk, instrument: InstrumentState, received: ReceivedTarget, equity: Decimal) -> None:
    """Apply the strategy's new target now, or queue it for the opening or closing auction that it names."""
    is_auction_involved = auctions.may_involve_auction(desk, received.target)
    due_now = auctions.queue_target(desk, instrument, received) if is_auction_involved else received
    if due_now:
        _apply_target(desk, instrument, due_now, equity)


def _apply_late_target(desk: Desk, instrument: InstrumentState, received: ReceivedTarget, equity: Decimal) -> None:
    """Apply a target that has arrived too late, but only as far as it reduces the position or tightens its stop."""
    # The auctions that its legs name (`at`) have passed. Of those legs, the smallest position is the safest.
    legs = received.target.legs
    if any(leg.at for leg in legs):
        legs = (min(legs, key=lambda leg: abs(leg.size)),)
    received.target = replace(received.target, legs=tuple(_late_leg(leg, instrument.trade) for leg in legs))

    # The target becomes the goal for the sake of its exits. Its entries are withdrawn before any order is placed.
    desk.auction_targets.pop(instrument.primary.name, None)
    _apply_target(desk, instrument, received, equity)
    withdraw_entries(desk, instrument)
    desk.alert("target_late", instrument.name, instrument=instrument.name)


def _late_leg(leg: Leg, trade: Trade | None) -> Leg:
    """Return a leg without its auction, and without any level but a stop that is tighter than the position's."""
    stop = leg.levels.stop if leg.levels else None
    is_tighter = stop and trade and tighter_stop(trade.side, trade.stop, exact(stop)) != trade.stop
    return replace(leg, at=None, levels=Levels(stop=stop) if is_tighter else None)


def on_auction(desk: Desk, instrument: InstrumentState) -> None:
    """Apply the queued targets whose auction is near. If the auction was missed in an outage, trade at the market."""
    while due_target := auctions.pop_due_target(desk, instrument):
        _apply_target(desk, instrument.routed_listing, due_target, max(valuation.equity(desk), ZERO))
        if due_target.only_reduces:
            withdraw_entries(desk, instrument.routed_listing)


def _apply_target(desk: Desk, instrument: InstrumentState, received: ReceivedTarget, equity: Decimal) -> None:
    """Store the strategy's target, log a change of side, and make it the goal unless it is overruled."""
    # A market exit beside other legs is applied first, as a separate target. That takes it out of `received`, so the
    # rest of this function sees only the other legs.
    legs = received.target.legs
    if len(legs) > 1 and any(map(closes_at_market, legs)):
        _split_off_and_apply_exit(desk, instrument, received, equity)

    size = _wanted_size(instrument, received.target, desk.limits)
    received.side = sign(size)
    previous = instrument.signal.latest_target
    instrument.signal.latest_target = received

    # A change of side is logged, and later events name that as their cause. A previous target counts as flat if it is
    # locked out, which means that the book has closed its side, for example at a stop.
    previous_side = previous.side if previous and not previous.is_locked_out else 0
    is_new_side = previous is None or received.side != previous_side
    is_portfolio_weight = received.unit != "fraction"  # its changes of side are not logged
    if is_new_side and not is_portfolio_weight:
        name = instrument.primary.name
        reason = received.target.reason
        wanted = desk.emit(PositionWanted, name, received.cause, instrument=name, position=size, reason=reason)
        received.cause = wanted.id

    # If the strategy is not in control, the next decision checks whether this target gives control back to it.
    is_strategy_in_control = instrument.goal.source == "strategy"
    if is_strategy_in_control and instrument.signal.vote:
        is_strategy_in_control = not vote_overrules(desk.book, instrument, desk.now)
    if is_strategy_in_control:
        make_goal(desk, instrument, received, equity)
    else:
        agenda.mark_dirty(desk, instrument)

    # The stored target gets the levels that it has left out, in case it becomes the goal again later.
    if previous and previous.side == received.side and not previous.is_locked_out:
        received.target = with_inherited_levels(previous.target, received.target)


def _split_off_and_apply_exit(
    desk: Desk, instrument: InstrumentState, received: ReceivedTarget, equity: Decimal
) -> None:
    """Apply a target's market exit as a target of its own, and leave only the other legs in `received`.

    An exit beside other legs means two targets in a row: first be flat, and then place those legs.
    """
    legs = received.target.legs
    has_something_to_close = instrument.trade or instrument.goal.market_leg
    if has_something_to_close:
        only_exit = replace(received.target, legs=tuple(filter(closes_at_market, legs)))
        _apply_target(desk, instrument, replace(received, target=only_exit), equity)
    received.target = replace(received.target, legs=tuple(leg for leg in legs if not closes_at_market(leg)))


def _wanted_size(instrument: InstrumentState, target: Target, limits: RiskSettings) -> float:
    """Return the signed size of a target's first entry. A target with only scale-outs wants the present position."""
    for leg in target.legs:
        if not leg.reduces:
            return leg.size
    side = instrument.goal.side
    return side * min(position_unless_closing(instrument, side).size, float(max_target_size(limits)))


def withdraw_entries(desk: Desk, instrument: InstrumentState) -> None:
    """Drop the unfilled entries of the strategy's last target, and keep the position that is already open."""
    auctions.withdraw_entries(desk, instrument)
    if instrument.goal.source == "strategy":
        drop_entries(instrument)

    # The stored target loses its legs too, or they would return when the strategy next regains control.
    latest = instrument.signal.latest_target
    if latest:
        latest.target = replace(latest.target, legs=())


def dismiss_strategy(desk: Desk) -> None:
    """Drop the entries of a strategy that was replaced, and ignore its answers that are still on their way."""
    # The present journal record has replaced the strategy. All records before it now count as answered, so any answer
    # to one of them, which can only come from the old strategy, is refused as out of date.
    desk.target_watermarks = TargetWatermarks(answered_seq=desk.seq - 1)

    for instrument in desk.instrument_list:
        withdraw_entries(desk, instrument)

        # The old strategy's stop and take-profit stay only with an open position.
        if instrument.goal.source == "strategy" and not instrument.trade:
            instrument.goal.levels = None
            instrument.goal.pending_levels = None


def return_to_strategy(desk: Desk, instrument: InstrumentState) -> None:
    """Make the strategy's newest target the goal again. If there is none, the position stays as it is."""
    received = instrument.signal.latest_target
    if received is None:
        received = ReceivedTarget(Target(instrument=instrument.name, legs=()), desk.cause)

    # A target whose side has ended, as at a stop, must not enter again. Its reason is about the position that ended.
    if received.is_locked_out:
        flat = replace(received.target, legs=(Leg(size=0.0),), reason="the strategy wants flat")
        received = replace(received, target=flat, received_at=desk.now)

    # The orders that follow say why an older target is traded now.
    if instrument.goal.source == "vote":
        reason = "; ".join(filter(None, ("the vote no longer overrides the strategy", received.target.reason)))
        received = replace(received, target=replace(received.target, reason=reason[:MAX_NOTE_CHARS]))
    make_goal(desk, instrument, received, max(valuation.equity(desk), ZERO))


# The vote


def record_vote(desk: Desk, vote: ConsensusReached) -> None:
    """Store the models' vote on an instrument until it expires."""
    instrument = desk.instruments[vote.instrument].routed_listing
    signal = instrument.signal
    lifetime_ns = desk.book.strategy.bias_ttl_min * NS_PER_MIN
    signal.vote_ends_at = instrument.primary.clock.after(desk.now, lifetime_ns)
    signal.vote = vote

    # As a new signal, it may enter again after a stop.
    signal.has_vote_become_goal = False
    signal.locked_side = 0

    # Its confidence scales the entries. Forgetting when they were last sized makes the next decision size them again.
    instrument.goal.sized_seq = 0
    agenda.mark_dirty(desk, instrument)


def void_votes(desk: Desk, change: ModelStageChanged) -> None:
    """Discard each stored vote that was supported by a model which may no longer vote. Positions are kept."""
    for instrument in desk.instrument_list:
        if instrument.signal.vote and is_voided(instrument.signal.vote, change):
            instrument.signal.vote = None
            agenda.mark_dirty(desk, instrument.routed_listing)


def vote_overrules(book: Book, instrument: InstrumentState, now: int) -> bool:
    """Return whether the models' vote, instead of the strategy, sets an instrument's position."""
    vote = votes.current_vote(instrument.signal, now)
    settings = book.strategy
    if vote is None or vote.action == "HOLD" or settings.mode == "advisory":
        return False
    if NOT_CURRENT in instrument.restrictions:  # a future whose turn has not come
        return False
    if settings.rule == "none":  # the book has no strategy
        return True

    # A vote on one instrument never takes over a portfolio's weight.
    latest = instrument.signal.latest_target
    if book.has_portfolio or (latest and latest.unit == "weight"):
        return False

    # If the strategy wants the vote's side anyway, it stays in charge, with its size and levels.
    strategy_agrees = latest and not latest.is_locked_out and latest.side == SIDES[vote.action]
    return settings.mode == "override" and vote.confidence >= settings.override_confidence and not strategy_agrees


def apply_vote(desk: Desk, instrument: InstrumentState) -> None:
    """Let the models' vote override the strategy or stop doing so, and close a position that the vote opposes."""
    # No vote applies to a manual trade. Of a routed symbol's listings, it applies only to the one that trades.
    if instrument.goal.is_manual or instrument is not instrument.routed_listing:
        return
    vote = votes.current_vote(instrument.signal, desk.now)
    has_strategy = desk.book.strategy.rule != "none"

    # An override lasts as long as its vote. Without a strategy, the position stays until the next vote.
    if vote and vote_overrules(desk.book, instrument, desk.now):
        # The goal may come from an older vote, or the strategy may have taken it back since this vote.
        is_goal_from_this_vote = instrument.signal.has_vote_become_goal and instrument.goal.source == "vote"
        if not is_goal_from_this_vote:
            _make_goal_of_vote(desk, instrument, vote)
        if has_strategy:
            agenda.set_timer(desk, instrument.signal.vote_ends_at, instrument)
    elif instrument.goal.source == "vote" and has_strategy:
        return_to_strategy(desk, instrument)

    trade = instrument.trade
    if vote is None or trade is None or trade.ended_by:  # no vote, no position, or one that is being closed anyway
        return
    if votes.demands_close(desk.book, instrument, trade.side, desk.now):
        _end_opposed_trade(instrument, trade, vote)


def _end_opposed_trade(instrument: InstrumentState, trade: Trade, vote: ConsensusReached) -> None:
    """Mark a round trip for closing because the vote opposes it. The goal stays, and enters again if a vote allows."""
    if instrument.goal.side == trade.side:  # otherwise the strategy has left it first
        trade.exit_reason = votes.reason_of(vote)

    # It counts as an ordinary change of target, which, unlike a stop, does not lock this side against new entries.
    trade.ended_by = "target"

    # Between two futures contracts there is nothing to close, so the round trip is over at once.
    trade.pending_roll = None
    instrument.trade = trade if instrument.position.quantity else None


def _make_goal_of_vote(desk: Desk, instrument: InstrumentState, vote: ConsensusReached) -> None:
    """Make a full position on the vote's side the goal. SELL means flat where the instrument cannot be shorted."""
    side = SIDES[vote.action]
    size = 0.0 if side < 0 and not instrument.is_shortable else float(side)
    target = Target(instrument=instrument.name, legs=(Leg(size=size),), reason=votes.reason_of(vote).text)
    received = ReceivedTarget(target, vote.id, received_at=vote.observed_at)
    make_goal(desk, instrument, received, max(valuation.equity(desk), ZERO), "vote")
    instrument.signal.has_vote_become_goal = True


# A vote on all weights


def voted_weights(desk: Desk, vote: ConsensusReached) -> dict[str, float]:
    """Return the portfolio weights that the models voted for, by instrument."""
    present_weights = votes.expected_weights(desk)
    max_weight = (desk.limits.max_position_pct or inf) / 100

    weights = {}
    for name, weight in (vote.weights or {}).items():
        # A weight that the models have left unchanged may have drifted above the position limit. It is clipped here,
        # or risk would scale down all the others with it.
        is_unchanged = weight == present_weights.get(name)
        weights[name] = max(-max_weight, min(weight, max_weight)) if is_unchanged else weight
    return weights


def on_weights(desk: Desk, vote: ConsensusReached, weights: dict[str, float], scale: float) -> None:
    """Start rebalancing to the weights that the models voted for, times `scale`. Unchanged ones keep their orders."""
    present_weights = votes.expected_weights(desk)
    equity = max(valuation.equity(desk), ZERO)
    tolerance_pct = desk.book.consensus.tolerance_pct
    desk.target_watermarks.weights_expire_at = desk.now + desk.book.strategy.bias_ttl_min * NS_PER_MIN

    for name, instrument in sorted(desk.instruments.items()):
        weight = weights.get(name, 0.0)

        # A changed weight is a new target. So is one that awaits an auction, or whose entry risk has rejected.
        has_changed = weight * scale != present_weights.get(name, 0.0)
        if has_changed or name in desk.auction_targets or votes.has_rejected_entry(instrument):
            reason = _reason_for_weight(vote, name, weight, scale)
            target = Target(instrument=name, legs=(Leg(size=weight),), reason=reason)
            received = ReceivedTarget(
                target, vote.id, "weight", scale, tolerance_pct, vote_id=vote.id, received_at=desk.now
            )
            _apply_or_queue_target(desk, instrument, received, equity)
        elif weight:
            _relabel_weight(instrument, weight, scale)


def _relabel_weight(instrument: InstrumentState, weight: float, scale: float) -> None:
    """Store the weight to which an approved goal has drifted, without changing its quantity or its orders.

    If the goal's unfilled rest has to be sized again, that uses this weight and not the one that was first requested.
    """
    leg = instrument.goal.market_leg
    if leg is None or not leg.is_approved or instrument.goal.is_manual:
        return
    leg.size = abs(weight * scale)

    # The stored target gets the weight too, in case it becomes the goal again. Unlike a goal's leg, it has the weight
    # with its sign and unscaled, and the scale beside it.
    latest = instrument.signal.latest_target
    if latest:
        latest.target = replace(latest.target, legs=(Leg(size=weight),))
        latest.weight_scale = scale


def _reason_for_weight(vote: ConsensusReached, name: str, weight: float, scale: float) -> str:
    """Return the voted weight of the instrument `name` in words, with the answer of each model that has named one."""
    # A model abstains on the instruments that it `keeps` as they are.
    weights_by_model = {
        verdict.model: verdict.weights
        for verdict in vote.votes
        if verdict.weights is not None and name not in verdict.keeps
    }
    answers = ", ".join(f"{model} {100 * weights.get(name, 0.0):.4g} %" for model, weights in weights_by_model.items())
    reason = f"the vote rebalances to {100 * weight * scale:.4g} % of equity ({answers or 'all abstain'})"
    return reason[:MAX_NOTE_CHARS]


def expire_weights(desk: Desk) -> None:
    """Drop the unfilled entries of a rebalance, because the models' vote on those weights has expired."""
    desk.target_watermarks.weights_expire_at = NEVER
    for instrument in desk.instrument_list:
        missed.report_unreached(desk, instrument, Problem("vote_expired"))
        withdraw_entries(desk, instrument)
    agenda.mark_all_dirty(desk)
