"""Classifies the reasons for which records were refused, and recognizes repeated dead letters."""

import re
from collections.abc import Iterable, Iterator
from hashlib import sha256

from quorum.schemas.base import Event
from quorum.schemas.events.operations import RecordRefused

DUPLICATE = "duplicate"
CONFLICT = "conflict"
UNKNOWN_KEY = "unknown_key"
"""The record is valid, but no book used its key at that time."""
REASONS: tuple[tuple[str, re.Pattern[str]], ...] = (
    (DUPLICATE, re.compile(r": is a duplicate of an event taken before$")),
    (CONFLICT, re.compile(r": is that of another event taken before$")),
    ("stale", re.compile(r": is stale: (written [\d,]+ s after it was observed|[\d,]+ s before the newest tick)$")),
    (UNKNOWN_KEY, re.compile(r": (there is no book .*|.* has been retired)$")),
    ("wrong_topic", re.compile(r"(: belongs on topic|, so it reads only) [a-z-]+$")),
    ("unreadable", re.compile(r"^record\b")),
)
"""Classes of refusals, with a pattern for their messages. Any other refusal is `invalid`: a field has an invalid
value."""


def reason_class(reason: str) -> str:
    """Return the category, such as `duplicate`, `stale` or `invalid`, of the message with which a record was refused.

    The categories are fixed, so no outside text can become a metric label.
    """
    return next((name for name, pattern in REASONS if pattern.search(reason)), "invalid")


def distinct_letters(events: Iterable[Event]) -> Iterator[RecordRefused]:
    """Yield the dead letters (`RecordRefused`) among `events`, without duplicates.

    Several sequencers may report the same refusal, and may do so again after a crash. Duplicates have the same
    position, category of reason and payload. Ids cannot be used for this: a reason can contain an age, and a recreated
    topic has other records at the same positions.
    """
    seen: set[tuple[str, str, bytes]] = set()
    for letter in (each for each in events if isinstance(each, RecordRefused)):
        if (refusal := (letter.position, reason_class(letter.reason), sha256(letter.payload).digest())) not in seen:
            seen.add(refusal)
            yield letter
