"""Compares the present with the book's closed trades, to show them to the voters and to judge an entry by them."""

from msgspec.structs import replace

from quorum.agents.desk import Desk
from quorum.agents.goals.votes import current_vote
from quorum.agents.ingestion.indicators import regime_of
from quorum.agents.ingestion.text_window import count_and_mean_sentiment, newest_texts
from quorum.agents.instrument import InstrumentState
from quorum.agents.memory.conditions import conditions_of
from quorum.agents.memory.history import TradeHistory
from quorum.agents.memory.search import matches
from quorum.agents.memory.similar import similar, win_rate
from quorum.agents.memory.situation import patterns_of, vector_of
from quorum.agents.policy.rejections import Rejection
from quorum.market.calendar import weekday_of
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.lessons import RagSettings, name_of
from quorum.schemas.events.decisions import Checked
from quorum.schemas.events.parts import SIDES
from quorum.schemas.events.trades import Neighbour, Situation
from quorum.schemas.events.verdicts import PricePart


def history_of(desk: Desk) -> TradeHistory:
    """Return the book's recent closed trades, in the form that can be searched for similar entries."""
    return desk.derived(_history)


def _history(desk: Desk) -> TradeHistory:
    return TradeHistory(desk.memory.closed, (desk.book.rag or RagSettings()).max_trades)


def situation_now(desk: Desk, instrument: InstrumentState, side: int) -> Situation:
    """Describe the current market for a proposed entry, so that it can be compared with past trades."""
    name = instrument.primary.name
    market = instrument.primary.market
    now = desk.now
    vote = current_vote(desk, instrument)
    regime = regime_of(market)
    texts = newest_texts(desk, name)
    return Situation(
        regime=regime,
        hour=now % NS_PER_DAY * 24 // NS_PER_DAY,
        weekday=weekday_of(now // NS_PER_DAY),
        models=tuple(sorted(each.model for each in vote.votes if SIDES[each.action] == side)) if vote else (),
        patterns=patterns_of(side, market),
        vector=vector_of(side, market, regime, count_and_mean_sentiment(desk, name), texts),
    )


def similar_trades(desk: Desk, instrument: InstrumentState, side: int) -> tuple[Neighbour, ...]:
    """Return the closed trades that are most similar to an entry, nearest first."""
    vector = situation_now(desk, instrument, side).vector
    return similar(history_of(desk), vector, desk.now, desk.book.rag or RagSettings())


def with_similar_trades(desk: Desk, instrument: InstrumentState, price: PricePart) -> PricePart:
    """Return a prompt's price section with the past trades added that most resemble a long and a short entry now."""
    longs, shorts = (similar_trades(desk, instrument, side) for side in (1, -1))
    return replace(price, similar_longs=longs, similar_shorts=shorts)


def is_unfamiliar(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether an instrument has no position, and too few similar past trades for an entry to be allowed."""
    rag = desk.book.rag or RagSettings()
    if _is_gathering(desk, rag):
        return False
    if any(each.position_with_entries(1) or each.position_with_entries(-1) for each in instrument.listings):
        return False
    return all(len(similar_trades(desk, instrument, side)) < rag.min_similar_trades for side in (1, -1))


def _is_gathering(desk: Desk, rag: RagSettings) -> bool:
    """Return whether unfamiliar entries are allowed: by the settings, or while the book has too few recent trades."""
    known = history_of(desk).count_since(desk.now - int(rag.max_age_days * NS_PER_DAY))
    return not rag.holds_unfamiliar or known < (rag.first_trades or 0)


def check_entry(desk: Desk, instrument: InstrumentState, side: int) -> tuple[Rejection | None, list[Checked]]:
    """Check a new position against similar past trades, and against the lessons about losing entries.

    Return a rejection if they argue against it, and the checks that it has passed.
    """
    passed: list[Checked] = []
    situation = _situation_when_proposed(desk, instrument, side)
    if rag := desk.book.rag:
        neighbours = similar(history_of(desk), situation.vector, desk.now, rag)
        rate = win_rate(neighbours, rag)

        # A book without enough trades could never gather them if it refused every unfamiliar entry.
        if not _is_gathering(desk, rag):
            limit = "rag.min_similar_trades"
            least = str(rag.min_similar_trades)
            count = str(len(neighbours))
            if rate is None:
                return Rejection("too few similar trades", limit, least, count), passed
            passed.append(Checked(limit=limit, limit_value=least, value=count))

        if rate is not None:
            limit = "rag.min_weighted_win_rate"
            least = str(rag.min_weighted_win_rate)
            if rate < rag.min_weighted_win_rate:
                return Rejection("similar trades lost", limit, least, str(rate)), passed
            passed.append(Checked(limit=limit, limit_value=least, value=str(rate)))

    rejection = _losing_pattern(desk, situation, side) if desk.book.lessons.is_on else None
    return rejection, passed


def _situation_when_proposed(desk: Desk, instrument: InstrumentState, side: int) -> Situation:
    """Return the situation in which an entry was put to a person for confirmation, or else the present one."""
    for asked in instrument.pending.confirmations:
        if asked.leg_key.side == side and (opening := desk.memory.pending.get(asked.proposal_id)):
            return opening.situation
    return situation_now(desk, instrument, side)


def _losing_pattern(desk: Desk, situation: Situation, side: int) -> Rejection | None:
    """Return a denial if an entry matches `lessons.avoid`, or a learned lesson that is in force."""
    present = conditions_of("long" if side > 0 else "short", situation)
    lessons = [("lessons.avoid", conditions) for conditions in desk.book.lessons.avoid]
    for key, lesson in desk.memory.lessons.lessons.items():
        if lesson.status == "in force":
            lessons.append((f"lesson {key}", lesson.proposal.conditions))

    for name, conditions in lessons:
        if matches(conditions, present):
            return Rejection("losing pattern", name, value=name_of(conditions))
    return None
