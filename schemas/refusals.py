"""The codes with which records are refused, and the recognition of repeated dead letters."""

from collections.abc import Iterable, Iterator
from hashlib import sha256

from quorum.schemas.base import Event
from quorum.schemas.events.operations import RecordRefused
from quorum.schemas.migrations.codes import code_of

DUPLICATE = "duplicate"
"""The same event was accepted before, so nothing is lost."""
CONFLICT = "conflict"
"""Another event with the same id was accepted before."""
STALE = "stale"
UNKNOWN_KEY = "unknown_key"
"""The record is valid, but no book used its key at that time."""
WRONG_TOPIC = "wrong_topic"
INVALID = "invalid"
"""A field has an invalid value. A record whose type cannot even be told is `unreadable` instead."""


def distinct_letters(events: Iterable[Event]) -> Iterator[RecordRefused]:
    """Yield the dead letters (`RecordRefused`) among `events`, without duplicates.

    Several sequencers may report the same refusal, and may do so again after a crash. Duplicates have the same
    position, code and payload. Ids cannot be used for this: a reason can contain an age, and a recreated
    topic has other records at the same positions.
    """
    seen: set[tuple[str, str, bytes]] = set()
    for letter in (each for each in events if isinstance(each, RecordRefused)):
        if (refusal := (letter.position, code_of(letter), sha256(letter.payload).digest())) not in seen:
            seen.add(refusal)
            yield letter
