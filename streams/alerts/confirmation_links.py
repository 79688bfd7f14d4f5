"""Links that confirm or decline one waiting trade, and the page behind them.

A link is signed, names one confirmation of one book, and expires with it. Opening it changes nothing, because chat apps
open links by themselves; only the page's buttons do. The book acts on the first answer that it accepts.
"""

from __future__ import annotations

import asyncio
import hmac
import html
import secrets
import threading
import time
from base64 import urlsafe_b64encode
from itertools import chain
from logging import getLogger
from typing import NamedTuple
from urllib.parse import parse_qs

from aiohttp import web

from quorum.connectors.alerts.routes import LinkSettings
from quorum.connectors.bounded_http_server import body_of
from quorum.connectors.keys import secret_in
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.errors import QuorumError, SecretError
from quorum.schemas.events.control import TradeConfirmed, TradeDeclined
from quorum.schemas.events.decisions import ConfirmationRequested
from quorum.schemas.events.notices import NoticeQueued
from quorum.schemas.topics import TOPIC_OF
from quorum.streams.event_log import EventLog
from quorum.streams.monitoring.pages import serving_thread
from quorum.streams.ops.book_view import trade_of
from quorum.streams.ops.commands import command
from quorum.streams.ops.overview import Overview
from quorum.streams.supervision import Part, Turns

