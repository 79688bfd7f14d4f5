"""Exchanges a one-time link for a browser session, ends the session, and tells callers who they are."""

import secrets
from http import HTTPStatus
from pathlib import Path
from typing import Annotated

import msgspec
from fastapi import APIRouter, Body, HTTPException, Request
from starlette.responses import FileResponse, JSONResponse, Response

from quorum.api.route_helpers import Caller, Json, held, returns
from quorum.api.security.access import ServerAccess
from quorum.api.security.credentials import SESSION_S, Kind, Scope, digest
from quorum.api.security.guard import cookie_name
from quorum.schemas.base import NS_PER_S

PUBLIC = {"/login": "login.html", "/login.js": "login.js", "/login.css": "login.css"}
Granted = Annotated[ServerAccess, held("access")]
router = APIRouter()


class Me(msgspec.Struct, frozen=True):
    """The caller. `operator` is the name that the log records for the caller's commands."""

    name: str
    kind: Kind
    operator: str
    scopes: list[Scope]
    expires_at: int


@router.get("/api/v1/me", tags=["access"], **returns(Me))
async def me(caller: Caller) -> Json:
    """Return the caller's name, and the scopes that this server grants it."""
    return Json(Me(caller.name, caller.kind, caller.operator, sorted(caller.scopes), int(caller.expires_s) * NS_PER_S))


async def login_file(request: Request) -> Response:
    """Return the page that posts the secret in its link, or its script or style sheet."""
    return FileResponse(Path(__file__).with_name(PUBLIC[request.scope["path"]]))


for _path in PUBLIC:
    router.add_api_route(_path, login_file, include_in_schema=False)


@router.post("/login", include_in_schema=False)
async def log_in(request: Request, access: Granted, secret: Annotated[str, Body(embed=True)]) -> Response:
    """Use up a link, set the session's cookie and return its proof."""
    link = access.credentials.find("link", secret)
    if link is None or not access.credentials.discard(secret):
        raise HTTPException(
            HTTPStatus.UNAUTHORIZED, "this link has been used or has expired; run `quorum ops token --link`"
        )
    proof = secrets.token_urlsafe(32)
    scopes = link.scopes & access.scopes
    session = access.credentials.issue(
        "session", link.name, scopes, SESSION_S, link.signs_as, digest(proof), link.ends_s
    )
    response = JSONResponse({"proof": proof})
    is_tls = request.headers.get("origin", "").startswith("https:")
    response.set_cookie(cookie_name(request), session, SESSION_S, secure=is_tls, httponly=True, samesite="strict")
    return response


@router.post("/logout", include_in_schema=False)
async def log_out(request: Request, access: Granted) -> Response:
    """End the caller's session."""
    access.credentials.discard(request.cookies.get(cookie_name(request), ""))
    response = Response(status_code=HTTPStatus.NO_CONTENT)
    response.delete_cookie(cookie_name(request))
    return response
