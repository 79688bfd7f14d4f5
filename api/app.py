"""The web application: all routes, behind one guard."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from importlib import import_module

from fastapi import APIRouter, FastAPI
from starlette.types import Receive, Scope, Send

from quorum.api import web
from quorum.api.commanding import Commander
from quorum.api.errors import handle_errors
from quorum.api.routes import commands, figures, overview
from quorum.api.security import login
from quorum.api.security.access import Access
from quorum.api.security.guard import Guard
from quorum.api.sharing import Feed
from quorum.api.sources import Sources
from quorum.collector import gc_paused
from quorum.schemas.codec import prepare_decoding

FIRST = login, web, overview, figures
"""What the list of runs and the first chart need. Each module's `router` has its own prefix, such as /api/v1."""
LATER = (
    "reference.openapi",
    *(f"routes.{name}" for name in "books charts inbox predictions commands events trading whatif runs work".split()),
)
"""These may have their own lifespans."""
UPLOAD = "/api/v1/archives"


def create_app(sources: Sources, access: Access, *, is_lazy: bool = False) -> FastAPI:
    """Build the application that serves these books.

    A lazy one imports the `LATER` routes at the first request that no other matches. That blocks it for a quarter
    of a second, which does not suit live books.
    """
    running = AsyncExitStack()

    @asynccontextmanager
    async def lifespan(_: FastAPI) -> AsyncIterator[None]:
        async with sources.running(), running:
            yield

    async def complete(scope: Scope, receive: Receive, send: Send) -> None:
        for router in _include_later(app):
            await running.enter_async_context(router.lifespan_context(app))
        prepare_decoding()
        app.router.default = app.router.not_found
        await app.router(scope, receive, send)

    app = FastAPI(
        lifespan=lifespan,
        openapi_url=None,
        redirect_slashes=False,
        generate_unique_id_function=lambda route: route.name,
    )
    app.state.sources, app.state.access, app.state.commander = sources, access, Commander(sources)
    app.state.feed = Feed()
    for module in FIRST:
        app.include_router(module.router)
    if is_lazy:
        app.router.default = complete
    else:
        _include_later(app)
    handle_errors(app)
    app.add_middleware(Guard, access=access, public=login.PUBLIC, is_urgent=commands.is_command, uploads={UPLOAD})
    return app


def _include_later(app: FastAPI) -> list[APIRouter]:
    with gc_paused():
        routers = [import_module(f"quorum.api.{name}").router for name in LATER]
    for router in routers:
        app.include_router(router)
    return routers
