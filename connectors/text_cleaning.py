"""Prepares external texts for events: printable, within the limits of the fields, and with a stable id.

Imports and feeds share these rules, so a text gets the same id either way.
"""

from __future__ import annotations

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
_IN_NAME, _IN_TEXT = re.compile(UNPRINTABLE_IN_NAME), re.compile(UNPRINTABLE_IN_TEXT)


def printable_part(field: str, value: str) -> str:
    """Remove the characters that a field does not allow."""
    return (_IN_NAME if field in _NAMES else _IN_TEXT).sub("", value)


def tidied(field: str, value: str) -> str:
    """Remove the characters that a field does not allow, and truncate the value to its limit."""
    return printable_part(field, value)[: LIMITS[field]]


def text_hash(text: str) -> str:
    """Return the id of a text without its own: 128 bits of BLAKE2b over its address or content."""
    return blake2b(text.encode("utf-8", "replace"), digest_size=16).hexdigest()


def content_id(author: str, at_ns: int | None, text: str) -> str:
    """Return the id of a text without an address: a hash of author or source, time and content."""
    return text_hash(f"{author}|{at_ns}|{text}")


def keyed_id(id_: str, key: str | None, first_key: MutableMapping[str, str | None]) -> str:
    """Return a distinct id for each key's copy of a text. The first key's copy keeps the original id.

    `first_key` remembers the first key of each id.
    """
    return id_ if first_key.setdefault(id_, key) == key else f"{id_}/{key}"


def address_id(url: str) -> str:
    """Return the id of an article: the hash of its address."""
    return text_hash(tidied("id", url))
