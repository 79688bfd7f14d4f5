"""The web application: all routes, behind one guard."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from importlib import import_module

from fastapi import APIRouter, FastAPI
from starlette.types import Receive, Scope, Send

from quorum.api import web
from quorum.api.errors import handle_errors
from quorum.api.idempotent_commands import Commander
from quorum.api.routes import overview
from quorum.api.security import login
from quorum.api.security.access import ServerAccess
from quorum.api.security.guard import Guard
from quorum.api.served_books import ServedBooks
from quorum.api.shared_results import Broadcast
from quorum.runtime.garbage_collection import freeze, gc_paused

FIRST = login, web, overview
"""What the list of runs needs. Each module's `router` has its own prefix, such as /api/v1."""
LATER = (
    "reference.openapi",
    *(f"routes.{name}" for name in "books charts inbox predictions commands events targets trading".split()),
    *(f"routes.{name}" for name in "whatif runs work".split()),
)
"""These may have their own lifespans."""
LAZY_FOR_S = 1.5
UPLOAD = "/api/v1/archives"


def create_app(sources: ServedBooks, access: ServerAccess, *, is_lazy: bool = False) -> FastAPI:
    """Build the web application that serves these books.

    In lazy mode it starts faster, by importing numpy and the routes in `LATER` only after `LAZY_FOR_S` or when a
    request needs them. That import blocks for most of a second, so live books should not use lazy mode.
    """
    running = AsyncExitStack()

    @asynccontextmanager
    async def lifespan(_: FastAPI) -> AsyncIterator[None]:
        async with sources.running(), running:
            if is_lazy:
                running.callback(asyncio.create_task(complete(LAZY_FOR_S)).cancel)
            yield

    async def complete(after_s: float) -> None:
        await asyncio.sleep(after_s)
        if app.router.default is unmatched:
            for router in _include_later(app):
                await running.enter_async_context(router.lifespan_context(app))
            freeze()
            app.router.default = app.router.not_found

    async def unmatched(scope: Scope, receive: Receive, send: Send) -> None:
        await complete(0)
        await app.router(scope, receive, send)

    app = FastAPI(
        lifespan=lifespan,
        openapi_url=None,
        redirect_slashes=False,
        generate_unique_id_function=lambda route: route.name,
    )
    app.state.sources = sources
    app.state.access = access
    app.state.commander = Commander(sources)
    app.state.feed = Broadcast()
    for module in FIRST:
        app.include_router(module.router)
    if is_lazy:
        app.router.default = unmatched
    else:
        _include_later(app)
    handle_errors(app)
    app.add_middleware(Guard, access=access, public=login.PUBLIC, is_urgent=_is_command, uploads={UPLOAD})
    return app


def _is_command(scope: Scope) -> bool:
    """Return whether a request may be a kill, which no rate limit must stop."""
    return scope.get("method") == "POST" and scope["path"].endswith("/commands")


def _include_later(app: FastAPI) -> list[APIRouter]:
    with gc_paused():
        routers = [import_module(f"quorum.api.{name}").router for name in LATER]
    for router in routers:
        app.include_router(router)
    return routers
