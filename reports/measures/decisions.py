"""What a book decided besides its trades: texts kept out, votes, answers by model, refusals, and breaker trips.

Counts are complete; lists stop at `LISTED`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from decimal import Decimal
from itertools import islice
from math import fsum
from typing import NamedTuple, TypeVar

import msgspec

from quorum.agents.common.money import plain, quantize
from quorum.agents.common.sizing import SCALINGS
from quorum.agents.state.voting import takes_side
from quorum.reports.measures.calibration import Calibration
from quorum.schemas.events.accounting import VOTE_NAME
from quorum.schemas.events.control import (
    BookPaused,
    BookResumed,
    Command,
    KillSwitchPulled,
    RulesChanged,
    TextAccepted,
    TextRejected,
    TradeConfirmed,
    TradeDeclined,
    TradeRequested,
    TradeWithdrawn,
    WriteOffRequested,
)
from quorum.schemas.events.decisions import (
    BreakerReset,
    BreakerTripped,
    ConfirmationRequested,
    ConsensusFailed,
    ConsensusReached,
    NewsDiscarded,
    NewsFlagged,
    NewsVetted,
    QuestionScreened,
    TradeApproved,
    TradeRejected,
    Vote,
)
from quorum.schemas.events.lessons import LessonApproved, LessonDismissed
from quorum.schemas.events.operations import AlertRaised, ProcessingFailed
from quorum.schemas.events.rollout import DemotionRequested, PromotionRequested
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven
from quorum.storage.log import JOURNAL
from quorum.storage.rundir import RunDir

LISTED = 100
"""Maximum length of each list; the first entries are kept."""

ABSTAINED = "abstained"
"""Recorded as the reason of a model that took no side without failing."""

CENTIMICRO_USD = Decimal("1E-8")
"""Precision of cost estimates."""

Answer = VerdictGiven | VerdictFailed
COMMANDS = (
    BookPaused,
    BookResumed,
    TradeConfirmed,
    TradeDeclined,
    TradeRequested,
    TradeWithdrawn,
    TextAccepted,
    TextRejected,
    KillSwitchPulled,
    WriteOffRequested,
    RulesChanged,
    LessonApproved,
    LessonDismissed,
    PromotionRequested,
    DemotionRequested,
)
SignalEvent = NewsVetted | NewsDiscarded | NewsFlagged | ConsensusReached | ConsensusFailed | QuestionScreened
Ruling = TradeApproved | TradeRejected | BreakerTripped | BreakerReset | ConfirmationRequested
Alert = AlertRaised | ProcessingFailed
T = TypeVar("T")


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


class Signals(NamedTuple):
    """Counts of texts and questions, and the first texts that were kept out."""

    texts: TextRecord
    questions: QuestionRecord
    rejected_texts: list[NewsDiscarded | NewsFlagged]


class Rulings(NamedTuple):
    """Risk's record, the first refusals, and the first trips and resets of breakers."""

    record: RiskRecord
    refusals: list[TradeRejected]
    breakers: list[BreakerTripped | BreakerReset]


class _Sums(msgspec.Struct):
    """Sums from which a model's means are computed."""

    confidence: list[float] = []
    latency_ms: int = 0


def read_models(run: RunDir, measured: Mapping[str, Calibration]) -> dict[str, ModelRecord]:
    """Summarize each model's answers, by model name. `measured` has the calibrations."""
    records: dict[str, ModelRecord] = {}
    sums: dict[str, _Sums] = {}
    answers: Iterator[Answer] = run.events(JOURNAL, VerdictGiven, VerdictFailed)
    for answer in answers:
        if answer.model not in records:
            records[answer.model], sums[answer.model] = ModelRecord(), _Sums()
        _add_answer(records[answer.model], sums[answer.model], answer)
    for name, record in records.items():
        if record.verdicts:
            record.mean_confidence = round(fsum(sums[name].confidence) / record.verdicts, 6)
            record.mean_latency_ms = round(sums[name].latency_ms / record.verdicts, 3)
        found = record.calibration = measured.get(name)
        if found is not None:
            record.predictions, record.correct_pct = found.predictions, round(100 * found.hits / found.predictions, 6)
    return dict(sorted(records.items()))


def _add_answer(record: ModelRecord, sums: _Sums, answer: Answer) -> None:
    record.cost_usd += answer.cost_usd
    if isinstance(answer, VerdictFailed):
        _count(record.failed, answer.reason)
        return
    record.verdicts += 1
    _count(record.actions, answer.action)
    record.prompt_tokens += answer.prompt_tokens
    record.reply_tokens += answer.reply_tokens
    sums.confidence.append(answer.confidence)
    sums.latency_ms += answer.latency_ms


