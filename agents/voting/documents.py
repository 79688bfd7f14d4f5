"""Holds a question until passages from the book's documents have been retrieved for it, and vets them.

If the search fails or takes a third of the voters' time, they are asked without passages, and an alert says so.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import lru_cache

from msgspec.structs import replace

from quorum.agents.common.regime import REGIMES
from quorum.agents.common.snapshot import NEVER
from quorum.agents.state.voting import Search, voting_setup
from quorum.agents.text.disguise import cleaned
from quorum.agents.text.injection import FLAGGED_FROM, screen
from quorum.agents.voting.agent import Voting
from quorum.agents.voting.prompt import digest_of
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.documents import PassagesRequested, PassagesRetrieved
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.parts import PASSAGE_CHARS, Passage
from quorum.schemas.events.verdicts import PricePart, PromptPart, QuestionAsked
from quorum.schemas.fields import MAX_PARTS, as_name

OVERSOLD, OVERBOUGHT = 30, 70
SHARP_ATRS = 2
HEADLINES, HEADLINE_CHARS = 2, 120
ALERT_EVERY_NS = 60 * NS_PER_MIN


def adapt(voting: Voting, before: Book) -> None:
    """Drop the waiting questions if the voters or the instruments have changed."""
    if (voting_setup(before), before.instruments) != (voting_setup(voting.book), voting.book.instruments):
        voting.state.documents.open, voting.state.documents.due = {}, NEVER


def search(voting: Voting, cause: Event, draft: QuestionAsked) -> list[Event]:
    """Keep a question, and request passages for each of its instruments."""
    state, now = voting.state.documents, cause.observed_at
    until = now + (draft.deadline_at - now) // 3
    queries = {part.instrument: _situation(voting, part, now) for part in draft.prompt if type(part) is PricePart}
    draft = replace(draft, id=draft.question, occurred_at=now, observed_at=now)  # valid enough for a snapshot
    state.open[draft.question] = Search(draft, until, dict.fromkeys(queries))
    state.due = min(state.due, until)
    return [
        voting.emit(PassagesRequested, cause, key, question=draft.question, query=query, deadline_at=until)
        for key, query in queries.items()
    ]


def _situation(voting: Voting, price: PricePart, now: int) -> str:
    """Describe an instrument's market in words, followed by its newest texts. Embeddings make little of numbers."""
    regime = REGIMES[voting.regime_index.call(voting.view.market.rows, voting.index_of[price.instrument])]
    move = price.return_since_ask * price.close
    traits = {
        "in an uptrend": price.ema_fast > price.ema_slow,
        "in a downtrend": price.ema_fast < price.ema_slow,
        "overbought": price.rsi > OVERBOUGHT,
        "oversold": price.rsi < OVERSOLD,
        "after a sharp rally": move > SHARP_ATRS * price.atr,
        "after a sharp drop": move < -SHARP_ATRS * price.atr,
    }
    texts = [part.text[:HEADLINE_CHARS] for part in voting.view.text_parts(price.instrument, now)[:HEADLINES]]
    return "\n".join([f"The market is {', '.join([regime, *filter(traits.get, traits)])}.", *texts])


def on_passages_retrieved(voting: Voting, event: PassagesRetrieved) -> Iterator[Event]:
    """Add the passages that pass the checks, and ask once every instrument of the question has its own."""
    waiting, settings = voting.state.documents.open.get(event.question), voting.book.documents
    if not (waiting and settings) or waiting.found.get(event.key, ()) is not None:
        return
    sources, passed = [each.casefold() for each in voting.book.text.sources], []
    for each in event.passages[: settings.passages]:
        is_listed = not sources or each.source.casefold() in sources
        if each.observed_at <= waiting.draft.observed_at and is_listed and (vetted := _vetted(each)):
            passed.append(vetted)
        else:
            yield from _alert(voting, event, f"{each.cites} is not known yet, of an unlisted source, or an injection")
    waiting.found[event.key] = tuple(passed)
    if event.failure:
        yield from _alert(voting, event, event.failure)
    if None not in waiting.found.values():
        yield from _release(voting, event, event.question)


@lru_cache(1024)
def _vetted(passage: Passage) -> Passage | None:
    if is_injection(f"{passage.source}: {passage.title}") or is_injection(passage.text):
        return None
    source, title = as_name(cleaned(passage.source)), as_name(cleaned(passage.title))
    return replace(passage, source=source, title=title, text=cleaned(passage.text)[:PASSAGE_CHARS])


def is_injection(text: str) -> bool:
    """Return whether a text would be withheld if it were news."""
    return screen(text).score >= FLAGGED_FROM


def on_clock_ticked(voting: Voting, event: ClockTicked) -> Iterator[Event]:
    """Ask the questions whose passages are late."""
    for question in [key for key, each in voting.state.documents.open.items() if each.until <= event.observed_at]:
        yield from _alert(voting, event, "the search was too slow; check the gateway, or raise analysts.deadline_s")
        yield from _release(voting, event, question)


def _release(voting: Voting, cause: Event, question: str) -> Iterator[Event]:
    state = voting.state.documents
    waiting, prompt = state.open.pop(question), list[PromptPart]()
    state.reset_due()
    for part in waiting.draft.prompt:
        prompt += [part, *(waiting.found[part.instrument] or ())] if type(part) is PricePart else [part]
    draft = replace(waiting.draft, prompt=tuple(prompt), prompt_sha256=digest_of(prompt))
    if len(prompt) > MAX_PARTS or draft.contradiction():
        yield from _alert(voting, cause, "it would be too long; lower documents.passages or text.max_texts")
        draft = waiting.draft
    yield from voting.ask(cause, draft)


def _alert(voting: Voting, cause: Event, reason: str) -> Iterable[Event]:
    state = voting.state.documents
    if cause.observed_at - state.alerted_at < ALERT_EVERY_NS:
        return ()
    state.alerted_at = cause.observed_at
    return (voting.emit(AlertRaised, cause, severity="warning", text=f"a question lacks passages: {reason}"),)
