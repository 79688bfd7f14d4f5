"""How often a live book gets a clock event, when the book counts as behind, and what then overtakes its other inputs.

A kill waits for whatever a desk has already been given. So that is bounded in *work*, whose unit is one price.
"""

from collections.abc import Sequence
from typing import Protocol

from quorum.schemas.base import NS_PER_S
from quorum.schemas.topics import CONTROL, FILL_TOPICS

TICK_NS = NS_PER_S
"""Interval between a live book's regular clock events, in ns."""
BEHIND_NS = 5 * NS_PER_S
"""Delay in ns above which a book is behind, and opens no positions."""
URGENT_TOPICS = frozenset({CONTROL, *FILL_TOPICS})
"""Fills overtake with the commands, or a kill would close a position that has since changed."""
MAX_URGENT_WAIT_S = 1.0
"""How long a fetched command or fill waits for older inputs."""
PRICE_TOPICS = frozenset({"ticks", "bars"})
BYTES_PER_WORK = 25
"""A record other than a price costs by its size. A full step takes 25 µs, and vetting a text under 1 µs a byte."""
MAX_EXTRA_WORK_AT_ONCE = 10_000
"""How much work a sequencer journals, beyond as many prices, before it looks for commands again."""


class Input(Protocol):
    """A record of an input topic."""

    @property
    def topic(self) -> str:
        """The topic's name."""

    @property
    def value(self) -> bytes | None:
        """The encoded event."""


def extra_work_of(encoded: bytes | None) -> int:
    """Return by how many prices a text, or any other record that is no price, costs a desk more than one."""
    return len(encoded or b"") // BYTES_PER_WORK


def count_at_once(inputs: Sequence[Input]) -> int:
    """Return how many of the first inputs a sequencer journals together: all, or as many as reach the bound of work."""
    extra_work = 0
    for count, record in enumerate(inputs, 1):
        if record.topic not in PRICE_TOPICS:
            extra_work += extra_work_of(record.value)
            if extra_work >= MAX_EXTRA_WORK_AT_ONCE:
                return count
    return len(inputs)
