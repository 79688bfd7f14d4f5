"""An executor's side of Kafka: a book's history, its new orders, and the exclusive right to answer them.

Every placement is committed to `fills` before it is sent, under one transactional id per book and venue. An executor
that opens the id therefore finds everything that its predecessor may still send, and the predecessor can add nothing.
"""

import time
from collections.abc import Iterable, Iterator, Sequence
from itertools import takewhile
from logging import getLogger
from typing import NamedTuple, cast

from confluent_kafka import Message

from quorum.agents.executor.messages import Request
from quorum.agents.executor.state import RequestedOrder
from quorum.schemas.base import Event, derived_event
from quorum.schemas.codec import decode
from quorum.schemas.errors import KafkaError, RefusedError, SecretError
from quorum.schemas.events.execution import ExecutorRecord, OrderAnswer, OrderRequested, ends_order
from quorum.schemas.events.operations import ExecutorReported
from quorum.schemas.events.placements import DifferenceFound, PlacementStarted, RequestCopied
from quorum.schemas.fields import as_name
from quorum.schemas.topics import EXECUTORS, FILLS, JOURNAL, ORDERS, TOPIC_OF
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.publisher import produce
from quorum.streams.transports.kafka.reading import (
    Reader,
    await_commits,
    backwards,
    newest_position,
    read_back,
    read_events,
)
from quorum.streams.transports.kafka.records import heads_of, read_trusted
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.transactions import open_transactions, transaction
from quorum.streams.workers.executor.request_copies import Copier, recover
from quorum.streams.workers.executor.signatures import Signer, without_reported_forgeries
from quorum.streams.workers.sequencer.landmarks import Landmarks

REMEDY = 'check the stops at the venue, then follow "A real book has lost records" in docs/runbook.md#lost-topic'
MAX_RECORDS = 1000
"""Number of records in one transaction. With a new secret, all requests are copied."""
log = getLogger("quorum.executor")


class OrderHistory(NamedTuple):
    """A book's orders and executions, as read from the topics `orders` and `fills`."""

    events: list[Event]
    """Its orders, followed by its fills. Copies, and placements that belong to no open order, are left out."""
    orders_end: int
    """The next offset of `orders`."""
    orphaned: frozenset[str] = frozenset()
    """Ids of the orders that `fills` records as being placed, although the history has no such open order."""
    unreported: Sequence[DifferenceFound] = ()
    """Problems not yet reported: one for each orphaned placement, one for each forgery, and one for lost orders."""
    requests: Sequence[Request] = ()
    copied: frozenset[str] = frozenset()
    """Ids of the requests that already have a copy on `fills`. `requests` holds the requests found on `orders`."""
    decided_at: int = 0
    """Time of the desk's latest request, in ns; 0 if there is none.

    Requests dated in the future are ignored, because they would make all others seem late.
    """

    def copier(self, venue: str) -> Copier:
        """Return a `Copier` that has queued this history's requests that have no copy on `fills` yet."""
        copier = Copier(venue, self.copied)
        copier.note(self.requests)
        return copier


def history(kafka: Kafka, book: str, signer: Signer | None = None) -> OrderHistory:
    """Read a book's order requests and executions from the topics `orders` and `fills`.

    To trade on the result, pass a `signer` to verify the records. Without one, forged records are included unless an
    executor has reported them. Raises KafkaError if the topics have lost records, or as `Signer.verified` does.
    """
    partition = partition_of(book)
    position = newest_position(kafka, partition)  # before the ends
    journaled = position.fills_read(partition)
    reached = {(ORDERS, partition): 0, (FILLS, partition): journaled}
    for (topic, _), (low, high) in bounds_of(kafka, reached, reached=reached).items():
        if low:
            raise KafkaError(
                f"topic {topic} has lost its first {low:,} offsets; restore it with `quorum ops lake restore`"
            )
        if topic == FILLS and high < journaled:
            raise KafkaError(f"topic {FILLS} ends at offset {high:,}, but the journal has read {journaled:,}; {REMEDY}")
    await_commits(kafka, FILLS, partition)
    # Fills first, so that none answers an order that is not read.
    fills = [event for event in read_events(kafka, FILLS, partition, Event) if _belongs(event, FILLS, book)]
    orders = list(read_back(kafka, ORDERS, partition, 0))
    requests = list(_requests(orders, book))
    landmarks = position.landmarks.get(book, ())
    if requests and not fills and not landmarks:  # a book's first executor, or a journal that has no landmarks
        landmarks = _newest_placement(kafka, book, requests[0].seq, position.seqs.get(book, 0))
    if lost := set(landmarks).difference(each.id for each in fills):
        raise KafkaError(f"topic {FILLS} lacks records of {book} that the journal has, such as {min(lost)}; {REMEDY}")
    end = cast("int", orders[-1].offset()) + 1 if orders else 0
    return history_of(requests, fills, end, time.time_ns(), signer)


