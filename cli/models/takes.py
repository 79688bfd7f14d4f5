"""The option `--take`, which limits the number of examples of a kind."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.schemas.errors import BookError

if TYPE_CHECKING:
    from quorum.research.learning.data.examples import Kind

Takes = Annotated[
    list[str] | None,
    typer.Option(
        metavar="KIND=N",
        help="Use at most N examples of a kind, evenly spread: headline, outcome, teacher, concept or explanation.",
    ),
]


def parse_takes(takes: Sequence[str] | None) -> dict[Kind, int]:
    """Return the limits by kind. Raises BookError if one is invalid."""
    from quorum.research.learning.data.examples import KINDS

    found: dict[Kind, int] = {}
    for take in takes or ():
        name, _, count = take.partition("=")
        kind = next((each for each in KINDS if each == name), None)
        if kind is None or not count.isdecimal():
            raise BookError(f"--take {take} is not KIND=N, such as outcome=600; the kinds are {', '.join(KINDS)}")
        found[kind] = int(count)
    return found
