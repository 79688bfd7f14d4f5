"""Decides when to ask the models, and what: at a fixed interval, and at once on vetted news.

A new question about an instrument waits until the last one of its kind can no longer be answered. Questions consist of
typed parts that cite the events they reflect. By default they contain nothing about the portfolio, so a what-if run
with other limits finds the same recorded answers. `Book.questions_depend_on_trades` has the exceptions.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate
from typing import Literal

from msgspec.structs import replace

from quorum.agents.common.bars import BAR_POLL_NS, LATE_BAR_S
from quorum.agents.common.snapshot import NEVER
from quorum.agents.consensus.asking import ask
from quorum.agents.consensus.documents import search
from quorum.agents.consensus.parts import parts_of
from quorum.agents.consensus.prompt import digest_of, instruction_of
from quorum.agents.desk import Desk, Holding
from quorum.agents.ingestion.corporate_actions import is_delisted
from quorum.agents.ingestion.late_bars import is_bar_due
from quorum.agents.ingestion.text_window import concerned
from quorum.agents.memory.recall import is_unfamiliar
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S, derived_id
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode_lines
from quorum.schemas.events.control import AnalysisRequested, clock_id
from quorum.schemas.events.decisions import NewsVetted, QuestionScreened
from quorum.schemas.events.verdicts import (
    ANALYSIS,
    PORTFOLIO,
    PROMPT_VERSION,
    InstructionPart,
    PromptPart,
    QuestionAsked,
)
from quorum.schemas.fields import MAX_PARTS, MAX_PROMPT_BYTES
from quorum.schemas.zones import DAY_S

Trigger = Literal["cadence", "news", "request"]


def adapt(desk: Desk, before: Book) -> None:
    """Restart the schedule if its interval has changed, or if the book has only now begun to ask models."""
    if before.analysts.every_min != desk.book.analysts.every_min or not (before.asked and desk.book.asked):
        desk.voting.questions.due, desk.voting.questions.next_at = NEVER, 0


def _times(desk: Desk) -> tuple[int, int]:
    """Return the interval between scheduled questions, and the time that the voters have to answer, in ns."""
    return desk.book.analysts.every_min * NS_PER_MIN, desk.book.analysts.deadline_s * NS_PER_S


def _instruction(desk: Desk) -> InstructionPart:
    return instruction_of(desk.book)


# When


def ask_on_schedule(desk: Desk) -> None:
    """Ask at each boundary of the interval about every instrument with new market data since its last question.

    A live bar arrives just after its end, and one of ticks closes with the next tick. Its question waits for it,
    unless it could then not be answered before the next. Nothing is asked while the book catches up: answers cost
    money, and no position may be opened on them.
    """
    state, now, (every, deadline) = desk.voting.questions, desk.now, _times(desk)
    if state.due == NEVER:
        state.due = _before_opens(desk, (now // every + 1) * every)
    state.due = max(state.due, desk.breakers.catching_up_until)
    if now < state.due:
        return
    if now < state.next_at:
        due, next_at = [desk.holdings[key] for key in state.awaited if key in desk.holdings], state.next_at
    else:
        due, next_at = desk.listed, _before_opens(desk, max(now // every + 1, -(-(now + deadline) // every)) * every)
    can_wait = now + BAR_POLL_NS + deadline <= next_at
    late = {each.name: None for each in due if can_wait and is_bar_due(desk, each) and _is_voted_on(desk, each)}
    late = {each.name: None for each in due} if late and desk.book.votes_on_weights else late
    state.awaited = [*late]
    state.due, state.next_at = (now + BAR_POLL_NS, next_at) if late else (next_at, 0)
    fresh = [each for each in due if each.market.seen_at > state.asked.get(each.name, (0, 0.0))[0]]
    _ask(desk, [each for each in fresh if each.name not in late], "cadence")


def _before_opens(desk: Desk, boundary: int) -> int:
    """Return when to ask next: at `boundary`, or a minute after a daily close if the vote would miss the next open.

    Tokyo opens at midnight UTC, and Sydney and Chicago's futures before it.
    """
    due, wait, (every, deadline) = boundary, LATE_BAR_S * NS_PER_S, _times(desk)
    if desk.bar_s == DAY_S and every <= NS_PER_DAY:
        for calendar in filter(None, dict.fromkeys(each.calendar for each in desk.listed)):
            close = calendar.next_close(desk.now - wait)
            if calendar.opens_at(close) <= boundary + deadline:
                due = min(due, close + wait)
    return due


def ask_on_news(desk: Desk, vetted: NewsVetted) -> None:
    """Ask at once about the instruments that a text concerns."""
    settings, asked_at, now = desk.book.analysts, desk.voting.questions.news_asked_at, desk.now
    if not (settings.models and settings.on_news) or now < desk.breakers.catching_up_until:
        return
    (every, deadline), due = _times(desk), []
    for holding in map(desk.holdings.__getitem__, concerned(desk, vetted.key)):
        is_rested = now - asked_at.get(holding.name, 0) >= max(settings.news_cooldown_s * NS_PER_S, deadline)
        if is_rested and holding.clock.age(holding.market.seen_at, now) <= every:
            asked_at[holding.name] = now
            due.append(holding)
    _ask(desk, due, "news")


def ask_on_request(desk: Desk, event: AnalysisRequested) -> None:
    """Ask the voters without a vote. The book's own questions stay as they would have been."""
    state, holding, models = desk.voting.questions, desk.holdings.get(event.instrument), desk.book.analysts.models
    if not (models and holding and _is_voted_on(desk, holding)):
        desk.refuse(f"no model is asked about {event.instrument}: it is not traded, or has no price")
        return
    key, noted = PORTFOLIO if desk.book.votes_on_weights else event.instrument, dict(state.asked)
    parts = _parts_of_all(desk) if key == PORTFOLIO else parts_of(desk, holding)
    state.asked = noted
    draft = replace(_draft(desk, key, parts, "request"), models=models, shadows=models)
    _search_or_ask(desk, replace(draft, question=ANALYSIS + draft.question, deadline_at=desk.now + _times(desk)[1]))


