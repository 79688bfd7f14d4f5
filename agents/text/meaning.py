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
    rows = [row for word in _WORD.findall(normalized(text))[:MAX_WORDS] for row in _pieces(word)]
    # The table has two components in each byte, each raised by `MAX_COMPONENT`.
    packed = np.frombuffer(embedding_table().vectors, np.uint8).reshape(-1, DIMENSIONS // 2)[rows]
    vectors = np.stack([packed >> 4, packed & 15], axis=2).reshape(-1, DIMENSIONS).astype(np.int64) - MAX_COMPONENT
    total = (vectors * np.frombuffer(embedding_table().weights, np.uint8)[rows, None]).sum(axis=0)
    # The sum is scaled so that its largest component is 127, and rounded.
    peak = max(int(np.abs(total).max()), 1)
    return bytes(((127 * total + peak // 2) // peak).astype(np.int8))


@lru_cache(maxsize=65_536)
def _pieces(word: str) -> tuple[int, ...]:
    """Return the rows of a word, taking the longest piece first (WordPiece). Every letter and digit has a row."""
    rows = embedding_table().rows
    found = []
    # In the table, a piece that continues a word begins with "##".
    mark = ""
    while word:
        end = next(end for end in range(len(word), 0, -1) if mark + word[:end] in rows)
        found.append(rows[mark + word[:end]])
        word = word[end:]
        mark = "##"
    return tuple(found)
