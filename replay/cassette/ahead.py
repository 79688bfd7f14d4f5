"""Asks a replay's scheduled questions in batches, ahead of the desk, so that the scan can apply the votes.

Without texts, a question depends only on the market. It can be built, answered and counted before the desk gets there,
by the agents that would do so anyway. The scan checks that each is the question that the desk would ask, and anything
else is asked in the normal way. See docs/decisions/0007-folded-questions.md.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain

from quorum.agents.agent import NEVER
from quorum.agents.analysts import Analysts, price_part, skips_questions
from quorum.agents.bulk.desk import BulkDesk
from quorum.agents.bulk.layout import KEEP, REFUSED, Answers, Ask
from quorum.agents.consensus import Consensus
from quorum.agents.features import Features
from quorum.agents.frame import Frame, row_id
from quorum.agents.rollout.agent import Rollout
from quorum.agents.rules.crossing import bias_of
from quorum.replay.cassette.apply import AppliedQuestions, Batch, Question, Vote, by_arrival
from quorum.replay.cassette.gateway import ReplayGateway
from quorum.replay.cassette.recorded import Verdict
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.book.book import Book
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.control import clock_tick
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached
from quorum.schemas.events.verdicts import VerdictRequested

BATCH = 256
"""Number of questions in a batch, unless the book has more instruments."""
_RESULT = Ask._fields.index("bias")


def ask_ahead(
    book: Book, gateway: ReplayGateway, *, are_logged: bool = False, shared: dict[int, Batch] | None = None
) -> AskAhead | None:
    """Return None unless a question depends only on the market, ends before the next, and matters to no breaker."""
    analysts = book.analysts
    if book.questions_depend_on_trades or book.consensus.learns or analysts.screen or book.rollout.candidates:
        return None
    is_watched = book.breakers.uses(("failed_verdicts", "disagreement", "data_gap"))  # the last checks at every tick
    if is_watched or not analysts.models or skips_questions(book):
        return None
    return AskAhead(book, gateway, are_logged=are_logged, shared=shared)


class AskAhead:
    """Keeps one desk supplied with the answers to its next questions."""

    def __init__(
        self, book: Book, gateway: ReplayGateway, *, are_logged: bool, shared: dict[int, Batch] | None
    ) -> None:
        """`shared` keeps all batches, by their start, for replays of the same data that ask and count alike."""
        self.are_logged = are_logged
        """Whether the replay keeps a full log, which needs every event. No other log contains outcomes."""
        self.models = len(book.asked)
        """Number of verdicts per question."""
        self.applied = 0
        """Number of questions whose events were not dispatched."""
        self._book, self._gateway, self._shared = book, gateway, shared
        self._consensus, features = Consensus(book, lambda _: book.asked), Features(book)
        self._analysts = Analysts(book, features, Rollout(book, features, lambda each: each.action), lambda *_: ())
        self._latency = NS_PER_MS * max(book.models[name].latency_ms for name in book.asked)
        self._batch = Batch(Answers.blank(0), 0, [], [])

    def cover(self, desk: BulkDesk, frame: Frame, row: int, input_at: int) -> int:
        """Ask the next batch if the desk at `row` needs it. Return the time at which its scan must stop for another.

        `input_at` is the time of the next text or command.
        """
        at, times = desk.ask_at, frame.observed_at
        if NEVER > at >= self._batch.until:
            after = times.searchsorted(at, "right")
            if after < len(times) and at + self._latency <= times.item(after) < input_at:
                self._batch = self._next_batch(desk, frame, row, int(times.searchsorted(input_at)))
                desk.use_answers(self._batch.answers)
        return max(self._batch.until, times.item(row)) + 1 if at < self._batch.until else NEVER

    def apply(self, desk: BulkDesk, seqs: Sequence[int]) -> AppliedQuestions:
        """Finish the questions that a desk's last scan applied. `seqs` are the journal positions of its ticks."""
        first, end = desk.asked, desk.notes.asked[-1]
        applied = AppliedQuestions(desk, self._batch, seqs)
        desk.finish_questions(applied, applied.votes())
        self.applied += end - first
        if self._shared is None:  # a sweep reports no coverage
            self._gateway.count(self._batch.sourced[first * self.models : end * self.models])
        return applied

    def _next_batch(self, desk: BulkDesk, frame: Frame, lo: int, hi: int) -> Batch:
        batches = {} if self._shared is None else self._shared
        if desk.ask_at not in batches:
            answers, until = desk.foresee(frame, lo, hi, self._latency, max(BATCH, len(frame.instruments)))
            try:
                batches[desk.ask_at] = self._asked(answers, until)
            except QuorumError:  # raised again when the desk asks that question
                return Batch(Answers.blank(0), until, [], [])
        return batches[desk.ask_at]

    def _asked(self, answers: Answers, until: int) -> Batch:
        """Ask these questions, count their votes, and fill in their results."""
        requests = self._requests(answers)
        sourced = list(map(self._gateway.peek, chain.from_iterable(requests)))
        verdicts, models = [verdict for verdict, _ in sourced], self.models
        grouped = [verdicts[n : n + models] for n in range(0, len(verdicts), models)]
        questions = list(map(self._counted, requests, grouped))
        if questions:
            answers.asks[:-1, _RESULT:] = list(map(self._result, questions))
        return Batch(answers, until, questions, sourced)

    def _requests(self, answers: Answers) -> list[list[VerdictRequested]]:
        """Return the requests of each question."""
        name, instruments, requests = self._book.name, self._book.instruments, []
        foreseen = zip(answers.asks[:-1, :_RESULT].tolist(), answers.shown[:-1].tolist(), strict=True)
        for (at, k, seen_at, kind, number, interval_ns), numbers in foreseen:
            instrument = instruments[k].id
            price = price_part(instrument, row_id(instrument, kind, interval_ns, number), seen_at, numbers)
            requests.append(self._analysts.requests(clock_tick(name, at, 0), "cadence", price))
        return requests

    def _counted(self, requests: list[VerdictRequested], verdicts: list[Verdict]) -> Question:
        """Count the votes. There is none if the question lasts until its deadline, or a breaker or alert may follow."""
        consensus, arrived = self._consensus, by_arrival(verdicts)
        consensus.state.open.clear()
        for request in requests:
            consensus.on_verdict_requested(request)
        kept = requests if self.are_logged else []
        for verdict in arrived:
            for vote in consensus.on_answer(verdict):
                return Question(kept, arrived, self._unless_followed(vote))  # type: ignore[arg-type]
        return Question(kept, arrived, None)

    def _unless_followed(self, vote: Vote) -> Vote | None:
        reason = vote.reason if type(vote) is ConsensusFailed else ""
        alerts = reason == "disagreement" and self._book.consensus.disagreement_alert_min is not None
        return None if alerts or reason == "no_quorum" else vote

    def _result(self, question: Question) -> tuple[int, int, int, int]:
        """Return the last four fields of a question's `Ask`."""
        vote, last_at = question.vote, question.verdicts[-1].observed_at
        if vote is None:
            return REFUSED, 0, last_at, last_at
        bias, strong = bias_of(vote, self._book) if type(vote) is ConsensusReached else (KEEP, 0)
        return bias, strong, vote.observed_at, last_at