# What


def _is_voted_on(desk: Desk, holding: Holding) -> bool:
    instrument = holding.instrument
    return (
        instrument.traded and holding.market.price > 0.0 and instrument.is_member(desk.now) and not is_delisted(holding)
    )


def _ask(desk: Desk, due: list[Holding], trigger: Trigger) -> None:
    """Ask about each instrument that is due, or once about the portfolio. Votes on a portfolio never overlap."""
    state, due = desk.voting.questions, [each for each in due if _is_voted_on(desk, each) and each.lead is each]
    if not desk.book.votes_on_weights:
        for holding in due:
            _ask_about_one(desk, holding, trigger)
    elif due and desk.now >= state.answerable_until:
        state.answerable_until, state.news_asked_at = desk.now + _times(desk)[1], dict.fromkeys(desk.holdings, desk.now)
        _search_or_ask(desk, _draft(desk, PORTFOLIO, _parts_of_all(desk), trigger))


def _ask_about_one(desk: Desk, holding: Holding, trigger: Trigger) -> None:
    key = holding.name
    draft = _draft(desk, key, parts_of(desk, holding), trigger)
    if desk.book.spares_questions and is_unfamiliar(desk, holding):
        about = {"instrument": key, "question": draft.question, "spared": desk.book.asked}
        desk.emit(QuestionScreened, key, desk.cause, model="", confidence=0.0, **about)
    else:
        _search_or_ask(desk, draft)


def _parts_of_all(desk: Desk) -> list[PromptPart]:
    """Return the parts of each instrument, without its oldest texts if they exceed its share of a record."""
    universe = [each for _, each in sorted(desk.holdings.items()) if _is_voted_on(desk, each)]
    room = (MAX_PROMPT_BYTES - len(encode_lines([desk.derived(_instruction)])) - 1) // len(universe)
    parts, most = list[PromptPart](), (MAX_PARTS - 1) // len(universe)
    for holding in universe:
        price, *rest = parts_of(desk, holding)
        own = [replace(price, shortable=holding.instrument.shortable), *rest][:most]
        sizes = accumulate(len(encode_lines([part])) for part in own)
        parts += [part for part, size in zip(own, sizes, strict=True) if size <= room]
    return parts


def _search_or_ask(desk: Desk, draft: QuestionAsked) -> None:
    (search if desk.book.retrieves else ask)(desk, draft)


def _draft(desk: Desk, instrument: str, parts: Sequence[PromptPart], trigger: Trigger) -> QuestionAsked:
    settings, name, prompt = desk.book.analysts, desk.book.name, (desk.derived(_instruction), *parts)
    occasion = clock_id(name, desk.now) if trigger == "cadence" else desk.cause
    return QuestionAsked(
        id="",
        key=instrument,
        occurred_at=0,
        observed_at=0,
        question=derived_id(occasion, f"{name}/analysts:{instrument}", 0),
        instrument=instrument,
        models=(),
        prompt=prompt,
        prompt_version=settings.prompt.id if settings.prompt else PROMPT_VERSION,
        prompt_sha256=digest_of(prompt),
        deadline_at=desk.now + (settings.screen_deadline_s if settings.screen else settings.deadline_s) * NS_PER_S,
        trigger=trigger,
    )
