"""Events in and out, for programs without a Kafka client: market data, texts and fills in, and orders out."""

import asyncio
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from http import HTTPStatus
from typing import TYPE_CHECKING, Annotated

import msgspec
from fastapi import APIRouter, FastAPI, HTTPException, Query, Request

from quorum.api.route_helpers import BookId, Caller, Json, Served, held, returns
from quorum.api.security.credentials import Credential
from quorum.schemas.base import NS_PER_MS, Event, venue_of
from quorum.schemas.book.book import Book
from quorum.schemas.codec import UNREADABLE, decode
from quorum.schemas.errors import LogError, QuorumError, RefusedError
from quorum.schemas.events.operations import RecordRefused
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.migrations.codes import code_of
from quorum.schemas.refusals import DUPLICATE
from quorum.schemas.topics import FILLS, TOPIC_OF
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.sequencer.intake import PUBLIC, Intake
from quorum.streams.workers.sequencer.refused_fills import TRADES, FillReport, traded_by_own_executor

if TYPE_CHECKING:
    from quorum.streams.event_log import EventLog, Publisher


@asynccontextmanager
async def _lifespan(app: FastAPI) -> AsyncIterator[None]:
    app.state.sender = Sender()
    yield


router = APIRouter(prefix="/api/v1", tags=["events"], lifespan=_lifespan)
PAGE = 500
_EVENTS = {"type": "array", "items": {"$ref": "#/components/schemas/Event"}}


class StoredReceipt(msgspec.Struct, frozen=True):
    """The response that confirms that posted events were stored. An event whose id was sent before counts only once."""

    count: int


class OrderEvents(msgspec.Struct, frozen=True):
    """Events of the topic `orders`, oldest first."""

    events: list[Event]
    next_offset: int


class Sender:
    """Publishes posted events to live logs, one request at a time, in a thread of its own."""

    def __init__(self) -> None:
        self._thread = ThreadPoolExecutor(1, "events")
        self._publishers: dict[str, tuple[EventLog, Publisher]] = {}
        """By the place of their log."""

    async def send(self, event_log: EventLog, events: Sequence[Event]) -> None:
        """Return once the events are stored. Raises LogError."""
        await asyncio.wrap_future(self._thread.submit(self._publish, event_log, events))

    def _publish(self, event_log: EventLog, events: Sequence[Event]) -> None:
        known, publisher = self._publishers.pop(event_log.where, (None, None))
        if publisher is None or known is not event_log:
            publisher = event_log.publisher()
        try:
            publisher.publish(events)
        except (BufferError, *event_log.errors) as error:  # type: ignore[misc]
            raise LogError(f"{error or 'too many events are waiting'}; send the same events again") from None
        self._publishers[event_log.where] = event_log, publisher  # one that has failed is of no further use


_sending = returns(StoredReceipt)
_sending["openapi_extra"]["requestBody"] = {"required": True, "content": {"application/json": {"schema": _EVENTS}}}


@router.post("/events", **_sending)
async def send_events(
    request: Request, sources: Served, caller: Caller, sender: Annotated[Sender, held("sender")]
) -> Json:
    """Send a JSON array of events, in the format of docs/reference/events.md, to the live books that read them.

    Market data and texts need the scope `publish`. An executor's answers need `execute`, and an account of kind `own`.
    If one event is refused, none is stored, and a fill among them halts its book. After any other failure, send the
    same events again.
    """
    if caller.scopes.isdisjoint({"publish", "execute"}):
        raise _lacks(caller, "publish")
    live = await sources.all_live()
    books = [timeline.book_at(timeline.last_seq) for timeline in live.values()]
    logs = {source.name: logged.event_log for source in live if (logged := sources.log_of(source))}
    down = {source.name for source in live if sources.is_down(source)}
    if not books:
        raise QuorumError("no live book runs here, and finished runs take no events")
    try:
        values = msgspec.json.decode(await request.body(), type=list[msgspec.Raw])
    except UNREADABLE:
        raise QuorumError("the body must be a JSON array of events") from None
    intake = Intake(books)
    batches: dict[EventLog, list[Event]] = defaultdict(list)
    count = 0
    for number, value in enumerate(values):
        try:
            event, readers = _accepted(bytes(value), intake, books, caller)
        except QuorumError as error:
            for halt in _halts(values, str(error), books) if "execute" in caller.scopes else ():
                await sender.send(logs[halt.book], [halt])
            raise QuorumError(f"event {number} is refused, so none was stored: {error}") from None
        # Prices for a running book must not pile up in the log of one that was stopped long ago.
        for event_log in {logs[name] for name in readers - down or readers}:
            batches[event_log].append(event)
        count += bool(readers)
    for event_log, events in batches.items():
        await sender.send(event_log, events)
    return Json(StoredReceipt(count))


