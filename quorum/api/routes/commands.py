"""`POST /books/{book}/commands`: an operator's commands. Each becomes a journal record with who gave it and why."""

from decimal import Decimal
from functools import partial
from http import HTTPStatus
from typing import Annotated, Literal

from fastapi import APIRouter, HTTPException
from pydantic import BaseModel, Field

from quorum.api.idempotent_commands import Receipt
from quorum.api.route_helpers import Caller, Commands, Json, Reason, RetryKey, Served, needs, returns
from quorum.api.trading.closing import close_position
from quorum.schemas.commands import OPERATIONS
from quorum.schemas.errors import QuorumError
from quorum.schemas.events import control
from quorum.schemas.fields import MAX_NAME_CHARS, MAX_SIZE

VERBS: dict[str, tuple[type[control.Command], str]] = {**OPERATIONS, "close": (control.TradeRequested, "instrument")}
STATUSES = {"done": HTTPStatus.OK, "refused": HTTPStatus.CONFLICT}
router = APIRouter(prefix="/api/v1", tags=["commands"])


class CommandRequest(BaseModel, extra="forbid"):
    """A command. Its operator is the caller."""

    command: Literal[*VERBS]  # type: ignore[valid-type]
    reason: Reason = Field(examples=["rate decision"])
    target: str = Field(
        "",
        max_length=MAX_NAME_CHARS,
        description="For confirm and decline, the id of the ConfirmationRequested; for accept and reject, of the text;"
        " for approve and dismiss, of the LessonProposed; for promote and demote, the name of the candidate;"
        " for unlock, the instrument that the strategy may enter without a new signal; for close, the instrument whose"
        " position is to be closed.",
    )
    quantity: Annotated[Decimal, Field(ge=-MAX_SIZE, le=MAX_SIZE)] | None = Field(
        default=None,
        description="For close, the position that you mean to close; negative if short. Nothing is sent if the book's"
        " position is now larger, or on the other side.",
    )
    changes: dict[str, float] = Field({}, description="For limits, the new values of limits in `risk`, by name.")
    wait_s: float = Field(10, ge=0, le=300, description="Maximum seconds to wait for the effect.")


@router.post(
    "/books/{book}/commands",
    dependencies=[needs("operate")],
    responses={202: {"description": "The command was sent, but has not taken full effect yet."}},
    **returns(Receipt),
)
async def send_command(
    commander: Commands,
    caller: Caller,
    sources: Served,
    book: str,
    given: CommandRequest,
    idempotency_key: RetryKey = "",
) -> Json:
    """Pause, resume or kill a live book, close one of its positions, change its limits, or decide on what waits.

    A trade, a text, a lesson or a candidate can wait for a decision. `close` is `done` once the position is closed.

    Needs the scope `operate`; `confirm` also needs a browser session. If the book refuses, the status code is 409.
    """
    kind, target = VERBS[given.command]
    if kind is control.TradeConfirmed and caller.kind != "session":
        raise HTTPException(HTTPStatus.FORBIDDEN, "a token cannot confirm a trade; a person must, in the inbox")
    if bool(target) != bool(given.target):
        raise QuorumError(f"{given.command} takes {f'the id of the {target} as' if target else 'no'} `target`")
    if (kind is control.RulesChanged) != bool(given.changes):
        raise QuorumError(f"{given.command} {'takes no' if given.changes else 'needs'} `changes`")
    if (given.command == "close") != bool(given.quantity):
        raise QuorumError(f"{given.command} {'takes no' if given.quantity else 'needs the position as'} `quantity`")
    values = {"reason": given.reason, target: given.target, "changes": given.changes}
    fields: dict[str, object] = {name: value for name, value in values.items() if value}
    if given.quantity:
        fields |= {"target": "flat", "seen_position": given.quantity}
        send = partial(commander.send, caller, book, kind, fields, given.wait_s, idempotency_key)
        receipt = await close_position(sources, book, given.target, given.quantity, given.wait_s, send)
    else:
        receipt = await commander.send(caller, book, kind, fields, given.wait_s, idempotency_key)
    return Json(receipt, STATUSES.get(receipt.status, HTTPStatus.ACCEPTED))
