"""`quorum venue`: the commands that test an account, an executor or a book before it trades real money."""

import typer

from quorum.cli.venue.certify import certify, list_venues
from quorum.cli.venue.conformance import conformance
from quorum.cli.venue.inspecting import check
from quorum.cli.venue.simulate import simulate

commands = typer.Typer(help="Simulate a venue; check an account or your own executor.", rich_markup_mode=None)
commands.command("list")(list_venues)
for command in (simulate, check, certify, conformance):
    commands.command()(command)
