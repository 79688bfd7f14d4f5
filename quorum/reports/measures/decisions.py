"""What a book decided besides its trades: texts kept out, votes, answers by model, refusals, and breaker trips.

Counts are complete; lists stop at `LISTED`.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from decimal import Decimal
from itertools import islice
from statistics import fmean

import msgspec

from quorum.agents.policy.sizing import SCALINGS
from quorum.agents.state.consensus import takes_side
from quorum.ledger.money import plain, quantize
from quorum.projection.wording.reasons import is_limit
from quorum.reports.measures.calibration import Calibration
from quorum.reports.spool import Column
from quorum.runs.log import JOURNAL
from quorum.runs.rundir import RunDir
from quorum.schemas.base import Event
from quorum.schemas.events import control, decisions
from quorum.schemas.events.accounting import VOTE_NAME
from quorum.schemas.events.lessons import ReviewRequested
from quorum.schemas.events.operations import AlertRaised, ProcessingFailed
from quorum.schemas.events.verdicts import ASKED_LATER, VerdictFailed, VerdictGiven
from quorum.schemas.topics import EVENT_TYPES

LISTED = 100
"""Maximum length of each list; the first entries are kept."""

ABSTAINED = "abstained"
"""Recorded as the reason of a model that took no side without failing."""

CENTIMICRO_USD = Decimal("1E-8")
"""Precision of cost estimates."""

_UNLISTED = (
    control.BookChangeRequested,
    control.BookRetirementRequested,
    control.HistoryGiven,
    control.RecordGiven,
    control.AdviceGiven,
    control.AnalysisRequested,
    ReviewRequested,
)
COMMANDS = tuple(kind for kind in EVENT_TYPES if issubclass(kind, control.Command) and kind not in _UNLISTED)


class ModelRecord(msgspec.Struct, kw_only=True):
    """One model's answers over a run."""

    verdicts: int = 0
    actions: dict[str, int] = {}
    failed: dict[str, int] = {}
    """Questions without a usable answer, by reason."""
    mean_confidence: float | None = None
    mean_latency_ms: float | None = None
    prompt_tokens: int = 0
    reply_tokens: int = 0
    cost_usd: Decimal = Decimal(0)
    predictions: int = 0
    """BUY and SELL answers whose horizon has ended."""
    correct_pct: float | None = None
    """Percentage of the predictions that the price confirmed; null if there are none."""
    calibration: Calibration | None = None
    """Calibration of the predictions; null if there are none."""


class TextRecord(msgspec.Struct, kw_only=True):
    """Counts of the tweets and news that a run's filters passed, discarded or flagged, the latter two by reason."""

    vetted: int = 0
    discarded: dict[str, int] = {}
    flagged: dict[str, int] = {}


class QuestionRecord(msgspec.Struct, kw_only=True):
    """Counts of how a run's questions to the voters ended: in which consensus, or why without one."""

    consensus: dict[str, int] = {}
    """Questions that ended in a consensus, by action."""
    fallbacks: int = 0
    """Consensuses that the fallback model decided by itself."""
    backed: dict[str, int] = {}
    """How many of the consensuses to buy or sell each model had voted for when they were reached."""
    none: dict[str, int] = {}
    """Questions that ended without a consensus, by reason."""
    silent: dict[str, dict[str, int]] = {}
    """How often each model took no side in a question without a consensus, by reason; `abstained` if it had nothing to
    go by."""
    screened: int = 0
    """Questions that the screen ended before the other models were asked; not part of `consensus` or `none`."""
    calls_saved: dict[str, int] = {}
    """Calls that the screen saved, by model."""
    usd_saved: Decimal | None = None
    """Cost of the saved calls, at each model's mean cost per question in this run, failures included. Null if nothing
    was screened, or if a model was never asked, so that its cost is unknown. The cost of the screen itself is not
    deducted; it is part of that model's record."""
    calibration: Calibration | None = None
    """Calibration of the votes to BUY and SELL; null if none was measured."""


class RiskRecord(msgspec.Struct, kw_only=True):
    """Counts of a run's trades that the risk checks approved, reduced or rejected, and of its breaker trips."""

    approved: int = 0
    clamped: int = 0
    """Approvals whose size a limit reduced."""
    confirmations: int = 0
    rejected: dict[str, int] = {}
    """Rejections by reason, with the limit if one is named."""
    breakers: dict[str, int] = {}
    """Trips by rule."""


