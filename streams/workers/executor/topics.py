"""An executor's side of Kafka: a book's history, its new orders, and the exclusive right to answer them.

Every placement is committed to `fills` before it is sent, under one transactional id per book and venue. An executor
that opens the id therefore finds everything that its predecessor may still send, and the predecessor can add nothing.
"""

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain
from logging import getLogger
from typing import NamedTuple, cast

from confluent_kafka import Message

from quorum.agents.executor.messages import Request
from quorum.agents.executor.orders import RequestedOrder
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
    newest_checkpoint,
    read_backwards,
    read_events,
    read_hidden,
    read_partition,
)
from quorum.streams.transports.kafka.records import heads_of, read_trusted
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.transactions import open_transactions, transaction
from quorum.streams.transports.kafka.wire import PartitionId
from quorum.streams.workers.executor.request_copies import RequestBackups, recover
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
    orphaned_order_ids: frozenset[str] = frozenset()
    """Ids of the orders that `fills` records as being placed, although the history has no such open order."""
    unreported: Sequence[DifferenceFound] = ()
    """Problems not yet reported: one for each orphaned placement, one for each forgery, and one for lost orders."""
    requests: Sequence[Request] = ()
    backed_up_ids: frozenset[str] = frozenset()
    """Ids of the requests that already have a copy on `fills`. `requests` holds the requests found on `orders`."""
    last_request_at: int = 0
    """Time of the desk's latest request, in ns; 0 if there is none.

    Requests dated in the future are ignored, because they would make all others seem late.
    """

    def pending_backups(self, venue: str) -> RequestBackups:
        """Return a `RequestBackups` that has queued this history's requests that have no copy on `fills` yet."""
        backups = RequestBackups(venue, self.backed_up_ids)
        backups.queue(self.requests)
        return backups


def history(kafka: Kafka, book: str, signer: Signer | None = None) -> OrderHistory:
    """Read a book's order requests and executions from the topics `orders` and `fills`.

    To trade on the result, pass a `signer` to verify the records. Without one, only the records that an executor has
    already reported as forged are dropped.
    Raises KafkaError if the topics have lost records, or as `Signer.verified` does.
    """
    partition = partition_of(book)

    # The sequencer's checkpoint is read before the topics' ends, so that it is ahead of them only after a loss.
    checkpoint = newest_checkpoint(kafka, partition)
    _require_untruncated_topics(kafka, partition, checkpoint.fills_read(partition))

    # Fills are read first, so that none answers an order that is not read.
    await_commits(kafka, FILLS, partition)
    fills = [event for event in read_events(kafka, FILLS, partition, Event) if _belongs(event, FILLS, book)]
    order_messages = list(read_partition(kafka, ORDERS, partition, 0))
    requests = list(_decode_requests(order_messages, book))

    # A recreated topic can have plausible offsets. So the checkpoint has *landmarks*, the ids of a few records that the
    # journal has copied from `fills`, and those must still be there.
    expected_ids = checkpoint.landmarks.get(book, ())

    # Requests without any record on `fills` mean either that this is the book's first executor, or that the topic was
    # wiped. If the checkpoint has no landmarks to tell which, the journal is searched for one.
    if requests and not fills and not expected_ids:
        expected_ids = _landmarks_from_journal(kafka, book, requests[0].seq, checkpoint.seqs.get(book, 0))
    if lost := set(expected_ids).difference(event.id for event in fills):
        raise KafkaError(f"topic {FILLS} lacks records of {book} that the journal has, such as {min(lost)}; {REMEDY}")

    orders_end = cast("int", order_messages[-1].offset()) + 1 if order_messages else 0
    return history_of(requests, fills, orders_end, time.time_ns(), signer)


def _require_untruncated_topics(kafka: Kafka, partition: int, journaled_offset: int) -> None:
    """Raise KafkaError if `orders` or `fills` has lost its first records in a partition, or `fills` its last ones.

    `journaled_offset` is how far the sequencer has read `fills`, which must therefore be at least that long.
    """
    minimum_ends = {(ORDERS, partition): 0, (FILLS, partition): journaled_offset}
    for (topic, _), (start, end) in bounds_of(kafka, minimum_ends, reached=minimum_ends).items():
        if start > 0:
            raise KafkaError(
                f"topic {topic} has lost its first {start:,} offsets; restore it with `quorum ops lake restore`"
            )
        if topic == FILLS and end < journaled_offset:
            raise KafkaError(
                f"topic {FILLS} ends at offset {end:,}, but the journal has read {journaled_offset:,}; {REMEDY}"
            )


def _landmarks_from_journal(kafka: Kafka, book: str, after_seq: int, last_seq: int) -> Landmarks:
    """Return the ids of records that topic `fills` must have, judging by a book's journal in (`after_seq`, `last_seq`].

    That is the id of the newest placement in this range, or no id if it has none.
    """
    for message in read_backwards(kafka, JOURNAL, partition_of(book)):
        for head in reversed(heads_of(message)):
            if head.book != book or head.seq > last_seq:
                continue
            if head.seq <= after_seq:
                return ()
            if head.type == PlacementStarted.__name__:
                return (head.id,)
    return ()


