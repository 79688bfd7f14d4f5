"""Decides who sets an instrument's wanted position: an operator first, then an overriding vote, then the strategy.

The strategy's newest target and the models' last vote are both stored, so that either can take over later.
"""

from decimal import Decimal
from math import inf

from msgspec.structs import replace

from quorum.agents import agenda, valuation
from quorum.agents.desk import Desk
from quorum.agents.goals import auctions, missed, votes
from quorum.agents.goals.adoption import adopt, is_exit, why_legs_invalid, with_inherited_levels
from quorum.agents.goals.levels import tighter_stop
from quorum.agents.goals.progress import drop_entries
from quorum.agents.goals.sizer import keepable_position, max_target_size
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.rejections import MAX_LAG_NS, NOT_CURRENT
from quorum.agents.state.consensus import is_voided
from quorum.agents.state.goals import ReceivedTarget, TargetWatermarks
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import ZERO, exact
from quorum.ledger.position import sign
from quorum.market.bars import LATE_BARS
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.events.decisions import ConsensusReached, PositionWanted
from quorum.schemas.events.parts import SIDES
from quorum.schemas.events.rollout import ModelStageChanged
from quorum.schemas.events.targets import Leg, Levels, Target, TargetsStated, Unit
from quorum.schemas.fields import MAX_NOTE_CHARS

MAX_WEIGHT = 1_000

# The strategy


def objection(desk: Desk, event: TargetsStated) -> str:
    """Return why a strategy's set of targets is invalid or out of date, or an empty string if it can be used."""
    problem = _out_of_turn(desk, event)
    for target in event.targets:
        problem = problem or _wrong_target(desk, target, event.unit)
    return problem


def _out_of_turn(desk: Desk, event: TargetsStated) -> str:
    """Return why targets come from the wrong program or the wrong time, or an empty string if they do not.

    The book's own strategy names the last journal record that it `saw`. Another program names its newest `bar_end`.
    """
    settings = desk.book.strategy
    if settings.rule != "external" and not (settings.is_hosted and event.saw):
        return "the book takes no targets from another program; set `strategy.rule: external`"
    if not (event.saw or event.bar_end):
        return "they do not say what they have seen; set `bar_end` to the end of the newest bar"
    if event.saw >= event.seq or event.bar_end > desk.now + MAX_LAG_NS:
        return "they name a bar or a journal record of the future"

    # Of two copies of a program, the one with the higher epoch is followed. An epoch far in the future is refused,
    # since it would lock out every later start.
    last = desk.target_watermarks
    if event.epoch > desk.now + MAX_LAG_NS:
        return "the epoch is above the present time in ns; use a counter, or the time at which the program started"
    if event.epoch < last.epoch:
        return f"a producer with the epoch {last.epoch} has taken over; raise `epoch`, or resume the book to forget it"

    # New settings of the strategy also move the watermark, so that the answers of the old one count as older.
    bar_ends = (last.bar_ends.get(each.instrument, 0) for each in event.targets)
    is_older = event.saw <= last.answered_seq if event.saw else event.bar_end < max(bar_ends, default=0)
    return "a newer answer or new settings have replaced them" if is_older else ""


def _wrong_target(desk: Desk, target: Target, unit: Unit) -> str:
    """Return why this book cannot follow a target, or an empty string if it can."""
    name = target.instrument
    if name not in desk.instruments:
        return f"the book does not trade {name}"
    if problem := why_legs_invalid(target.legs):
        return f"{name} has {problem}"

    most = max_target_size(desk.limits) if unit == "fraction" else MAX_WEIGHT
    for leg in target.legs:
        if unit == "weight" and (leg.limit or leg.trigger or target.full_quantity):
            return f"the weight of {name} has a price or a quantity; weights are shares of equity, at the market"
        if leg.at and desk.book.execution.rests:
            return f"{name} is to trade at the {leg.at}, but the book's entries rest; remove execution.style"
        if not abs(leg.size) <= most:  # also for NaN
            return f"{name} has the size {leg.size:g}; a {unit} is from -{most} to {most}"
    return ""


def on_targets(desk: Desk, event: TargetsStated, scale: float, equity: Decimal) -> None:
    """Follow the targets that a strategy has sent, with weights multiplied by `scale`, all sized on the same equity."""
    received = desk.target_watermarks
    received.answered_seq = event.saw or received.answered_seq
    received.epoch = event.epoch
    tolerance_pct = event.tolerance_pct or 0.0

    for target in event.targets:
        instrument = desk.instruments[target.instrument].routed_listing
        received.bar_ends[target.instrument] = event.bar_end
        usable = _unless_overtaken(desk, instrument, event, target)
        stated = ReceivedTarget(usable, event.id, event.unit, scale, tolerance_pct, received_at=desk.now)

        # The desk waits for its own strategy. Another program's target may arrive too late to open anything.
        if event.saw or instrument.clock.age(event.bar_end, desk.now) <= LATE_BARS * desk.bar_s * NS_PER_S:
            take_target(desk, instrument, stated, equity)
        else:
            _take_late_target(desk, instrument, stated, equity)


