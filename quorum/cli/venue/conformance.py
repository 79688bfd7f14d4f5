"""`quorum venue conformance`: tests whether your own executor follows Quorum's contract."""

import os
import shlex
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.live_connection import cluster
from quorum.cli.options import AsJson, Overrides, amount, ignore_options
from quorum.cli.printing import emphasize, fail, print_json, print_table, say
from quorum.display.output import printable
from quorum.schemas.errors import QuorumError

if TYPE_CHECKING:
    from quorum.streams.transports.kafka.settings import Kafka
    from quorum.testkit.conformance.requirements import RequirementResult

SHOWN_BREACHES = 5
"""Maximum number of breaches printed per requirement; --json prints all."""


def conformance(
    ctx: typer.Context,
    book: Annotated[Path, typer.Argument(metavar="BOOK.yaml", help="Book whose first instrument is traded.")],
    run: Annotated[
        str, typer.Option(help="Command that starts your executor. The test kills and restarts that process.")
    ] = "",
    restart_command: Annotated[str, typer.Option(help="Command that restarts an executor running elsewhere.")] = "",
    price: Annotated[
        str, typer.Option(help="Price of the test orders. If the venue has a market, choose a price near it.")
    ] = "100",
    quantity: Annotated[str, typer.Option(help="Quantity of the test orders. 0 uses a few lots.")] = "0",
    wait: Annotated[float, typer.Option("--within", min=1, help="Seconds to wait for an answer.")] = 20.0,
    as_json: AsJson = False,
    overrides: Overrides = None,
) -> None:
    """Test your own executor with scripted orders.

    An executor is the program that takes a book's orders to a venue. This command sends orders to yours, and reports
    which requirements of docs/integrate.md it breaks. Use a paper or test account that has no position in the
    instrument.

    The test uses the topics of QUORUM_KAFKA_NAMESPACE, or temporary topics if that is not set. Without --run, it prints
    the topics' names, and tells you when to start and restart your executor.

    Example: quorum venue conformance btc.yaml --run "quorum ops worker executor"
    """
    from quorum.books.files import load_book
    from quorum.testkit.conformance.player import ConformanceSettings
    from quorum.testkit.conformance.requirements import judge
    from quorum.testkit.conformance.script import play
    from quorum.testkit.conformance.stage import KafkaStage, stage_topics

    if run:
        ignore_options(ctx, "--run, which restarts the executor itself", "restart_command")
    read = load_book(book, overrides)
    settings = ConformanceSettings(
        price=amount("--price", price), quantity=amount("--quantity", quantity, may_be_zero=True), wait_s=wait
    )
    with stage_topics(cluster()) as kafka, _executor(kafka, run, restart_command) as restart:
        stage = KafkaStage(kafka, read)
        findings = judge(play(stage, settings, restart, lambda name: typer.echo(f"scenario: {name}", err=True)))
    if as_json:
        print_json(findings)
    else:
        print_findings(findings)
    if any(finding.result == "broken" for finding in findings):
        fail()


@contextmanager
def _executor(kafka: Kafka, run: str, restart_command: str) -> Iterator[Callable[[], None] | None]:
    """Start the executor, or ask for it, and yield a function that restarts it, or None if nobody can."""
    from quorum.testkit.conformance.supervised import Supervised

    environment = os.environ | {"QUORUM_KAFKA_BOOTSTRAP": kafka.bootstrap, "QUORUM_KAFKA_NAMESPACE": kafka.namespace}
    environment.pop("PYTHONSAFEPATH", None)  # the user's own script may import its neighbours
    if run:
        with Supervised(shlex.split(run), environment) as process:
            yield process.kill
        return
    where = f"topics {kafka.name('orders')} and {kafka.name('fills')} (or paper-fills) at {kafka.bootstrap}"
    if restart_command:
        typer.echo(f"the executor must already be running, on {where}", err=True)
        yield lambda: _call(shlex.split(restart_command), environment)
    elif sys.stdin.isatty():
        _ask(f"Start the executor on {where}, then press Enter.")
        yield lambda: _ask("Kill the executor, start it again, then press Enter.")
    else:
        typer.echo(f"the executor must already be running, on {where}; restarts are not tested", err=True)
        yield None


def _ask(text: str) -> None:
    typer.echo(text, err=True)
    sys.stdin.readline()


def _call(command: Sequence[str], environment: dict[str, str]) -> None:
    try:
        subprocess.run(command, env=environment, check=True, stdout=sys.stderr)  # noqa: S603 - the user's own command
    except (OSError, subprocess.CalledProcessError) as error:
        raise QuorumError(f"--restart-command {shlex.join(command)}: {error}") from None


def print_findings(findings: Sequence[RequirementResult]) -> None:
    """Print a table of the requirements, then each breach with its record, escaped."""
    from rich.text import Text

    styles = {"kept": "green", "broken": "bold red", "not shown": "yellow"}
    rows = ((each.requirement, Text(each.result, styles[each.result]), each.promise) for each in findings)
    print_table(("requirement", "result", "promise"), rows)
    if any(finding.requirement == "readable" and finding.breaches for finding in findings):
        say("The test ended at the first record that Quorum would refuse. Correct it and run the test again.")
    for finding in findings:
        for breach in finding.breaches[:SHOWN_BREACHES]:
            about = f" ({breach.scenario}, order {breach.order[:8]})" if breach.order else ""
            emphasize(f"{finding.requirement}{about}: {printable(breach.text)}", style="red")
            if breach.record:
                say(f"    {breach.position}  {printable(breach.record)}")
        if len(finding.breaches) > SHOWN_BREACHES:
            say(f"{finding.requirement}: and {len(finding.breaches) - SHOWN_BREACHES} more (--json lists all)")
