"""`quorum export`: writes a live book's log to a folder."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Annotated

import typer

from quorum.schemas.errors import QuorumError


def export(
    book: Annotated[str, typer.Argument(help="The book's name.", metavar="BOOK")],
    out: Annotated[Path, typer.Option(help="Folder to write; an existing run there is replaced.")],
) -> None:
    """Write a live book's log to a folder, for `quorum audit`.

    Example: quorum export btc --out runs/live && quorum audit runs/live
    """
    from quorum.cli.cluster import cluster
    from quorum.replay.rundir import new_run
    from quorum.streams.kafka.lag import bounds_of
    from quorum.streams.kafka.settings import partition_of
    from quorum.streams.kafka.wire import PROGRESS
    from quorum.streams.lake.export import export as write

    if book.endswith((".yaml", ".yml")):
        raise QuorumError(f"{book} is a file; use the book's name, as shown by `quorum books list`")
    kafka = cluster()
    bounds_of(kafka, [(PROGRESS, partition_of(book))])  # fails before the folder is replaced if no cluster answers
    with new_run(out) as folder:
        done = write(kafka, book, folder)
    sys.stdout.write(
        f"{out}: {done.journal_entries:,} journal entries, {done.derived_events:,} derived events"
        f" ({done.doubles:,} duplicates ignored), log_sha256 {done.log_sha256}\n"
    )