def forget_epoch(desk: Desk) -> None:
    """Accept targets of any epoch again, in case a wrong one has locked the strategy out."""
    desk.target_watermarks.epoch = 0


def _take_late_target(desk: Desk, instrument: InstrumentState, stated: ReceivedTarget, equity: Decimal) -> None:
    """Follow a late target as far as it reduces the position or tightens its stop."""
    trade = instrument.trade

    def careful(leg: Leg) -> Leg:
        """Return the leg without its auction, and without any level but a stop that is tighter than the present one."""
        stop = leg.levels.stop if leg.levels else None
        is_nearer = stop and trade and tighter_stop(trade.side, trade.stop, exact(stop)) != trade.stop
        return replace(leg, at=None, levels=Levels(stop=stop) if is_nearer else None)

    legs = stated.target.legs
    if any(leg.at for leg in legs):  # their auctions have passed
        legs = (min(legs, key=lambda leg: abs(leg.size)),)
    stated.target = replace(stated.target, legs=tuple(map(careful, legs)))

    # The target is adopted for the sake of its exits. Its entries are withdrawn before any order is placed.
    desk.auction_targets.pop(instrument.primary.name, None)
    _follow_target(desk, instrument, stated, equity)
    withdraw_entries(desk, instrument)
    desk.alert("warning", f"{instrument.name}: a target is over two bars old, and can only reduce", instrument.name)


def _unless_overtaken(desk: Desk, instrument: InstrumentState, event: TargetsStated, target: Target) -> Target:
    """Return a target without the side that has ended since what the strategy saw."""
    ending = instrument.signal_end

    # For example, a stop has filled while the strategy was working out this target.
    is_unseen = ending.seq > event.saw if event.saw else ending.at > event.bar_end
    left = without_side(target, ending.side) if is_unseen else target
    if left is not target:
        text = f"{instrument.name}: a target was overtaken ({ending.why}), and does not open that position again"
        desk.alert("info", text, instrument.name)
    return left


def without_side(target: Target, side: int) -> Target:
    """Return a target without its long orders (`side` 1) or its short orders (-1). It is unchanged if it has none."""
    if any(leg.size * side > 0.0 for leg in target.legs):
        return replace(target, legs=tuple(leg for leg in target.legs if leg.size * side < 0.0))
    return target


def take_target(desk: Desk, instrument: InstrumentState, stated: ReceivedTarget, equity: Decimal) -> None:
    """Apply the strategy's new target position now, or queue it for the opening or closing auction that it names."""
    due_now = auctions.schedule(desk, instrument, stated) if auctions.are_involved(desk, stated.target) else stated
    if due_now:
        _follow_target(desk, instrument, due_now, equity)


def on_auction(desk: Desk, instrument: InstrumentState) -> None:
    """Apply the queued targets whose auction is near. If the auction was missed in an outage, trade at the market."""
    while due := auctions.take_due(desk, instrument):
        _follow_target(desk, instrument.routed_listing, due, max(valuation.equity(desk), ZERO))
        if due.only_reduces:
            withdraw_entries(desk, instrument.routed_listing)


def _follow_target(desk: Desk, instrument: InstrumentState, stated: ReceivedTarget, equity: Decimal) -> None:
    """Remember the strategy's target, announce it if it is on another side, and follow it unless it is overruled."""
    # An exit beside other legs is two targets in a row: first be flat, and then place those legs.
    legs = stated.target.legs
    if len(legs) > 1 and any(map(is_exit, legs)):
        if instrument.trade or instrument.goal.market_leg:
            only_exit = replace(stated.target, legs=tuple(filter(is_exit, legs)))
            _follow_target(desk, instrument, replace(stated, target=only_exit), equity)
        stated.target = replace(stated.target, legs=tuple(leg for leg in legs if not is_exit(leg)))

    size = _size_wanted(desk, instrument, stated.target)
    stated.side = sign(size)
    before = instrument.signal.latest_target
    instrument.signal.latest_target = stated

    # A change of side is logged, and later events name that as their cause.
    side_before = before.side if before and not before.is_locked_out else 0
    if stated.unit == "fraction" and (before is None or stated.side != side_before):
        name = instrument.primary.name
        reason = stated.target.reason
        stated.cause = desk.emit(PositionWanted, name, stated.cause, instrument=name, position=size, reason=reason).id

    if instrument.goal.source == "strategy" and not (instrument.signal.vote and vote_overrules(desk, instrument)):
        adopt(desk, instrument, stated, equity)
    else:
        agenda.mark_dirty(desk, instrument)

    # The stored target gets the levels that it has left out, in case it becomes the goal again later.
    if before and before.side == stated.side and not before.is_locked_out:
        stated.target = with_inherited_levels(before.target, stated.target)


