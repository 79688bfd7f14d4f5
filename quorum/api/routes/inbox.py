"""What needs a person's attention: trades and texts that wait, alerts, gaps in the data, and refused records."""

import time
from collections.abc import Iterator
from typing import Annotated

import msgspec
import numpy as np
from fastapi import APIRouter, Query
from msgspec.structs import replace

from quorum.agents.memory.status import LESSON_EVENTS, lessons_in
from quorum.api.route_helpers import Json, Served, returns
from quorum.api.served_books import ServedBooks
from quorum.market.calendar import Clock, clocks
from quorum.projection.timeline.timeline import Timeline
from quorum.projection.wording.describe import describe
from quorum.reports.explain.causes import DescribedEvent
from quorum.reports.pages.lessons import evidence
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.events.operations import AlertRaised, ProcessingFailed

router = APIRouter(prefix="/api/v1", tags=["inbox"])
MAX_ITEMS = 200
MAX_GAPS = 10


class Item(DescribedEvent, frozen=True, kw_only=True):
    """An entry in the operator's inbox: an event, and the id of its book.

    `book` is empty for an alert about the cluster.
    """

    book: str
    subject: DescribedEvent | None = None
    """The proposal that waits for confirmation, or the text that was flagged."""
    request: TradeRequested | None = None
    """For a manual trade: the request, with its stop and its take-profit."""


class LessonItem(Item, frozen=True, kw_only=True):
    """An inbox entry for a lesson (a learned block on losing entries) that awaits approval or is in force."""

    status: str
    evidence: list[str]


class DataGap(msgspec.Struct, frozen=True):
    """A time without market data in which at least one bar was due, by the instrument's calendar if it has one."""

    start: int
    end: int


class DataCoverage(msgspec.Struct, frozen=True, kw_only=True):
    """The market data that a book has seen of one instrument, in the loaded part of its log."""

    book: str
    instrument: str
    events: int
    start: int
    end: int
    covered_pct: float
    gaps: int
    longest_gaps: list[DataGap]


class DeadLetter(msgspec.Struct, frozen=True, kw_only=True):
    """A record that was refused. `quorum ops letters` has all of its bytes."""

    book: str
    """The id of the book whose log has it; empty on Kafka, where books share their topics."""
    at: int
    position: str
    reason: str
    excerpt: str


class Inbox(msgspec.Struct, frozen=True, kw_only=True):
    """What needs an operator's attention.

    Waiting trades and texts are oldest first; alerts and refused records newest first.
    """

    trades: list[Item] = []
    texts: list[Item] = []
    lessons: list[LessonItem] = []
    alerts: list[Item] = []
    coverage: list[DataCoverage] = []
    dead_letters: list[DeadLetter] = []


@router.get("/inbox", **returns(Inbox))
async def get_inbox(
    sources: Served, book: Annotated[str, Query(description="Id of a book or run. Default: all live books.")] = ""
) -> Json:
    """List what waits for a person, alerts, data coverage and dead letters. A run shows what waited at its end."""
    inbox = Inbox()
    for source in [sources.find(book)] if book else await sources.all_live():
        timeline = await sources.open(source.id)
        state = timeline.state_at(timeline.last_seq)
        now = time.time_ns() if source.kind == "live" and state.status != "retired" else state.at
        for asked in (each for each in state.confirmations if each.expires_at > now):
            item = _item(source.id, asked, timeline.get(asked.proposal))
            request = timeline.get(asked.request, ["control"])
            inbox.trades.append(replace(item, request=request) if isinstance(request, TradeRequested) else item)
        for flagged in [each for each in state.flagged if each.expires_at >= now][:MAX_ITEMS]:
            inbox.texts.append(_item(source.id, flagged, timeline.at(flagged.seq, flagged.cause)))
        inbox.lessons.extend(_lessons(source.id, timeline))
        if not timeline.is_sampled:
            span = timeline.priced if source.kind == "run" else (timeline.time_at(timeline.first_seq), now)
            inbox.coverage.extend(
                _coverage(source.id, timeline, *each, *span) for each in clocks(timeline.book).items()
            )
        if source.kind == "run":
            alerts: list[Event] = timeline.up_to(timeline.last_seq, MAX_ITEMS, (AlertRaised, ProcessingFailed))
            inbox.alerts.extend(_item(source.id, each) for each in reversed(alerts))
    if not book or sources.find(book).kind == "live":
        _add_notices(inbox, sources, book)
    inbox.trades.sort(key=lambda item: item.event.observed_at)
    inbox.texts.sort(key=lambda item: item.event.observed_at)
    return Json(inbox)


def _add_notices(inbox: Inbox, sources: ServedBooks, book: str) -> None:
    """Add the alerts and the refused records of one live book, or of all. Those of a cluster concern each book."""
    ids = {each.name: each.id for each in sources.live()}
    for logged in sources.logs():
        for alert in logged.follower.alerts:
            id = ids.get(alert.book or logged.book, "")
            if not book or id in (book, ""):
                inbox.alerts.append(_item(id, alert))

        id = ids.get(logged.book, "")
        for each in reversed(logged.follower.dead_letters) if not book or id in (book, "") else ():
            excerpt = each.payload.decode(errors="replace")
            letter = DeadLetter(
                book=id, at=each.observed_at, position=each.position, reason=each.reason, excerpt=excerpt
            )
            inbox.dead_letters.append(letter)

    inbox.alerts.sort(key=lambda item: -item.event.observed_at)
    inbox.dead_letters.sort(key=lambda letter: -letter.at)


def _item(book: str, event: Event, subject: Event | None = None) -> Item:
    about = DescribedEvent(event=subject, sentence=describe(subject), at=subject.observed_at) if subject else None
    return Item(book=book, event=event, sentence=describe(event), at=event.observed_at, subject=about)


def _lessons(book: str, timeline: Timeline) -> Iterator[LessonItem]:
    for lesson in lessons_in(timeline.up_to(timeline.last_seq, MAX_ITEMS, LESSON_EVENTS)):
        if lesson.is_open:
            event = lesson.proposal
            facts = list(evidence(event.samples, event.p_value))
            yield LessonItem(**msgspec.structs.asdict(_item(book, event)), status=lesson.status, evidence=facts)


def _coverage(book: str, timeline: Timeline, instrument: str, clock: Clock, start: int, now: int) -> DataCoverage:
    prices = timeline.market.get(instrument)
    times = np.concatenate(([start], prices.times, [now])) if prices else np.array([start, now])
    bar_ns = (prices.shortest_bar_ns if prices else 0) or timeline.book.features.bar_s * NS_PER_S
    pauses = np.diff(times)
    for n in np.flatnonzero(pauses > 1.5 * bar_ns):
        pauses[n] = clock.age(times.item(n), times.item(n + 1))
    gaps = np.flatnonzero(pauses > 1.5 * bar_ns)
    longest = gaps[np.argsort(-pauses[gaps], kind="stable")[:MAX_GAPS]]
    missing_pct = 100.0 * int((pauses[gaps] - bar_ns).sum()) / max(1, clock.age(start, now)) if prices else 100.0
    return DataCoverage(
        book=book,
        instrument=instrument,
        events=len(times) - 2,
        start=start,
        end=now,
        covered_pct=max(0.0, 100.0 - missing_pct),
        gaps=len(gaps),
        longest_gaps=[DataGap(times.item(i), times.item(i + 1)) for i in longest],
    )
