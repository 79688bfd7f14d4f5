"""How every command talks to its user: lines, tables, questions, and the sentence that ends it."""

import os
import re
import shlex
import sys
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import zip_longest
from typing import IO, TYPE_CHECKING, NoReturn

import typer

from quorum.display.output import json_text
from quorum.runtime.environment import is_job
from quorum.runtime.interrupt import INTERRUPTED
from quorum.schemas.errors import QuorumError
from quorum.schemas.logins import without_logins

if TYPE_CHECKING:
    from pathlib import Path

    from rich.text import Text

    from quorum.runs.caveat import Caveat
    from quorum.runs.remarks import Remarks

FAILED = 1
"""Exit code of a command that ran, and found a fault or left work undone."""
LONGEST_WHOLE_WORD = 24
UNLIMITED_WIDTH = 10_000
_FIGURE = re.compile(r"$|[-+$\N{MINUS SIGN}\N{EN DASH}]*(\d|$)")


def say(*lines: object) -> None:
    """Print lines on standard output."""
    sys.stdout.writelines(f"{line}\n" for line in lines)
    sys.stdout.flush()  # a command may go on to wait, and the reader of a pipe must see this now


def print_json(document: object) -> None:
    """Print the result of a command with --json."""
    sys.stdout.write(json_text(document))


def tell(*sentences: str) -> None:
    """Print remarks that are not part of the result on standard error."""
    sys.stderr.writelines(f"quorum: {without_logins(sentence)}\n" for sentence in sentences)


def warn(*warnings: str | Caveat) -> None:
    """Print warnings on standard error. The page that has started the command shows them too."""
    sentences = [str(warning) for warning in warnings]
    tell(*(f"warning: {sentence}" for sentence in sentences))
    if is_job():
        from quorum.runtime.job_records import Warned, send

        for sentence in sentences:
            send(Warned(without_logins(sentence)))


def fail(*sentences: str, code: int = FAILED) -> NoReturn:
    """Print the sentences on standard error, and exit with `code`."""
    tell(*sentences)
    if is_job() and sentences:
        from quorum.runtime.job_records import Failed, send

        send(Failed(without_logins("; ".join(sentences))))
    raise typer.Exit(code)


def emphasize(*lines: str, style: str = "bold") -> None:
    """Print lines in a style, if the terminal has colors."""
    from quorum.display.console import Console

    for line in lines:
        Console(highlight=False).print(line, style=style, soft_wrap=True)


def print_caveats(caveats: Iterable[str]) -> None:
    """Print what to know before quoting a result."""
    emphasize(*caveats, style="bold yellow")


def print_remarks(remarks: Remarks, folder: Path) -> None:
    """Print the weightiest warnings on the result in a folder, what it has assumed, and how to see the rest."""
    print_caveats(remarks.caveats)
    if line := remarks.closing_line(f"quorum explain {shlex.quote(str(folder))} --notes"):
        say(line)


def print_table(
    headings: Sequence[str], rows: Iterable[Sequence[str | Text]], title: str = "", file: IO[str] | None = None
) -> None:
    """Print a table, with figures on the right of their columns. Short rows are padded, so `()` is a blank line.

    Text wraps to the width of the terminal, or to COLUMNS. Nothing is truncated: a number would look like another one.
    """
    from rich.box import SIMPLE
    from rich.table import Table

    from quorum.display.console import Console

    table = Table(box=SIMPLE, padding=(0, 1, 0, 0), show_header=any(headings))
    rows = list(rows)
    for heading, *cells in zip_longest(headings, *rows, fillvalue=""):
        widest = max(map(len, [*str(heading).split(), *"\n".join(map(str, cells)).split("\n")]))
        if _are_figures(cells):
            table.add_column(heading, justify="right", min_width=widest, overflow="fold")
        else:  # a name that is folded cannot be copied
            word = max(map(len, " ".join(map(str, (heading, *cells))).split()), default=0)
            table.add_column(heading, min_width=min(word, LONGEST_WHOLE_WORD), overflow="fold")
    for row in rows:
        table.add_row(*row)
    console = Console(file, highlight=False)
    if not console.is_terminal and "COLUMNS" not in os.environ:
        console.width = UNLIMITED_WIDTH
    if title:
        console.print(title, soft_wrap=True)
    console.print(table, crop=False)


def print_columns(rows: Iterable[Sequence[str]]) -> None:
    """Print aligned columns, one row per line however narrow the terminal is, so that ids and paths can be copied."""
    aligned = []
    for column in zip(*rows, strict=True):
        cells = [" ".join(cell.splitlines()) for cell in column]
        align = str.rjust if _are_figures(cells[1:]) else str.ljust
        width = max(map(len, cells))
        aligned.append([align(cell, width) for cell in cells])
    say(*("  ".join(row).rstrip() for row in zip(*aligned, strict=True)))


def _are_figures(cells: Sequence[object]) -> bool:
    """Return whether a column holds numbers, each perhaps with a unit."""
    return bool(cells) and all(_FIGURE.match(str(cell)) and not re.search(r"[a-z]{4}", str(cell)) for cell in cells)


def tell_kept(out: Path, written: Path, names: Collection[str] = ()) -> None:
    """Print what a command has left untouched in its output folder `out`.

    If the new result was `written` to a subfolder, that is the earlier result. Otherwise it is the user's own files,
    which are listed only if `names` says which files belong to the result.
    """
    from quorum.connectors.external_data import printable
    from quorum.runs.atomic_folder import other_files
    from quorum.runs.label import LABEL

    if written != out:
        tell(f"this result is incomplete, so it is in {written}; the earlier result is still in {out}")
    elif names and (others := other_files(out, (*names, LABEL))):
        tell(f"kept in {out} beside the result: {printable(', '.join(others))}")


def confirm(question: str, what: str, *, yes: bool) -> None:
    """Ask before doing `what`, unless --yes was given. Raises QuorumError without a terminal; exits if declined."""
    if yes:
        return
    if not sys.stdin.isatty():
        raise QuorumError(f"{what} needs confirmation; without a terminal, add --yes")
    typer.confirm(question, abort=True, err=True)


@contextmanager
def interruptible(left: str = "") -> Iterator[None]:
    """Turn Ctrl-C in the block into the message "interrupted" and an exit with the code `INTERRUPTED`.

    `left` is added to the message, as in "repeat the command to resume".
    """
    try:
        yield
    except KeyboardInterrupt:
        fail(f"interrupted{left and f'; {left}'}", code=INTERRUPTED)
