"""Turns an English text into a vector of what it is about: the weighted sum of its words' rows in a table.

All arithmetic is in integers, so every machine gets the same bytes. Opposites get nearly the same vector: use
`agents.text.headlines` to tell "approves" from "rejects".
"""

import re
from functools import lru_cache

import numpy as np

from quorum.agents.text.disguise import cleaned, folded
from quorum.agents.text.similarity import MAX_WORDS
from quorum.agents.text.table import DIMENSIONS, MAX_COMPONENT, embedding_table

_LINK = re.compile(r"(?:https?://|www\.|pic\.twitter\.com/)[^ ]*")
_WORD = re.compile("[a-z]{1,32}|[0-9]{1,32}")


def normalized(text: str) -> str:
    """Return a text in lower case, without links, accents, invisible characters or lookalike letters."""
    return _LINK.sub("", folded(cleaned(text)))


def embed(text: str) -> bytes:
    """Return a text's embedding, a vector of `DIMENSIONS` signed bytes, for comparing meanings by cosine similarity.

    It is all zero if the text has no known word. The principal components come first, so a prefix is a coarser
    embedding.
    """
    table = embedding_table()
    words = _WORD.findall(normalized(text))[:MAX_WORDS]
    rows = [row for word in words for row in _table_rows_of(word)]

    # The table packs two components into a byte, and adds `MAX_COMPONENT` to them so that they are not negative.
    packed = np.frombuffer(table.vectors, np.uint8).reshape(-1, DIMENSIONS // 2)[rows]
    unpacked = np.stack([packed >> 4, packed & 15], axis=2).reshape(-1, DIMENSIONS)
    word_vectors = unpacked.astype(np.int64) - MAX_COMPONENT

    # Frequent words say little about the topic, and have low weights.
    weights = np.frombuffer(table.weights, np.uint8)[rows, None]
    weighted_sum = (word_vectors * weights).sum(axis=0)

    # A cosine ignores the length, so the sum is scaled to fit signed bytes. Adding half the divisor rounds it.
    largest = max(int(np.abs(weighted_sum).max()), 1)
    return bytes(((127 * weighted_sum + largest // 2) // largest).astype(np.int8))


@lru_cache(maxsize=65_536)
def _table_rows_of(word: str) -> tuple[int, ...]:
    """Split a word into pieces that the embedding table has, as WordPiece does, and return their row numbers."""
    row_by_piece = embedding_table().rows
    rows = []
    prefix = ""
    remainder = word
    while remainder:
        # The longest piece is taken. There always is one, because every single letter and digit has a row.
        length = len(remainder)
        while prefix + remainder[:length] not in row_by_piece and length > 1:
            length -= 1
        rows.append(row_by_piece[prefix + remainder[:length]])
        remainder = remainder[length:]
        prefix = "##"  # the table's sign for a piece that continues a word
    return tuple(rows)
