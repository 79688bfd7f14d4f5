"""`GET /me`: who the caller is."""

from __future__ import annotations

import msgspec
from fastapi import APIRouter

from quorum.api.security.credentials import Kind, Scope
from quorum.api.security.scopes import Caller
from quorum.api.wire import Json, returns
from quorum.schemas.base import NS_PER_S

router = APIRouter(prefix="/api/v1", tags=["access"])


class Me(msgspec.Struct, frozen=True):
    """The caller. `operator` is the name that the log records for the caller's commands."""

    name: str
    kind: Kind
    operator: str
    scopes: list[Scope]
    expires_at: int


@router.get("/me", **returns(Me))
async def me(caller: Caller) -> Json:
    """Return the caller's name, and the scopes that this server grants it."""
    return Json(Me(caller.name, caller.kind, caller.operator, sorted(caller.scopes), int(caller.expires_s) * NS_PER_S))