def history_of(
    requests: Sequence[Request], fills: Sequence[Event], orders_end: int, now: int, signer: Signer | None = None
) -> OrderHistory:
    """Build an `OrderHistory` from a book's `requests` on topic `orders` and its records on topic `fills`.

    Forged records are dropped, and lost requests are recovered from their backups on `fills`. `orders_end` is the
    offset after the last record read from `orders`.
    """
    records = [event for event in fills if isinstance(event, ExecutorRecord)]
    trusted, forgery_reports = signer.verified(records, now) if signer else (records, [])
    fills = without_reported_forgeries(trusted)

    all_requests, loss_reports = recover(requests, fills, now)
    executions = [event for event in fills if not isinstance(event, RequestCopied)]
    usable_executions, orphans = _split_off_placements_without_order(all_requests, executions)
    reported_ids = {event.id for event in fills if isinstance(event, DifferenceFound)}
    orphan_reports = [report for report in map(_orphan_report, orphans) if report.id not in reported_ids]

    # The time of the desk's last request shows later whether a new one arrives out of order.
    # The cancels that `recover` has just added are dated `now`, and are not the desk's.
    last_request_at = max((request.observed_at for request in all_requests if request.observed_at < now), default=0)
    return OrderHistory(
        events=[*all_requests, *usable_executions],
        orders_end=orders_end,
        orphaned_order_ids=frozenset(placement.order for placement in orphans),
        unreported=forgery_reports + loss_reports + orphan_reports,
        requests=requests,
        backed_up_ids=frozenset(event.cause for event in fills if isinstance(event, RequestCopied)),
        last_request_at=last_request_at,
    )


def _split_off_placements_without_order(
    requests: Sequence[Request], fills: Sequence[Event]
) -> tuple[list[Event], list[PlacementStarted]]:
    """Return the usable records of topic `fills`, and apart from them the placements that belong to no open order.

    Such orphans must not keep the executor from starting, because nothing could close the book's positions then.
    A stop that was placed during an outage of the log, or with its entry, is usable even after its order has ended.
    """
    orders = {(request.instrument, request.id): request for request in requests if isinstance(request, OrderRequested)}
    open_orders = set(orders)
    usable: list[Event] = []
    orphans: list[PlacementStarted] = []
    for event in fills:
        if isinstance(event, PlacementStarted):
            order_key = event.key, event.order
            if order_key not in open_orders and not _is_stop_that_may_be_logged_late(event, orders.get(order_key)):
                orphans.append(event)
                continue
        if isinstance(event, OrderAnswer) and ends_order(event):
            open_orders.discard((event.key, event.order))
        usable.append(event)
    return usable, orphans


def _is_stop_that_may_be_logged_late(event: PlacementStarted, request: OrderRequested | None) -> bool:
    """Return whether a placement is an unlogged or attached stop. Those may turn up after their order has ended."""
    if request is None or request.order_type != "stop" or not request.reduce_only:
        return False
    stop = RequestedOrder(request, "stop", 0)
    return stop.matches_unlogged_id(event.id) or event.id == stop.attached_stop_id(event.book)


def _orphan_report(orphan: PlacementStarted) -> DifferenceFound:
    """Return the report of a placement that belongs to no open order. Its id is the same at every restart."""
    text = as_name(f"{FILLS} has a placement that belongs to no open order on {ORDERS}: {orphan.id}")
    fields = {"key": orphan.key, "about": "order", "text": text, "advice": f"First {REMEDY}."}
    return derived_event(DifferenceFound, orphan.id, "history", 0, book=orphan.book, at=time.time_ns(), **fields)


def newest_report(kafka: Kafka, book: str, venue: str) -> ExecutorReported | None:
    """Return the last report of any executor of this book and venue, even if its transaction is still open.

    Waiting would not do: the caller's own last report may hang, and only its next one ends that transaction.
    """
    hidden = list(read_hidden(kafka, EXECUTORS, 0))
    newest_first = chain(reversed(hidden), read_backwards(kafka, EXECUTORS, 0))
    reports = (read_trusted(message, ExecutorReported) for message in newest_first)
    return next(
        (report for report in reports if report is not None and (report.book, report.venue) == (book, venue)), None
    )


def require_current_secret(kafka: Kafka, book: str, venue: str, secret: str) -> None:
    """Raise SecretError unless the executor signs with this secret. A record signed with another would lock it out."""
    await_commits(kafka, FILLS, partition_of(book))
    fills = read_events(kafka, FILLS, partition_of(book), Event)
    if not Signer(venue, secret).is_current(
        event for event in fills if isinstance(event, ExecutorRecord) and event.book == book
    ):
        raise SecretError(f"the executor of {book} at {venue} signs with another secret; use the one that it used last")


