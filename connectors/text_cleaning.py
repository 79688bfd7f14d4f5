"""Prepares external texts for events: printable, within the limits of the fields, and with a stable id.

Imports and feeds share these rules, so a text gets the same id either way.
"""

import re
from collections.abc import MutableMapping
from hashlib import blake2b

from quorum.schemas.fields import (
    MAX_NAME_CHARS,
    MAX_NOTE_CHARS,
    MAX_TEXT_CHARS,
    UNPRINTABLE_IN_NAME,
    UNPRINTABLE_IN_TEXT,
)

LIMITS: dict[str, int] = {
    **dict.fromkeys(("id", "key", "author", "source"), MAX_NAME_CHARS),
    **dict.fromkeys(("title", "url"), MAX_NOTE_CHARS),
    "text": MAX_TEXT_CHARS,
}
"""Maximum number of characters by field."""
_NAMES = ("id", "key", "author", "source")
_IN_NAME = re.compile(UNPRINTABLE_IN_NAME)
_IN_TEXT = re.compile(UNPRINTABLE_IN_TEXT)


def printable_part(field: str, value: str) -> str:
    """Return `value` without the unprintable characters that an event's `field`, such as `title`, does not allow."""
    return (_IN_NAME if field in _NAMES else _IN_TEXT).sub("", value)


def tidied(field: str, value: str) -> str:
    """Return `value` without the characters that an event's `field`, such as `title`, forbids, and cut to its limit."""
    return printable_part(field, value)[: LIMITS[field]]


def text_hash(text: str) -> str:
    """Return 128 bits of a string's BLAKE2b hash, in hex.

    It is the id of an article or a post whose source gives none.
    """
    return blake2b(text.encode("utf-8", "replace"), digest_size=16).hexdigest()


def content_id(author: str, at_ns: int | None, text: str) -> str:
    """Return the id of a text without an address: a hash of author or source, time and content."""
    return text_hash(f"{author}|{at_ns}|{text}")


def keyed_id(id_: str, key: str | None, first_key: MutableMapping[str, str | None]) -> str:
    """Return the event id of a text that is published under the subject `key`, such as `BTC`.

    A text has one event per subject. The first keeps `id_`, and the others get `ID/KEY`. `first_key` remembers the
    first subject of each id, and is updated.
    """
    return id_ if first_key.setdefault(id_, key) == key else f"{id_}/{key}"


def address_id(url: str) -> str:
    """Return the id of an article: the hash of its address."""
    return text_hash(tidied("id", url))
