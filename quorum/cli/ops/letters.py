"""`quorum ops letters`: lists dead letters, the records that were refused, and shows their bytes."""

import re
from collections.abc import Iterator
from heapq import merge
from itertools import chain
from operator import attrgetter
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.log_search import live_logs
from quorum.cli.options import ignore_options
from quorum.cli.printing import say
from quorum.display.output import printable
from quorum.schemas.errors import QuorumError

if TYPE_CHECKING:
    from quorum.schemas.events.operations import RecordRefused

SHOWN_BYTES = 2_000


def letters(
    ctx: typer.Context,
    position: Annotated[
        str, typer.Argument(metavar="[POSITION]", help="The record to print, as TOPIC/PARTITION/OFFSET from the list.")
    ] = "",
    newest: Annotated[int, typer.Option(min=1, help="Number of dead letters to list.")] = 20,
    duplicates: Annotated[
        bool, typer.Option("--duplicates", help="Include duplicates, such as those after a restart.")
    ] = False,
) -> None:
    """List the incoming records that Quorum refused (dead letters), with the reasons.

    The newest record is listed last. Given a POSITION, the command prints that record's bytes, with special characters
    escaped.

    Example: quorum ops letters news/0/17
    """
    if not position:
        _list(newest, duplicates=duplicates)
        return
    ignore_options(ctx, "one dead letter", "newest", "duplicates")
    if not re.match(r"[^/]+/\d+/\d+", position):
        raise QuorumError(f"{position!r} is not a position; write TOPIC/PARTITION/OFFSET, as in news/0/17")
    _show(position)


def _list(newest: int, *, duplicates: bool) -> None:
    from quorum.schemas.migrations.codes import code_of
    from quorum.schemas.refusals import DUPLICATE

    listed: list[RecordRefused] = []
    left_out = 0
    for letter in _newest_first():
        if code_of(letter) == DUPLICATE and not duplicates:
            left_out += 1
            continue
        listed.append(letter)
        if len(listed) == newest:
            break
    say(*(map(line_of, reversed(listed)) if listed else ["no dead letters"]))
    if left_out:
        say(f"{left_out:,} duplicates not shown; --duplicates lists them")


def _show(position: str) -> None:
    for letter in _newest_first():
        if letter.position == position:
            more = len(letter.payload) - SHOWN_BYTES
            say(f"{line_of(letter)}\n{escaped(letter.payload[:SHOWN_BYTES])}")
            if more > 0:
                say(f"... and {more:,} more bytes")
            return
    raise QuorumError(f"no dead letter at {position}; `quorum ops letters` prints the newest")


def line_of(letter: RecordRefused) -> str:
    """Return one line with the time, position and reason of a refusal."""
    from quorum.display.formats import moment

    return f"{moment(letter.observed_at)}  {printable(letter.position)}  {printable(letter.reason)}"


def escaped(payload: bytes) -> str:
    """Return bytes as text with control characters escaped."""
    return printable(payload.decode("utf-8", errors="backslashreplace"))


def _newest_first() -> Iterator[RecordRefused]:
    from quorum.schemas.refusals import distinct_letters
    from quorum.schemas.topics import DEAD_LETTERS

    of_logs = (chain.from_iterable(map(reversed, each.newest(DEAD_LETTERS))) for each in live_logs())
    return distinct_letters(merge(*of_logs, key=attrgetter("observed_at"), reverse=True))
