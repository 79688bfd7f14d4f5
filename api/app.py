"""The web application: all routes, behind one guard."""

from __future__ import annotations

from fastapi import FastAPI

from quorum.api import web
from quorum.api.commanding import Commander
from quorum.api.errors import handle_errors
from quorum.api.reference import openapi
from quorum.api.routes import books, charts, commands, events, inbox, overview, predictions, runs, trading, whatif, work
from quorum.api.security import login
from quorum.api.security.access import Access
from quorum.api.security.guard import Guard
from quorum.api.sharing import Feed
from quorum.api.sources import Sources

ROUTES = (
    login,
    openapi,
    overview,
    books,
    charts,
    inbox,
    predictions,
    commands,
    events,
    trading,
    whatif,
    runs,
    work,
    web,
)
"""Each module's `router` has its own prefix, such as /api/v1, and may have its own lifespan."""


def create_app(sources: Sources, access: Access) -> FastAPI:
    """Build the application that serves these books."""
    app = FastAPI(
        lifespan=lambda _: sources.running(),
        openapi_url=None,
        redirect_slashes=False,
        generate_unique_id_function=lambda route: route.name,
    )
    app.state.sources, app.state.access, app.state.commander = sources, access, Commander(sources)
    app.state.feed, app.state.sender = Feed(), events.Sender()
    for module in ROUTES:
        app.include_router(module.router)
    handle_errors(app)
    app.add_middleware(Guard, access=access, public=login.PUBLIC, is_urgent=commands.is_command, uploads={work.UPLOAD})
    return app
