"""Amazon Comprehend, in addition to the lexicons of the `sentiment` worker. It measures complete hours, within a cap.

The daily cap holds across restarts: an hour's cost is in Kafka before its first call, as the metadata of an offset that
nobody reads from. If the topic already has an hour's result, it is published again unchanged, and not paid twice.
"""

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from decimal import Decimal
from functools import partial
from logging import getLogger
from typing import Protocol

import msgspec
import pyarrow as pa
from confluent_kafka import KafkaException, TopicPartition

from quorum.connectors.budget import CapAlert, CappedBudget, OverBudgetError
from quorum.connectors.models.comprehend import MAX_TEXTS, NAME, THRESHOLD, cost, readable
from quorum.connectors.models.provider import FREE, CallError
from quorum.lake.processed.sentiment import INTERVAL_NS, Hour, hours_of, measured, measurement_id
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.voters import BudgetSettings
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.texts import SentimentMeasured
from quorum.schemas.events.verdicts import NOTHING
from quorum.schemas.topics import TOPIC_OF
from quorum.streams.supervisor.monitoring.metrics import COMPREHEND_HOURS, COMPREHEND_USD
from quorum.streams.transports.kafka import reading
from quorum.streams.transports.kafka.lag import current_partitions
from quorum.streams.transports.kafka.records import read_trusted
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.feeds.windows import Windows, sentiment_windows
from quorum.streams.workers.gateway.rate_limits import Circuit

SCORING_TIMEOUT_S = 20.0
"""Seconds allowed for scoring one hour's texts about one subject, because the next window has to wait."""
GROUP = "sentiment-comprehend"
"""Consumer group whose offset metadata stores what was spent."""
TOPIC = TOPIC_OF[SentimentMeasured]
Published = Mapping[str, SentimentMeasured]
log = getLogger("quorum.comprehend")


class Scorer(Protocol):
    """A paid service that scores texts."""

    def scores(self, texts: Sequence[str], within_s: float) -> list[float]:
        """Return a sentiment score from -1 to 1 for each text. Raises CallError on failure or after `within_s`."""


class DailySpending(msgspec.Struct, frozen=True):
    """USD spent on one UTC day, counted in days since 1970. Unfinished scoring counts at its worst-case cost."""

    day: int = 0
    usd: Decimal = NOTHING


class Spending(Protocol):
    """Stores what was spent across restarts."""

    def read(self) -> DailySpending:
        """Return the last value written."""

    def write(self, spending: DailySpending) -> None:
        """Store a value. It is durable on return."""


class KafkaSpending:
    """Spending, kept in the metadata of a consumer group's offset."""

    def __init__(self, kafka: Kafka) -> None:
        """Open no connection yet."""
        self._kafka = kafka

    def read(self) -> DailySpending:
        """Return the last value written, or nothing spent if there is none.

        Raises KafkaException if Kafka fails, KafkaError if the value is damaged.
        """
        with reading.Reader(self._kafka, group=GROUP) as reader:
            committed = reader.committed([(TOPIC, 0)])[TOPIC, 0]
        if committed.error is not None:
            raise KafkaException(committed.error)
        if not committed.metadata:
            return DailySpending()

        try:
            return msgspec.json.decode(committed.metadata, type=DailySpending)
        except msgspec.MsgspecError:
            name = self._kafka.name(GROUP)
            raise KafkaError(
                f"Comprehend's spending, kept in consumer group {name!r}, is unreadable; delete the group"
            ) from None

    def write(self, spending: DailySpending) -> None:
        """Store a value. Raises KafkaException if Kafka does not accept it."""
        metadata = msgspec.json.encode(spending).decode()
        with reading.Reader(self._kafka, group=GROUP) as reader:
            position = TopicPartition(self._kafka.name(TOPIC), 0, 0, metadata)
            (committed,) = reader.client.commit(offsets=[position], asynchronous=False)
        if committed.error is not None:
            raise KafkaException(committed.error)


def published_since(kafka: Kafka, occurred_at: int) -> dict[str, SentimentMeasured]:
    """Return, by id, Comprehend's published results for hours that ended at `occurred_at` or later.

    Results are published in the order in which hours end, so a partition is read back only to a block that begins with
    an earlier hour.
    """
    results: dict[str, SentimentMeasured] = {}
    for _, partition in current_partitions(kafka, [TOPIC]):
        for block in reading.read_blocks_backwards(kafka, TOPIC, partition):
            events = list(filter(None, (read_trusted(message, SentimentMeasured) for message in block)))
            results |= {event.id: event for event in events if event.lexicon == NAME}
            if events and events[0].occurred_at < occurred_at:
                break
    return results


def comprehend_windows(kafka: Kafka, scorer: Scorer, per_day_usd: Decimal) -> Windows:
    """Return time windows that score texts' sentiment by word lists and, up to `per_day_usd`, by Comprehend."""
    measurer = Measurer(scorer, per_day_usd, KafkaSpending(kafka), partial(published_since, kafka))
    return sentiment_windows(measurer.measure)


