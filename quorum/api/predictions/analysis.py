"""What the models think of an instrument: their last recorded vote, and what built-in voters make of a caller's texts.

The server calls no hosted model and runs no code of the book. On request, a live book asks its models itself, so that
one budget covers all calls. No analysis can lead to an order.
"""

import asyncio
import time
from collections.abc import Iterable, Sequence
from typing import Literal, NamedTuple

import msgspec

from quorum.agents.text.lexicon import polarity, words
from quorum.api.idempotent_commands import Commander
from quorum.api.listing import ServedBook
from quorum.api.predictions.questions import QUESTIONS, ModelAnswer, RecordedVote, answer_of, logged_answer
from quorum.api.predictions.record import record_of
from quorum.api.security.credentials import Credential
from quorum.api.served_books import ServedBooks
from quorum.connectors.voters import Opinion, offline_voters
from quorum.display.formats import iso
from quorum.market.calendar import WALL_CLOCK, clocks
from quorum.projection.state import BookState, Status
from quorum.projection.timeline.timeline import Timeline
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import LogError, NotFoundError, QuorumError
from quorum.schemas.events.control import AnalysisRequested
from quorum.schemas.events.decisions import ConsensusReached
from quorum.schemas.events.documents import PassagesRequested
from quorum.schemas.events.verdicts import (
    PROMPT_VERSION,
    PricePart,
    QuestionAsked,
    TextPart,
    VerdictFailed,
    VerdictGiven,
    VerdictRequested,
)

PATIENCE_S = 10.0
"""How long a live book may take to put a question, and to log the answers after their deadline."""
CALLER = "caller"
BACKTEST = "This is a finished run, not the market now."
NO_VOTES = "This run did not keep its votes; replay it with a full log."
FRESH = (
    "`fresh` has the built-in voters' answers to your texts, with the indicators of the recorded vote. The texts were"
    " not fact-checked, and the book never sees them."
)


class AnalysisSubject(NamedTuple):
    """The instrument and the book that a request for the models' analysis is about."""

    source: ServedBook
    timeline: Timeline
    instrument: str


def matching(symbol: str, instruments: Iterable[str]) -> list[str]:
    """Return the instruments that `BTC`, `BTC/USD` or `BTC/USD@kraken` may mean, in any case."""
    found = []
    for instrument in sorted(instruments):
        if instrument == symbol:
            return [instrument]
        pair = instrument.casefold().partition("@")[0]
        if symbol.casefold() in (instrument.casefold(), pair, pair.partition("/")[0]):
            found.append(instrument)
    return found


async def find_subject(sources: ServedBooks, symbol: str, book: str | None) -> AnalysisSubject:
    """Find the book and the instrument that a symbol refers to. Raises QuorumError if none or several match.

    The search covers `book` if it is given, or else the live books or, if there is none, the server's only run.
    """
    if book:
        await sources.update(book)
        books = [sources.find(book)]
    elif (live := await sources.all_live()) or sources.event_log is not None:
        books = [each for each in live if not sources.is_down(each)] or list(live)
    else:
        books = sources.all()
        if len(books) > 1:
            raise QuorumError(f"several runs are served; set `book` to one of {', '.join(each.id for each in books)}")
    found: list[AnalysisSubject] = []
    known: set[str] = set()
    for source in books:
        timeline = await sources.open(source.id)
        instruments = {instrument.id for instrument in timeline.book.instruments}
        if book and not matching(symbol, instruments):  # it may have left the book
            instruments.update((await record_of(sources, source, timeline)).columns.symbols)
        known |= instruments
        found += [AnalysisSubject(source, timeline, instrument) for instrument in matching(symbol, instruments)]
    if not found:
        place = books[0].id if len(books) == 1 else "the live books"
        traded = ", ".join(sorted(known)) or "none"
        raise NotFoundError(f"{symbol!r} is not among the instruments of {place} ({traded}); check it, or set `book`")
    if len(found) > 1:
        choices = " or ".join(f"{each.instrument} in {each.source.id}" for each in found)
        raise QuorumError(f"{symbol!r} may mean {choices}; give the full symbol and `book`")
    return found[0]


