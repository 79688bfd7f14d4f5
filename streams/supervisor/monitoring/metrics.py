"""Prometheus metrics of a worker. docs/monitoring.md says which ones to alert on.

Hot paths count in plain Python and update the metrics once per turn (sequencer) or journal record (desk). Gauges of
books cover only the books on this worker; `DeskMeter.forget` removes them when a book moves.
"""

from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple, Protocol, get_args

import prometheus_client as prometheus

from quorum.agents.running import RunningBook
from quorum.projection.state import Money, State
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.decisions import (
    BreakerReset,
    BreakerTripped,
    ConsensusFailed,
    ConsensusReached,
    NewsDiscarded,
    NewsFlagged,
    NewsVetted,
    QuestionScreened,
    TradeApproved,
    TradeRejected,
)
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.operations import AlertRaised, JournalProcessed, ProcessingFailed, RecordRefused
from quorum.schemas.events.verdicts import ModelCallEnded, VerdictFailed, VerdictGiven
from quorum.schemas.migrations.codes import code_of

prometheus.disable_created_metrics()  # type: ignore[no-untyped-call] # they add a series per counter
REGISTRY = prometheus.CollectorRegistry(auto_describe=True)
Total = partial(prometheus.Counter, registry=REGISTRY)
Gauge = partial(prometheus.Gauge, registry=REGISTRY)
Histogram = partial(prometheus.Histogram, registry=REGISTRY)
FAST_S = (0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10, 30, 60)
"""Histogram buckets for latencies of Quorum's code, in seconds."""
SLOW_S = (0.05, 0.1, 0.25, 0.5, 1, 2, 3, 5, 8, 13, 20, 30, 60, 120)
"""Histogram buckets for latencies of models, in seconds."""