class Measurer:
    """Scores each hour's texts with Amazon Comprehend, within the daily budget. Only one thread may use it."""

    def __init__(
        self,
        scorer: Scorer,
        per_day_usd: Decimal,
        spending: Spending,
        published: Callable[[int], Published],
        *,
        clock: Callable[[], int] = time.time_ns,
    ) -> None:
        """`published` returns, by id, the published results for hours that ended at a given time or later."""
        self._scorer = scorer
        self._cap_usd = per_day_usd
        self._spending = spending
        self._read_published = published
        self._clock = clock
        self._circuit = Circuit(NAME)
        self._budget: CappedBudget | None = None
        self._published_by_id: Published = {}

    def measure(self, texts: pa.Table) -> Iterator[SentimentMeasured]:
        """Yield the hourly sentiment of a table of texts with the columns `TEXT_COLUMNS`.

        An hour is skipped if it would exceed the budget, or if scoring fails.
        """
        for hour in hours_of(texts):
            rows = [row for row in hour.rows if readable(row["text"]).strip()]
            if rows:
                yield from self._measure_hour(hour._replace(rows=rows))

    def _measure_hour(self, hour: Hour) -> Iterator[SentimentMeasured]:
        """Yield the sentiment of one hour's texts, or nothing if scoring fails or would exceed the budget."""
        budget = self._open_budget(hour)
        id = measurement_id(NAME, hour)
        if id in self._published_by_id:  # paid for before a restart
            COMPREHEND_HOURS.labels("repeated").inc()
            yield self._published_by_id[id]
            return

        try:
            scores = self._score(budget, id, [row["text"] for row in hour.rows])
        except OverBudgetError as error:
            _report_skipped(id, "over_budget", str(error))
        except CallError as error:
            _report_skipped(id, error.outcome, error.detail)
        else:
            COMPREHEND_HOURS.labels("measured").inc()
            yield measured(NAME, THRESHOLD, hour, scores)

    def _open_budget(self, hour: Hour) -> CappedBudget:
        """Return the daily budget. The first call loads what was spent, and the results published from `hour` on."""
        if self._budget is None:
            hour_ends_at = hour.opened + INTERVAL_NS
            self._published_by_id = self._read_published(hour_ends_at)

            # The operator has named the cap on the command line, which is their consent.
            budget = CappedBudget(BudgetSettings(per_day_usd=self._cap_usd), _log_budget_alert, agreed=[NAME])
            earlier = self._spending.read()
            budget.charge(NAME, earlier.usd, earlier.day * NS_PER_DAY)
            self._budget = budget
        return self._budget

    def _score(self, budget: CappedBudget, measurement: str, texts: list[str]) -> list[float]:
        """Return Comprehend's score for each text of an hour, and charge the calls to the budget.

        `measurement` is the id of the hour's result. Raises OverBudgetError, or the CallError of the first call that
        fails. An error that has cost nothing carries `FREE`, the placeholder for an unbilled reply.
        """
        now = self._clock()
        if not self._circuit.admits(now):
            raise CallError("unavailable", f"circuit open: {self._circuit.reason}", FREE)

        batches = [texts[start : start + MAX_TEXTS] for start in range(0, len(texts), MAX_TEXTS)]
        reservation = budget.reserve(NAME, sum(map(cost, batches), NOTHING), now)
        # The reserved worst case is stored before the first call, so that a crash cannot make the cap forget it.
        self._store_spending(budget, now)

        # The circuit suspends calls while the service keeps failing. All batches of the hour count as one call.
        self._circuit.record_start(measurement, now)
        deadline_s = time.monotonic() + SCORING_TIMEOUT_S
        scores: list[float] = []
        paid_usd = NOTHING
        try:
            for batch in batches:
                paid_usd += cost(batch)
                scores += self._scorer.scores(batch, deadline_s - time.monotonic())
        except CallError as error:
            # A failed call may still be billed, unless the service has not accepted it.
            was_not_accepted = error.reply == FREE
            if was_not_accepted:
                paid_usd -= cost(batch)

            self._record_failure(measurement, error)
            raise
        finally:
            budget.settle(reservation, paid_usd)
            COMPREHEND_USD.inc(float(paid_usd))
        self._circuit.record_result(measurement, worked=True, now=self._clock())
        return scores

    def _store_spending(self, budget: CappedBudget, now: int) -> None:
        """Durably store what the budget has spent or reserved today, over all models."""
        self._spending.write(DailySpending(now // NS_PER_DAY, budget.spent_today(now)))

    def _record_failure(self, call_id: str, error: CallError) -> None:
        """Tell the circuit breaker of a failed call. Only the service's own failures count towards opening it."""
        is_provider_fault = error.outcome in ("throttled", "timeout", "unavailable")
        worked = False if is_provider_fault else None  # None says nothing about the service's health
        self._circuit.record_result(call_id, worked=worked, now=self._clock())


def _report_skipped(id: str, outcome: str, why: str) -> None:
    """Count and log an hour that Comprehend has not measured. `id` is that of the event that is now missing."""
    COMPREHEND_HOURS.labels(outcome).inc()
    log.warning("hour not measured by Comprehend", extra={"event": id, "outcome": outcome, "error": why})


def _log_budget_alert(alert: CapAlert) -> None:
    """Log an alert about the daily cap on Comprehend's cost."""
    log.warning("Comprehend budget", extra={"error": alert.coded().text})
