"""Options that several commands share."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from quorum.schemas.errors import QuorumError

Overrides = Annotated[
    list[str] | None,
    typer.Option("--set", metavar="PATH=VALUE", help="Override a setting of the book: risk.order_pct=5. Repeatable."),
]
"""Every command that reads a book file takes this, and passes it to a loader of `storage.book.files`."""
Archive = Annotated[
    str | None,
    typer.Option(
        metavar="PLACE", help="Market data and texts: a folder, a file or s3://BUCKET/PREFIX. Default: the book's."
    ),
]
Start = Annotated[str | None, typer.Option("--from", metavar="TIME", help="Start, UTC: 2017-03-01[T12:00].")]
End = Annotated[str | None, typer.Option("--to", metavar="TIME", help="End, UTC, exclusive.")]
Verdicts = Annotated[
    str | None, typer.Option(metavar="PLACE", help="Run or archive whose recorded answers are used first.")
]
Cassette = Annotated[
    Path | None,
    typer.Option(help="Folder of recorded model calls. Missing answers are asked once, within the budget, and saved."),
]
AsJson = Annotated[bool, typer.Option("--json", help="Print one JSON document.")]


def refuse_options(ctx: typer.Context, mode: str, *names: str) -> None:
    """Raise QuorumError if the user gave one of these parameters, which do not apply to `mode`, such as "a run"."""
    for each in ctx.command.params:
        source = ctx.get_parameter_source(each.name) if each.name in names else None
        if source is not None and source.name == "COMMANDLINE":
            raise QuorumError(f"{'/'.join([*each.opts, *each.secondary_opts])} does not apply to {mode}; omit it")