def _accepted(value: bytes, intake: Intake, books: Sequence[Book], caller: Credential) -> tuple[Event, set[str]]:
    """Return an event and the names of the books that read it; none for a repeat.

    Raises QuorumError if the caller may not send it, or a journal would refuse it.
    """
    event = decode(value)
    now = time.time_ns()
    kind = type(event).__name__
    topic = TOPIC_OF[type(event)]
    if topic != FILLS and topic not in PUBLIC:
        raise RefusedError(kind, "type", "is neither market data, a text nor an executor's answer", event.id)
    if (scope := "execute" if topic == FILLS else "publish") not in caller.scopes:
        raise _lacks(caller, scope)
    accepted = intake.accept(RawRecord(topic, 0, 0, now // NS_PER_MS, value, event), now)
    if isinstance(accepted, RecordRefused):
        if code_of(accepted) == DUPLICATE:
            return event, set()
        raise QuorumError(accepted.reason)
    readers = [book for book in books if book.name in accepted[1]]
    if not readers:
        raise RefusedError(kind, "key", "is read by no book", event.id)
    if topic == FILLS and getattr(readers[0].accounts.get(venue_of(event.key)), "kind", "") != "own":
        raise RefusedError(kind, "key", "is not traded in an account of kind own", event.id)
    return event, {book.name for book in readers}


def _halts(values: Sequence[msgspec.Raw], reason: str, books: Sequence[Book]) -> list[DifferenceFound]:
    """Return the events that halt the books whose fills were in a refused request, since they may never come again."""
    fills = [report for value in values if (report := FillReport.read(bytes(value))).type in TRADES]
    names = [book.name for book in books]
    own_books = [book for book in books if traded_by_own_executor(book)]
    halts = {}
    for fill in fills:
        for book in fill.suspects(own_books, names):
            halt = fill.halt(book, reason, time.time_ns())
            # Of several events, any may repeat one that is booked, so their quantities prove nothing.
            halts[book.name] = halt if len(values) == 1 else msgspec.structs.replace(halt, key=book.name, unbooked=None)
    return list(halts.values())


def _lacks(caller: Credential, scope: str) -> HTTPException:
    return HTTPException(HTTPStatus.FORBIDDEN, f"this needs the scope {scope}, which {caller.holder} does not have")


@router.get("/books/{book}/topics/orders", **returns(OrderEvents))
async def follow_orders(
    book: BookId,
    sources: Served,
    offset: Annotated[int, Query(ge=0, le=2**53, description="Number of events that you already have.")] = 0,
    wait_s: Annotated[float, Query(ge=0, le=60, description="Maximum seconds to wait for the first event.")] = 0,
) -> Json:
    """Return a live book's next orders and cancels, in the order in which they were decided.

    Asking with each answer's `next_offset` gives every event exactly once, also across restarts.
    """
    source = sources.find(book)
    if (logged := sources.log_of(source)) is None:
        raise QuorumError(f"{book} is a finished run; /api/v1/books/{book}/events?group=orders lists its orders")
    orders = logged.follower.orders[source.name]
    await sources.until(lambda: len(orders) > offset, wait_s)
    if sources.problem:
        raise LogError(sources.problem)
    if offset > len(orders):
        raise QuorumError(f"{book} has only {len(orders):,} such events; is this the log that you followed before?")
    events = orders.page(offset, PAGE)
    return Json(OrderEvents(events, offset + len(events)))
