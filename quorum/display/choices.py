"""Checks a name that a user has typed against the known ones."""

from collections.abc import Collection
from difflib import get_close_matches
from typing import cast

from quorum.schemas.errors import BookError


def one_of[Name: str](known: Collection[Name], name: str, what: str) -> Name:
    """Return `name` if it is among `known`. Otherwise raise BookError, with the closest match or else all choices.

    `what` says in that message what the name stands for, such as "voter".
    """
    if name in known:
        return cast("Name", name)
    close = get_close_matches(name, known, n=1)
    advice = f"did you mean {close[0]}?" if close else f"the choices are: {', '.join(known) or 'none'}"
    raise BookError(f"there is no {what} {name!r}; {advice}")