SEQUENCED = Total("quorum_sequencer_records", "Input records processed, including refused ones.", ["journal", "topic"])
REFUSED = Total("quorum_sequencer_refused", "Input records refused.", ["topic", "reason"])
UNREAD = Total("quorum_sequencer_unread", "Input records that no book reads.", ["topic"])
JOURNAL_RECORDS = Total("quorum_journal_entries", "Journal records written.", ["book"])
SEQUENCER_LAG = Gauge(
    "quorum_sequencer_lag_offsets", "Input offsets not yet sequenced.", ["journal", "topic", "partition"]
)
BLOCKED = Gauge("quorum_partition_blocked", "1 while an open transaction blocks it.", ["topic", "partition"])
DESK_EVENTS = Total("quorum_desk_events", "Events published by the desk.", ["book", "type"])
DESK_SEQ = Gauge("quorum_desk_seq", "Last journal record processed.", ["book"])
DESK_TIME = Gauge("quorum_desk_entry_time_seconds", "Time of the last entry processed.", ["book"])
DESK_LAG = Gauge("quorum_desk_lag_offsets", "Journal offsets not yet processed.", ["partition"])
LAG = Gauge("quorum_lag_offsets", "Offsets that a part of the worker has not read.", ["part", "topic"])
LAG_S = Gauge("quorum_lag_seconds", "How long a part's oldest unread record is known to have waited.", ["part"])
HELD_BACK = Gauge("quorum_desk_holds_back_prices", "1 while the sequencer waits for the book's desk.", ["book"])
STOPPED = Gauge("quorum_book_stopped", "1 if an agent failed and the book stopped.", ["book"])
FAILURES = Total("quorum_agent_failures", "Failures of agents.", ["book", "agent"])
ALERTS = Total("quorum_alerts", "Alerts raised.", ["book", "severity"])
TICK_TO_ORDER = Histogram(
    "quorum_tick_to_order_seconds", "Time from an input's observation to its order.", ["book"], buckets=FAST_S
)
EQUITY = Gauge("quorum_book_equity", "Equity at the latest prices.", ["book"])
PRICE_TIME = Gauge("quorum_book_price_time_seconds", "Time of the oldest of those prices; 0 without one.", ["book"])
STALE = Gauge("quorum_book_stale_instruments", "Instruments without a current price in an open market.", ["book"])
OPENS = Gauge("quorum_book_opens_time_seconds", "Next open while all its markets are closed; otherwise 0.", ["book"])
POSITION = Gauge("quorum_book_position", "Signed quantity held.", ["book", "instrument"])
BREAKER = Gauge("quorum_breaker_open", "1 while it blocks new risk.", ["book", "key", "rule"])
STATE = Gauge("quorum_book_state", "1 for the book's state, as `quorum status` names it.", ["book", "state", "money"])
STOP = Gauge("quorum_book_stop", "Price of a position's widest stop.", ["book", "instrument", "kept"])
TEXTS = Total("quorum_ingestion_texts", "Texts vetted, discarded or flagged.", ["book", "outcome", "reason"])
VOTES = Total("quorum_consensus_votes", "Ended votes, by their action or why they had none.", ["book", "outcome"])
DECISIONS = Total("quorum_risk_decisions", "Trades approved, or rejected by a limit.", ["book", "outcome", "limit"])
CLAMPS = Total("quorum_risk_clamps", "Approved trades that a limit has made smaller.", ["book", "limit"])
TRIPS = Total("quorum_breaker_trips", "Times that a breaker has opened or was extended.", ["book", "rule", "response"])
VERDICTS = Total("quorum_verdicts", "Verdicts and failures, by outcome.", ["model", "outcome"])
VERDICT_S = Histogram("quorum_verdict_seconds", "Latency of verdicts.", ["model"], buckets=SLOW_S)
VERDICT_USD = Total("quorum_verdict_cost_usd", "Cost of verdicts.", ["model"])
CALLS = Total("quorum_model_calls", "Calls to outside models.", ["model", "provider", "outcome"])
CALL_S = Histogram("quorum_model_call_seconds", "Latency of model calls.", ["model", "provider"], buckets=SLOW_S)
TOKENS = Total("quorum_model_tokens", "Tokens billed.", ["model", "provider", "part"])
CALL_USD = Total("quorum_model_cost_usd", "Cost of model calls.", ["model", "provider"])
REPEATED = Total("quorum_model_repeats", "Questions answered from earlier answers.", ["model"])
CIRCUIT = Gauge("quorum_circuit_state", "0 closed, 1 half open, 2 open.", ["endpoint"])
CAP_USED = Gauge("quorum_cap_spent_share", "Spent share of a cap.", ["book", "model", "span"])
EXECUTION = Total("quorum_execution_events", "Events written to fills.", ["book", "type"])
PROCESSED = Total("quorum_processed_events", "Bars and measurements published.", ["role", "type"])
PROCESSED_LATE = Total("quorum_processed_late", "Records that arrived after their interval was published.", ["role"])
PROCESSED_REFUSED = Total("quorum_processed_refused", "Records that are not valid events.", ["role"])
COMPREHEND_HOURS = Total("quorum_comprehend_hours", "Hours of texts for Amazon Comprehend, by outcome.", ["outcome"])
COMPREHEND_USD = Total("quorum_comprehend_cost_usd", "Cost of Amazon Comprehend.")
UNSAVED = Total("quorum_snapshot_failures", "States that could not be saved.", ["book"])
FED = Total("quorum_feed_events", "Events published by a feed.", ["feed", "type"])
FEED_SKIPPED = Total("quorum_feed_skipped", "Items that a feed skipped on purpose.", ["feed", "why"])
FEED_REFUSED = Total("quorum_feed_refused", "Invalid messages from a source.", ["feed"])
FEED_FAILURES = Total("quorum_feed_failures", "Failures of a source, each retried.", ["feed"])
FEED_LAG = Gauge("quorum_feed_lag_seconds", "Delay from the last event's time to its receipt.", ["feed", "type"])
FEED_STALENESS = Gauge("quorum_feed_staleness_seconds", "Time since a stream's last event.", ["feed", "type", "key"])
ARCHIVED = Total("quorum_archived_records", "Records in the lake's new segments.", ["topic"])
ARCHIVED_BYTES = Total("quorum_archived_bytes", "Bytes in the lake's new segments.", ["topic"])
SEGMENTS = Total("quorum_archived_segments", "Segments added to the lake.", ["topic"])
UNARCHIVED_S = Gauge("quorum_unarchived_age_seconds", "Age of the oldest record not yet archived.", ["topic"])
CLOCK_JUMP = Gauge("quorum_clock_jump_seconds", "How far this machine's clock is ahead of the workers' time.")
UNSAFE_SETTINGS = Gauge("quorum_topic_settings_unsafe", "Settings of topics that can lose records.")
UNCHECKED_TOPICS = Gauge("quorum_topic_settings_unchecked", "1 if the settings of some topics cannot be read.")
RESTARTS = Total("quorum_part_restarts", "Restarts of the worker's parts.", ["part"])
OF_CHILDREN: dict[str, list[prometheus.Metric]] = {}
"""What each of the worker's other processes has last reported."""


