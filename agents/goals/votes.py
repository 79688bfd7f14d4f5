"""What the last vote on an instrument allows. docs/voting.md describes the modes.

    advisory    the strategy trades, and a vote for the other side blocks its entries
    consensus   an entry needs a vote for its side, and a vote for the other side closes the position
    override    the same, but a very confident vote replaces the strategy; see `sources.py`

A goal that the vote blocks is remembered. No vote applies to a manual trade, or closes a portfolio's position.
"""

from itertools import chain

from quorum.agents import valuation
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.consensus import OpenQuestion, Voting
from quorum.agents.state.goals import LatestSignals, TradeReason
from quorum.ledger.money import ZERO, exact
from quorum.market.bars import grace_ns
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.events.decisions import ConsensusReached
from quorum.schemas.events.parts import SIDES
from quorum.schemas.events.verdicts import QuestionAsked


def current_vote(signal: LatestSignals, now: int) -> ConsensusReached | None:
    """Return the models' latest vote on an instrument; None if there is none, or if it has expired."""
    return signal.vote if now < signal.vote_ends_at else None


def reason_of(vote: ConsensusReached) -> TradeReason:
    """Return a vote as the reason for a trade."""
    text = f"{vote.agree} of {vote.of} models say {vote.action} ({vote.confidence:.2f})"
    return TradeReason(text, vote.observed_at, vote.id)


def supporting_vote(instrument: InstrumentState, side: int, now: int) -> ConsensusReached | None:
    """Return the current vote if it is for this side and may affect the entry's size and levels; otherwise None."""
    vote = current_vote(instrument.signal, now)
    if vote is None or SIDES[vote.action] != side:
        return None

    # A vote does not change a portfolio's weight or a manual trade.
    goal = instrument.goal
    return vote if goal.unit == "fraction" and not goal.is_manual else None


def conviction(desk: Desk, instrument: InstrumentState, side: int) -> float:
    """Return the factor from 0 to 1 for sizing an entry by the models' vote: its confidence times its size hint."""
    # A book without models, a manual trade and a portfolio's weight are not scaled.
    if not desk.book.analysts.models or instrument.goal.is_manual or instrument.goal.unit == "weight":
        return 1.0

    # An entry that the models do not support gets half its size.
    vote = supporting_vote(instrument, side, desk.now)
    if vote is None:
        return 0.5
    return vote.confidence * (1.0 if vote.size_hint is None else vote.size_hint)


def _entries_need_agreeing_vote(book: Book) -> bool:
    """Return whether entries need the support of a vote, and not merely the absence of a veto."""
    return book.strategy.mode != "advisory" and not book.votes_on_weights


def vetoes(book: Book, instrument: InstrumentState, side: int, now: int) -> bool:
    """Return whether the models' vote forbids entries on this side, which also cancels working ones."""
    vote = current_vote(instrument.signal, now)
    if vote is None or instrument.goal.is_manual:
        return False
    if SIDES[vote.action] == -side:
        return True

    # With the setting `hold_exits`, HOLD means to be flat, but only in a mode in which entries need an agreeing vote.
    return vote.action == "HOLD" and book.strategy.hold_exits and _entries_need_agreeing_vote(book)


def demands_close(book: Book, instrument: InstrumentState, side: int, now: int) -> bool:
    """Return whether the models' vote requires closing the position on this side."""
    return (
        _entries_need_agreeing_vote(book) and instrument.goal.unit == "fraction" and vetoes(book, instrument, side, now)
    )


def allows_entry(desk: Desk, instrument: InstrumentState, side: int) -> bool:
    """Return whether the models' vote permits an entry on this side."""
    # A manual trade and a futures roll need no support in any mode.
    is_rolling = instrument.trade and instrument.trade.pending_roll
    if not _entries_need_agreeing_vote(desk.book) or instrument.goal.is_manual or is_rolling:
        return not vetoes(desk.book, instrument, side, desk.now)

    # The vote must be for this side. If the position has ended since, as at a stop, only a new vote may reopen it.
    vote = current_vote(instrument.signal, desk.now)
    has_ended_since_vote = side == instrument.signal.locked_side
    return vote is not None and SIDES[vote.action] == side and not has_ended_since_vote


# Entries that wait for a vote


def _waits_for_vote(book: Book, instrument: InstrumentState) -> bool:
    """Return whether an instrument's entry waits for a pending vote. A manual trade and a roll do not."""
    is_rolling = instrument.trade and instrument.trade.pending_roll
    return book.waits_for_votes and not (instrument.goal.is_manual or is_rolling)


def _price_stale_at(limits: RiskSettings, instrument: InstrumentState) -> int:
    """Return the last time at which risk still accepts an instrument's present price, with a second to spare."""
    return instrument.clock.after(instrument.market.priced_at, (limits.max_price_age_s - 1) * NS_PER_S)


