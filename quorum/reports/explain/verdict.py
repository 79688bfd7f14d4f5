"""Explains why a model voted as it did: its prompt, calls and answer, the events it was shown, and the outcome.

verdict -> request -> calls; verdict -> vote -> outcome; request -> the events that its parts cite. Parts that are not
found stay empty.
"""

from collections.abc import Collection, Iterable, Iterator
from operator import attrgetter
from pathlib import Path
from typing import get_args

import msgspec
from msgspec.structs import replace

from quorum.agents.consensus.prompt import digest_of
from quorum.archive.reader.archive import Archive
from quorum.archive.reader.locate import find_files
from quorum.archive.reader.session_closes import SessionCloses
from quorum.connectors.models.prompts import WITH_RESULTS, Rendered, render, sent_sha256, with_results
from quorum.connectors.models.provider import CallError, corrected
from quorum.projection.wording.evidence import Answer, Signal
from quorum.runs.event_search import Finder, SearchSpan, id_prefix_mark, mark_of
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.accounting import OutcomeMeasured
from quorum.schemas.events.decisions import ConsensusReached, Vote
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.parts import CitingPart
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.schemas.events.verdicts import (
    ModelCallEnded,
    ModelCallStarted,
    PricePart,
    QuestionAsked,
    TextPart,
    ToolCalled,
    VerdictFailed,
    VerdictGiven,
    VerdictRequested,
    requests_of,
)
from quorum.schemas.fields import LATEST_NS
from quorum.schemas.migrations.prompts import earlier_wordings

LISTED = 5
"""Maximum number of ids in a message."""
BEFORE_NS = NS_PER_DAY
AFTER_NS = 9 * NS_PER_DAY
"""A question is at most a day older than its verdict, and its vote ends within about a week after it."""


class ExplainedCall(msgspec.Struct, frozen=True, kw_only=True):
    """One call to a model. A call without an end was cut off and is charged at its maximum cost."""

    started: ModelCallStarted
    ended: ModelCallEnded | None = None
    sent_is_prompt: bool
    """Whether the digest of what was sent matches the prompt that is shown, with any tools' results.

    The log has only the end of a conversation, so for a turn in one, the digest of its question is compared.
    """


class Cited(msgspec.Struct, frozen=True, kw_only=True):
    """One part of a model's prompt, with the event that it quotes, such as a bar or a news item, if that was found."""

    part: CitingPart
    event: Event | None = None


class Why(msgspec.Struct, frozen=True, kw_only=True):
    """What led to a verdict, and its outcome."""

    verdict: Answer
    request: VerdictRequested | None = None
    system: str = ""
    """System part of the prompt, as the model reads it; `user` is the other part."""
    user: str = ""
    prompt_is_recorded: bool = True
    """Whether the question matches the digest in the request and in the verdict."""
    calls: tuple[ExplainedCall, ...] = ()
    tool_calls: tuple[ToolCalled, ...] = ()
    recorded: Answer | None = None
    """Recorded verdict that this one repeats without a call."""
    cited: tuple[Cited, ...] = ()
    vote: Signal | None = None
    was_asked_again: bool = False
    """Whether a second round has replaced this verdict."""
    counted: Vote | None = None
    """The verdict as the vote counted it; None if it came too late, or if there was no vote."""
    outcome: OutcomeMeasured | None = None

    @property
    def difference(self) -> str:
        """A sentence on how the rebuilt prompt differs from the one that was recorded or sent; empty if they match."""
        if not self.prompt_is_recorded:
            return f"verdict {self.verdict.id}: its question does not match the recorded digest"
        for call in self.calls:
            if not call.sent_is_prompt:
                return f"call {call.started.id}: the text sent to the model differs from the prompt as rendered now"
        return ""


class WhyVote(msgspec.Struct, frozen=True, kw_only=True):
    """The answers that led to a vote, and its outcome."""

    vote: ConsensusReached
    verdicts: list[Answer]
    outcome: OutcomeMeasured | None


def why_vote(place: Finder, vote: ConsensusReached) -> WhyVote:
    """Explain a vote by the answers that it has counted."""
    span = SearchSpan(vote.observed_at - AFTER_NS, vote.observed_at + BEFORE_NS)
    counted = {each.verdict for each in vote.votes}
    answers: Iterator[Answer] = place.find([mark_of(vote.question)], span, VerdictGiven, VerdictFailed)
    verdicts = {each.id: each for each in answers if each.id in counted}
    return WhyVote(vote=vote, verdicts=[*verdicts.values()], outcome=_outcome(place, vote))