def _size_wanted(desk: Desk, instrument: InstrumentState, target: Target) -> float:
    """Return the signed size of a target's first entry. A target with only scale-outs wants what is held."""
    for leg in target.legs:
        if not leg.reduces:
            return leg.size
    side = instrument.goal.side
    return side * min(keepable_position(instrument, side).size, float(max_target_size(desk.limits)))


def withdraw_entries(desk: Desk, instrument: InstrumentState) -> None:
    """Drop the unfilled entries of the strategy's last target, and keep the position that is already held."""
    auctions.withdraw_entries(desk, instrument)
    if instrument.goal.source == "strategy":
        drop_entries(instrument)
    if stated := instrument.signal.latest_target:
        stated.target = replace(stated.target, legs=())


def dismiss_strategy(desk: Desk) -> None:
    """Drop the entries of a strategy that was replaced, and ignore its answers that are still on their way."""
    desk.target_watermarks = TargetWatermarks(answered_seq=desk.seq - 1)
    for instrument in desk.instrument_list:
        withdraw_entries(desk, instrument)

        # Its stop and take-profit stay only with an open position.
        if instrument.goal.source == "strategy" and not instrument.trade:
            instrument.goal.levels = None
            instrument.goal.pending_levels = None


def return_to_strategy(desk: Desk, instrument: InstrumentState) -> None:
    """Go back to trading towards the strategy's newest target. If there is none, the position stays as it is."""
    stated = instrument.signal.latest_target or ReceivedTarget(Target(instrument=instrument.name, legs=()), desk.cause)
    if stated.is_locked_out:  # its own reason is about the position that has ended
        flat = replace(stated.target, legs=(Leg(size=0.0),), reason="the strategy wants flat")
        stated = replace(stated, target=flat, received_at=desk.now)
    if instrument.goal.source == "vote":
        reason = "; ".join(filter(None, ("the vote no longer overrides the strategy", stated.target.reason)))
        stated = replace(stated, target=replace(stated.target, reason=reason[:MAX_NOTE_CHARS]))
    adopt(desk, instrument, stated, max(valuation.equity(desk), ZERO))


# The vote


def record_vote(desk: Desk, vote: ConsensusReached) -> None:
    """Store the models' consensus on an instrument until it expires.

    As a new signal, it allows re-entry after a stop.
    """
    instrument = desk.instruments[vote.instrument].routed_listing
    signal = instrument.signal
    lifetime = desk.book.strategy.bias_ttl_min * NS_PER_MIN
    signal.vote_ends_at = instrument.primary.clock.after(desk.now, lifetime)
    signal.vote = vote
    signal.is_vote_followed = False
    signal.locked_side = 0
    instrument.goal.sized_seq = 0
    agenda.mark_dirty(desk, instrument)


def void_votes(desk: Desk, change: ModelStageChanged) -> None:
    """Discard each stored consensus that was supported by a model which has now lost its vote. Positions are kept."""
    for instrument in desk.instrument_list:
        if instrument.signal.vote and is_voided(instrument.signal.vote, change):
            instrument.signal.vote = None
            agenda.mark_dirty(desk, instrument.routed_listing)