def _belongs(event: Event, topic: str, book: str) -> bool:
    """Return whether an event is of this book, and of a type that belongs on this topic."""
    return event.book == book and TOPIC_OF[type(event)] == topic


def _decode_requests(messages: Iterable[Message], book: str) -> Iterator[Request]:
    """Yield a book's order and cancel requests from records of `orders`. An invalid record is logged and skipped."""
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

    def __init__(self, kafka: Kafka, book: str, past: OrderHistory, backups: RequestBackups | None = None) -> None:
        """Start where `past` ends. Each new request is queued in `backups`, if given, to be copied to `fills`."""
        self._book = book
        self._orphaned_order_ids = past.orphaned_order_ids
        self._request_backups = backups
        self._last_request_at = past.last_request_at
        self._reader = Reader(kafka, {(ORDERS, partition_of(book)): past.orders_end})
        self.next_offsets = self._reader.offsets
        """The next offset of the book's partition of `orders`, which the reader keeps up to date."""

    def poll(self, wait_s: float) -> list[Request]:
        """Return new order and cancel requests as soon as there is one, or none after `wait_s`.

        Raises KafkaError if the cluster fails, and also when the executor must read its history again.
        """
        requests = list(_decode_requests(self._reader.poll(wait_s), self._book))

        # A lost request that reappears for an order that was already placed would be placed twice.
        if any(request.id in self._orphaned_order_ids for request in requests):
            raise KafkaError(f"an order that was already placed is back on topic {ORDERS}")

        # A stock split adjusts only the requests before it. So if a new request arrives behind one that the desk
        # decided later, the history must be read again, which puts them in order.
        # Only the backups tell such a request from a harmless repeat. They are written to `fills` with the next commit.
        if self._request_backups:
            for request in requests:
                if request.observed_at < self._last_request_at and self._request_backups.is_new(request):
                    raise KafkaError(f"a request has arrived behind a later one on topic {ORDERS}")
                self._last_request_at = max(self._last_request_at, request.observed_at)
                self._request_backups.queue([request])
        return requests

    def close(self) -> None:
        self._reader.close()


class FencedLog:
    """The driver's log. Opening it fences off every earlier executor of the book and venue."""

    def __init__(self, kafka: Kafka, book: str, venue: str, secret: str) -> None:
        """Become the only writer of the book's records at the venue. Records are signed with `secret`."""
        self._kafka = kafka
        self._book = book
        self._venue = venue
        self._signer = Signer(venue, secret)
        self._producer = open_transactions(kafka, f"execute-orders-{book}@{venue}")
        self._history = OrderHistory(events=[], orders_end=0)
        self._request_backups = RequestBackups(venue)
        """The requests that are still to be copied to `fills`, in case topic `orders` loses them."""
        self.next_offsets: Mapping[PartitionId, int | None] = {(ORDERS, partition_of(book)): None}
        """Where `orders` is read next; None until the history is read. Any thread may read it."""

    def read(self) -> list[Event]:
        """Return the book's verified orders and fills, and report any problem with them that is new."""
        order_history = history(self._kafka, self._book, self._signer)
        # The fields that grow with the book's age are not kept in memory.
        self._history = order_history._replace(events=[], requests=(), backed_up_ids=frozenset())

        # The next write copies to `fills` the requests that have no backup there yet.
        self._request_backups = order_history.pending_backups(self._venue)
        if order_history.unreported:
            self.append(order_history.unreported)  # halts the book
        return order_history.events

    def new_orders(self) -> KafkaOrders:
        """Return a reader of the order and cancel requests that come after those that `read` has returned."""
        orders = KafkaOrders(self._kafka, self._book, self._history, self._request_backups)
        self.next_offsets = orders.next_offsets
        return orders

    def append(self, events: Sequence[Event]) -> None:
        """Commit the executor's events to `fills`. Raises KafkaException once another executor has taken over."""
        self._commit_with_copies(events, events[0].observed_at)
        metrics.executed(events)

    def report(self, report: ExecutorReported) -> None:
        """Write the executor's heartbeat. Raises KafkaException once another executor has taken over."""
        self._commit_with_copies((), report.observed_at)
        self._commit(EXECUTORS, 0, [report])

    def _commit_with_copies(self, events: Sequence[Event], now: int) -> None:
        """Sign and commit to `fills` the backup copies of the requests that have none yet, and then `events`.

        Up to `MAX_RECORDS` records share a transaction, so that a copy delays no order.
        """
        records = self._signer.signed([*self._request_backups.take_copies(now), *events])
        for start in range(0, len(records), MAX_RECORDS):
            self._commit(FILLS, partition_of(self._book), records[start : start + MAX_RECORDS])

    def _commit(self, topic: str, partition: int, events: Sequence[Event]) -> None:
        """Write events to a partition in one transaction."""
        with transaction(self._producer) as producer:
            for event in events:
                produce(producer, self._kafka.name(topic), event, partition)
