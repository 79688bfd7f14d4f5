"""Measures how similar two texts are: the cosine between counts of words, word pairs and letter triples.

The counts are hashed into a short vector of small integers (feature hashing with signs: Weinberger et al. 2009) and
compared as integers, so the result has the same bits on every machine. No model weights are needed.
"""

from collections.abc import Sequence
from functools import lru_cache
from hashlib import blake2b

import numpy as np

DIMENSIONS = 512
MAX_WORDS = 80
"""Number of words that are compared. The rest of a longer text is ignored."""
WORD = 3
PAIR = 2
TRIPLE = 1
"""Weights of a word, of two words in a row, and of three letters in a row."""
_LARGEST = 127


@lru_cache(maxsize=65_536)
def _place(gram: str) -> tuple[int, int]:
    """Return the gram's dimension and sign."""
    number = int.from_bytes(blake2b(gram.encode(), digest_size=4).digest(), "big")
    return number >> 1 & (DIMENSIONS - 1), 1 if number & 1 else -1


def wording_vector(words: Sequence[str]) -> bytes:
    """Hash a text's words, word pairs and letter triples into `DIMENSIONS` signed bytes, for comparing wording."""
    counts = [0] * DIMENSIONS
    before = ""
    for word in words[:MAX_WORDS]:
        grams = [(f"w {word}", WORD), (f"p {before} {word}", PAIR)]
        edged = f" {word[:64]} "
        grams += [(edged[i : i + 3], TRIPLE) for i in range(len(edged) - 2)]
        for gram, weight in grams:
            place, sign = _place(gram)
            counts[place] += sign * weight
        before = word
    return np.clip(np.array(counts, np.int64), -_LARGEST, _LARGEST).astype(np.int8).tobytes()


def are_similar(one: bytes, others: Sequence[bytes], at_least_pct: int) -> list[bool]:
    """Return, for each of `others`, whether its cosine with `one` is positive and at least `at_least_pct` percent."""
    if not others:
        return []
    vector = np.frombuffer(one, np.int8).astype(np.int64)
    rows = np.frombuffer(b"".join(others), np.int8).reshape(-1, len(one)).astype(np.int64)
    product = (rows * vector).sum(axis=1)
    lengths = (rows * rows).sum(axis=1) * (vector * vector).sum()
    # Both sides of the comparison are squared, so that it needs no root and stays in integers.
    alike = (product > 0) & (10_000 * product * product >= at_least_pct * at_least_pct * lengths)
    return [bool(each) for each in alike.tolist()]


def contained(one: bytes, others: Sequence[bytes], at_least_pct: int) -> list[bool]:
    """Return, for each text vector in `others`, whether it contains at least `at_least_pct` percent of the features of
    `one`.
    """
    if not others:
        return []
    vector = np.frombuffer(one, np.int8).astype(np.int64)
    rows = np.frombuffer(b"".join(others), np.int8).reshape(-1, DIMENSIONS).astype(np.int64)
    # A dimension counts only if both have the same sign in it, and then by the smaller amount.
    shared = np.where(rows * vector > 0, np.minimum(np.abs(rows), np.abs(vector)), 0).sum(axis=1)
    whole = int(np.abs(vector).sum())
    return [whole > 0 and 100 * each >= at_least_pct * whole for each in shared.tolist()]