def why_verdict(place: Finder, id: str, archives: Collection[Path | str], book: Book | None = None) -> Why:
    """Explain the verdict whose id begins with `id`. Raises ArchiveError if there is none, or more than one.

    `archives` are searched for the events that the question cites. A stock's daily bar is found only with the `book`
    that asked, because its calendar says when that bar closed.
    """
    verdicts: Iterator[Answer] = place.find([id_prefix_mark(id)], None, VerdictGiven, VerdictFailed)
    verdict = _only(verdicts, place, id, "verdict")
    span = SearchSpan(verdict.observed_at - BEFORE_NS, verdict.observed_at + AFTER_NS)
    asked = _first(place, "id", verdict.cause, span, QuestionAsked)
    request = requests_of([asked]).get(verdict.request_id) if asked else None
    recorded: Answer | None = _first(place, "id", verdict.repeats, None, *get_args(Answer)) if verdict.repeats else None
    signal: Signal | None = _first(place, "question", verdict.question, span, *get_args(Signal))
    rounds = place.find([mark_of(verdict.question)], span, QuestionAsked) if not verdict.is_second_round else ()
    steps = _tool_calls(place, verdict)
    prompt, calls = _as_sent(place, recorded or verdict, render(request) if request else None, steps)
    return Why(
        verdict=verdict,
        request=request,
        system=prompt.system if prompt else "",
        user=prompt.user if prompt else "",
        prompt_is_recorded=request is None or _is_recorded(request, verdict),
        calls=calls,
        tool_calls=tuple(steps),
        recorded=recorded,
        cited=tuple(_cited(place, request, archives, book)) if request else (),
        vote=signal,
        was_asked_again=any(each.is_second_round and verdict.model in each.models for each in rounds),
        counted=next((vote for vote in signal.votes if vote.verdict == verdict.id), None) if signal else None,
        outcome=_outcome(place, verdict),
    )


def event_to_explain(place: Finder, id: str) -> Event:
    """Return the order, verdict or vote whose id begins with `id`. Raises ArchiveError unless there is exactly one."""
    marks = [id_prefix_mark(id)]
    verdicts: Iterator[Answer] = place.find(marks, None, VerdictGiven, VerdictFailed)
    events: list[Event] = [*place.find(marks, None, OrderRequested), *verdicts]
    events += place.find(marks, None, ConsensusReached)
    return _only(events, place, id, "order, verdict or vote")


def _only[E: Event](events: Iterable[E], place: Finder, id: str, what: str) -> E:
    found = {event.id: event for event in events if event.id.startswith(id)}
    if id in found:
        return found[id]
    if not found:
        raise ArchiveError(
            f"{place.where}: contains no {what} whose id begins with {id!r}; a run's trades.csv has the ids"
        )
    if len(found) > 1:
        listed = ", ".join([*found][:LISTED]) + (", ..." if len(found) > LISTED else "")
        raise ArchiveError(f"{place.where}: {len(found):,} {what} ids begin with {id!r}: {listed}; use a longer prefix")
    return next(iter(found.values()))


def _first[E: Event](place: Finder, field: str, id: str, span: SearchSpan | None, *types: type[E]) -> E | None:
    """Return the first event of these types whose field names this id."""
    return next((event for event in place.find([mark_of(id)], span, *types) if getattr(event, field) == id), None)


def _outcome(place: Finder, verdict: Answer | ConsensusReached) -> OutcomeMeasured | None:
    """Return the newest outcome of a verdict or a vote. Late data may have revised the first."""
    found = place.find([mark_of(verdict.id)], SearchSpan(verdict.observed_at, LATEST_NS), OutcomeMeasured)
    return max((each for each in found if each.prediction == verdict.id), key=attrgetter("seq"), default=None)


def _is_recorded(request: VerdictRequested, verdict: Answer) -> bool:
    digest = digest_of(request.prompt)
    return digest == request.prompt_sha256 and verdict.prompt_sha256 in ("", digest)


def _as_sent(
    place: Finder, verdict: Answer, prompt: Rendered | None, steps: list[ToolCalled]
) -> tuple[Rendered | None, tuple[ExplainedCall, ...]]:
    """Return a verdict's prompt and calls. The prompt has an earlier release's wording if that is what they sent."""
    calls = _calls(place, verdict, prompt, steps)
    if prompt and not all(call.sent_is_prompt for call in calls):
        for earlier in (prompt._replace(user=user) for user in earlier_wordings(prompt.user)):
            checked = _calls(place, verdict, earlier, steps)
            if all(call.sent_is_prompt for call in checked):
                return earlier, checked
    return prompt, calls


