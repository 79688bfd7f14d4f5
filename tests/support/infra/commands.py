"""Checks a container's command and environment with Quorum's own parsers, without running anything."""

from collections.abc import Mapping, Sequence
from typing import Any, get_args, get_type_hints

import typer

from quorum.cli.main import app
from quorum.cli.ops.worker import check_options, worker
from quorum.streams.transports.kafka.settings import Kafka, kafka_from

COMMAND_LINE = typer.main.get_command(app)


def parse(arguments: Sequence[str]) -> dict[str, Any]:
    """Return the parameters of `quorum ARGUMENTS`. Raises if the command line would reject them."""
    command: Any = COMMAND_LINE
    rest = list(arguments)
    while hasattr(command, "commands"):
        command = command.get_command(None, rest.pop(0))
    context = command.make_context("quorum", rest)
    if list(arguments[:2]) == ["ops", "worker"]:
        check_options(context)
    return dict(context.params)


def worker_roles() -> set[str]:
    """Return the roles that `quorum ops worker` offers."""
    return set(get_args(get_type_hints(worker)["role"]))


def user_of(parameters: Mapping[str, Any]) -> set[str]:
    """Return the Kafka roles as which a worker may need to log in."""
    if parameters["role"] == "feed":
        return {"prices", "texts"}
    return {"venue" if parameters["venue"] else parameters["role"]}


def kafka_of(environment: Mapping[str, str]) -> Kafka:
    """Return the Kafka settings in an environment. The files that it names are replaced by one that exists."""
    return kafka_from({name: __file__ if name.endswith("_FILE") else value for name, value in environment.items()})
