"""`quorum venue`: commands for accounts at real venues."""

from __future__ import annotations

import typer

from quorum.cli.venue.inspecting import check, reconcile
from quorum.cli.venue.simulate import simulate

commands = typer.Typer(
    help="Check an account at a venue, or simulate a venue.", no_args_is_help=True, rich_markup_mode=None
)


def register(app: typer.Typer) -> None:
    """Add the commands."""
    commands.command()(simulate)
    commands.command()(check)
    app.command()(reconcile)
    app.add_typer(commands, name="venue")
