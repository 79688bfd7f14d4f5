"""Reads a vote on an instrument from the book's log and state."""

from collections.abc import Iterator
from datetime import date
from typing import cast

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.morning.session import AskSession
from quorum.morning.standing import Standing
from quorum.replay.cassette.recorded import Verdict
from quorum.reports.pages.opinions import AllowedPosition, ModelOpinion, ShownStory, SymbolOpinion
from quorum.runs.answer_coverage import in_words
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import ConsensusReached
from quorum.schemas.events.parts import FigurePart, TermsPart
from quorum.schemas.events.texts import NewsPublished
from quorum.schemas.events.verdicts import QuestionAsked, TextPart, VerdictFailed, VerdictGiven
from quorum.schemas.topics import TOPIC_OF


def consensus_of(session: AskSession, standing: Standing) -> ConsensusReached | None:
    """Return the result of the last vote; None if too few models agree."""
    question = standing.last[0].question
    results = session.since(standing.questions[0].seq, TOPIC_OF[ConsensusReached], ConsensusReached)
    return next((each for each in results if each.question == question), None)


def opinion_on(session: AskSession, symbol: str, standing: Standing, position: AllowedPosition) -> SymbolOpinion:
    """Return the last vote on an instrument, with its present price. `symbol` is what the user calls it."""
    desk = cast("Desk", session.desk)
    question = next(each for each in standing.questions if each.question == standing.last[0].question)
    instrument = desk.instruments[question.instrument]
    market = instrument.market
    reached = consensus_of(session, standing)

    # An answer that was used again has read an earlier question, so the stories are those of all of them.
    shown = [part for each in standing.questions for part in each.prompt if type(part) is TextPart]
    articles = {each.id: each for each in session.journal if isinstance(each, NewsPublished)}
    stories = [articles[cited] for cited in dict.fromkeys(part.cites for part in shown) if cited in articles]

    last_answers = {each.model: each for each in standing.last}
    return SymbolOpinion(
        symbol=symbol,
        instrument=instrument.name,
        name=instrument.spec.name,
        price=market.price,
        currency=instrument.spec.quoted_in or desk.book.currency,
        priced_at=market.priced_at,
        is_close=market.priced_at == market.closed_at,
        asked_at=question.observed_at,
        consensus=reached.action if reached else None,
        confidence=reached.confidence if reached else None,
        votes=[_opinion(desk.book, each) for each in last_answers.values()],
        stories=[ShownStory(headline=x.title, source=x.source, published_at=x.occurred_at, url=x.url) for x in stories],
        position=position,
        earnings_on=_next_earnings(question),
        lacks=[*dict.fromkeys(_lacks(instrument, question, has_news=bool(stories)))],
    )


def _next_earnings(question: QuestionAsked) -> date | None:
    figures = (part for part in question.prompt if type(part) is FigurePart)
    return next((date.fromisoformat(f"{x.value:.0f}") for x in figures if x.label == "next earnings"), None)


def _opinion(book: Book, verdict: Verdict) -> ModelOpinion:
    model = verdict.model
    id_ = verdict.repeats or verdict.id
    if not isinstance(verdict, VerdictGiven):
        failure = _failure(book, verdict)
        return ModelOpinion(model=model, action=None, confidence=None, reason=failure, verdict=id_)
    return ModelOpinion(
        model=model,
        action=verdict.action,
        confidence=verdict.confidence,
        reason=verdict.reasoning,
        verdict=id_,
        stop_price=verdict.stop_price,
        take_profit_price=verdict.target_price,
        key_factors=verdict.key_factors,
        size_hint=verdict.size_hint,
        main_risk=verdict.risk_note,
    )


def _failure(book: Book, verdict: VerdictFailed) -> str:
    if verdict.code == "cut_off":
        return f"its reply was cut off; raise models.{verdict.model}.max_reply_tokens in the book, and ask again"
    model = book.models.get(verdict.model)
    if verdict.code == "no_connection" and model and model.endpoint:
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
    yield from (words for part in question.prompt if type(part) is TermsPart for words in part.unknown)
