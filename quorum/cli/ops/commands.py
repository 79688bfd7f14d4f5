"""`quorum ops`: the commands that start workers, grant access, maintain the lake and test a deployment."""

import typer

from quorum.cli.ops import lake
from quorum.cli.ops.acl import acl
from quorum.cli.ops.alerts import alerts
from quorum.cli.ops.letters import letters
from quorum.cli.ops.mcp import mcp
from quorum.cli.ops.tokens import key, token
from quorum.cli.ops.worker import worker

commands = typer.Typer(help="Run a deployment: workers, access, alerts, the lake, MCP.", rich_markup_mode=None)
for command in (worker, acl, alerts, letters, token, key, mcp):
    commands.command()(command)
commands.add_typer(lake.commands, name="lake", no_args_is_help=True)