def _newest_placement(kafka: Kafka, book: str, after: int, last: int) -> Landmarks:
    """Return the id of the newest placement, if any, among a book's journal records in (`after`, `last`]."""
    heads = (head for each in backwards(kafka, JOURNAL, partition_of(book)) for head in reversed(heads_of(each)))
    own = takewhile(lambda head: head.seq > after, (head for head in heads if head.book == book and head.seq <= last))
    return next(((head.id,) for head in own if head.type == PlacementStarted.__name__), ())


def history_of(
    requests: Sequence[Request], fills: Sequence[Event], orders_end: int, now: int, signer: Signer | None = None
) -> OrderHistory:
    """Build a `OrderHistory` from a book's `requests` on topic `orders` and its records on topic `fills`.

    Forged records are dropped, and lost requests are recovered from their backups on `fills`. `orders_end` is the
    offset after the last record read from `orders`.
    """
    records = [each for each in fills if isinstance(each, ExecutorRecord)]
    believed, forgeries = signer.verified(records, now) if signer else (records, [])
    fills = without_reported_forgeries(believed)
    recovered, loss = recover(requests, fills, now)
    usable, orphans = _find_orphans(recovered, [each for each in fills if not isinstance(each, RequestCopied)])
    reported = {each.id for each in fills if isinstance(each, DifferenceFound)}
    return OrderHistory(
        [*recovered, *usable],
        orders_end,
        frozenset(each.order for each in orphans),
        forgeries + loss + [found for found in map(_difference, orphans) if found.id not in reported],
        requests,
        frozenset(each.cause for each in fills if isinstance(each, RequestCopied)),
        max((each.observed_at for each in recovered if each.observed_at < now), default=0),  # not our own cancels
    )


def _find_orphans(requests: Sequence[Request], fills: Sequence[Event]) -> tuple[list[Event], list[PlacementStarted]]:
    """Return the usable fills, and the placements that belong to no open order.

    Those must not keep the executor from starting, because nothing could close the book's positions then.
    """
    orders = {(each.instrument, each.id): each for each in requests if isinstance(each, OrderRequested)}
    open_orders = set(orders)
    usable: list[Event] = []
    orphans: list[PlacementStarted] = []
    for event in fills:
        if (
            isinstance(event, PlacementStarted)
            and (event.key, event.order) not in open_orders
            and not _is_late_stop(event, orders.get((event.key, event.order)))
        ):
            orphans.append(event)
            continue
        if isinstance(event, OrderAnswer) and ends_order(event):
            open_orders.discard((event.key, event.order))
        usable.append(event)
    return usable, orphans


def _is_late_stop(event: PlacementStarted, request: OrderRequested | None) -> bool:
    """Return whether a placement is an unlogged or attached stop. Those may turn up after their order has ended."""
    if request is None or request.order_type != "stop" or not request.reduce_only:
        return False
    stop = RequestedOrder(request, "stop", 0)
    return stop.is_unlogged(event.id) or event.id == stop.attached_id(event.book)


def _difference(orphan: PlacementStarted) -> DifferenceFound:
    text = as_name(f"{FILLS} has a placement that belongs to no open order on {ORDERS}: {orphan.id}")
    fields = {"key": orphan.key, "about": "order", "text": text, "advice": f"First {REMEDY}."}
    return derived_event(DifferenceFound, orphan.id, "history", 0, book=orphan.book, at=time.time_ns(), **fields)


def newest_report(kafka: Kafka, book: str, venue: str) -> ExecutorReported | None:
    """Return the last report of any executor of this book and venue."""
    await_commits(kafka, EXECUTORS, 0)
    reports = (read_trusted(message, ExecutorReported) for message in backwards(kafka, EXECUTORS, 0))
    return next((each for each in reports if each is not None and (each.book, each.venue) == (book, venue)), None)


