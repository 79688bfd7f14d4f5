"""The gateway's part for books whose rule is a `@model`: reads their journal, and publishes answers on `verdicts`.

It saves nothing. After a start it rebuilds the features from the journal, and answers only the newest bar.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence

from quorum.agents.series.graph import Graph
from quorum.agents.series.warmup import bars_until_warm
from quorum.schemas.base import NS_PER_DAY, NS_PER_MS, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.book.model import model_of, model_sha256
from quorum.schemas.errors import BookError
from quorum.storage.archive.history import CLOSED_NS, ROUND_THE_CLOCK
from quorum.strategies.model.define import for_topic
from quorum.strategies.model.predictor import Author, LivePredictor
from quorum.streams.journal.registry import Registry
from quorum.streams.kafka.publisher import Publisher
from quorum.streams.kafka.reading import Reader, bounds, offset_at
from quorum.streams.kafka.records import entries_of
from quorum.streams.kafka.settings import Kafka, partition_of
from quorum.streams.kafka.wire import JOURNAL
from quorum.streams.monitoring.health import Health
from quorum.streams.supervision import restart_on_failure

POLL_S = 0.2
END_S = 2.0
"""How long shutdown waits for a model that is busy."""
MAX_POLL_RECORDS = 2_000
SETTLED = 20
"""Multiple of the features' warm-up that a start reads. Wilder's average then keeps 2e-9 of its seed."""


class Predictors:
    """Runs one thread per model, so that a model that hangs silences only its own book."""

    def __init__(self, kafka: Kafka, registry: Registry, owns: Callable[[int], bool], clock: Callable[[], int]) -> None:
        """`owns` says whether this gateway has a partition. A second gateway's answer to a bar changes nothing."""
        self._kafka, self._registry, self._owns, self._clock = kafka, registry, owns, clock

    def run(self, stopping: threading.Event) -> None:
        """Start and end threads as books and partitions change, until `stopping` is set."""
        running: dict[tuple[str, str], tuple[threading.Thread, threading.Event]] = {}
        while not stopping.wait(POLL_S):
            wanted = {
                (book.name, model_sha256(book, code)): (book, code)
                for book in self._registry.books
                if (code := model_of(book)) and self._owns(partition_of(book.name))
            }
            for key in running.keys() - wanted.keys():
                running.pop(key)[1].set()
            for key in wanted.keys() - running.keys():
                ended = threading.Event()
                thread = threading.Thread(target=self._serve, args=(*wanted[key], ended), name=key[0], daemon=True)
                running[key] = thread, ended
                thread.start()
        for thread, ended in running.values():
            ended.set()
            thread.join(END_S)

    def _serve(self, book: Book, code: Code, ended: threading.Event) -> None:
        """Answer for a book. If its model cannot be loaded, tell the book once, and keep trying."""
        has_reported, name = False, f"model of {book.name}"
        health = Health(name)  # not the worker's, which one book's model must not make unhealthy

        def work() -> None:
            nonlocal has_reported
            publisher = Publisher(self._kafka, self._clock)
            health.running(name)
            try:
                self._follow(book, LivePredictor(book, code), publisher, ended)
            except BookError as error:
                if not has_reported:
                    now, reason = self._clock(), for_topic(error).removeprefix(f"{code.file}: ")
                    _publish(publisher, [Author(book, code).failed(reason, now, now)])
                has_reported = True
                raise

        restart_on_failure(self._kafka, health, name, work, ended)

    def _follow(self, book: Book, predictor: LivePredictor, publisher: Publisher, ended: threading.Event) -> None:
        kafka, partition = self._kafka, partition_of(book.name)
        since_ms = (self._clock() - _lookback_ns(book, predictor.features.graph)) // NS_PER_MS
        start, end = offset_at(kafka, JOURNAL, partition, max(0, since_ms)), bounds(kafka, JOURNAL, partition)[1]
        with Reader(kafka, {(JOURNAL, partition): start}) as reader:
            while not ended.is_set():
                if records := reader.poll(POLL_S, MAX_POLL_RECORDS):
                    predictor.read(entry for record in records for entry in entries_of(record))
                    if (records[-1].offset() or 0) >= end:  # the clock adds a record every second
                        _publish(publisher, predictor.answers(self._clock))


def _lookback_ns(book: Book, graph: Graph) -> int:
    """Return how much of the journal rebuilds the features."""
    bars = int(bars_until_warm(graph, graph.initial(), graph.nothing_forming(), 0).max())
    open_ns = max(NS_PER_DAY, SETTLED * bars * book.features.bar_s * NS_PER_S)
    return open_ns + (0 if book.periods_per_year >= ROUND_THE_CLOCK else CLOSED_NS)


def _publish(publisher: Publisher, events: Sequence[Event]) -> None:
    for event in events:
        publisher.send(event)
    publisher.confirm()