def vote_overrules(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether the models' vote sets the position: there is no rule, or the vote is confident enough to override
    it.
    """
    vote = votes.current_vote(desk, instrument)
    settings = desk.book.strategy
    stated = instrument.signal.latest_target
    if vote is None or vote.action == "HOLD" or settings.mode == "advisory" or NOT_CURRENT in instrument.restrictions:
        return False
    if settings.rule == "none":
        return True

    # A vote on one instrument never takes over a portfolio's weight.
    if desk.book.has_portfolio or (stated and stated.unit == "weight"):
        return False

    # If the strategy wants the vote's side anyway, it stays in charge, with its own size and levels.
    agrees = stated and not stated.is_locked_out and stated.side == SIDES[vote.action]
    return settings.mode == "override" and vote.confidence >= settings.override_confidence and not agrees


def follow_vote(desk: Desk, instrument: InstrumentState) -> None:
    """Apply the models' vote: let it override the strategy or stop doing so, and close a position that it opposes."""
    # No vote applies to a manual trade. Of a routed symbol's listings, only the one that trades follows it.
    if instrument.goal.is_manual or instrument is not instrument.routed_listing:
        return
    vote = votes.current_vote(desk, instrument)
    has_rule = desk.book.strategy.rule != "none"

    # An override lasts as long as its vote. Without a rule, the position stays until the next vote.
    if vote and vote_overrules(desk, instrument):
        if not (instrument.signal.is_vote_followed and instrument.goal.source == "vote"):
            _adopt_vote(desk, instrument, vote)
        if has_rule:
            agenda.set_timer(desk, instrument.signal.vote_ends_at, instrument)
    elif instrument.goal.source == "vote" and has_rule:
        return_to_strategy(desk, instrument)

    # A vote against a position ends its round trip. The goal stays, and enters again once a vote allows that.
    trade = instrument.trade
    if vote and trade and not trade.ended_by and votes.closes(desk, instrument, trade.side):
        if instrument.goal.side == trade.side:  # otherwise the strategy has left it first
            trade.exit_reason = votes.reason_of(vote)
        trade.ended_by = "target"
        trade.pending_roll = None
        instrument.trade = trade if instrument.position.quantity else None


def _adopt_vote(desk: Desk, instrument: InstrumentState, vote: ConsensusReached) -> None:
    """Make a full position on the vote's side the goal. SELL means flat where the instrument cannot be shorted."""
    side = SIDES[vote.action]
    size = 0.0 if side < 0 and not instrument.is_shortable else float(side)
    target = Target(instrument=instrument.name, legs=(Leg(size=size),), reason=votes.reason_of(vote).text)
    stated = ReceivedTarget(target, vote.id, received_at=vote.observed_at)
    adopt(desk, instrument, stated, max(valuation.equity(desk), ZERO), "vote")
    instrument.signal.is_vote_followed = True


# A vote on all weights


def voted_weights(desk: Desk, vote: ConsensusReached) -> dict[str, float]:
    """Return the portfolio weights that the models voted for.

    A weight that they left unchanged may have drifted above the position limit. It is clipped without scaling the
    others.
    """
    expected = votes.expected_weights(desk)
    most = (desk.limits.max_position_pct or inf) / 100
    return {key: max(-most, min(x, most)) if x == expected.get(key) else x for key, x in (vote.weights or {}).items()}


def on_weights(desk: Desk, vote: ConsensusReached, weights: dict[str, float], scale: float) -> None:
    """Start rebalancing to the weights that the models voted for.

    Where a weight is unchanged, earlier orders continue.
    """
    expected = votes.expected_weights(desk)
    equity = max(valuation.equity(desk), ZERO)
    tolerance_pct = desk.book.consensus.tolerance_pct
    desk.target_watermarks.weights_expire_at = desk.now + desk.book.strategy.bias_ttl_min * NS_PER_MIN

    for name, instrument in sorted(desk.instruments.items()):
        weight = weights.get(name, 0.0)

        # A changed weight is a new target. So is one that awaits an auction, or that risk has refused.
        is_pending = name in desk.auction_targets or (
            instrument.deferral and not instrument.deferral.awaits_exits_since
        )
        if weight * scale != expected.get(name, 0.0) or is_pending:
            reason = _reason_for_weight(vote, name, weight, scale)
            target = Target(instrument=name, legs=(Leg(size=weight),), reason=reason)
            take_target(
                desk,
                instrument,
                ReceivedTarget(target, vote.id, "weight", scale, tolerance_pct, vote_id=vote.id, received_at=desk.now),
                equity,
            )
            continue

        # The goal stays. It learns the weight that its position has now, in case its rest has to be sized again.
        leg = instrument.goal.market_leg
        if weight and leg and leg.is_approved and not instrument.goal.is_manual:
            leg.size = abs(weight * scale)
            if stated := instrument.signal.latest_target:
                stated.target = replace(stated.target, legs=(Leg(size=weight),))
                stated.scale = scale


def _reason_for_weight(vote: ConsensusReached, name: str, weight: float, scale: float) -> str:
    """Return the weight of an instrument in words, with the answer of each model that has named one."""
    said = {each.model: each.weights for each in vote.votes if each.weights is not None and name not in each.keeps}
    answers = ", ".join(f"{model} {100 * weights.get(name, 0.0):.4g} %" for model, weights in said.items())
    reason = f"the vote rebalances to {100 * weight * scale:.4g} % of equity ({answers or 'all abstain'})"
    return reason[:MAX_NOTE_CHARS]


def expire_weights(desk: Desk) -> None:
    """Drop the unfilled entries of a rebalance, because the models' vote on those weights has expired."""
    desk.target_watermarks.weights_expire_at = NEVER
    for instrument in desk.instrument_list:
        missed.report_unreached(desk, instrument, "the vote has expired first")
        withdraw_entries(desk, instrument)
    agenda.mark_all_dirty(desk)
