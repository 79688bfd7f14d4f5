"""Exchanges a one-time link for a browser session, and ends the session."""

from __future__ import annotations

import secrets
from http import HTTPStatus
from pathlib import Path
from typing import Annotated

from fastapi import APIRouter, Body, HTTPException, Request
from starlette.responses import FileResponse, JSONResponse, Response

from quorum.api.security.access import Access
from quorum.api.security.credentials import SESSION_S, digest
from quorum.api.security.guard import cookie_name

PUBLIC = frozenset({"/login", "/login.js", "/login.css"})
FOLDER = Path(__file__).parent
router = APIRouter(include_in_schema=False)


@router.get("/login")
async def login_page() -> Response:
    """Return the page that posts the secret in its link."""
    return FileResponse(FOLDER / "login.html")


@router.get("/login.js")
async def login_script() -> Response:
    """Return the page's script."""
    return FileResponse(FOLDER / "login.js")


@router.get("/login.css")
async def login_style() -> Response:
    """Return the page's style sheet."""
    return FileResponse(FOLDER / "login.css")


@router.post("/login")
async def log_in(request: Request, secret: Annotated[str, Body(embed=True)]) -> Response:
    """Use up a link, set the session's cookie and return its proof."""
    access: Access = request.app.state.access
    link = access.credentials.find("link", secret)
    if link is None or not access.credentials.discard(secret):
        raise HTTPException(
            HTTPStatus.UNAUTHORIZED, "this link has been used or has expired; run `quorum ops token --link`"
        )
    proof = secrets.token_urlsafe(32)
    scopes = link.scopes & access.scopes
    session = access.credentials.issue("session", link.name, scopes, SESSION_S, link.signs_as, digest(proof))
    response = JSONResponse({"proof": proof})
    is_tls = request.headers.get("origin", "").startswith("https:")
    response.set_cookie(cookie_name(request), session, SESSION_S, secure=is_tls, httponly=True, samesite="strict")
    return response


@router.post("/logout")
async def log_out(request: Request) -> Response:
    """End the caller's session."""
    request.app.state.access.credentials.discard(request.cookies.get(cookie_name(request), ""))
    response = Response(status_code=HTTPStatus.NO_CONTENT)
    response.delete_cookie(cookie_name(request))
    return response
