"""The one rule for an option that has no effect, be it a command's, an import's or a keyword of a Python function.

It is refused only if the user counts on it: without it a figure would be wrong, money would be spent, or the command
would act on another book or log. Any other is named as unused, and the command runs.
"""

from collections.abc import Sequence
from typing import NamedTuple

from quorum.schemas.errors import QuorumError


class IdleOption(NamedTuple):
    """An option that the user has given, and that has no effect."""

    name: str
    """As the user writes it, such as `--tz` or `known_at`."""
    why: str
    """What follows the name in a sentence, such as "does not apply to a run"."""
    is_counted_on: bool = False


def unused_notes(options: Sequence[IdleOption], error: type[QuorumError] = QuorumError) -> list[str]:
    """Return a sentence for each option. Raise `error` instead if the user counts on one of them."""
    for option in options:
        if option.is_counted_on:
            raise error(f"{option.name} {option.why}; omit it", code="idle_option", option=option.name)
    return [f"{option.name} is unused: it {option.why}" for option in options]
