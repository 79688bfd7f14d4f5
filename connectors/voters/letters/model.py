"""The `letters` voter: scores fragments of words, three to five letters long, without a word list.

A fragment is identified by its CRC-32 modulo the size of the weight table, so an unknown word counts by the fragments
it shares with known ones. Pure and exact; see `connectors/voters/linear`.
"""

from __future__ import annotations

import re
from functools import cache, lru_cache
from importlib.resources import files
from struct import iter_unpack
from zlib import crc32

from quorum.connectors.voters.finance.features import MAX_CHARS
from quorum.connectors.voters.lexicons import CACHED_TEXTS
from quorum.connectors.voters.linear import BIAS, CalibratedVoter, Weights, score_by

WEIGHTS = "weights.bin"
"""One row per fragment: the weights for bullish and bearish as little-endian int16. The last row applies to every text.
"""
ROW = "<hh"
ROWS = 1 << 15
"""Number of rows for fragments; several fragments may share a row."""
SIZES = range(3, 6)
CACHED_WORDS = 1 << 16

_LINK = re.compile(r"(?:https?:|www\.)\S*|@\w+|(\$[a-z][a-z._]*)", re.ASCII)
_NUMBER = re.compile(r"\d+(?:[.,]\d+)*", re.ASCII)
_WORD = re.compile(r"[a-z0$%+'-]+|[!?]", re.ASCII)


def words(text: str) -> list[str]:
    """Split a text into case-folded words, with `0` for numbers and `$t` for tickers. Drops links and handles."""
    plain = text[:MAX_CHARS].casefold().replace("\u2019", "'")
    plain = _LINK.sub(lambda match: " $t " if match[1] else " ", plain)
    return _WORD.findall(_NUMBER.sub("0", plain))


@lru_cache(CACHED_WORDS)
def pieces(word: str) -> tuple[int, ...]:
    """Return the indices into the weight table of a word's fragments of three to five characters.

    `<` and `>` are added first, to mark the word's beginning and end.
    """
    marked = f"<{word}>"
    found = (marked[i : i + size] for size in SIZES for i in range(len(marked) - size + 1))
    return tuple(dict.fromkeys(crc32(piece.encode()) % ROWS for piece in found))


def features(text: str) -> list[int]:
    """Return the indices into the weight table of all word fragments in a text, each once, in a fixed order."""
    return list(dict.fromkeys(row for word in words(text) for row in pieces(word)))


@cache
def weights() -> Weights:
    """Read the bullish and bearish weights of the `letters` voter from the file that comes with Quorum."""
    rows = iter_unpack(ROW, files(__package__).joinpath(WEIGHTS).read_bytes())
    return {(row if row < ROWS else BIAS): (bullish, bearish) for row, (bullish, bearish) in enumerate(rows)}


@lru_cache(CACHED_TEXTS)
def letters_score(text: str) -> float:
    """Return P(bullish) - P(bearish) of a text, -1 to 1."""
    return score_by(weights(), features(text))


LETTERS = CalibratedVoter(
    "letters",
    letters_score,
    threshold=0.22,
    held=((0.0, 0.91), (0.028, 0.91), (0.083, 0.73), (0.138, 0.65), (0.193, 0.63), (0.22, 0.63)),
    sided=((0.22, 0.36), (0.298, 0.36), (0.454, 0.45), (0.61, 0.57), (0.766, 0.71), (0.922, 0.85), (1.0, 0.85)),
)
"""With this threshold, a two-of-three vote (with VADER and `finance`) is most accurate on the training split (`python
-m benchmarks.accuracy --tune`). The curves are measured on the same split, on texts held out from training the weights
(`python -m benchmarks.train_voters letters --calibrate`).
"""
