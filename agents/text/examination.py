"""Everything that is found out about a news item or a post from its wording alone.

The result is remembered, so the backtests of a sweep, an arena or a what-if examine each text only once in a process.
"""

from functools import lru_cache
from hashlib import blake2b
from typing import NamedTuple

from quorum.agents.text.disguise import cleaned, folded
from quorum.agents.text.headlines import HeadlineFeatures, doubts_in, features_of, numbers_in
from quorum.agents.text.injection import InjectionScore, score_injection
from quorum.agents.text.lexicon import claims_in, polarity, words
from quorum.agents.text.price_claims import mentions_move
from quorum.agents.text.similarity import wording_vector

TEXTS_REMEMBERED = 8_192
LONGEST_REMEMBERED = 4_000
"""A longer text is examined each time, so that the memory stays below about 50 MB. In characters."""


class Examined(NamedTuple):
    """What a text's wording says. `claims`, `doubts`, `wording` and `features` are empty unless texts are compared."""

    has_words: bool
    screening: InjectionScore
    sentiment: float
    mentions_move: bool
    claims: tuple[str, ...]
    doubts: tuple[str, ...]
    wording: bytes
    features: HeadlineFeatures | None
    fingerprint: str
    """Of its words, with the numbers of an article's headline, or with any headline's stance and numbers."""
    fingerprint_of_words: str


def examine(text: str, headline: str, *, is_article: bool, compares: bool) -> Examined:
    """Examine a raw text that begins with `headline`. A post is its own headline."""
    function = _remembered if len(text) <= LONGEST_REMEMBERED else _examine
    return function(text, headline, is_article=is_article, compares=compares)


def _examine(text: str, headline: str, *, is_article: bool, compares: bool) -> Examined:
    plain = folded(cleaned(text))
    tokens = words(plain)
    features = features_of(headline) if compares else None
    claimed = claims_in(tokens) if compares else ()

    # Words lack digits and question marks, so the fingerprint adds numbers and stance.
    identifying = list(tokens)
    if features and features.stances:
        identifying += [*features.stances, *features.numbers]
    elif is_article:
        identifying += numbers_in(headline)

    return Examined(
        has_words=bool(tokens),
        screening=score_injection(text),
        sentiment=polarity(tokens),
        mentions_move=mentions_move(plain),
        claims=claimed,
        doubts=doubts_in(plain) if claimed else (),
        wording=wording_vector(tokens) if compares else b"",
        features=features,
        fingerprint=_fingerprint(identifying),
        fingerprint_of_words=_fingerprint(tokens),
    )


_remembered = lru_cache(TEXTS_REMEMBERED)(_examine)


def _fingerprint(tokens: list[str]) -> str:
    return blake2b(" ".join(tokens).encode(), digest_size=8).hexdigest()
