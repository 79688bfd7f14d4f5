"""`quorum project postgres`: keeps PostgreSQL tables equal to the log."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Annotated

import typer

commands = typer.Typer(name="project", no_args_is_help=True, rich_markup_mode=None)


def register(app: typer.Typer) -> None:
    """Add the command group."""
    app.add_typer(commands, help="Keep tables in a database up to date from the log.")


@commands.command(
    epilog="\b\nExamples:\n"
    "  quorum project postgres postgresql://quorum@localhost/trading\n"
    "  quorum project postgres dbname=trading out/demo/run"
)
def postgres(
    dsn: Annotated[
        str, typer.Argument(metavar="DSN", help="The database. Put its password in PGPASSWORD or ~/.pgpass.")
    ],
    runs: Annotated[
        list[Path] | None, typer.Argument(metavar="[RUN]...", help="Run folders to load instead of the live books.")
    ] = None,
    once: Annotated[bool, typer.Option("--once", help="Exit at the current end of the log.")] = False,
    rebuild: Annotated[
        bool, typer.Option("--rebuild", help="Replace the rows of the live books in one transaction, then exit.")
    ] = False,
    allow_gaps: Annotated[
        bool, typer.Option("--allow-gaps", help="Continue if Kafka has deleted records, and list them in ml.gaps.")
    ] = False,
) -> None:
    """Write predictions, outcomes, decisions and risk events to PostgreSQL's schema `ml`, each exactly once.

    Follows the live books on Kafka until it is stopped. With run folders, it replaces their rows and exits.
    """
    from quorum.streams.postgres.database import connect

    if runs:
        from quorum.streams.postgres.runs import project_run

        with connect(dsn) as connection:
            for run in runs:
                sys.stdout.write(f"{project_run(connection, run)}\n")
        return

    from quorum.cli.cluster import cluster
    from quorum.streams.monitoring import logs
    from quorum.streams.postgres.projector import Projector, follow
    from quorum.streams.shutdown import stop_on_signal

    kafka = cluster()
    if once or rebuild:
        with connect(dsn) as connection:
            sys.stdout.write(f"{Projector(connection, kafka, allow_gaps=allow_gaps).catch_up(rebuild=rebuild)}\n")
    else:
        logs.configure("projector", secrets=[kafka.password])
        with stop_on_signal() as stopping:
            follow(dsn, kafka, stopping, allow_gaps=allow_gaps)