class AllProcesses:
    """The metrics of the whole worker. Those of a child have the label `process`, since it restarts by itself."""

    def collect(self) -> Iterable[prometheus.Metric]:
        """Return each metric once, with the series of all processes."""
        merged = {metric.name: metric for metric in REGISTRY.collect()}
        for process, reported in OF_CHILDREN.copy().items():
            for metric in reported:
                if metric.name not in merged:
                    continue
                for sample in metric.samples:
                    merged[metric.name].add_sample(sample.name, sample.labels | {"process": process}, sample.value)
        return merged.values()


class SequencerMeter:
    """Metrics of one sequencer."""

    def __init__(self, partition: int) -> None:
        """`partition` is the number of the journal partition."""
        self._partition = str(partition)
        self._seqs: dict[str, int] = {}

    def resume(self, seqs: Mapping[str, int]) -> None:
        """Count new journal records from here on. `seqs` has the number of each book's last record."""
        self._seqs = dict(seqs)
        for book in seqs:
            JOURNAL_RECORDS.labels(book)  # creates the series, so that it shows 0 before the first record

    def processed(self, topics: Iterable[str]) -> None:
        """Count input records by topic."""
        for topic, count in Counter(topics).items():
            SEQUENCED.labels(self._partition, topic).inc(count)

    def count_input_without_book(self, topic: str) -> None:
        """Count a record that no book reads."""
        UNREAD.labels(topic).inc()

    def wrote(self, seqs: Mapping[str, int], dead_letters: Sequence[RecordRefused]) -> None:
        """Count a written transaction, given each book's last journal record and the dead letters."""
        for book, seq in seqs.items():
            if seq > self._seqs.get(book, 0):
                JOURNAL_RECORDS.labels(book).inc(seq - self._seqs.get(book, 0))
                self._seqs[book] = seq
        for dead_letter in dead_letters:
            topic, _, _ = dead_letter.position.partition("/")  # it is "topic/partition/offset"
            REFUSED.labels(topic, code_of(dead_letter)).inc()


