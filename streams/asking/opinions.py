"""Reads today's vote on an instrument from the book's log and state."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from decimal import Decimal, localcontext
from typing import cast

from quorum.agents.desk import Desk, InstrumentState
from quorum.connectors.models.http_errors import NO_CONNECTION
from quorum.connectors.models.provider import TOO_LONG
from quorum.ledger.money import CONTEXT, exact, plain
from quorum.replay.cassette.recorded import Verdict
from quorum.reports.measures.answer_coverage import in_words
from quorum.reports.pages.opinions import AllowedPosition, ModelOpinion, ShownStory, SymbolOpinion
from quorum.schemas.base import Event, base_of
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import Clamp, ConsensusReached, TradeApproved, TradeRejected
from quorum.schemas.events.parts import FigurePart
from quorum.schemas.events.texts import NewsPublished
from quorum.schemas.events.verdicts import QuestionAsked, TextPart, VerdictFailed, VerdictGiven
from quorum.schemas.topics import TOPIC_OF
from quorum.streams.asking.session import AskSession


def opinion_on(session: AskSession, name: str, todays: Sequence[Verdict], since_seq: int) -> SymbolOpinion:
    """Return the last of today's votes on an instrument. `since_seq` is the last journal record before today."""
    desk = cast("Desk", session.desk)
    instrument = desk.instruments[name]
    question_id = todays[-1].question
    questions = session.since(since_seq, TOPIC_OF[QuestionAsked], QuestionAsked)
    question = next(each for each in questions if each.question == question_id)
    results = session.since(question.seq, TOPIC_OF[ConsensusReached], ConsensusReached)
    reached = next((each for each in results if each.question == question_id), None)
    by_risk = session.since(question.seq, TOPIC_OF[TradeApproved], Event)
    decisions = [each for each in by_risk if isinstance(each, TradeApproved | TradeRejected)]

    # An answer that was used again has read an earlier question of today, so the stories are those of all of them.
    shown = [part for each in questions if each.instrument == name for part in each.prompt if type(part) is TextPart]
    articles = {each.id: each for each in session.journal if isinstance(each, NewsPublished)}
    stories = [articles[cited] for cited in dict.fromkeys(part.cites for part in shown) if cited in articles]

    last_answers = {each.model: each for each in todays if each.question == question_id}
    return SymbolOpinion(
        symbol=base_of(name),
        instrument=name,
        name=instrument.spec.name,
        price=instrument.market.price,
        priced_at=instrument.market.priced_at,
        asked_at=question.observed_at,
        consensus=reached.action if reached else None,
        confidence=reached.confidence if reached else None,
        votes=[_opinion(desk.book, each) for each in last_answers.values()],
        stories=[ShownStory(headline=x.title, source=x.source, published_at=x.occurred_at, url=x.url) for x in stories],
        position=_position(desk, instrument, [each for each in decisions if each.instrument == name]),
        lacks=[*_lacks(instrument, question, has_news=bool(stories))],
    )


def _opinion(book: Book, verdict: Verdict) -> ModelOpinion:
    model = verdict.model
    id_ = verdict.repeats or verdict.id
    if not isinstance(verdict, VerdictGiven):
        failure = _failure(book, verdict)
        return ModelOpinion(model=model, action=None, confidence=None, reason=failure, verdict=id_)
    return ModelOpinion(
        model=model, action=verdict.action, confidence=verdict.confidence, reason=verdict.reasoning, verdict=id_
    )


def _failure(book: Book, verdict: VerdictFailed) -> str:
    if verdict.detail == TOO_LONG:
        return f"its reply was cut off; raise models.{verdict.model}.max_reply_tokens in the book, and ask again"
    model = book.models.get(verdict.model)
    if verdict.detail == NO_CONNECTION and model and model.endpoint:
        return f"there is no connection to {model.endpoint}; check that its server is running"
    return in_words(verdict.reason, verdict.detail)


def _lacks(instrument: InstrumentState, question: QuestionAsked, *, has_news: bool) -> Iterator[str]:
    if not has_news:
        yield "news"
    if instrument.calendar is None:  # a coin reports nothing
        return
    periods = {part.period for part in question.prompt if type(part) is FigurePart}
    if periods.isdisjoint(("quarter", "year", "unstated")):
        yield "statements"
    if "valuation" not in periods:
        yield "valuation"
    if "date" not in periods:
        yield "the date of the next earnings"


def _position(
    desk: Desk, instrument: InstrumentState, decisions: Sequence[TradeApproved | TradeRejected]
) -> AllowedPosition:
    with localcontext(CONTEXT):
        held = instrument.position.quantity
        orders = (each for each in instrument.orders.working.values() if not each.is_canceling)
        quantity = held + sum(each.open * each.terms.side for each in orders)
        value = quantity * desk.unit(instrument, exact(instrument.market.price))
        equity_pct = float(100 * abs(value) / desk.equity())

    stop = instrument.trade.stop if instrument.trade else None
    limits = []
    for each in decisions[-1:]:
        if isinstance(each, TradeRejected):
            limits.append(f"an entry was refused: {each.reason}{f' ({each.limit})' if each.limit else ''}")
        elif not each.reduce_only:
            limits += map(_cut_in_words, each.clamps)
            stop = _stop_of(each)

    return AllowedPosition(
        quantity=plain(quantity),
        held=plain(held),
        value=round(value, 2),
        equity_pct=equity_pct,
        stop_price=stop if quantity else None,
        limits=limits,
    )


def _cut_in_words(clamp: Clamp) -> str:
    by = "the vote's confidence" if clamp.limit == "conviction" else clamp.limit
    return f"cut from {clamp.before:,.0f} to {clamp.after:,.0f} by {by}"


def _stop_of(entry: TradeApproved) -> Decimal | None:
    """Return the stop of an entry if it fills at the price at which it was sized."""
    side = 1 if entry.side == "buy" else -1
    by_distance = entry.price - side * entry.stop_distance if entry.stop_distance else None
    return entry.stop_price or by_distance