MIN_SECRET_CHARS = 32
WAIT_S = 8.0
"""Seconds to wait for the desk. The server closes a connection after 15 s."""
_DECISIONS = TOPIC_OF[ConfirmationRequested]
_ANSWERS = {"confirm": TradeConfirmed, "decline": TradeDeclined}
_HEADERS = {
    "Cache-Control": "no-store",
    "Content-Security-Policy": "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}
_PAGE = """<!doctype html><html lang="en"><meta name="viewport" content="width=device-width"><title>Quorum</title>
<style>:root{{color-scheme:light dark}}body{{font:1.2rem system-ui;max-width:26rem;margin:2rem auto;padding:1rem}}
button{{font:inherit;width:100%;padding:1rem;margin-top:1.5rem}}</style><h1>{title}</h1><p>{text}</p>{form}</html>"""
_FORM = """<form method="post"><button name="answer" value="confirm">Confirm</button>
<button name="answer" value="decline">Decline</button></form>"""
log = getLogger("quorum.alerts")


class Grant(NamedTuple):
    """What the holder of a link may answer, and until when."""

    book: str
    confirmation: str
    channel: str
    expires_s: str


class Links(Part):
    """Makes links and serves their page."""

    def __init__(self, event_log: EventLog, settings: LinkSettings) -> None:
        """Raises SecretError if the signing secret is missing or short enough to be guessed."""
        self._event_log, self._settings, self._secret = event_log, settings, secret_in(settings.secret_env)
        if len(self._secret) < MIN_SECRET_CHARS:
            raise SecretError(f"{settings.secret_env} needs {MIN_SECRET_CHARS} characters; use `openssl rand -hex 32`")
        self._answering = threading.Lock()

    def link(self, notice: NoticeQueued, channel: str) -> str:
        """Return the link for a waiting trade; an empty string for other notices, and for channels without links."""
        if not notice.expires_at or channel not in self._settings.channels:
            return ""
        claims = ".".join(Grant(notice.book, notice.cause, channel, str(notice.expires_at // NS_PER_S)))
        return f"{self._settings.url.rstrip('/')}/answer?t={claims}.{self._signature(claims)}"

    def grant_of(self, token: str) -> Grant | None:
        """Return what a token grants; None unless it was signed here, for a channel that still has links."""
        claims, _, signature = token.rpartition(".")
        if not token.isascii() or not hmac.compare_digest(signature, self._signature(claims)):
            return None
        grant = Grant(*claims.split("."))
        return grant if grant.channel in self._settings.channels else None

    def _signature(self, claims: str) -> str:
        digest = hmac.digest(
            self._secret.encode(), f"quorum link\n{self._event_log.namespace}\n{claims}".encode(), "sha256"
        )
        return urlsafe_b64encode(digest).decode().rstrip("=")

    def turns(self) -> Turns:
        """Serve the page. Raises OSError if the port is taken."""
        settings, pages = self._settings, {"/answer": self._page}
        with serving_thread(settings.host, settings.port, ("GET", "HEAD", "POST"), pages, "links"):
            while True:
                yield 3_600

    async def _page(self, request: web.BaseRequest) -> web.Response:
        grant = self.grant_of(request.query.get("t", ""))
        if grant is None:
            return _response(404, "Unknown link", "Check that you have the whole link.")
        if time.time() >= int(grant.expires_s):
            return _response(410, "Too late", "This link has expired.")
        errors: tuple[type[Exception], ...] = (QuorumError, OSError, *self._event_log.errors)
        try:
            if request.method != "POST":
                return await asyncio.to_thread(self._show, grant)
            answer = parse_qs((await body_of(request, 100) or b"").decode("latin-1")).get("answer", [""])[0]
            if answer not in _ANSWERS:
                return _response(400, "No answer", "Open the link again, and press a button.")
            return await asyncio.to_thread(self._answer, grant, answer)
        except errors as error:
            log.warning("link not served", extra={"book": grant.book, "error": str(error)})
            return _response(503, "Something failed", "Open the link again to see whether the trade still waits.")

    def _waiting(self, grant: Grant) -> ConfirmationRequested | None:
        """Return the trade if it still waits."""
        overview, blocks = Overview(), list[list[Event]]()
        for block in self._event_log.newest(_DECISIONS, grant.book):
            blocks.append(block)
            if any(event.id == grant.confirmation for event in block):
                break
        for event in chain.from_iterable(reversed(blocks)):
            overview.apply(event)
        view = overview.books.get(grant.book)
        waiting = view.projection.confirmations.values() if view else ()
        return next((each for each in waiting if each.id == grant.confirmation), None)

    def _show(self, grant: Grant) -> web.Response:
        asked = self._waiting(grant)
        if asked is None:
            return _settled()
        left_s = max(0, asked.expires_at - time.time_ns()) // NS_PER_S
        return _response(200, f"Trade for {grant.book}", f"{trade_of(asked)}. It lapses in {left_s} s.", _FORM)

    def _answer(self, grant: Grant, answer: str) -> web.Response:
        with self._answering:  # a double tap finds the trade answered
            if self._waiting(grant) is None:
                return _settled()
            now = time.time_ns()
            event = _ANSWERS[answer](
                id=f"link/{secrets.token_hex(8)}",
                key=grant.book,
                occurred_at=now,
                observed_at=now,
                operator=self._settings.operator,
                confirmation=grant.confirmation,
                reason=f"through the link sent to {grant.channel}",
            )
            outcome = command(self._event_log, event, WAIT_S)
        log.info("trade answered", extra={"book": grant.book, "answer": answer, "status": outcome.status})
        if outcome.status == "done":
            return _response(200, "Confirmed" if answer == "confirm" else "Declined", outcome.sentence(event, WAIT_S))
        if outcome.status == "refused":
            return _response(409, "Refused", outcome.sentence(event, WAIT_S))
        text = f"{outcome.sentence(event, WAIT_S)}. Only the first answer counts, so a later one cannot take it back."
        return _response(202, "Sent, but not yet in effect", text)


def _settled() -> web.Response:
    return _response(410, "No longer waiting", "This trade has been answered, withdrawn or replaced.")


def _response(status: int, title: str, text: str, form: str = "") -> web.Response:
    page = _PAGE.format(title=html.escape(title), text=html.escape(text), form=form)
    return web.Response(status=status, text=page, content_type="text/html", headers=_HEADERS)
