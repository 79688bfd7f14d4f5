"""Holds a question until passages from the book's documents have been retrieved for it, and vets them.

If the search fails or takes a third of the voters' time, they are asked without passages, and an alert says so.
"""

from functools import lru_cache

from msgspec.structs import replace

from quorum.agents.consensus.asking import ask
from quorum.agents.consensus.prompt import digest_of
from quorum.agents.desk import Desk
from quorum.agents.ingestion.indicators import regime_of
from quorum.agents.ingestion.text_window import newest_texts
from quorum.agents.state.consensus import DocumentSearch, voting_setup
from quorum.agents.state.snapshot import NEVER
from quorum.agents.text.disguise import cleaned
from quorum.agents.text.injection import MIN_FLAGGED_SCORE, score_injection
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import Book
from quorum.schemas.events.documents import PassagesRequested, PassagesRetrieved
from quorum.schemas.events.parts import PASSAGE_CHARS, Passage
from quorum.schemas.events.verdicts import PricePart, PromptPart, QuestionAsked
from quorum.schemas.fields import MAX_PARTS, as_name

OVERSOLD = 30
OVERBOUGHT = 70
SHARP_ATRS = 2
HEADLINES = 2
HEADLINE_CHARS = 120
ALERT_EVERY_NS = 60 * NS_PER_MIN


def adapt(desk: Desk, before: Book) -> None:
    """Drop the questions that wait for a document search, if new settings change the voting or the instruments."""
    if (voting_setup(before), before.instruments) != (voting_setup(desk.book), desk.book.instruments):
        desk.voting.documents.open = {}
        desk.voting.documents.due = NEVER


def search(desk: Desk, draft: QuestionAsked) -> None:
    """Hold a question back from the models, and request a search of the document library for each of its instruments.

    The search may take a third of the time until the question's deadline.
    """
    state = desk.voting.documents
    now = desk.now
    until = now + (draft.deadline_at - now) // 3
    queries = {part.instrument: _market_in_words(desk, part) for part in draft.prompt if type(part) is PricePart}
    draft = replace(draft, id=draft.question, occurred_at=now, observed_at=now)  # valid enough for a snapshot
    state.open[draft.question] = DocumentSearch(draft, until, dict.fromkeys(queries))
    state.due = min(state.due, until)

    for key, query in queries.items():
        desk.emit(PassagesRequested, key, desk.cause, question=draft.question, query=query, deadline_at=until)


def _market_in_words(desk: Desk, price: PricePart) -> str:
    """Describe an instrument's market in words, followed by its newest texts. Embeddings make little of numbers."""
    regime = regime_of(desk.instruments[price.instrument].market)
    # The move since the last question, in price units, to compare it with the ATR.
    move = price.return_since_ask * price.close
    traits = {
        "in an uptrend": price.ema_fast > price.ema_slow,
        "in a downtrend": price.ema_fast < price.ema_slow,
        "overbought": price.rsi > OVERBOUGHT,
        "oversold": price.rsi < OVERSOLD,
        "after a sharp rally": move > SHARP_ATRS * price.atr,
        "after a sharp drop": move < -SHARP_ATRS * price.atr,
    }

    headlines = HEADLINES if desk.book.shows("texts") else 0
    texts = [text[:HEADLINE_CHARS] for text in newest_texts(desk, price.instrument)[:headlines]]
    return "\n".join([f"The market is {', '.join([regime, *filter(traits.get, traits)])}.", *texts])


def record_passages(desk: Desk, event: PassagesRetrieved) -> None:
    """Store the passages that a document search found, and ask the models once all searches of the question are done.

    A passage is dropped with an alert if it is newer than the question, is from an unlisted source, or looks like a
    prompt injection.
    """
    waiting = desk.voting.documents.open.get(event.question)
    settings = desk.book.documents
    if not (waiting and settings):
        return
    is_awaited = event.key in waiting.found and waiting.found[event.key] is None
    if not is_awaited:
        return

    sources = [each.casefold() for each in desk.book.text.sources]
    accepted = []
    for each in event.passages[: settings.passages]:
        is_listed = not sources or each.source.casefold() in sources
        was_known = each.observed_at <= waiting.draft.observed_at
        if was_known and is_listed and (vetted := _vetted_passage(each)):
            accepted.append(vetted)
        else:
            _alert(desk, f"{each.cites} is not known yet, of an unlisted source, or an injection")
    waiting.found[event.key] = tuple(accepted)

    if event.failure:
        _alert(desk, event.failure)
    if None not in waiting.found.values():
        _ask_with_passages(desk, event.question)


@lru_cache(1024)
def _vetted_passage(passage: Passage) -> Passage | None:
    """Return a passage with its text cleaned and cut, or None if it looks like a prompt injection."""
    if is_injection(f"{passage.source}: {passage.title}") or is_injection(passage.text):
        return None
    source = as_name(cleaned(passage.source))
    title = as_name(cleaned(passage.title))
    return replace(passage, source=source, title=title, text=cleaned(passage.text)[:PASSAGE_CHARS])


def is_injection(text: str) -> bool:
    """Return whether a text looks like a prompt injection, by the same test that is applied to news."""
    return score_injection(text).score >= MIN_FLAGGED_SCORE


def release_overdue(desk: Desk) -> None:
    """Send questions to the models without document passages if their document search has timed out."""
    for question in [key for key, each in desk.voting.documents.open.items() if each.until <= desk.now]:
        _alert(desk, "the search was too slow; check the gateway, or raise analysts.deadline_s")
        _ask_with_passages(desk, question)


def _ask_with_passages(desk: Desk, question: str) -> None:
    """End a question's wait, and ask it with the passages that were found, each after its instrument's price."""
    state = desk.voting.documents
    waiting = state.open.pop(question)
    state.reset_due()

    prompt = list[PromptPart]()
    for part in waiting.draft.prompt:
        prompt.append(part)
        if type(part) is PricePart:
            prompt += waiting.found[part.instrument] or ()

    draft = replace(waiting.draft, prompt=tuple(prompt), prompt_sha256=digest_of(prompt))
    # `contradiction` reports a prompt with too many bytes. It is then asked without its passages.
    if len(prompt) > MAX_PARTS or draft.contradiction():
        _alert(desk, "it would be too long; lower documents.passages or text.max_texts")
        draft = waiting.draft
    ask(desk, draft)


def _alert(desk: Desk, reason: str) -> None:
    state = desk.voting.documents
    if desk.now - state.alerted_at >= ALERT_EVERY_NS:
        state.alerted_at = desk.now
        desk.alert("warning", f"a question lacks passages: {reason}")
