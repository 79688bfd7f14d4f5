"""What the last vote on an instrument allows. docs/voting.md describes the modes.

    advisory    the strategy trades, and a vote for the other side holds its entries back
    consensus   an entry needs a vote for its side, and a vote for the other side closes the position
    override    the same, but a very confident vote takes the strategy's place; see `authors`

A goal that the vote holds back stays remembered. No vote applies to a manual trade, or closes a portfolio's position.
"""

from itertools import chain

from quorum.agents import valuation
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.consensus import OpenQuestion
from quorum.agents.state.goals import TradeReason
from quorum.ledger.money import ZERO, exact
from quorum.market.bars import grace_ns
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.events.decisions import ConsensusReached
from quorum.schemas.events.parts import SIDES
from quorum.schemas.events.verdicts import QuestionAsked


def current_vote(desk: Desk, instrument: InstrumentState) -> ConsensusReached | None:
    """Return the models' latest consensus on an instrument; None if there is none, or if it has expired."""
    signal = instrument.signal
    return signal.vote if desk.now < signal.vote_ends_at else None


def reason_of(vote: ConsensusReached) -> TradeReason:
    """Return a vote as the reason for a trade."""
    text = f"{vote.agree} of {vote.of} models say {vote.action} ({vote.confidence:.2f})"
    return TradeReason(text, vote.observed_at, vote.id)


def supporting_vote(desk: Desk, instrument: InstrumentState, side: int) -> ConsensusReached | None:
    """Return the models' current vote if it supports this direction and may affect the entry's size and stop; else
    None.
    """
    vote = current_vote(desk, instrument)
    goal = instrument.goal
    return vote if vote and SIDES[vote.action] == side and goal.unit == "fraction" and not goal.is_manual else None


def conviction(desk: Desk, instrument: InstrumentState, side: int) -> float:
    """Return the factor from 0 to 1 for sizing an entry by the models' vote: its confidence times its size hint.

    The factor is 0.5 without a supporting vote. It is 1 for a book without models, a manual trade or a portfolio
    weight.
    """
    if not desk.book.analysts.models or instrument.goal.is_manual or instrument.goal.unit == "weight":
        return 1.0
    vote = supporting_vote(desk, instrument, side)
    return vote.confidence * (1.0 if vote.size_hint is None else vote.size_hint) if vote else 0.5


def _needs_support(desk: Desk) -> bool:
    """Return whether entries need the support of a vote, and not merely the absence of a veto."""
    return desk.book.strategy.mode != "advisory" and not desk.book.votes_on_weights


def vetoes(desk: Desk, instrument: InstrumentState, side: int) -> bool:
    """Return whether the models' vote forbids entries in this direction, which also cancels open entry orders."""
    if not (vote := current_vote(desk, instrument)) or instrument.goal.is_manual:
        return False
    return SIDES[vote.action] == -side or (
        vote.action == "HOLD" and desk.book.strategy.hold_exits and _needs_support(desk)
    )


def closes(desk: Desk, instrument: InstrumentState, side: int) -> bool:
    """Return whether the models' vote requires closing a long (`side` 1) or a short (-1) position."""
    return _needs_support(desk) and instrument.goal.unit == "fraction" and vetoes(desk, instrument, side)


def allows_entry(desk: Desk, instrument: InstrumentState, side: int) -> bool:
    """Return whether the models' vote permits an entry in this direction.

    A futures roll needs no new supporting vote.
    """
    if not _needs_support(desk) or instrument.goal.is_manual or (instrument.trade and instrument.trade.pending_roll):
        return not vetoes(desk, instrument, side)
    vote = current_vote(desk, instrument)

    # The vote must be for this side, and the side must not have been given up since that vote, as after a stop.
    return vote is not None and SIDES[vote.action] == side != instrument.signal.locked_side


