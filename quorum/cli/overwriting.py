"""The option and the question by which a user agrees to lose what is at a command's output path."""

import sys
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

Force = Annotated[
    bool, typer.Option("--force", help="Overwrite what is at the output's place, even if it cannot be made again.")
]


def users_word(*, force: bool, named: Path | None = None) -> AbstractContextManager[None]:
    """Let a command's outputs overwrite data with --force, or after a yes at the terminal. `named` is its --out."""
    from quorum.files.overwriting import overwriting

    ask = partial(typer.confirm, err=True) if sys.stdin and sys.stdin.isatty() else None
    return overwriting(force=force, named=named, ask=ask)