def _calls(
    place: Finder, verdict: Answer, prompt: Rendered | None, steps: list[ToolCalled]
) -> tuple[ExplainedCall, ...]:
    """Return the calls behind a verdict, in order, each checked against the prompt that it must have sent.

    A repeated answer has no calls of its own. It gets those of the newest recorded question with the same model, prompt
    and parameters.
    """
    starts = list(_starts(place, verdict))
    marks = [mark_of(started.id) for started in starts]
    ends = {event.cause: event for event in (place.find(marks, None, ModelCallEnded) if marks else ())}
    calls: list[ExplainedCall] = []
    for started in sorted(starts, key=lambda event: (event.observed_at, event.attempt)):
        before = calls[-1].ended if calls and started.attempt > 1 else None
        wrong = CallError(before.outcome, before.detail) if before and before.outcome == "unparsable" else None
        if prompt and (started.sent == WITH_RESULTS or not (started.session or started.sent)):
            own = {each.step: each for each in steps if each.session == started.session}
            sent = started.sent_sha256 == sent_sha256(corrected(with_results(prompt, own.values()), wrong))
        else:
            sent = verdict.prompt_sha256 in ("", started.prompt_sha256)
        calls.append(ExplainedCall(started=started, ended=ends.get(started.id), sent_is_prompt=sent))
    return tuple(calls)


def _tool_calls(place: Finder, verdict: Answer) -> list[ToolCalled]:
    """Return the other steps behind a verdict. A failure that names no session gets those of its request."""
    link = verdict.session or (verdict.request_id if isinstance(verdict, VerdictFailed) else "")
    found = place.find([mark_of(link)], None, ToolCalled) if link else ()
    return sorted((each for each in found if link in (each.session, each.request_id)), key=lambda each: each.step)


def _starts(place: Finder, verdict: Answer) -> Iterator[ModelCallStarted]:
    if session := verdict.session:
        yield from (e for e in place.find([mark_of(session)], None, ModelCallStarted) if e.session == session)
        return
    started = [
        e for e in place.find([mark_of(verdict.cause)], None, ModelCallStarted) if e.request_id == verdict.request_id
    ]
    started = [e for e in started if verdict.prompt_sha256 in ("", e.prompt_sha256)]  # other runs share request ids
    if started or not (verdict.parameters_sha256 and verdict.prompt_sha256):
        yield from started
        return
    key = (verdict.model, verdict.prompt_sha256, verdict.parameters_sha256)
    found = list(place.find([mark_of(verdict.prompt_sha256)], None, ModelCallStarted))
    same_prompt = [e for e in found if (e.model, e.prompt_sha256, e.parameters_sha256) == key]
    if same_prompt:
        newest = max(same_prompt, key=lambda event: (event.observed_at, event.id)).request_id
        yield from (event for event in same_prompt if event.request_id == newest)


def _cited(
    place: Finder, request: VerdictRequested, archives: Collection[Path | str], book: Book | None
) -> Iterator[Cited]:
    book = book or Book(name="why", instruments=(Instrument(id=request.instrument),))
    first: dict[str, CitingPart] = {}
    for each in request.prompt:
        if isinstance(each, CitingPart):
            first.setdefault(each.cites, each)
    parts = first.values()
    missing = {part.cites for part in parts if isinstance(part, PricePart | TextPart)}
    marks = [mark_of(id) for id in sorted(missing)]
    texts = (*place.find(marks, None, TweetPosted), *place.find(marks, None, NewsPublished))
    events: dict[str, Event] = {text.id: replace(text, book="", seq=0) for text in texts if text.id in missing}
    missing -= events.keys()
    for archive in archives:
        if missing:
            found = {event.id: event for event in _held(archive, book, parts) if event.id in missing}
            events |= found
            missing -= found.keys()
    for part in parts:
        yield Cited(part=part, event=events.get(part.cites))


def _held(archive: Path | str, book: Book, parts: Collection[CitingPart]) -> Iterator[Event]:
    """Yield an archive's events at the times that the parts of a question name."""
    times = {part.observed_at for part in parts if isinstance(part, PricePart | TextPart)}
    lo = min(times)
    hi = max(times) + 1
    yield from Archive(archive, find_files(archive, lo, hi), book, lo, hi).texts()
    for at in sorted({part.observed_at for part in parts if isinstance(part, PricePart)}):
        files = find_files(archive, *SessionCloses(book).stored_span(at, at + 1))
        for frame in Archive(archive, files, book, at, at + 1).frames():
            yield from (frame.event(row, "", 0) for row in range(len(frame)))
