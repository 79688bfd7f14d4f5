"""The gateway's part for books whose rule is a `@model`: reads their journal, and publishes answers on `verdicts`.

It saves nothing. After a start it rebuilds the features from the journal, and answers only the newest bar.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import closing

from quorum.agents.series.graph import Graph
from quorum.agents.series.warmup import bars_until_warm
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.book.model import model_of, model_sha256
from quorum.schemas.errors import BookError
from quorum.schemas.topics import JOURNAL
from quorum.storage.warm_up_bars import CLOSED_NS, ROUND_THE_CLOCK
from quorum.strategies.model.define import for_topic
from quorum.strategies.model.predictor import Author, LivePredictor
from quorum.streams.event_log import EventLog, Publisher
from quorum.streams.journal.registry import Registry
from quorum.streams.monitoring.health import Health
from quorum.streams.supervision import Part, Threads, Turns, supervise

POLL_S = 0.2
END_S = 2.0
"""How long shutdown waits for a model that is busy."""
SETTLED = 20
"""Multiple of the features' warm-up that a start reads. Wilder's average then keeps 2e-9 of its seed."""


class Predictors(Part):
    """Runs one thread per model, so that a model that hangs silences only its own book."""

    def __init__(
        self, event_log: EventLog, registry: Registry, owns: Callable[[str], bool], clock: Callable[[], int]
    ) -> None:
        """`owns` says whether this gateway has a book. A second gateway's answer to a bar changes nothing."""
        self._event_log, self._registry, self._owns, self._clock = event_log, registry, owns, clock

    def turns(self) -> Turns:
        """Start and end threads as books and partitions change."""
        with Threads(END_S) as threads:
            while True:
                yield POLL_S
                wanted = {
                    f"{book.name}/{model_sha256(book, code)}": Predictor(self._event_log, book, code, self._clock)
                    for book in self._registry.books
                    if (code := model_of(book)) and self._owns(book.name)
                }
                threads.stop(*threads.running.keys() - wanted.keys(), wait=False)
                for name in wanted.keys() - threads.running.keys():
                    threads.start(name, wanted[name].serve)


class Predictor(Part):
    """Answers for one book."""

    def __init__(self, event_log: EventLog, book: Book, code: Code, clock: Callable[[], int]) -> None:
        self._event_log, self._book, self._code, self._clock = event_log, book, code, clock
        self._has_reported = False

    def serve(self, stopping: threading.Event) -> None:
        """Answer until `stopping` is set, whatever fails."""
        name = f"model of {self._book.name}"
        health = Health(name)  # not the worker's, which one book's model must not make unhealthy
        supervise(self._event_log.why_failed, health, name, lambda: self, stopping)

    def turns(self) -> Turns:
        """Follow the journal. If the model cannot be loaded, tell the book once."""
        publisher = self._event_log.publisher(self._clock)
        try:
            yield from self._follow(LivePredictor(self._book, self._code), publisher)
        except BookError as error:
            if not self._has_reported:
                now, reason = self._clock(), for_topic(error).removeprefix(f"{self._code.file}: ")
                publisher.publish([Author(self._book, self._code).failed(reason, now, now)])
            self._has_reported = True
            raise

    def _follow(self, predictor: LivePredictor, publisher: Publisher) -> Turns:
        since = max(0, self._clock() - _lookback_ns(self._book, predictor.features.graph))
        with closing(self._event_log.tail(JOURNAL, self._book.name, since)) as journal:
            for entries in journal.catch_up():
                predictor.read(entries)
                yield 0
            while True:
                yield 0
                if entries := journal.poll(POLL_S):  # the clock adds one every second
                    predictor.read(entries)
                    publisher.publish(predictor.answers(self._clock))


def _lookback_ns(book: Book, graph: Graph) -> int:
    """Return how much of the journal rebuilds the features."""
    bars = int(bars_until_warm(graph, graph.initial(), graph.nothing_forming(), 0).max())
    open_ns = max(NS_PER_DAY, SETTLED * bars * book.features.bar_s * NS_PER_S)
    return open_ns + (0 if book.periods_per_year >= ROUND_THE_CLOCK else CLOSED_NS)