class LagMeter:
    """The gauges of lag. Each measurement replaces all series of the one before."""

    def __init__(self) -> None:
        self._next_series: dict[tuple[prometheus.Gauge, tuple[str, ...]], float] = {}
        self._published_series = set(self._next_series)

    def add(self, service: str, lags: Mapping[tuple[str, int], int], age_s: float, slow_desks: Iterable[str]) -> None:
        """Add a service's unread offsets by topic and partition, their age, and the books whose desks it waits for."""
        series = self._next_series
        role, _, journal = service.partition("-")  # as in "sequencer-3"
        if lags:
            series[LAG_S, (service,)] = age_s
        for (topic, partition), lag in lags.items():
            series[LAG, (service, topic)] = series.get((LAG, (service, topic)), 0) + lag
            if role == "sequencer":
                series[SEQUENCER_LAG, (journal, topic, str(partition))] = lag
            elif role == "desk":
                series[DESK_LAG, (str(partition),)] = lag
        for book in slow_desks:
            series[HELD_BACK, (book,)] = 1

    def publish(self) -> None:
        """Show the series that were added since the last call, and remove all others."""
        for (gauge, labels), value in self._next_series.items():
            gauge.labels(*labels).set(value)
        for gauge, labels in self._published_series - self._next_series.keys():
            gauge.remove(*labels)
        self._published_series = set(self._next_series)
        self._next_series = {}


class BookInGauges(Protocol):
    """The attributes of a running book that its Prometheus gauges are set from."""

    name: str
    seq: int
    now: int

    @property
    def running(self) -> RunningBook:
        """The book's settings and state."""

    @property
    def is_stopped(self) -> bool:
        """Whether the book has failed."""


class BookGauges(NamedTuple):
    """A book's state, the money at stake, and its widest stops by instrument and by where they are kept."""

    state: State
    money: Money
    stops: Mapping[tuple[str, str], float]


_SHOWN_GAUGES: dict[str, BookGauges] = {}
"""What the gauges show of each book. It seldom changes, and comparing is cheaper than setting them."""


class DeskMeter:
    """Metrics of one partition's desk. Events that are sent again after a restart update gauges but not counters."""

    def __init__(self) -> None:
        self._unsent_counts: Counter[tuple[prometheus.Counter, str, tuple[str, ...]]] = Counter()
        self._unsent_orders: list[tuple[str, int]] = []

    def processed(self, book: str, seq: int, now: int, emitted: Sequence[Event]) -> None:
        """Update the gauges for the events that a book has emitted for its journal records up to `seq`.

        `now` is the time of that record, in ns. The counters wait until `sent` confirms that the events are delivered.
        """
        DESK_SEQ.labels(book).set(seq)
        DESK_TIME.labels(book).set(now / NS_PER_S)
        for event in emitted:
            kind = type(event)
            for counter, labels in _counters_of(event):
                self._unsent_counts[counter, book, labels] += 1
            if kind is OrderRequested:
                self._unsent_orders.append((book, event.observed_at))
            update_gauge = _GAUGE_UPDATES.get(kind)
            if update_gauge is not None:
                update_gauge(event)

    def sent(self, now: int) -> None:
        """Count the events that the desk has emitted since the last call. By `now`, in ns, all have been delivered."""
        for (counter, book, labels), count in self._unsent_counts.items():
            counter.labels(book, *labels).inc(count)
        for book, observed_at in self._unsent_orders:
            TICK_TO_ORDER.labels(book).observe(max(0, now - observed_at) / NS_PER_S)
        self._forget_unsent()

    def caught_up(self, runners: Iterable[BookInGauges]) -> None:
        """Start from recovered books: show their state, and do not count the events that they sent again."""
        self._forget_unsent()
        for runner in runners:
            show_book(runner)

    @staticmethod
    def forget(books: Iterable[str]) -> None:
        """Remove the gauges of books that have left this worker."""
        names = set(books)
        for gauge in (DESK_SEQ, DESK_TIME, STOPPED, EQUITY, PRICE_TIME, STALE, OPENS, POSITION, BREAKER, STATE, STOP):
            remove_series(gauge, names)
        for name in names:
            _SHOWN_GAUGES.pop(name, None)

    def _forget_unsent(self) -> None:
        """Forget the events and orders that were to be counted once they are delivered."""
        self._unsent_counts.clear()
        self._unsent_orders.clear()