class ActiveSignal(msgspec.Struct):
    """A vote to BUY or SELL that is in force. It is not an order: the book's rule and limits decide."""

    book: str
    kind: Literal["run", "live"]
    book_status: Status
    vote: ConsensusReached
    expires_at: int


class Analysis(msgspec.Struct, kw_only=True):
    """The models' view of one instrument."""

    book: str
    kind: Literal["run", "live"]
    symbol: str
    basis: Literal["recorded", "recorded_and_fresh"]
    """`recorded`: everything comes from the log. `recorded_and_fresh`: `fresh` was computed for this request."""
    as_of: int
    """The requested time; by default the server's clock for a live book, and the end of a run."""
    seq: int
    price: float | None
    priced_at: int | None
    vote: RecordedVote | None
    """The last question that was closed."""
    vote_age_s: float | None
    signal: ActiveSignal | None
    """It may be older than `vote`: a question without a consensus does not end a signal."""
    fresh: list[ModelAnswer]
    notes: list[str]


def moment(source: ServedBook, timeline: Timeline, at: int | None) -> tuple[BookState, int]:
    """Return a book's state at a time (by default the latest), and that time.

    For a live book the latest time is the wall clock, so its signals expire even if its trading process is down.
    """
    end = max(timeline.now, time.time_ns()) if source.kind == "live" else timeline.now
    if at is None:
        return timeline.state_at(timeline.last_seq), end
    start = timeline.time_at(timeline.first_seq)
    if not start <= at <= end:
        raise QuorumError(f"{source.id} covers {iso(start)} to {iso(end)}; give `at` in that range, in nanoseconds")
    return timeline.state_at(timeline.seq_at(at)), at


def signals_of(source: ServedBook, book: Book, state: BookState, now: int) -> list[ActiveSignal]:
    """Return the book's votes to BUY or SELL that have not expired or been replaced."""
    clock_of = clocks(book)
    lasts_ns = book.strategy.bias_ttl_min * NS_PER_MIN
    return [
        ActiveSignal(source.id, source.kind, state.status, vote, expires_at=expires_at)
        for each in state.instruments
        if (vote := each.signal) and vote.action != "HOLD"
        if now <= (expires_at := clock_of.get(each.instrument, WALL_CLOCK).after(vote.observed_at, lasts_ns))
    ]


def cautions(source: ServedBook, timeline: Timeline, problem: str) -> list[str]:
    """Return warnings that a book's votes may not be current: it is a backtest, or its live log has the given
    `problem`.
    """
    if source.kind == "live":
        return [problem] if problem else []
    return [BACKTEST] if timeline.has_votes else [BACKTEST, NO_VOTES]


async def analyze(subject: AnalysisSubject, problem: str, at: int | None = None, texts: Sequence[str] = ()) -> Analysis:
    """Return the models' last recorded vote and active signal on an instrument, as of `at` (ns) or else now.

    Nothing that the book learned later is shown. The built-in voters also give fresh answers on any `texts`. `problem`
    says what is wrong with the live log, if anything, and becomes a warning.
    """
    source, timeline, instrument = subject
    state, now = moment(source, timeline, at)
    book = timeline.book if at is None else timeline.book_at(state.seq)
    held = next((each for each in state.instruments if each.instrument == instrument), None)
    vote = (await QUESTIONS.of(timeline)).vote(held.last_vote, state.seq) if held and held.last_vote else None
    notes = [f"The vote was recorded at {iso(vote.at)}." if vote else "The log has no vote on this symbol so far."]
    fresh: list[ModelAnswer] = []
    if texts:
        request = _question(book, instrument, now, texts, vote.indicators if vote else None)
        fresh = await asyncio.to_thread(_ask_built_in, book, request)
        notes.append(FRESH)
        if max(map(len, texts)) > book.text.max_chars:
            notes.append(f"Texts were cut to the book's `text.max_chars`, {book.text.max_chars}.")
    return Analysis(
        book=source.id,
        kind=source.kind,
        symbol=instrument,
        basis="recorded_and_fresh" if texts else "recorded",
        as_of=now,
        seq=state.seq,
        price=held.price if held else None,
        priced_at=held.priced_at if held else None,
        vote=vote,
        vote_age_s=round((now - vote.at) / NS_PER_S, 3) if vote else None,
        signal=next(
            (each for each in signals_of(source, book, state, now) if each.vote.instrument == instrument), None
        ),
        fresh=fresh,
        notes=[*cautions(source, timeline, problem), *notes],
    )


