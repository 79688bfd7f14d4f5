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
WORD_WEIGHT = 3
WORD_PAIR_WEIGHT = 2
LETTER_TRIPLE_WEIGHT = 1
_MAX_INT8 = 127


@lru_cache(maxsize=65_536)
def _dimension_and_sign(ngram: str) -> tuple[int, int]:
    """Hash an n-gram to a dimension of the vector, and to a sign. With random signs, collisions tend to cancel out."""
    digest = int.from_bytes(blake2b(ngram.encode(), digest_size=4).digest(), "big")
    dimension = (digest >> 1) & (DIMENSIONS - 1)
    sign = 1 if digest & 1 else -1
    return dimension, sign


def wording_vector(words: Sequence[str]) -> bytes:
    """Hash a text's words, word pairs and letter triples into `DIMENSIONS` signed bytes, for comparing wording."""
    counts = [0] * DIMENSIONS
    previous_word = ""
    for word in words[:MAX_WORDS]:
        # Word pairs capture the order of the words. Letter triples let "hacked" resemble "hackers".
        weighted_ngrams = [(f"w {word}", WORD_WEIGHT), (f"p {previous_word} {word}", WORD_PAIR_WEIGHT)]
        padded_word = f" {word[:64]} "
        weighted_ngrams += [(padded_word[i : i + 3], LETTER_TRIPLE_WEIGHT) for i in range(len(padded_word) - 2)]

        for ngram, weight in weighted_ngrams:
            dimension, sign = _dimension_and_sign(ngram)
            counts[dimension] += sign * weight
        previous_word = word
    return np.clip(np.array(counts, np.int64), -_MAX_INT8, _MAX_INT8).astype(np.int8).tobytes()


def are_similar(vector: bytes, others: Sequence[bytes], min_cosine_pct: int) -> list[bool]:
    """Return, for every vector in `others`, whether its cosine with `vector` is positive and reaches the minimum."""
    if not others:
        return []
    components = np.frombuffer(vector, np.int8).astype(np.int64)
    other_rows = np.frombuffer(b"".join(others), np.int8).reshape(-1, len(vector)).astype(np.int64)
    dot_products = (other_rows * components).sum(axis=1)
    squared_norm_products = (other_rows * other_rows).sum(axis=1) * (components * components).sum()

    # This is `dot / (|a| |b|) >= pct / 100` with both sides squared. It stays in integers, so all machines agree.
    reaches_minimum = 10_000 * dot_products * dot_products >= min_cosine_pct * min_cosine_pct * squared_norm_products
    is_similar: list[bool] = ((dot_products > 0) & reaches_minimum).tolist()
    return is_similar


def is_contained_in_any(vector: bytes, others: Sequence[bytes], min_overlap_pct: int) -> bool:
    """Return whether another text contains at least `min_overlap_pct` percent of a text's wording.

    The texts are given as their `wording_vector`. This finds a headline in its article, which a cosine would miss.
    """
    if not others:
        return False
    counts = np.frombuffer(vector, np.int8).astype(np.int64)
    other_counts = np.frombuffer(b"".join(others), np.int8).reshape(-1, DIMENSIONS).astype(np.int64)

    # Two texts overlap in a dimension only if their counts have the same sign, and then by the smaller count.
    has_same_sign = other_counts * counts > 0
    overlaps = np.where(has_same_sign, np.minimum(np.abs(other_counts), np.abs(counts)), 0).sum(axis=1)
    total_count = int(np.abs(counts).sum())
    return total_count > 0 and 100 * int(overlaps.max()) >= min_overlap_pct * total_count