def _counters_of(event: Event) -> Iterator[tuple[prometheus.Counter, tuple[str, ...]]]:  # noqa: C901 - a table
    """Yield the counters that a desk's event adds to, each with its labels after the book."""
    yield DESK_EVENTS, (type(event).__name__,)
    match event:
        case NewsVetted():
            yield TEXTS, ("vetted", "")
        case NewsDiscarded():
            yield TEXTS, ("discarded", event.reason)
        case NewsFlagged():
            yield TEXTS, ("flagged", event.reason)
        case ConsensusReached():
            yield VOTES, (event.action,)
        case ConsensusFailed():
            yield VOTES, (event.reason,)
        case QuestionScreened():
            yield VOTES, ("screened",)
        case TradeApproved():
            yield DECISIONS, ("approved", "")
            yield from ((CLAMPS, (clamp.limit,)) for clamp in event.clamps)
        case TradeRejected():
            yield DECISIONS, ("rejected", event.limit)
        case BreakerTripped():
            yield TRIPS, (event.rule, event.response)
        case ProcessingFailed():
            yield FAILURES, (event.agent,)
        case AlertRaised():
            yield ALERTS, (event.severity,)


class FeedMeter:
    """Metrics of one feed."""

    def __init__(self, feed: str, streams: Sequence[tuple[type[Event], str]]) -> None:
        """`streams` are pairs of an event type and a key. For each, the time since its last event is shown."""
        self._feed = feed
        self._last_event_at_by_watched_stream: dict[tuple[type[Event], str], int | None] = dict.fromkeys(streams)

        # This creates the series, so that they show 0 before the first error.
        FEED_FAILURES.labels(feed)
        FEED_REFUSED.labels(feed)

    def published(self, event: Event) -> None:
        """Count an event that was passed on, and keep its time if its stream is one that is watched for silence."""
        kind = type(event)
        FED.labels(self._feed, kind.__name__).inc()
        FEED_LAG.labels(self._feed, kind.__name__).set((event.observed_at - event.occurred_at) / NS_PER_S)
        if (kind, event.key) in self._last_event_at_by_watched_stream:
            self._last_event_at_by_watched_stream[kind, event.key] = event.observed_at

    def skipped(self, reason: str) -> None:
        """Count an event that was skipped on purpose. `reason` is a fixed word, never text from outside."""
        FEED_SKIPPED.labels(self._feed, reason).inc()

    def refused(self) -> None:
        """Count a message that cannot be read."""
        FEED_REFUSED.labels(self._feed).inc()

    def failed(self) -> None:
        """Count a failure of the source."""
        FEED_FAILURES.labels(self._feed).inc()

    def update_staleness(self, now: int) -> None:
        """Update the staleness of the streams at `now`, in ns. A stream without events yet has none."""
        for (kind, key), last_event_at in self._last_event_at_by_watched_stream.items():
            if last_event_at is not None:
                FEED_STALENESS.labels(self._feed, kind.__name__, key).set(max(0, now - last_event_at) / NS_PER_S)

    def forget(self) -> None:
        """Remove the gauges of a feed that has left this worker."""
        remove_series(FEED_STALENESS, {self._feed})
        remove_series(FEED_LAG, {self._feed})


def set_valuation_gauges(progress: JournalProcessed) -> None:
    """Set a book's gauges for equity, price time, stale prices and next market open from its desk's progress report."""
    valuation = progress.valuation
    if valuation:
        EQUITY.labels(progress.book).set(float(valuation.equity))
        PRICE_TIME.labels(progress.book).set(valuation.priced_at / NS_PER_S)
        STALE.labels(progress.book).set(valuation.stale_count)
        OPENS.labels(progress.book).set(valuation.opens_at / NS_PER_S)


