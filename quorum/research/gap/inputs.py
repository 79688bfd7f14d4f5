"""What each replay of the chain reads: market data, texts, commands, the clock and verdicts, from reference or session.

Questions are answered by built-in voters and from the session's verdicts. No model is ever called.
"""

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterator
from operator import attrgetter

import numpy as np
from msgspec.structs import replace

from quorum.agents.state.snapshot import NEVER
from quorum.archive.reader.archive import open_archive
from quorum.archive.reader.files import Place
from quorum.connectors.voters import offline_voters
from quorum.market.frame import BAR, Frame
from quorum.replay.cassette.gateway import answered, as_answer_to, failed
from quorum.replay.cassette.recorded import Verdict
from quorum.replay.engine import RANK_OF
from quorum.research.gap.session import (
    ComparedData,
    Counterparts,
    GapStep,
    LiveSession,
    SessionData,
    Timed,
    live_rank,
    on_time,
    ranked,
)
from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.control import BacklogFound, ClockTicked, Command, HistoryGiven
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.documents import PassagesRequested, PassagesRetrieved
from quorum.schemas.events.execution import FundingPaid
from quorum.schemas.events.market import FundingSettled, SeriesPublished
from quorum.schemas.events.targets import StrategyFailed, TargetsStated
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.schemas.events.verdicts import (
    InstructionPart,
    PromptPart,
    QuestionAsked,
    VerdictFailed,
    VerdictRequested,
    requests_of,
)

Published = TweetPosted | NewsPublished | FundingSettled | CorporateActionTaken | SeriesPublished


def _before(session: LiveSession, reference: Frame) -> Frame:
    """Return the bars that had ended before the session began. A feed sends the last one, and the book trades on it."""
    live = session.market.frame
    is_first = (live.occurred_at < session.start) & (live.observed_at <= reference.observed_at[0])
    return session.market.select(np.flatnonzero(is_first & (live.kind == BAR)), live.instruments).frame


class GapInputs:
    """The inputs for comparing a live session with its backtest.

    Without an archive, the backtest uses the session's data.
    """

    def __init__(self, session: LiveSession, archive: Place | None) -> None:
        """Read the session's period from the archive. Raises ArchiveError if it has no market data for it."""
        self._session = session
        self.delays = Delays(session)
        self._reference = self._on_time = ranked(session.market.frame)
        self._published: list[Event] = [each for each in session.entries if isinstance(each, Published)]
        self.compared: ComparedData | None = None
        if archive is not None:
            book = replace(session.book, instruments=tuple(session.instruments.values()))
            source = open_archive(archive, book, session.start, session.end + 1)
            self._reference = ranked(Frame.joined(source.frames(), source.instruments))
            if not len(self._reference.frame):
                raise ArchiveError(f"{archive}: has no market data for the session's period; download or import it")
            frames = _before(session, self._reference.frame), self._reference.frame
            self._reference = ranked(Frame.joined(frames, source.instruments))
            self._on_time, self.compared = on_time(session.market.frame, self._reference.frame)
            self._published = [*source.texts(), *source.funding(), *source.series(), *source.corporate_actions()]
        self._times = {(type(each), each.id): each.observed_at for each in self._published}
        self._changed_at_seq = [*session.books, NEVER][1]

    def market(self, step: GapStep) -> SessionData:
        """Return one replay's market data: historical in early steps, then live without delays, then fully live."""
        if step >= GapStep.INPUT_DELAYS:
            return self._session.market
        return self._on_time if step >= GapStep.DATA else self._reference

    def events(self, step: GapStep) -> Iterator[Timed]:
        """Yield one replay's inputs other than market data, model answers and order reports."""
        if step < GapStep.DATA:
            yield from ((each.observed_at, RANK_OF[type(each)], each) for each in self._published)
        for entry in self._session.entries:
            if step < self.first_step(entry):
                continue
            if step < GapStep.INPUT_DELAYS:
                yield self._times.get((type(entry), entry.id), entry.observed_at), RANK_OF[type(entry)], entry
            else:
                yield entry.observed_at, live_rank(entry), entry

    def first_step(self, entry: Event) -> GapStep:
        """Return the first of the replays from backtest to live session that uses this live input."""
        if isinstance(entry, ClockTicked | BacklogFound):
            return GapStep.INPUT_DELAYS
        is_warm_up = isinstance(entry, HistoryGiven) and entry.seq < self._changed_at_seq
        if is_warm_up or entry.seq == self._session.first_seq or self._is_outsiders_target(entry):
            return GapStep.BACKTEST
        if isinstance(entry, Published):
            return GapStep.DATA
        if isinstance(entry, Command):
            return GapStep.COMMANDS
        is_real_funding = isinstance(entry, FundingPaid) and self._session.has_real_funding
        return GapStep.FUNDING if is_real_funding else GapStep.REPORTS

    def _is_outsiders_target(self, entry: Event) -> bool:
        books = self._session.books
        return isinstance(entry, TargetsStated) and not books[max(n for n in books if n < entry.seq)].strategy.is_hosted