def _waits_for_vote(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether an instrument's entry waits for a pending vote. A manual trade and a roll do not."""
    return desk.book.waits_for_votes and not (
        instrument.goal.is_manual or (instrument.trade and instrument.trade.pending_roll)
    )


def _stale_at(desk: Desk, lead: InstrumentState) -> int:
    """Return the last time at which risk still accepts an instrument's present price, with a second to spare."""
    return lead.clock.after(lead.market.priced_at, (desk.limits.max_price_age_s - 1) * NS_PER_S)


def premarket_question_at(desk: Desk, instrument: InstrumentState) -> int:
    """Return when the models will be asked before the market opens, if an entry should wait for that
    vote; otherwise 0.
    """
    lead = instrument.primary
    schedule = desk.voting.questions.schedules.get(lead.spec.calendar)
    if not (schedule and lead.calendar and _waits_for_vote(desk, instrument)):
        return 0

    # The vote is worth waiting for only if it is asked before the open, and before the last price goes stale.
    until = min(lead.calendar.opens_at(desk.now), _stale_at(desk, lead))
    return schedule.next_at if desk.now < schedule.next_at < until else 0


def entry_waits_until(desk: Desk, instrument: InstrumentState) -> int:
    """Return until when a market entry waits for the models' pending vote, in ns; 0 if it does not wait.

    Once sent, a market order would fill before a veto could cancel it. The wait ends before the last price goes stale.
    """
    schedule = desk.voting.questions.schedules.get(instrument.primary.spec.calendar)
    if not (schedule and _waits_for_vote(desk, instrument)):
        return 0

    # There is a vote to wait for only if its question is open, or is asked as soon as the last bar arrives.
    lead = instrument.primary
    if lead.name not in schedule.awaiting_price and not _has_open_question(desk, lead):
        return 0

    # The question was asked at its scheduled time, or on news since the last bar or interval began.
    settings = desk.book.analysts
    since_interval = desk.now % (settings.every_min * NS_PER_MIN)
    since_bar = desk.now % (desk.bar_s * NS_PER_S)
    asked_at = max(schedule.last_at, desk.now - min(since_interval, since_bar))
    until = min(asked_at + grace_ns(desk.bar_s) + settings.deadline_s * NS_PER_S, _stale_at(desk, lead))
    return until if desk.now < until else 0


def _has_open_question(desk: Desk, lead: InstrumentState) -> bool:
    """Return whether a question about an instrument is with the voters, the screening model or the document search."""
    state = desk.voting
    searched = (each.draft for each in state.documents.searches.values())
    questions = chain[OpenQuestion | QuestionAsked](
        state.tally.open_questions.values(), state.screen.unanswered.values(), searched
    )
    return any(each.instrument == lead.name for each in questions)


def expected_weights(desk: Desk) -> dict[str, float]:
    """Return the portfolio weights that the book will have once its current rebalance is done, at the last prices.

    An increase that is blocked by a halt or a rejection is left out. Otherwise every vote to keep the weights unchanged
    would request that increase again.
    """
    equity = abs(float(valuation.equity(desk))) or 1.0
    weights = {}
    for name, instrument in sorted(desk.instruments.items()):
        goal = instrument.goal

        # An entry that only waits for other positions' exits will go ahead, so it is not held up.
        is_held_up = desk.restriction_on(instrument, "stop", "close") or (
            instrument.deferral and not instrument.deferral.awaits_exits_since
        )
        later = desk.auction_targets.get(name)
        leg = None if is_held_up else goal.market_leg

        # A weight that has no approved quantity yet counts as stated. Otherwise its quantity counts at the last price.
        if later and not (later[-1].only_reduces or is_held_up):
            weights[name] = later[-1].target.legs[0].size * later[-1].scale
        elif leg and not leg.is_approved:
            weights[name] = goal.side * leg.size
        else:
            staying = min(instrument.position_on(goal.side), goal.max_quantity)
            if quantity := max(staying, leg.quantity if leg else ZERO):
                notional = abs(float(quantity * valuation.unit_value(desk, instrument, exact(instrument.market.price))))
                weights[name] = goal.side * notional / equity
    return weights
