"""One book over time: its state after any journal record, its events, and why it did or did not trade."""

from typing import Annotated, Any, Literal

import msgspec
from fastapi import APIRouter, Depends, Query

from quorum.api.route_helpers import BookId, Json, Served, Time, returns
from quorum.api.routes.overview import health_of
from quorum.projection.state import BookState
from quorum.projection.timeline.timeline import Timeline
from quorum.reports.explain.causes import CauseChain, DescribedEvent, chain_of, entry_of
from quorum.reports.explain.why_not import WhyNot, why_not
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.errors import NotFoundError, QuorumError
from quorum.schemas.events import accounting, decisions, execution
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.topics import EVENT_TYPES, TOPIC_OF
from quorum.streams.ops.status import BookStatus

router = APIRouter(prefix="/api/v1/books/{book}", tags=["books"])
Group = Literal["decisions", "orders", "votes", "texts", "all"]
SHOWN_SETTINGS = (
    "name currency cash instruments features analysts consensus strategy risk breakers venue budget".split()
)
"""`models` is missing, because it contains paths and addresses."""


def _in_topics(*topics: str) -> tuple[type[Event], ...]:
    return tuple(kind for kind in EVENT_TYPES if TOPIC_OF[kind] in topics)


_VETTING = decisions.NewsVetted, decisions.NewsFlagged, decisions.NewsDiscarded
GROUPS: dict[Group, tuple[type[Event], ...]] = {
    "decisions": (
        *_in_topics("control", "targets", "proposals", "risk-decisions", "alerts", "books"),
        execution.OrderFilled,
        execution.FundingPaid,
        CorporateActionApplied,
    ),
    "orders": (*_in_topics("orders", "fills"), accounting.PositionChanged),
    "votes": tuple(kind for kind in _in_topics("verdicts", "signals") if kind not in _VETTING),
    "texts": (*_in_topics("tweets", "news"), *_VETTING),
    "all": EVENT_TYPES,
}
Seq = Annotated[int | None, Query(ge=0, le=2**53, description="A position in the book's journal.")]


async def _timeline(book: BookId, sources: Served) -> Timeline:
    return await sources.open(book)


Opened = Annotated[Timeline, Depends(_timeline)]


async def _position(timeline: Opened, seq: Seq = None, at: Time = None) -> int:
    """Return the journal record that a request means: `seq`, the last one by the time `at`, or else the newest."""
    if at and at < 10**16:
        raise QuorumError(f"at={at} is a time in 1970; give it in nanoseconds since the epoch")
    if seq is None:
        seq = timeline.last_seq if at is None else timeline.seq_at(at)
    return min(max(seq, timeline.first_seq), timeline.last_seq)


Position = Annotated[int, Depends(_position)]


class BookAtRecord(msgspec.Struct, frozen=True, kw_only=True):
    """A book's state after one journal record, and where that is in the log."""

    id: str
    state: BookState
    first_seq: int
    last_seq: int
    first_at: int
    """Time of the first price in the loaded log."""
    last_at: int
    """Time of a live book's newest entry, or of a run's last price. Its closing mark may be on the next day."""
    previous_decision: int | None
    """Position of the nearest earlier event in the group `decisions`."""
    next_decision: int | None
    health: BookStatus | None
    """Null for a run."""
    caveats: list[str]


class Events(msgspec.Struct, frozen=True, kw_only=True):
    """Events in log order."""

    entries: list[DescribedEvent]


class ShownSettings(msgspec.Struct, frozen=True, kw_only=True):
    """Settings by section, including defaults. Code is represented by the name of its file."""

    settings: dict[str, Any]


@router.get("/state", **returns(BookAtRecord))
async def get_state(book: BookId, sources: Served, timeline: Opened, seq: Position) -> Json:
    """Return positions, working orders, votes and everything pending after a journal record, by default the newest.

    A position outside the loaded log is moved to its nearer end; `state.seq` says which entry is shown.
    """
    first = min(timeline.first_seq, timeline.last_seq)
    earlier = timeline.up_to(seq - 1, 1, GROUPS["decisions"])
    later = timeline.after(seq, 1, GROUPS["decisions"])
    health = health_of(sources, sources.find(book))
    moment = BookAtRecord(
        id=book,
        state=timeline.state_at(seq) if health or seq < timeline.last_seq else timeline.final_state(),
        first_seq=first,
        last_seq=timeline.last_seq,
        first_at=timeline.priced[0],
        last_at=timeline.now if health else timeline.priced[1],
        previous_decision=earlier[0].seq if earlier and earlier[0].seq >= first else None,
        next_decision=later[0].seq if later else None,
        health=health,
        caveats=[sources.problem, *timeline.caveats] if health and sources.problem else timeline.caveats,
    )
    return Json(moment)


@router.get("/events", **returns(Events))
async def list_events(
    timeline: Opened,
    until: Seq = None,
    after: Seq = None,
    group: Group = "all",
    limit: Annotated[int, Query(ge=1, le=500)] = 50,
) -> Json:
    """List the last events up to position `until`, or the first ones after position `after`.

    A page never splits a journal record, so it may exceed `limit`, and paging by position misses nothing. Market data
    and clock events are not listed.
    """
    types = GROUPS[group]
    last = timeline.last_seq if until is None else min(until, timeline.last_seq)
    page = timeline.up_to(last, limit, types) if after is None else timeline.after(after, limit, types)
    seqs = sorted({event.seq for event in page if event.seq <= last})
    events = [event for seq in seqs for event in timeline.between(seq, seq, Event) if type(event) in types]
    return Json(Events(entries=[entry_of(timeline, event) for event in events]))


@router.get("/why", **returns(CauseChain))
async def explain_event(
    timeline: Opened, event: Annotated[str, Query(max_length=500, description="Its id.")], seq: Seq = None
) -> Json:
    """Return an event's chain of causes, down to the texts and prices that the models saw, and what came of it.

    Give `seq` for a market event, or for a text whose id another event has too.
    """
    found = None if seq is None else timeline.at(seq, event)
    found = found or timeline.get(event)
    if found is None:
        raise NotFoundError(f"the loaded log has no event with the id {event[:80]!r}")
    return Json(chain_of(timeline, found))


@router.get("/why-not", **returns(WhyNot))
async def explain_standstill(
    timeline: Opened, seq: Position, instrument: Annotated[str, Query(max_length=200, description="Default: all.")] = ""
) -> Json:
    """Return why the book was opening no position as of journal record `seq`, and the trades it had recently missed."""
    return Json(why_not(timeline, seq, only=instrument))


@router.get("/settings", **returns(ShownSettings))
async def get_settings(timeline: Opened, seq: Position) -> Json:
    """Return the book's settings after a journal record. Limits that operators changed since are in its state."""
    book: Book = timeline.book_at(seq)
    return Json(ShownSettings(settings={name: _plain(getattr(book, name)) for name in SHOWN_SETTINGS}))


def _plain(value: object) -> object:
    if isinstance(value, Code):
        return str(value)
    if isinstance(value, msgspec.Struct):
        return {name: _plain(each) for name, each in msgspec.structs.asdict(value).items()}
    return [_plain(each) for each in value] if isinstance(value, tuple) else value
