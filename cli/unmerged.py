"""Commands that have no target in `cli.commands` yet. Delete this file with the last of them."""

from __future__ import annotations

from functools import cache
from typing import Any

import typer


@cache
def unmerged() -> dict[str, Any]:
    """Return the commands by name."""
    app = typer.Typer(rich_markup_mode=None)
    _data_live_and_tools(app)
    return dict(typer.main.get_group(app).commands)


def _data_live_and_tools(app: typer.Typer) -> None:
    """Register the commands of these panels."""
    from quorum.cli import mcp, tokens
    from quorum.cli.data import backfill, building, data, importing, lake, project, schema, sql
    from quorum.cli.drills import commands as drills
    from quorum.cli.lessons import commands as lessons
    from quorum.cli.live import acl, alerts, books, conformance, control, letters, live, review, status
    from quorum.cli.venue import venue

    for each in (importing, backfill, data, schema, sql, project, lake):
        each.register(app)
    building.register()
    for each in (live, status, venue, books, control, review, lessons, conformance):
        each.register(app)
    for each in (tokens, mcp, acl, alerts, drills, letters):
        each.register(app)
