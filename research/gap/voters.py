"""Answers a replay's questions from built-in voters and from the session's verdicts. No model is ever called."""

from __future__ import annotations

from collections import Counter

from msgspec.structs import replace

from quorum.connectors.voters import offline_voters
from quorum.replay.cassette.gateway import answered, as_answer_to, failed
from quorum.replay.cassette.recorded import Verdict
from quorum.replay.engine import RANK_OF
from quorum.research.gap.session import Session, Timed, live_rank, nearest
from quorum.research.gap.steps import Step
from quorum.schemas.base import NS_PER_MS, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.events.verdicts import InstructionPart, PromptPart, VerdictFailed, VerdictRequested


class Voters:
    """The voters of all steps."""

    def __init__(self, session: Session) -> None:
        """Index the session's questions, and the first verdict on each."""
        self._end = session.end
        self._requests = {request.id: request for request in session.derived(VerdictRequested)}
        self._verdicts = {each.cause: each for each in reversed(session.entries) if isinstance(each, Verdict)}
        self._alike: dict[tuple[str, ...], list[VerdictRequested]] = {}
        for request in self._requests.values():
            self._alike.setdefault(_kind(request), []).append(request)
        self.borrowed: Counter[Step] = Counter()
        """Questions to outside models that got the answer to a prompt with other contents."""
        self.unanswered: Counter[Step] = Counter()
        """Questions to outside models for which the session has no answer."""

    def answer(self, request: VerdictRequested, book: Book, step: Step) -> list[Timed]:
        """Return the verdict on a request, or nothing if it never arrives."""
        asked = self._counterpart(request)
        live = self._verdicts.get(asked.id) if asked else None
        is_same = asked is not None and _contents(asked) == _contents(request)
        voter, latency_ms = offline_voters(book).get(request.model), book.models[request.model].latency_ms
        if voter is None:
            has_answer = live is not None and not isinstance(live, VerdictFailed)
            self.borrowed[step] += has_answer and not is_same
            self.unanswered[step] += not has_answer and request.deadline_at <= self._end
            verdict = as_answer_to(live, request) if live else failed(request, "not_recorded", latency_ms)
        elif live and (is_same or isinstance(live, VerdictFailed)) and step >= _first_step(live):
            verdict = as_answer_to(live, request)
        else:
            within_s = (request.deadline_at - request.observed_at) / NS_PER_S
            verdict = answered(request, voter.answer(request, within_s), latency_ms)
        if asked is None or step < Step.VERDICT_DELAYS:
            return [(request.observed_at + latency_ms * NS_PER_MS, RANK_OF[type(verdict)], verdict)]
        return [(request.observed_at + live.observed_at - asked.observed_at, live_rank(live), verdict)] if live else []

    def _counterpart(self, request: VerdictRequested) -> VerdictRequested | None:
        """Return the session's request with the same cause, or else one that is at most a deadline away."""
        found = self._requests.get(request.id)
        if found is not None and _kind(found) == _kind(request):
            return found
        at = request.observed_at
        found = nearest(self._alike.get(_kind(request), []), at)
        return found if found and abs(found.observed_at - at) <= request.deadline_at - at else None


def _kind(request: VerdictRequested) -> tuple[str, ...]:
    return request.model, request.instrument, request.trigger


def _first_step(verdict: Verdict) -> Step:
    return Step.VERDICT_DELAYS if isinstance(verdict, VerdictFailed) and verdict.reason == "timeout" else Step.VERDICTS


def _contents(request: VerdictRequested) -> list[PromptPart]:
    return [part if isinstance(part, InstructionPart) else replace(part, observed_at=0) for part in request.prompt]