def set_state_and_stop_price_gauges(book: str, gauges: BookGauges) -> None:
    """Set the gauges of a book's state and stops, and remove the series that no longer apply."""
    previous = _SHOWN_GAUGES.get(book)
    if gauges == previous:
        return

    # There is one series per state, of which one is 1. The kind of money is a label, so a change replaces them all.
    if previous and previous.money != gauges.money:
        remove_series(STATE, {book})
    for state in get_args(State):
        STATE.labels(book, state, gauges.money).set(state == gauges.state)

    for (instrument, where_kept), price in gauges.stops.items():
        STOP.labels(book, instrument, where_kept).set(price)
    if previous:
        for instrument, where_kept in previous.stops.keys() - gauges.stops.keys():
            STOP.remove(book, instrument, where_kept)
    _SHOWN_GAUGES[book] = gauges


def show_book(runner: BookInGauges) -> None:
    """Set a book's gauges from its state, so that a restart hides no open breaker and no position."""
    DESK_SEQ.labels(runner.name).set(runner.seq)
    DESK_TIME.labels(runner.name).set(runner.now / NS_PER_S)
    STOPPED.labels(runner.name).set(runner.is_stopped)
    desk = runner.running.desk
    if desk is None:
        return
    book = desk.book
    for gauge in (BREAKER, POSITION):
        remove_series(gauge, {book.name})

    # A breaker covers the book or one instrument. One that only alerts blocks nothing, and shows as 0.
    restrictions_by_key = [(book.name, desk.breakers.restrictions)]
    restrictions_by_key += [(instrument.name, instrument.restrictions) for instrument in desk.instrument_list]
    for key, restrictions in restrictions_by_key:
        for rule, restriction in restrictions.items():
            if restriction.source == "breaker":
                BREAKER.labels(book.name, key, rule).set(restriction.response != "alert")

    for instrument in desk.instrument_list:
        POSITION.labels(book.name, instrument.name).set(float(instrument.position.quantity))


def verdict(event: VerdictGiven | VerdictFailed) -> None:
    """Count a model's answer. The gateway calls this once the answer has been sent."""
    outcome = event.action if isinstance(event, VerdictGiven) else event.reason
    VERDICTS.labels(event.model, outcome).inc()
    VERDICT_S.labels(event.model).observe(event.latency_ms / 1000)
    VERDICT_USD.labels(event.model).inc(float(event.cost_usd))


def model_call(provider: str, event: ModelCallEnded) -> None:
    """Count a completed API call to a language model, with its latency, tokens and cost."""
    CALLS.labels(event.model, provider, event.outcome).inc()
    CALL_S.labels(event.model, provider).observe(event.latency_ms / 1000)
    TOKENS.labels(event.model, provider, "prompt").inc(event.prompt_tokens)
    TOKENS.labels(event.model, provider, "reply").inc(event.reply_tokens)
    CALL_USD.labels(event.model, provider).inc(float(event.cost_usd))


def executed(events: Iterable[Event]) -> None:
    """Count a venue's reports on orders, such as fills, by book and type. Call this once they are published."""
    for (book, kind), count in Counter((event.book, type(event).__name__) for event in events).items():
        EXECUTION.labels(book, kind).inc(count)


_GAUGE_UPDATES: dict[type[Event], Callable[[Any], None]] = {
    PositionChanged: lambda event: POSITION.labels(event.book, event.instrument).set(float(event.quantity)),
    BreakerTripped: lambda event: BREAKER.labels(event.book, event.key, event.rule).set(event.response != "alert"),
    BreakerReset: lambda event: BREAKER.labels(event.book, event.key, event.rule).set(0),
    ProcessingFailed: lambda event: STOPPED.labels(event.book).set(1),
}
"""How each type of event changes a gauge."""


def remove_series(gauge: prometheus.Gauge, first_labels: Container[str]) -> None:
    """Remove the series whose first label is in `first_labels`."""
    for metric in gauge.collect():
        for sample in metric.samples:
            first_label, *other_labels = sample.labels.values()
            if first_label in first_labels:
                gauge.remove(first_label, *other_labels)
