"""Sends a workload's prices.

A price carries the time for which it was scheduled, so a sender that falls behind adds to the measured latency.
"""

import multiprocessing
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from ctypes import c_longlong
from http import HTTPStatus
from http.client import HTTPConnection
from itertools import batched
from multiprocessing.synchronize import Event
from typing import NamedTuple

from confluent_kafka import Producer

from benchmarks.live.workload import Workload, price_at
from quorum.schemas.base import NS_PER_S

STEP_S = 0.002
MAX_BATCH = 5_000
FLUSH_S = 120
MAX_POSTED_EVENTS = 350
"""Number of ticks that fit into the 64 KB of a request."""


class Record(NamedTuple):
    """An event for a topic."""

    topic: str
    key: str
    value: str


type Source = Callable[[int, int], Record]
"""Returns the record with a number, for a time."""
type Deliver = Callable[[list[Record]], None]


class Prices:
    """A source of a workload's prices, for its instruments in turn."""

    def __init__(self, workload: Workload) -> None:
        """Begin a series of ids that no other source has."""
        self._workload = workload
        self._instruments = workload.instruments
        self._series = time.time_ns()

    def __call__(self, number: int, at: int) -> Record:
        """Return the price with this number."""
        instrument_number = number % len(self._instruments)
        key = self._instruments[instrument_number]
        value = self._workload.spell(f"{self._series}/{number}", key, at, price_at(instrument_number, at))
        return Record(self._workload.topic, key, value)


class ToKafka(NamedTuple):
    """Topics to which records are sent."""

    bootstrap: str
    namespace: str
    step_s: float = STEP_S
    """Pause between two deliveries."""

    @contextmanager
    def connect(self) -> Iterator[Deliver]:
        """Yield a function that sends records, and wait at the end until the broker has them all."""
        settings = {"enable.idempotence": True, "linger.ms": 1, "queue.buffering.max.messages": 2_000_000}
        producer = Producer({"bootstrap.servers": self.bootstrap, "log_level": 0, **settings})
        producer.list_topics(timeout=FLUSH_S)

        def deliver(records: list[Record]) -> None:
            for topic, key, value in records:
                producer.produce(self.namespace + topic, value, key)
            producer.poll(0)

        yield deliver
        if producer.flush(FLUSH_S):
            raise SystemExit("the broker did not take all prices")


class ToServer(NamedTuple):
    """The API of a `quorum serve` on this machine, to which records are posted."""

    port: int
    token: str
    step_s: float = 0.125
    """Pause between two requests. A token may make ten a second."""

    @contextmanager
    def connect(self) -> Iterator[Deliver]:
        """Yield a function that posts records. It ends the process if the server refuses them."""
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}

        def deliver(records: list[Record]) -> None:
            for batch in batched(records, MAX_POSTED_EVENTS, strict=False):
                body = f"[{','.join(record.value for record in batch)}]"
                connection.request("POST", "/api/v1/events", body, headers)
                response = connection.getresponse()
                answer = response.read()
                if response.status >= HTTPStatus.MULTIPLE_CHOICES:
                    raise SystemExit(f"the server refused ticks: {answer.decode()}")

        with closing(HTTPConnection("127.0.0.1", self.port, timeout=FLUSH_S)) as connection:
            yield deliver


type Target = ToKafka | ToServer


def _due_batches(source: Source, per_s: float, began: int, pause_s: float) -> Iterator[list[Record]]:
    """Yield the records that have become due, without end."""
    gap_ns = NS_PER_S / per_s
    sent = 0
    while True:
        due = min(int((time.time_ns() - began) / gap_ns), sent + MAX_BATCH)
        yield [source(number, began + int(number * gap_ns)) for number in range(sent, due)]
        if due - sent < MAX_BATCH:
            time.sleep(pause_s)
        sent = due


def send_span(target: Target, source: Source, total: int, span_s: float, began: int) -> None:
    """Send `total` records whose times are spread over a span. None is sent before its time."""
    remaining = total
    with target.connect() as deliver:
        for batch in _due_batches(source, total / span_s, began, target.step_s):
            deliver(batch[:remaining])
            remaining -= len(batch)
            if remaining <= 0:
                return


def _send_until(stop: Event, sent: c_longlong, target: Target, source: Source, per_s: float) -> None:
    with target.connect() as deliver:
        for batch in _due_batches(source, per_s, time.time_ns(), target.step_s):
            if stop.is_set():
                return
            deliver(batch)
            sent.value += len(batch)


@contextmanager
def sending(target: Target, source: Source, per_s: float) -> Iterator[c_longlong]:
    """Send at a steady rate until the block ends, and yield the counter of the records sent.

    The sender is a process, so that it does not delay the observer.
    """
    context = multiprocessing.get_context("spawn")
    stop = context.Event()
    sent = context.RawValue(c_longlong)
    process = context.Process(target=_send_until, args=(stop, sent, target, source, per_s), daemon=True)
    process.start()
    try:
        yield sent
    finally:
        stop.set()
        process.join()
    if process.exitcode:
        raise SystemExit("the sender failed")