def premarket_question_at(desk: Desk, instrument: InstrumentState) -> int:
    """Return when the models will be asked before the market opens, if an entry should wait for that; otherwise 0."""
    primary = instrument.primary
    schedule = desk.voting.questions.schedules.get(primary.spec.calendar)
    if not (schedule and primary.calendar and _waits_for_vote(desk.book, instrument)):
        return 0

    # The vote is worth waiting for only if it is asked before the open, and before the last price goes stale.
    latest_useful_at = min(primary.calendar.opens_at(desk.now), _price_stale_at(desk.limits, primary))
    return schedule.next_at if desk.now < schedule.next_at < latest_useful_at else 0


def entry_waits_until(desk: Desk, instrument: InstrumentState) -> int:
    """Return the time until which a market entry waits for the models' pending vote; 0 if it does not wait.

    Once sent, a market order would fill before a veto could cancel it.
    """
    primary = instrument.primary
    schedule = desk.voting.questions.schedules.get(primary.spec.calendar)
    if not (schedule and _waits_for_vote(desk.book, instrument)):
        return 0

    # There is a vote to wait for only if its question is open, or is due and only held back by a late bar or by feeds
    # that are catching up.
    settings = desk.book.analysts
    resumes_at = desk.voting.questions.resumes_at
    awaits_feeds = desk.now < resumes_at and (schedule.next_at <= desk.now or settings.when == "entry")
    is_question_held_back = awaits_feeds or primary.name in schedule.awaiting_price
    if not (is_question_held_back or _has_open_question(desk.voting, primary.name)):
        return 0

    due_at = max(schedule.last_at, resumes_at)
    asked_at = _estimate_asked_at(desk.now, due_at, settings.every_min * NS_PER_MIN, desk.bar_s * NS_PER_S)

    # The wait allows for a late bar and for the voters' deadline, but ends before the last price goes stale.
    vote_due_at = asked_at + grace_ns(desk.bar_s) + settings.deadline_s * NS_PER_S
    until = min(vote_due_at, _price_stale_at(desk.limits, primary))
    return until if desk.now < until else 0


def _estimate_asked_at(now: int, last_scheduled_at: int, question_interval_ns: int, bar_ns: int) -> int:
    """Return the time from which the voters' deadline for a pending question is counted.

    A scheduled question dates from `last_scheduled_at`. News may have caused one since, which is dated from the start
    of the present bar or of the present interval between questions. The latest of the three times counts.
    """
    interval_start = now - now % question_interval_ns
    bar_start = now - now % bar_ns
    return max(last_scheduled_at, interval_start, bar_start)


def _has_open_question(voting: Voting, name: str) -> bool:
    """Return whether a question on the instrument `name` is with the voters, the screen or the document search."""
    being_researched = (search.draft for search in voting.documents.searches.values())
    questions = chain[OpenQuestion | QuestionAsked](
        voting.tally.open_questions.values(), voting.screen.unanswered.values(), being_researched
    )
    return any(question.instrument == name for question in questions)


# Votes on weights


def expected_weights(desk: Desk) -> dict[str, float]:
    """Return the portfolio weights that the book will have once its current rebalance is done, at the last prices.

    An increase that is blocked by a halt or a rejection is left out. Otherwise every vote to keep the weights unchanged
    would request that increase again.
    """
    equity = abs(float(valuation.equity(desk))) or 1.0  # never a division by zero
    weights = {}
    for name, instrument in sorted(desk.instruments.items()):
        weight = _expected_weight(desk, name, instrument, equity)
        if weight is not None:
            weights[name] = weight
    return weights


def _expected_weight(desk: Desk, name: str, instrument: InstrumentState, equity: float) -> float | None:
    """Return an instrument's signed share of `equity` once its rebalance is done; None if it has and wants nothing."""
    goal = instrument.goal

    # A restriction blocks entries if its response is to "stop" entering or to "close" positions.
    is_entry_blocked = desk.restriction_on(instrument, "stop", "close") or has_rejected_entry(instrument)
    entry = None if is_entry_blocked else goal.market_leg

    # A weight that waits for an auction, or has no approved quantity yet, counts as it was requested, times the
    # scale by which risk has fitted all weights to the limits.
    auction_targets = desk.auction_targets.get(name)
    if auction_targets and not is_entry_blocked:
        newest = auction_targets[-1]
        if not newest.only_reduces:
            return newest.target.legs[0].size * newest.weight_scale
    if entry and not entry.is_approved:
        return goal.side * entry.size

    # Otherwise the quantity that the goal keeps or enters counts at the last price.
    kept_quantity = min(instrument.position_on(goal.side), goal.max_quantity)
    quantity = max(kept_quantity, entry.quantity if entry else ZERO)
    if not quantity:
        return None
    notional = abs(float(quantity * valuation.unit_value(desk, instrument, exact(instrument.market.price))))
    return goal.side * notional / equity


def has_rejected_entry(instrument: InstrumentState) -> bool:
    """Return whether risk has rejected an instrument's entry at its last decision.

    An entry that only waits for other instruments' exits to free headroom does not count, because it will go ahead.
    """
    deferral = instrument.deferral
    return deferral is not None and not deferral.awaits_exits_since