def read_signals(run: RunDir) -> Signals:
    """Count the outcomes of texts and questions."""
    texts, questions = TextRecord(), QuestionRecord()
    rejected_texts: list[NewsDiscarded | NewsFlagged] = []
    signals: Iterator[SignalEvent] = run.events(
        "signals", NewsVetted, NewsDiscarded, NewsFlagged, ConsensusReached, ConsensusFailed, QuestionScreened
    )
    for signal in signals:
        match signal:
            case NewsVetted():
                texts.vetted += 1
            case NewsDiscarded():
                _count(texts.discarded, signal.reason)
                _append_limited(rejected_texts, signal)
            case NewsFlagged():
                _count(texts.flagged, signal.reason)
                _append_limited(rejected_texts, signal)
            case ConsensusReached():
                _count_consensus(questions, signal)
            case ConsensusFailed():
                _count(questions.none, signal.reason)
                _count_silent(questions.silent, signal.votes)
            case QuestionScreened():
                questions.screened += 1
                for model in signal.spared:
                    _count(questions.calls_saved, model)
    return Signals(texts, questions, rejected_texts)


def _count_consensus(questions: QuestionRecord, signal: ConsensusReached) -> None:
    _count(questions.consensus, signal.action)
    questions.fallbacks += signal.fallback
    for vote in signal.votes:
        if vote.action == signal.action != "HOLD":
            _count(questions.backed, vote.model)


def _count_silent(silent: dict[str, dict[str, int]], votes: tuple[Vote, ...]) -> None:
    """Count the models that took no side.

    A vote may close on the first such answers. Models that it did not wait for are then not counted.
    """
    sideless = [vote for vote in votes if not takes_side(vote)]
    for vote in sideless:
        if vote.verdict or not any(other.verdict for other in sideless):
            _count(silent.setdefault(vote.model, {}), vote.failure.partition(":")[0] or ABSTAINED)


def complete(
    questions: QuestionRecord, models: Mapping[str, ModelRecord], measured: Mapping[str, Calibration]
) -> QuestionRecord:
    """Add what the models' records show: the calibration of the vote, and what a screen has saved."""
    questions.calibration = measured.get(VOTE_NAME)
    asked = {name: one.verdicts + sum(one.failed.values()) for name, one in models.items()}
    if questions.screened and all(asked.get(name) for name in questions.calls_saved):
        saved = [models[name].cost_usd * calls / asked[name] for name, calls in questions.calls_saved.items()]
        questions.usd_saved = plain(quantize(sum(saved, Decimal(0)), CENTIMICRO_USD))
    return questions


def read_rulings(run: RunDir) -> Rulings:
    """Count risk's approvals, cuts and refusals, and the trips of breakers."""
    record = RiskRecord()
    refusals: list[TradeRejected] = []
    breakers: list[BreakerTripped | BreakerReset] = []
    rulings: Iterator[Ruling] = run.events(
        "risk-decisions", TradeApproved, TradeRejected, BreakerTripped, BreakerReset, ConfirmationRequested
    )
    for ruling in rulings:
        match ruling:
            case TradeApproved():
                record.approved += 1
                record.clamped += any(clamp.limit not in SCALINGS for clamp in ruling.clamps)
            case TradeRejected():
                _count(record.rejected, f"{ruling.reason}: {ruling.limit}" if ruling.limit else ruling.reason)
                _append_limited(refusals, ruling)
            case BreakerTripped():
                _count(record.breakers, ruling.rule)
                _append_limited(breakers, ruling)
            case BreakerReset():
                _append_limited(breakers, ruling)
            case ConfirmationRequested():
                record.confirmations += 1
    return Rulings(record, refusals, breakers)


def read_alerts(run: RunDir) -> list[Alert]:
    """Return the first `LISTED` alerts."""
    alerts: Iterator[Alert] = run.events("alerts", AlertRaised, ProcessingFailed)
    return list(islice(alerts, LISTED))


def read_commands(run: RunDir) -> list[Command]:
    """Return the operators' first `LISTED` commands."""
    return list(islice(run.events(JOURNAL, *COMMANDS), LISTED))


def _count(counts: dict[str, int], name: str) -> None:
    counts[name] = counts.get(name, 0) + 1


def _append_limited(items: list[T], item: T) -> None:
    if len(items) < LISTED:
        items.append(item)