def require_current_secret(kafka: Kafka, book: str, venue: str, secret: str) -> None:
    """Raise SecretError unless the executor signs with this secret. A record signed with another would lock it out."""
    await_commits(kafka, FILLS, partition_of(book))
    fills = read_events(kafka, FILLS, partition_of(book), Event)
    if not Signer(venue, secret).is_current(x for x in fills if isinstance(x, ExecutorRecord) and x.book == book):
        raise SecretError(f"the executor of {book} at {venue} signs with another secret; use the one that it used last")


def _belongs(event: Event, topic: str, book: str) -> bool:
    return event.book == book and TOPIC_OF[type(event)] == topic


def _requests(messages: Iterable[Message], book: str) -> Iterator[Request]:
    for message in messages:
        try:
            event = decode(message.value() or b"")
        except RefusedError as refusal:
            log.warning("ignored a record that is no order", extra={"offset": message.offset(), "error": str(refusal)})
            continue
        if _belongs(event, ORDERS, book):
            yield cast("Request", event)


class KafkaOrders:
    """Follows a book's orders and cancels."""

    def __init__(self, kafka: Kafka, book: str, past: OrderHistory, copier: Copier | None = None) -> None:
        """Start where `past` ends."""
        self._book = book
        self._orphaned = past.orphaned
        self._copier = copier
        self._decided_at = past.decided_at
        self._reader = Reader(kafka, {(ORDERS, partition_of(book)): past.orders_end})

    def poll(self, wait_s: float) -> list[Request]:
        """Return new order and cancel requests as soon as there is one, or none after `wait_s`.

        Raises KafkaError if the cluster fails. It also does so, to make the executor read its history again, in two
        cases. One is that a lost request reappears for an order that was already placed, which would be placed twice.
        The other is that a request arrives after a later one, and so could miss a stock split.
        """
        requests = list(_requests(self._reader.poll(wait_s), self._book))
        if any(each.id in self._orphaned for each in requests):
            raise KafkaError(f"an order that was already placed is back on topic {ORDERS}")
        if self._copier:
            for each in requests:
                if each.observed_at < self._decided_at and self._copier.is_new(each):
                    raise KafkaError(f"a request has arrived behind a later one on topic {ORDERS}")
                self._decided_at = max(self._decided_at, each.observed_at)
                self._copier.note([each])
        return requests

    def close(self) -> None:
        self._reader.close()


class FencedLog:
    """The driver's log. Opening it fences off every earlier executor of the book and venue."""

    def __init__(self, kafka: Kafka, book: str, venue: str, secret: str) -> None:
        self._kafka = kafka
        self._book = book
        self._venue = venue
        self._signer = Signer(venue, secret)
        self._producer = open_transactions(kafka, f"execute-orders-{book}@{venue}")
        self._past = OrderHistory([], 0)
        self._copier = Copier(venue)

    def read(self) -> list[Event]:
        found = history(self._kafka, self._book, self._signer)
        self._past = found._replace(events=[], requests=(), copied=frozenset())  # these grow with the book's age
        self._copier = found.copier(self._venue)
        if found.unreported:
            self.append(found.unreported)  # halts the book
        return found.events

    def new_orders(self) -> KafkaOrders:
        """Return a reader of the order and cancel requests that come after those that `read` has returned."""
        return KafkaOrders(self._kafka, self._book, self._past, self._copier)

    def append(self, events: Sequence[Event]) -> None:
        self._commit_with_copies(events, events[0].observed_at)
        metrics.executed(events)

    def report(self, report: ExecutorReported) -> None:
        """Write the executor's heartbeat. Raises KafkaException once another executor has taken over."""
        self._commit_with_copies((), report.observed_at)
        self._commit(EXECUTORS, 0, [report])

    def _commit_with_copies(self, events: Sequence[Event], now: int) -> None:
        """Write the new copies and then `events`. They share a transaction, so a copy delays no order."""
        records = self._signer.signed([*self._copier.take(now), *events])
        for start in range(0, len(records), MAX_RECORDS):
            self._commit(FILLS, partition_of(self._book), records[start : start + MAX_RECORDS])

    def _commit(self, topic: str, partition: int, events: Sequence[Event]) -> None:
        with transaction(self._producer) as producer:
            for event in events:
                produce(producer, self._kafka.name(topic), event, partition)
