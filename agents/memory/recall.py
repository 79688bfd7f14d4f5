"""Compares the present with the book's closed trades, to show them to the voters and to judge an entry by them.

A *situation* describes the market at an entry. The settings `rag` say which past situations count as similar.
"""

from typing import NamedTuple

from msgspec.structs import replace

from quorum.agents.desk import Desk
from quorum.agents.goals.votes import current_vote
from quorum.agents.ingestion.indicators import regime_of
from quorum.agents.ingestion.text_window import count_and_mean_sentiment, newest_texts
from quorum.agents.instrument import InstrumentState
from quorum.agents.memory.conditions import conditions_of
from quorum.agents.memory.history import TradeHistory, weighted_win_rate
from quorum.agents.memory.search import matches
from quorum.agents.memory.situation import patterns_of, situation_vector
from quorum.agents.policy.rejections import Rejection
from quorum.agents.state.memory import Memory
from quorum.market.calendar import weekday_of
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.book import Book
from quorum.schemas.book.lessons import RagSettings, name_of
from quorum.schemas.events.decisions import Checked
from quorum.schemas.events.parts import SIDES
from quorum.schemas.events.trades import Neighbour, Situation
from quorum.schemas.events.verdicts import PricePart


class MemoryCheck(NamedTuple):
    """The result of checking an entry against the book's past trades and lessons."""

    rejection: Rejection | None
    passed: list[Checked]
    """The entry has met these limits, up to the one that rejects it."""


def history_of(desk: Desk) -> TradeHistory:
    """Return the book's recent closed trades, in the form that can be searched for similar entries."""
    return desk.cached(_build_history)


def _build_history(desk: Desk) -> TradeHistory:
    """Wrap the desk's closed trades for searching, and keep only the latest `rag.max_trades`."""
    rag = desk.book.rag or RagSettings()
    return TradeHistory(desk.memory.closed, rag.max_trades)


def situation_now(desk: Desk, instrument: InstrumentState, side: int) -> Situation:
    """Describe the current market for a proposed entry, so that it can be compared with past trades."""
    name = instrument.primary.name
    market = instrument.primary.market
    regime = regime_of(market)
    texts = newest_texts(desk, name)
    text_count, sentiment = count_and_mean_sentiment(desk, name)

    consensus = current_vote(instrument.signal, desk.now)
    votes = consensus.votes if consensus else ()
    models_in_favor = sorted(vote.model for vote in votes if SIDES[vote.action] == side)

    utc_day, time_of_day_ns = divmod(desk.now, NS_PER_DAY)
    return Situation(
        regime=regime,
        hour=time_of_day_ns * 24 // NS_PER_DAY,
        weekday=weekday_of(utc_day),
        models=tuple(models_in_favor),
        patterns=patterns_of(side, market),
        vector=situation_vector(side, market, regime, text_count, sentiment, texts),
    )


def similar_trades(desk: Desk, instrument: InstrumentState, side: int) -> tuple[Neighbour, ...]:
    """Return the closed trades that are most similar to an entry that would be made now, nearest first."""
    vector = situation_now(desk, instrument, side).vector
    return history_of(desk).most_similar(vector, desk.now, desk.book.rag or RagSettings())


def with_similar_trades(desk: Desk, instrument: InstrumentState, price: PricePart) -> PricePart:
    """Return a prompt's price section with the past trades added that most resemble a long and a short entry now."""
    longs = similar_trades(desk, instrument, side=1)
    shorts = similar_trades(desk, instrument, side=-1)
    return replace(price, similar_longs=longs, similar_shorts=shorts)


def is_unfamiliar(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether an instrument is flat, and too few past trades resemble the present to allow any entry.

    A vote could then change nothing, so the models need not be asked.
    """
    rag = desk.book.rag or RagSettings()
    if _allows_unfamiliar_entries(history_of(desk), rag, desk.now):
        return False

    # A vote could still close a position, or cancel a working entry.
    for listing in instrument.listings:
        if listing.position_with_entries(1) or listing.position_with_entries(-1):
            return False
    return all(len(similar_trades(desk, instrument, side)) < rag.min_similar_trades for side in (1, -1))


def _allows_unfamiliar_entries(history: TradeHistory, rag: RagSettings, now: int) -> bool:
    """Return whether an entry is allowed even if few past trades are similar to it."""
    if not rag.holds_unfamiliar:  # the settings turn this check off
        return True

    # A book with few trades could never gather more if it rejected every unfamiliar entry. So the check begins only
    # once it has `first_trades` recent ones.
    recent_trade_count = history.count_since(now - int(rag.max_age_days * NS_PER_DAY))
    return recent_trade_count < (rag.first_trades or 0)


def check_entry(desk: Desk, instrument: InstrumentState, side: int) -> MemoryCheck:
    """Check whether similar past trades, or a lesson learned from losing entries, argue against a new position."""
    situation = _situation_when_proposed(desk, instrument, side)
    check = MemoryCheck(None, [])
    if desk.book.rag:
        check = _check_similar_trades(history_of(desk), situation, desk.book.rag, desk.now)
    if check.rejection is None and desk.book.lessons.is_on:
        return MemoryCheck(_rejection_by_lesson(desk.book, desk.memory, situation, side), check.passed)
    return check


def _check_similar_trades(history: TradeHistory, situation: Situation, rag: RagSettings, now: int) -> MemoryCheck:
    """Check that enough past trades began in a situation like an entry's, and that they won often enough."""
    neighbours = history.most_similar(situation.vector, now, rag)
    win_rate = weighted_win_rate(neighbours, rag.min_similar_trades)  # None if they are too few
    passed: list[Checked] = []

    if not _allows_unfamiliar_entries(history, rag, now):
        limit = "rag.min_similar_trades"
        minimum = str(rag.min_similar_trades)
        count = str(len(neighbours))
        if win_rate is None:
            return MemoryCheck(Rejection("too few similar trades", limit, minimum, count), passed)
        passed.append(Checked(limit=limit, limit_value=minimum, value=count))

    if win_rate is not None:
        limit = "rag.min_weighted_win_rate"
        minimum = str(rag.min_weighted_win_rate)
        if win_rate < rag.min_weighted_win_rate:
            return MemoryCheck(Rejection("similar trades lost", limit, minimum, str(win_rate)), passed)
        passed.append(Checked(limit=limit, limit_value=minimum, value=str(win_rate)))
    return MemoryCheck(None, passed)


def _situation_when_proposed(desk: Desk, instrument: InstrumentState, side: int) -> Situation:
    """Return the market situation in which an entry was put to a person for confirmation, or else the present one."""
    for confirmation in instrument.pending_approvals.confirmations:
        record = desk.memory.unfilled_entries.get(confirmation.proposal_id)
        if record and confirmation.leg_key.side == side:
            return record.situation
    return situation_now(desk, instrument, side)


def _rejection_by_lesson(book: Book, memory: Memory, situation: Situation, side: int) -> Rejection | None:
    """Return a rejection if an entry's conditions match `lessons.avoid`, or a learned lesson that is in force."""
    blocks = [("lessons.avoid", conditions) for conditions in book.lessons.avoid]
    for lesson_id, lesson in memory.lessons.open_lessons.items():
        if lesson.status == "in force":
            blocks.append((f"lesson {lesson_id}", lesson.proposal.conditions))

    entry_conditions = conditions_of("long" if side > 0 else "short", situation)
    for limit_name, blocked_conditions in blocks:
        if matches(blocked_conditions, entry_conditions):
            return Rejection("losing pattern", limit_name, value=name_of(blocked_conditions))
    return None
