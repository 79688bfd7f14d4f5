"""A row in the tables of what settings need."""

from collections.abc import Callable
from typing import Any, NamedTuple

from quorum.schemas.book.book import Book


class Need(NamedTuple):
    """A condition without which some settings are idle: no value of theirs changes what the book does."""

    settings: str
    """Their dotted paths, separated by spaces. `*` is any entry of a list or map, and a section means all of its
    settings."""
    advice: str
    """Completes "has no effect ...", and names the fix: "without a trailing stop; set exits.trail_pct"."""
    is_met: Callable[[Book, Any], object]
    """Takes the book and the section that contains the setting, such as one instrument."""
    switches: str = ""
    """Paths of the settings that decide the condition."""
    is_safeguard: bool = False
    """Whether the settings are limits, stops or sizes that the user counts on. Only those are refused if they are idle,
    and not if the user has turned a switch off, or has overridden it."""
