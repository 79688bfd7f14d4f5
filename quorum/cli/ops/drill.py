"""`quorum ops drill`: starts a drill, and talks to the running one from the operator's shell."""

from __future__ import annotations

import json
import os
from typing import Annotated

import typer

from quorum.cli.live_connection import cluster
from quorum.cli.printing import fail, print_columns, say
from quorum.display.choices import one_of
from quorum.drills import DRILL_ADDRESS
from quorum.schemas.errors import QuorumError

VERBS = ("done", "services", "start", "stop", "restart")


def drill(
    name: Annotated[str, typer.Argument(metavar="[NAME]", help="A drill; omit it to list them.")] = "",
    services: Annotated[list[str] | None, typer.Argument(metavar="[SERVICE]...", help="Default: all.")] = None,
) -> None:
    """Practise a page of the runbook on a staged incident.

    Runs a book with play money on the Kafka at QUORUM_KAFKA_BOOTSTRAP, in a namespace and a folder of its own, breaks
    something, and shows the alert. You repair it in a second shell with the ordinary commands. The log decides whether
    you have passed. Ctrl-C gives up; either way the drill removes what it created. Exits with 1 unless you pass.

    In the second shell, `quorum ops drill done` asks for the grade. `services`, `start`, `stop` and `restart` in place
    of `done` stand in for systemctl, docker compose or kubectl.

    Example: quorum ops drill stopped-book

    Example: quorum ops drill restart desk
    """
    if name in VERBS:
        _ask(name, services or [])
        return
    from quorum.testkit.drills.incidents import DRILLS

    if not name:
        print_columns((each, f"docs/runbook/{each}.md") for each in DRILLS)
        return
    incident = DRILLS[one_of(DRILLS, " ".join([name, *(services or ())]), "drill")]
    from quorum.testkit.drills.running import run_drill

    if not run_drill(cluster(), name, incident):
        fail()


def _ask(verb: str, services: list[str]) -> None:
    """Pass a request to the running drill, print its answer, and exit with its code."""
    from urllib.request import ProxyHandler, build_opener

    if DRILL_ADDRESS not in os.environ:
        raise QuorumError("this shell is in no drill; run the line that `quorum ops drill NAME` has printed")
    try:
        with build_opener(ProxyHandler({})).open(
            f"{os.environ[DRILL_ADDRESS]}/{verb}", json.dumps(services).encode()
        ) as reply:
            code, text = json.load(reply)
    except OSError:
        raise QuorumError("the drill has ended; close this shell, which still points at its namespace") from None
    if code == QuorumError.exit_code:
        raise QuorumError(text)
    say(text)
    raise typer.Exit(code)
