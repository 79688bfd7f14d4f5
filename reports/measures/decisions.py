"""What a book decided besides its trades: texts kept out, votes, answers by model, refusals, and breaker trips.

Counts are complete; lists stop at `LISTED`.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from decimal import Decimal
from itertools import islice
from statistics import fmean
from typing import NamedTuple, get_args

import msgspec

from quorum.agents.common.money import plain, quantize
from quorum.agents.common.sizing import SCALINGS
from quorum.agents.state.voting import takes_side
from quorum.reports.measures.calibration import Calibration
from quorum.reports.state import QuestionEnd
from quorum.schemas.base import E, Event
from quorum.schemas.events import control, decisions
from quorum.schemas.events.accounting import VOTE_NAME
from quorum.schemas.events.lessons import ReviewRequested
from quorum.schemas.events.operations import AlertRaised, ProcessingFailed
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven
from quorum.schemas.topics import EVENT_TYPES
from quorum.storage.log import JOURNAL
from quorum.storage.rundir import RunDir

LISTED = 100
"""Maximum length of each list; the first entries are kept."""

ABSTAINED = "abstained"
"""Recorded as the reason of a model that took no side without failing."""

CENTIMICRO_USD = Decimal("1E-8")
"""Precision of cost estimates."""

_UNLISTED = (
    *(control.BookChangeRequested, control.BookRetirementRequested, control.BookMoved),
    *(control.HistoryGiven, control.AnalysisRequested, ReviewRequested),
)
_COUNTED = (
    *(decisions.NewsVetted, decisions.NewsDiscarded, decisions.NewsFlagged, *get_args(QuestionEnd)),
    *(decisions.TradeApproved, decisions.TradeRejected, decisions.ConfirmationRequested),
    *(decisions.BreakerTripped, decisions.BreakerReset),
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
    """Tweets and news that were vetted, discarded and flagged, the latter two by reason."""

    vetted: int = 0
    discarded: dict[str, int] = {}
    flagged: dict[str, int] = {}


class QuestionRecord(msgspec.Struct, kw_only=True):
    """How the questions to the models ended."""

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
    """What risk decided about the proposals."""

    approved: int = 0
    clamped: int = 0
    """Approvals whose size a limit reduced."""
    confirmations: int = 0
    rejected: dict[str, int] = {}
    """Rejections by reason, with the limit if one is named."""
    breakers: dict[str, int] = {}
    """Trips by rule."""


class Decisions(NamedTuple):
    """The counts, and the first `LISTED` events of each list."""

    models: dict[str, ModelRecord]
    texts: TextRecord
    questions: QuestionRecord
    risk: RiskRecord
    kept_out: list[decisions.NewsDiscarded | decisions.NewsFlagged]
    refusals: list[decisions.TradeRejected]
    breakers: list[decisions.BreakerTripped | decisions.BreakerReset]


def read_decisions(run: RunDir, measured: Mapping[str, Calibration]) -> Decisions:
    """Count what a run decided. `measured` has the calibrations, by model."""
    found = Decisions(_read_models(run, measured), TextRecord(), QuestionRecord(), RiskRecord(), [], [], [])
    for topic, count in (("signals", _count_signal), ("risk-decisions", _count_ruling)):
        for event in run.events(topic, *_COUNTED):
            count(found, event)
    models, questions = found.models, found.questions
    questions.calibration = measured.get(VOTE_NAME)
    asked = {name: one.verdicts + sum(one.failed.values()) for name, one in models.items()}
    if questions.screened and all(asked.get(name) for name in questions.calls_saved):
        saved = [models[name].cost_usd * calls / asked[name] for name, calls in questions.calls_saved.items()]
        questions.usd_saved = plain(quantize(sum(saved, Decimal(0)), CENTIMICRO_USD))
    return found


def _read_models(run: RunDir, measured: Mapping[str, Calibration]) -> dict[str, ModelRecord]:
    records: dict[str, ModelRecord] = defaultdict(ModelRecord)
    confidences: dict[str, list[float]] = defaultdict(list)
    latency_ms = Counter[str]()
    answers: Iterator[VerdictGiven | VerdictFailed] = run.events(JOURNAL, VerdictGiven, VerdictFailed)
    for answer in answers:
        record = records[answer.model]
        record.cost_usd += answer.cost_usd
        if isinstance(answer, VerdictFailed):
            _count(record.failed, answer.reason)
            continue
        record.verdicts += 1
        _count(record.actions, answer.action if answer.weights is None else "weights")
        record.prompt_tokens += answer.prompt_tokens
        record.reply_tokens += answer.reply_tokens
        confidences[answer.model].append(answer.confidence)
        latency_ms[answer.model] += answer.latency_ms
    for name, record in records.items():
        if record.verdicts:
            record.mean_confidence = round(fmean(confidences[name]), 6)
            record.mean_latency_ms = round(latency_ms[name] / record.verdicts, 3)
        found = record.calibration = measured.get(name)
        if found is not None:
            record.predictions, record.correct_pct = found.predictions, round(100 * found.hits / found.predictions, 6)
    return dict(sorted(records.items()))


def _count_signal(found: Decisions, event: Event) -> None:
    texts, questions = found.texts, found.questions
    match event:
        case decisions.NewsVetted():
            texts.vetted += 1
        case decisions.NewsDiscarded() | decisions.NewsFlagged():
            _count(texts.flagged if isinstance(event, decisions.NewsFlagged) else texts.discarded, event.reason)
            _list(found.kept_out, event)
        case decisions.ConsensusReached():
            _count(questions.consensus, event.action if event.weights is None else "weights")
            _count(questions.backed, *(vote.model for vote in event.votes if vote.action == event.action != "HOLD"))
            questions.fallbacks += event.fallback
        case decisions.ConsensusFailed():
            _count(questions.none, event.reason)
            sideless = [vote for vote in event.votes if not takes_side(vote)]
            # A vote may close on the first such answers. Models that it did not wait for are then not counted.
            for vote in [vote for vote in sideless if vote.verdict] or sideless:
                _count(questions.silent.setdefault(vote.model, {}), vote.failure.partition(":")[0] or ABSTAINED)
        case decisions.QuestionScreened():
            questions.screened += 1
            _count(questions.calls_saved, *event.spared)


def _count_ruling(found: Decisions, event: Event) -> None:
    risk = found.risk
    match event:
        case decisions.TradeApproved():
            risk.approved += 1
            risk.clamped += any(clamp.limit not in SCALINGS for clamp in event.clamps)
        case decisions.TradeRejected():
            _count(risk.rejected, f"{event.reason}: {event.limit}" if event.limit else event.reason)
            _list(found.refusals, event)
        case decisions.BreakerTripped():
            _count(risk.breakers, event.rule)
            _list(found.breakers, event)
        case decisions.BreakerReset():
            _list(found.breakers, event)
        case decisions.ConfirmationRequested():
            risk.confirmations += 1


def read_alerts(run: RunDir) -> list[Event]:
    """Return the first `LISTED` alerts."""
    return list(islice(run.events("alerts", AlertRaised, ProcessingFailed), LISTED))


def read_commands(run: RunDir) -> list[control.Command]:
    """Return the operators' first `LISTED` commands."""
    return list(islice(run.events(JOURNAL, *COMMANDS), LISTED))


def _count(counts: dict[str, int], *names: str) -> None:
    for name in names:
        counts[name] = counts.get(name, 0) + 1


def _list(events: list[E], event: E) -> None:
    if len(events) < LISTED:
        events.append(event)