class Decisions:
    """Counts a run's model answers, votes, filtered texts and risk decisions.

    It also keeps the first `LISTED` filtered texts, rejected trades and breaker events, for the report.
    """

    def __init__(self) -> None:
        self.models: dict[str, ModelRecord] = defaultdict(ModelRecord)
        self.texts = TextRecord()
        self.questions = QuestionRecord()
        self.risk = RiskRecord()
        self.kept_out: list[decisions.NewsDiscarded | decisions.NewsFlagged] = []
        self.refusals: list[decisions.TradeRejected] = []
        self.breakers: list[decisions.BreakerTripped | decisions.BreakerReset] = []
        self._confidences: dict[str, Column[float]] = defaultdict(lambda: Column("d"))
        self._latency_ms: dict[str, int] = defaultdict(int)
        self._failure_reasons: dict[str, str] = {}
        """By the id of the failure, until its vote has ended."""

    def complete(self, measured: Mapping[str, Calibration]) -> Decisions:
        """Fill in the means after the last event, and return itself. `measured` has the calibrations, by model."""
        models = dict(sorted(self.models.items()))
        questions = self.questions
        for name, one in models.items():
            if one.verdicts:
                one.mean_confidence = round(fmean(self._confidences[name]), 6)
                one.mean_latency_ms = round(self._latency_ms[name] / one.verdicts, 3)
            found = one.calibration = measured.get(name)
            if found is not None:
                one.correct_pct = round(100 * found.hits / found.predictions, 6)
                one.predictions = found.predictions
        self.models = models
        questions.calibration = measured.get(VOTE_NAME)
        asked = {name: one.verdicts + sum(one.failed.values()) for name, one in models.items()}
        if questions.screened and all(asked.get(name) for name in questions.calls_saved):
            saved = [models[name].cost_usd * calls / asked[name] for name, calls in questions.calls_saved.items()]
            questions.usd_saved = plain(quantize(sum(saved, Decimal(0)), CENTIMICRO_USD))
        return self

    def on_verdict_failed(self, event: VerdictFailed) -> None:
        if event.question.startswith(ASKED_LATER):
            return
        self.models[event.model].cost_usd += event.cost_usd
        _count(self.models[event.model].failed, event.reason)
        self._failure_reasons[event.id] = event.reason

    def on_verdict_given(self, event: VerdictGiven) -> None:
        if event.question.startswith(ASKED_LATER):
            return
        record = self.models[event.model]
        record.cost_usd += event.cost_usd
        record.verdicts += 1
        _count(record.actions, event.action if event.weights is None else "weights")
        record.prompt_tokens += event.prompt_tokens
        record.reply_tokens += event.reply_tokens
        self._confidences[event.model].append(event.confidence)
        self._latency_ms[event.model] += event.latency_ms

    def on_news_vetted(self, event: decisions.NewsVetted) -> None:
        self.texts.vetted += 1

    def on_news_kept_out(self, event: decisions.NewsDiscarded | decisions.NewsFlagged) -> None:
        _count(self.texts.flagged if isinstance(event, decisions.NewsFlagged) else self.texts.discarded, event.reason)
        self.texts.vetted -= isinstance(event, decisions.NewsFlagged) and event.was_vetted
        _list(self.kept_out, event)

    def on_consensus_reached(self, event: decisions.ConsensusReached) -> None:
        _count(self.questions.consensus, event.action if event.weights is None else "weights")
        _count(self.questions.backed, *(vote.model for vote in event.votes if vote.action == event.action != "HOLD"))
        self.questions.fallbacks += event.fallback
        self._forget_failures(event.votes)

    def on_consensus_failed(self, event: decisions.ConsensusFailed) -> None:
        _count(self.questions.none, event.reason)
        sideless = [vote for vote in event.votes if not takes_side(vote) and event.reason != "superseded"]
        # A vote may close on the first such answers. Models that it did not wait for are then not counted.
        for vote in [vote for vote in sideless if vote.verdict] or sideless:
            reason = self._failure_reasons.get(vote.verdict) or vote.failure or ABSTAINED
            _count(self.questions.silent.setdefault(vote.model, {}), reason)
        self._forget_failures(event.votes)

    def _forget_failures(self, votes: Iterable[decisions.Vote]) -> None:
        for vote in votes:
            self._failure_reasons.pop(vote.verdict, None)

    def on_question_screened(self, event: decisions.QuestionScreened) -> None:
        self.questions.screened += 1
        _count(self.questions.calls_saved, *event.spared)

    def on_trade_approved(self, event: decisions.TradeApproved) -> None:
        self.risk.approved += 1
        if event.clamps:
            self.risk.clamped += any(clamp.limit not in SCALINGS for clamp in event.clamps)

    def on_trade_rejected(self, event: decisions.TradeRejected) -> None:
        _count(self.risk.rejected, f"{event.reason}: {event.limit}" if is_limit(event.limit) else event.reason)
        _list(self.refusals, event)

    def on_breaker(self, event: decisions.BreakerTripped | decisions.BreakerReset) -> None:
        if isinstance(event, decisions.BreakerTripped):
            _count(self.risk.breakers, event.rule)
        _list(self.breakers, event)

    def on_confirmation_requested(self, event: decisions.ConfirmationRequested) -> None:
        self.risk.confirmations += 1


def read_alerts(run: RunDir) -> list[Event]:
    """Return the first `LISTED` alerts."""
    return list(islice(run.events("alerts", AlertRaised, ProcessingFailed), LISTED))


def read_commands(run: RunDir) -> list[control.Command]:
    """Return the operators' first `LISTED` commands."""
    return list(islice(run.events(JOURNAL, *COMMANDS), LISTED))


def _count(counts: dict[str, int], *names: str) -> None:
    for name in names:
        counts[name] = counts.get(name, 0) + 1


def _list[E: Event](events: list[E], event: E) -> None:
    if len(events) < LISTED:
        events.append(event)