async def ask_now[E: Event](
    sources: ServedBooks, commander: Commander, caller: Credential, subject: AnalysisSubject, key: str
) -> list[ModelAnswer]:
    """Have a live book ask its models about an instrument now, and return their answers.

    A retry with the same idempotency `key` pays nothing. A model that does not answer in time is listed with the
    failure "timeout". Raises QuorumError if the book has no voters or refuses.
    """
    source, timeline, instrument = subject
    if not timeline.book.analysts.models:
        raise QuorumError(f"{source.id} has no voters; leave out `ask`")
    sent = await commander.send(caller, source.id, AnalysisRequested, {"instrument": instrument}, PATIENCE_S, key)
    if sent.status == "refused":
        raise QuorumError(sent.detail)

    def logged(*kinds: type[E]) -> list[E]:
        latest = sources.live().get(source, timeline)
        return [each for kind in kinds for each in latest.between(sent.seq, latest.last_seq, kind)]

    def question() -> QuestionAsked | None:
        searched = {each.question for each in logged(PassagesRequested) if each.seq == sent.seq}
        own = (each for each in logged(QuestionAsked) if each.seq == sent.seq or each.question in searched)
        return next((each for each in own if each.trigger == "request"), None)

    if not (sent.seq and await sources.until(question, PATIENCE_S) and (asked := question())):
        raise LogError(f"{source.id} has not asked its models yet; try again with the same Idempotency-Key")

    def answers() -> dict[str, ModelAnswer]:
        verdicts: list[VerdictGiven | VerdictFailed] = logged(VerdictFailed, VerdictGiven)
        return {each.model: logged_answer(each) for each in verdicts if each.question == asked.question}

    await sources.until(lambda: len(answers()) == len(asked.models), timeline.book.analysts.deadline_s + PATIENCE_S)
    return [answers().get(model, ModelAnswer(model=model, failure="timeout")) for model in asked.models]


def _question(
    book: Book, instrument: str, now: int, texts: Sequence[str], prices: PricePart | None
) -> VerdictRequested:
    """Build a question that is never logged."""
    cut = [text[: book.text.max_chars] for text in texts]
    parts = [TextPart(cites=CALLER, observed_at=now, source=CALLER, text=t, sentiment=polarity(words(t))) for t in cut]
    return VerdictRequested(
        id="",
        key=instrument,
        occurred_at=now,
        observed_at=now,
        question="",
        instrument=instrument,
        model="",
        prompt=(prices, *parts) if prices else tuple(parts),
        prompt_version=PROMPT_VERSION,
        prompt_sha256="",
        deadline_at=now,
        trigger="news",
    )


def _ask_built_in(book: Book, request: VerdictRequested) -> list[ModelAnswer]:
    voters = offline_voters(book)
    answers = []
    if not voters.keys() & book.asked:
        raise QuorumError(f"the book {book.name} has no built-in voter that could read the texts; leave out `texts`")
    for name in book.asked:
        said = voters[name].answer(request, book.analysts.deadline_s).said if name in voters else None
        if isinstance(said, Opinion):
            answers.append(answer_of(name, said))
        else:
            answers.append(ModelAnswer(model=name, failure=said.reason if said else "not asked: not a built-in voter"))
    return answers
