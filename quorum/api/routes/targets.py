"""`POST /books/{book}/targets`: lets a program in any language be the strategy of a live book."""

import asyncio
import secrets
import time
from http import HTTPStatus
from typing import TYPE_CHECKING, Annotated, Literal

import msgspec
from fastapi import APIRouter, HTTPException, Request

from quorum.api.route_helpers import BookId, Caller, Json, Served, held, needs, returns
from quorum.api.routes.events import Sender
from quorum.api.routes.trading import UNANSWERED, Wait
from quorum.schemas.checks import check
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import QuorumError, RefusedError
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.targets import Target, TargetsStated, Unit
from quorum.schemas.fields import Count, Percentage, Time

if TYPE_CHECKING:
    from quorum.streams.event_log import EventLog
    from quorum.streams.ops.live_timelines import TimelineFollower

router = APIRouter(prefix="/api/v1/books/{book}", tags=["targets"])


class TargetsRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What to hold. `bar_end` is the time of the newest bar or tick that the program has seen.

    An instrument that is not named keeps its target. docs/integrate.md explains the fields.
    """

    targets: Annotated[tuple[Target, ...], msgspec.Meta(min_length=1)]
    bar_end: Time
    unit: Unit = "fraction"
    epoch: Count = 0
    tolerance_pct: Percentage | None = None


class TargetsReceipt(msgspec.Struct, frozen=True):
    """The response to target positions that an outside strategy has posted.

    `accepted` means that the book now trades towards them, within its votes and limits. `sent` means that they are
    stored but not yet processed. `warnings` names the targets that came too late to open a position.
    """

    id: str
    status: Literal["sent", "accepted"]
    seq: int = 0
    warnings: tuple[str, ...] = ()


@router.post(
    "/targets", dependencies=[needs("strategy")], responses={202: UNANSWERED}, **returns(TargetsReceipt, TargetsRequest)
)
async def state_targets(
    request: Request,
    book: BookId,
    sources: Served,
    caller: Caller,
    sender: Annotated[Sender, held("sender")],
    wait_s: Wait = 10,
) -> Json:
    """Set the targets of a live book with `strategy.rule: external`. It trades the difference, within its limits.

    Needs the scope `strategy`. If one target is malformed (422) or the book refuses it (409), none takes effect.
    """
    source = sources.find(book)
    if (logged := sources.log_of(source)) is None:
        raise QuorumError(f"{book} is a finished run; only live books take targets")
    event_log = logged.event_log
    follower = logged.follower
    if follower.timelines[source.name].book.strategy.rule != "external":
        raise HTTPException(HTTPStatus.CONFLICT, f"{book} has a strategy of its own; set `strategy.rule: external`")
    event = _event_of(await request.body(), source.name, caller.holder)
    await sender.send(event_log, [event])
    if not await sources.until(lambda: _processed_as(follower, event), wait_s):
        return Json(TargetsReceipt(event.id, "sent"), HTTPStatus.ACCEPTED)
    seq = _processed_as(follower, event)
    return Json(TargetsReceipt(event.id, "accepted", seq, await asyncio.to_thread(_warnings, event_log, event, seq)))


def _event_of(body: bytes, book: str, holder: str) -> TargetsStated:
    """Return the event for a request. Its id names the sender. Raises HTTPException."""
    id = f"{holder}/{secrets.token_hex(12)}"
    now = time.time_ns()
    try:
        fields = msgspec.structs.asdict(msgspec.json.decode(body, type=TargetsRequest))
        event = TargetsStated(id=id, key=book, book=book, occurred_at=now, observed_at=now, **fields)
        check(event, now)
    except (*UNREADABLE, RefusedError) as error:
        raise HTTPException(HTTPStatus.UNPROCESSABLE_ENTITY, f"the targets were not sent: {error}") from None
    return event


def _processed_as(follower: TimelineFollower, event: TargetsStated) -> int:
    """Return the journal record once the desk has processed it, or 0. Raises HTTPException if the sequencer refuses."""
    if letter := next((each for each in follower.dead_letters if each.key == event.id), None):
        raise HTTPException(HTTPStatus.CONFLICT, f"the targets were refused: {letter.reason}")
    timeline = follower.timelines.get(event.book)
    entry = timeline.get(event.id, ["targets"]) if timeline else None
    return entry.seq if entry and entry.seq <= (follower.overview.books[event.book].seq or 0) else 0


def _warnings(event_log: EventLog, event: TargetsStated, seq: int) -> tuple[str, ...]:
    """Return the desk's alerts about targets. Raises HTTPException if it has refused them.

    They are read from the log, because a follower may see a desk's progress before its alerts.
    """
    from quorum.streams.ops.commands import ALERTS, emitted_at  # noqa: PLC0415 - serving runs does without

    alerts = [each for each in emitted_at(event_log, ALERTS, event.book, seq) if isinstance(each, AlertRaised)]
    if refusal := next((each for each in alerts if each.refuses), None):
        raise HTTPException(HTTPStatus.CONFLICT, refusal.text)
    return tuple(dict.fromkeys(each.text for each in alerts))
