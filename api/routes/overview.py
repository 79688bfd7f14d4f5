"""All live books and runs at a glance, and server-sent events that tell pages when a live book has changed."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Annotated

import msgspec
from fastapi import APIRouter
from starlette.responses import StreamingResponse

from quorum.api.sharing import Feed
from quorum.api.sources import Source, Sources
from quorum.api.wire import Json, Served, held, returns
from quorum.connectors.files.plain import check_plain
from quorum.reports.pages.results import Ended
from quorum.reports.state import BookState
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError
from quorum.storage.rundir import SUMMARY
from quorum.streams.ops.bookview import State

router = APIRouter(prefix="/api/v1", tags=["books"])
COALESCE_S = 0.05
HEARTBEAT_S = 15.0
"""Proxies close a connection that is silent for a minute."""


class Health(msgspec.Struct, frozen=True, kw_only=True):
    """How a live book is doing now, by the server's clock."""

    status: State
    """Adds `behind`, `no worker` and `no venue` to the status in the log, which cannot know them."""
    now: int
    lag: int | None
    """Journal entries that the desk has not processed."""
    data_age_ns: int | None
    """Age of the oldest of its instruments' last prices; null if one has none."""
    is_stale: bool
    """Whether a price is too old for risk to approve an entry."""
    real_money_at: tuple[str, ...] = ()
    """Venues at which the book names an account."""


class LiveBook(msgspec.Struct, frozen=True, kw_only=True):
    """A live book."""

    id: str
    health: Health
    state: BookState


class RunSummary(Ended, kw_only=True):
    """The headline figures of `summary.json`."""

    metrics: dict[str, float | None] = msgspec.field(default_factory=dict)


class Run(msgspec.Struct, frozen=True, kw_only=True):
    """A folder that a replay wrote."""

    id: str
    name: str
    summary: RunSummary | None
    """Null if the run did not complete."""


class Books(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that the server shows."""

    live: list[LiveBook]
    runs: list[Run]
    problems: list[str]
    """Reasons why the lists may be out of date or incomplete."""


@router.get("/books", **returns(Books))
async def list_books(sources: Served) -> Json:
    """List the live books with their current state, and the runs with their results."""
    await sources.discover()
    runs = await asyncio.to_thread(_runs, sources.all())
    live = [
        LiveBook(id=source.id, health=health, state=timeline.state_at(timeline.last_seq))
        for source, timeline in sources.live().items()
        if (health := health_of(sources, source))
    ]
    return Json(Books(live=live, runs=runs, problems=_problems(sources, {each.state.book for each in live})))


class EventStream(StreamingResponse):
    """A response of server-sent events."""

    media_type = "text/event-stream"


@router.get("/stream", response_class=EventStream)
async def stream(sources: Served, feed: Annotated[Feed, held("feed")]) -> EventStream:
    """Send `{"books": [{"id", "last_seq", "now", "revision"}]}` for the live books, as server-sent events.

    One event comes at once, then one after each change: at most every 50 ms, and at least every 15 s. Each has every
    book, so a client that reconnects or falls behind needs only the newest.
    """

    async def build() -> str:
        return _heads(sources)

    async def pause(sent: str) -> None:
        await asyncio.sleep(COALESCE_S)
        await sources.until(lambda: _heads(sources) != sent, HEARTBEAT_S - COALESCE_S)

    async def events() -> AsyncIterator[str]:
        yield "retry: 1000\n\n"
        async for message in feed.messages("heads", build, pause):
            yield message

    return EventStream(events(), headers={"x-accel-buffering": "no"})


def _heads(sources: Sources) -> str:
    live = sources.live().items()
    heads = [
        {"id": each.id, "last_seq": log.last_seq, "now": log.now, "revision": log.changes.total()} for each, log in live
    ]
    return f"data: {msgspec.json.encode({'books': heads}).decode()}\n\n"


def health_of(sources: Sources, source: Source) -> Health | None:
    """Return the health of a live book, or None for a run."""
    if source.kind != "live" or sources.follower is None:
        return None
    timeline, view = sources.follower.timelines[source.name], sources.follower.overview.books[source.name]
    now, state = time.time_ns(), timeline.state_at(timeline.last_seq)
    priced_at = min(each.priced_at or 0 for each in state.instruments)
    status = view.state(now)
    return Health(
        status=state.status if status == "running" else status,
        now=now,
        lag=view.lag,
        real_money_at=view.accounts,
        data_age_ns=max(0, now - priced_at) if priced_at else None,
        is_stale=any(now >= each.stale_from for each in state.instruments),
    )


def _problems(sources: Sources, shown: set[str]) -> list[str]:
    problems = [sources.problem, *sources.skipped] if sources.problem else list(sources.skipped)
    if follower := sources.follower:
        for name in (view.book for view in follower.overview.in_order() if view.book not in shown):
            problems.append(f"Book {name} is not shown: {follower.unreadable.get(name, 'no desk has started it')}.")
    return problems


def _runs(sources: list[Source]) -> list[Run]:
    return [Run(id=each.id, name=each.name, summary=_summary(each.folder)) for each in sources if each.folder]


def _summary(folder: Path) -> RunSummary | None:
    try:
        check_plain(folder)
        return msgspec.json.decode((folder / SUMMARY).read_bytes(), type=RunSummary)
    except (ArchiveError, OSError, *UNREADABLE):
        return None