class Delays:
    """The delays of clock events and of the strategy's responses that a live session had."""

    def __init__(self, session: LiveSession) -> None:
        """Index the clock events and the strategy's answers."""
        ticks = session.journaled(ClockTicked)
        self._answers = [each for each in session.entries if isinstance(each, TargetsStated | StrategyFailed)]
        self._tick_seqs = [x.seq for x in ticks]
        self._tick_times = [*(x.observed_at for x in ticks), NEVER]
        self._needed_from = self._tick_times.copy()
        self.bars: list[tuple[int, int]] = []
        """When bars closed in the session, and with which entry. The replay of its journal notes them."""

    def note_due(self, due: int, seq: int) -> None:
        """Record that after the journal record `seq`, the live desk was waiting for a clock event at the time `due`.

        This shows how late the next tick was. Only a replay of the journal can tell.
        """
        n = bisect_right(self._tick_seqs, seq)
        self._needed_from[n] = min(self._needed_from[n], due)

    def tick_at(self, due: int) -> int:
        """Return when a due clock event is delivered: as late as in the live session, or else on time."""
        n = bisect_right(self._tick_times, due, hi=len(self._tick_seqs))
        return self._tick_times[n] if self._needed_from[n] <= due else due

    def answered(self, answer: Event) -> list[Timed]:
        """Return a strategy's simulated response, timed like the first live response that had seen the same bars.

        The list has one item, or none if there was no such live response.
        """
        count = bisect_right(self.bars, (answer.observed_at, NEVER))
        seq = self.bars[count - 1][1] if count else 0
        for n in range(bisect_left(self._answers, seq, key=attrgetter("seq")), len(self._answers)):
            live = self._answers[n]
            if isinstance(live, StrategyFailed) or live.saw >= seq:
                return [(live.observed_at, live_rank(live), answer)]
        return []


class Voters:
    """Supplies the models' answers when a live session is compared with its backtest, without calling
    any paid model.
    """

    def __init__(self, session: LiveSession) -> None:
        """Index the session's questions, and the first verdict on each."""
        self._end = session.end
        requests = list(requests_of(session.derived(QuestionAsked)).values())
        self._requests = Counterparts(requests, "model", "instrument", "trigger", "is_second_round")
        self._verdicts = {each.request_id: each for each in reversed(session.entries) if isinstance(each, Verdict)}
        self._searches = Counterparts(session.derived(PassagesRequested), "key")
        self._found = {each.cause: each for each in reversed(session.entries) if isinstance(each, PassagesRetrieved)}
        self.borrowed: Counter[GapStep] = Counter()
        """Questions to outside models that got the answer to a prompt with other contents."""
        self.unanswered: Counter[GapStep] = Counter()
        """Questions to outside models for which the session has no answer."""

    def passages(self, request: PassagesRequested, step: GapStep) -> list[Timed]:
        """Answer a document search with the passages that the matching live search found, and their arrival time.

        The list has one item, or none if the live session has no such result.
        """
        asked = self._searches.find(request, request.deadline_at - request.observed_at)
        if not (asked and (live := self._found.get(asked.id))):
            return []
        at = request.observed_at + (live.observed_at - asked.observed_at) * (step >= GapStep.VERDICT_DELAYS)
        return [(at, RANK_OF[PassagesRetrieved], request.answer(at, live.passages, live.failure))]

    def answer(self, request: VerdictRequested, book: Book, step: GapStep) -> list[Timed]:
        """Return a model's verdict for a replay, with its arrival time; an empty list if it never arrives.

        An external model's verdict is taken from the matching live request, or is a failure if there is none. A
        built-in voter may be run again.
        """
        asked = self._requests.find(request, request.deadline_at - request.observed_at)
        live = self._verdicts.get(asked.id) if asked else None
        is_same = asked is not None and _contents(asked) == _contents(request)
        voter = offline_voters(book).get(request.model)
        latency_ms = book.models[request.model].latency_ms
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
        if asked is None or step < GapStep.VERDICT_DELAYS:
            return [(request.observed_at + latency_ms * NS_PER_MS, RANK_OF[type(verdict)], verdict)]
        return [(request.observed_at + live.observed_at - asked.observed_at, live_rank(live), verdict)] if live else []


def _first_step(verdict: Verdict) -> GapStep:
    return (
        GapStep.VERDICT_DELAYS
        if isinstance(verdict, VerdictFailed) and verdict.reason == "timeout"
        else GapStep.VERDICTS
    )


def _contents(request: VerdictRequested) -> list[PromptPart]:
    return [part if isinstance(part, InstructionPart) else replace(part, observed_at=0) for part in request.prompt]
