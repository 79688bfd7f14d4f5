"""`quorum data`: the commands that download, check and query data."""

import typer

from quorum.cli.data.check import check
from quorum.cli.data.download import download
from quorum.cli.data.schema import schema
from quorum.cli.data.sql import sql

commands = typer.Typer(help="Download, check and query data; show event schemas.", rich_markup_mode=None)
for command in (download, check, sql, schema):
    commands.command()(command)
