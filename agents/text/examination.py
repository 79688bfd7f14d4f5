"""Examines a news item or a post by its wording alone: sentiment, claims, signs of injection, and fingerprints.

The result is cached, so the backtests of a sweep, an arena or a what-if examine each text only once in a process.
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

MAX_CACHED_TEXTS = 8_192
MAX_CACHED_CHARS = 4_000
"""A longer text is examined every time, so that the cache stays below about 50 MB."""


class Examination(NamedTuple):
    """What can be told about a text from its wording.

    `claims`, `doubts`, `wording_vector` and `features` are empty unless the book compares texts by similarity.
    """

    has_words: bool
    injection: InjectionScore
    sentiment: float
    mentions_price_move: bool
    claims: tuple[str, ...]
    """The kinds of market-moving claims that it makes, such as `hack`."""
    doubts: tuple[str, ...]
    """The claims that it denies or doubts, such as `not hack`."""
    wording_vector: bytes
    features: HeadlineFeatures | None
    fingerprint: str
    """A hash that detects exact duplicates. It covers the words, and the headline's stances and numbers that matter."""
    words_only_fingerprint: str


def examine(text: str, headline: str, *, is_article: bool, compares_by_similarity: bool) -> Examination:
    """Return what the wording of a raw text tells about it. The text begins with `headline`; a post is all headline."""
    examine_text = _examine_cached if len(text) <= MAX_CACHED_CHARS else _examine
    return examine_text(text, headline, is_article=is_article, compares_by_similarity=compares_by_similarity)


def _examine(text: str, headline: str, *, is_article: bool, compares_by_similarity: bool) -> Examination:
    """Return the sentiment, claims, injection score and fingerprints of a raw text that begins with `headline`.

    What only the comparison by similarity needs is left empty for a book that detects exact duplicates only.
    """
    folded_text = folded(cleaned(text))  # lower case, without accents, invisible characters or lookalike letters
    text_words = words(folded_text)
    features = features_of(headline) if compares_by_similarity else None
    claims = claims_in(text_words) if compares_by_similarity else ()

    # Words contain no digits or question marks. By words alone, "up 2%" would duplicate "up 20%", and "Hacked?" would
    # duplicate "Hacked". So the fingerprint also has the numbers and the stances: what the headline asserts, such as
    # `up` or `maybe`. Numbers in a post without a stance are left out, because many accounts just repeat the price.
    fingerprint_tokens = list(text_words)
    if features and features.stances:
        fingerprint_tokens += [*features.stances, *features.numbers]
    elif is_article:
        fingerprint_tokens += numbers_in(headline)

    return Examination(
        has_words=bool(text_words),
        injection=score_injection(text),
        sentiment=polarity(text_words),
        mentions_price_move=mentions_move(folded_text),
        claims=claims,
        doubts=doubts_in(folded_text) if claims else (),
        wording_vector=wording_vector(text_words) if compares_by_similarity else b"",
        features=features,
        fingerprint=_fingerprint(fingerprint_tokens),
        words_only_fingerprint=_fingerprint(text_words),
    )


_examine_cached = lru_cache(MAX_CACHED_TEXTS)(_examine)


def _fingerprint(tokens: list[str]) -> str:
    """Return a short hash of a text's words, by which exact duplicates are recognized."""
    return blake2b(" ".join(tokens).encode(), digest_size=8).hexdigest()
