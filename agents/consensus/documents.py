"""Holds a question until passages from the book's documents have been retrieved for it, and vets them.

If the search fails or takes a third of the voters' time, they are asked without passages, and an alert says so.
"""

from collections.abc import Sequence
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
from quorum.schemas.alerts.catalog import Problem
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import Book
from quorum.schemas.events.documents import PassagesRequested, PassagesRetrieved
from quorum.schemas.events.parts import PASSAGE_CHARS, Passage
from quorum.schemas.events.verdicts import PricePart, PromptPart, QuestionAsked
from quorum.schemas.fields import MAX_PARTS, as_name

OVERSOLD_RSI = 30
OVERBOUGHT_RSI = 70
SHARP_MOVE_ATRS = 2
QUERY_HEADLINES = 2
HEADLINE_CHARS = 120
ALERT_EVERY_NS = 60 * NS_PER_MIN


def on_settings(desk: Desk, old_book: Book) -> None:
    """Drop the questions that wait for a document search, if new settings change the voting or the instruments."""
    if voting_setup(old_book) != voting_setup(desk.book) or old_book.instruments != desk.book.instruments:
        desk.voting.documents.searches = {}
        desk.voting.documents.due = NEVER


def request_passages(desk: Desk, draft: QuestionAsked) -> None:
    """Hold a question back from the models, and request a search of the documents for each of its instruments."""
    now = desk.now
    timeout_at = now + (draft.deadline_at - now) // 3  # the voters keep two thirds of their time
    prices = [section for section in draft.prompt if type(section) is PricePart]
    queries = {price.instrument: _search_query(desk, price) for price in prices}

    # A snapshot can store only a valid event, so the draft gets a provisional id and times.
    draft = replace(draft, id=draft.question, occurred_at=now, observed_at=now)
    documents = desk.voting.documents
    documents.searches[draft.question] = DocumentSearch(draft, timeout_at, passages=dict.fromkeys(queries))
    documents.due = min(documents.due, timeout_at)

    for name, query in queries.items():
        desk.emit(PassagesRequested, name, desk.cause, question=draft.question, query=query, deadline_at=timeout_at)


def _search_query(desk: Desk, price: PricePart) -> str:
    """Return the query for a document search: an instrument's market in words, and its newest headlines.

    The search compares embeddings, which make little of numbers.
    """
    move_since_last_question = price.return_since_ask * price.close  # in price units, like the ATR
    is_true_by_phrase = {
        "in an uptrend": price.ema_fast > price.ema_slow,
        "in a downtrend": price.ema_fast < price.ema_slow,
        "overbought": price.rsi > OVERBOUGHT_RSI,
        "oversold": price.rsi < OVERSOLD_RSI,
        "after a sharp rally": move_since_last_question > SHARP_MOVE_ATRS * price.atr,
        "after a sharp drop": move_since_last_question < -SHARP_MOVE_ATRS * price.atr,
    }
    phrases = [phrase for phrase, is_true in is_true_by_phrase.items() if is_true]
    regime = regime_of(desk.instruments[price.instrument].market)
    description = f"The market is {', '.join([regime, *phrases])}."

    headline_count = QUERY_HEADLINES if desk.book.shows("texts") else 0
    headlines = [text[:HEADLINE_CHARS] for text in newest_texts(desk, price.instrument)[:headline_count]]
    return "\n".join([description, *headlines])


def record_passages(desk: Desk, retrieved: PassagesRetrieved) -> None:
    """Vet and store the passages that a document search has found. Ask the question once all its searches are done."""
    search = desk.voting.documents.searches.get(retrieved.question)
    settings = desk.book.documents
    if not (search and settings):
        return
    instrument_name = retrieved.key
    awaited_instruments = [name for name, passages in search.passages.items() if passages is None]
    if instrument_name not in awaited_instruments:  # a repeated or stray result
        return

    first_passages = retrieved.passages[: settings.passages]
    search.passages[instrument_name] = _usable_passages(desk, first_passages, asked_at=search.draft.observed_at)
    if retrieved.failure:
        _alert_missing_passages(desk, Problem("search_failed", failure=retrieved.failure))

    was_last_awaited = awaited_instruments == [instrument_name]
    if was_last_awaited:
        _ask_with_passages(desk, retrieved.question)


def _usable_passages(desk: Desk, passages: Sequence[Passage], *, asked_at: int) -> tuple[Passage, ...]:
    """Return, cleaned, the document passages that a question may show to the models. Warn if any is left out."""
    allowed_sources = [source.casefold() for source in desk.book.text.sources]  # an empty list allows all
    usable = []
    for passage in passages:
        is_allowed_source = not allowed_sources or passage.source.casefold() in allowed_sources
        predates_question = passage.observed_at <= asked_at  # a newer one would be look-ahead
        vetted = _vetted_passage(passage) if is_allowed_source and predates_question else None
        if vetted:
            usable.append(vetted)
        else:
            _alert_missing_passages(desk, Problem("passage_unusable", passage=passage.cites))
    return tuple(usable)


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


def ask_voters_if_search_timed_out(desk: Desk) -> None:
    """Send each question whose document search has timed out to the models, with the passages found so far."""
    searches = desk.voting.documents.searches
    timed_out = [question_id for question_id, search in searches.items() if search.timeout_at <= desk.now]
    for question_id in timed_out:
        _alert_missing_passages(desk, Problem("search_too_slow"))
        _ask_with_passages(desk, question_id)


def _ask_with_passages(desk: Desk, question_id: str) -> None:
    """End a question's wait for its document search, and ask it with the passages that were found."""
    search = desk.voting.documents.searches.pop(question_id)
    desk.voting.documents.reset_timer()

    # Each instrument's passages follow its price.
    prompt = list[PromptPart]()
    for section in search.draft.prompt:
        prompt.append(section)
        if type(section) is PricePart:
            prompt += search.passages[section.instrument] or ()
    draft = replace(search.draft, prompt=tuple(prompt), prompt_sha256=digest_of(prompt))

    # `contradiction` is the event's own validation, which reports a prompt with too many bytes.
    is_too_long = len(prompt) > MAX_PARTS or bool(draft.contradiction())
    if is_too_long:
        _alert_missing_passages(desk, Problem("passages_too_long"))
        draft = search.draft
    ask(desk, draft)


def _alert_missing_passages(desk: Desk, reason: Problem) -> None:
    """Warn that a question lacks document passages, at most once an hour."""
    documents = desk.voting.documents
    if desk.now - documents.alerted_at >= ALERT_EVERY_NS:
        documents.alerted_at = desk.now
        desk.alert("passages_missing", reason=reason)
