"""The web application: all routes, behind one guard."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI

from quorum.api import web
from quorum.api.commanding import Commander
from quorum.api.errors import handle_errors
from quorum.api.reference import openapi
from quorum.api.routes import books, commands, inbox, me, overview, predictions, stream, trading, whatif
from quorum.api.security import login
from quorum.api.security.access import Access
from quorum.api.security.guard import Guard
from quorum.api.sources import Sources

ROUTERS = (
    login.router,
    openapi.router,
    me.router,
    overview.router,
    books.router,
    inbox.router,
    predictions.router,
    commands.router,
    stream.router,
    trading.router,
    whatif.router,
    web.router,
)
"""Each router has its own prefix, such as /api/v1, and may have its own lifespan."""


def create_app(sources: Sources, access: Access) -> FastAPI:
    """Build the application that serves these books."""

    @asynccontextmanager
    async def lifespan(_: FastAPI) -> AsyncIterator[None]:
        async with sources.running():
            yield

    app = FastAPI(
        lifespan=lifespan,
        openapi_url=None,
        redirect_slashes=False,
        generate_unique_id_function=lambda route: route.name,
    )
    app.state.sources, app.state.access, app.state.commander = sources, access, Commander(sources)
    for router in ROUTERS:
        app.include_router(router)
    handle_errors(app)
    app.add_middleware(Guard, access=access, public=login.PUBLIC, is_urgent=commands.is_command)
    return app
