"""How a voter turns the scores of a question's texts into a vote, and the voter `vader`, a word list made for posts.

Each text scores from -1 to 1. The mean, in which newer texts weigh more, decides the vote. VADER's lexicon ships with
its package, so nothing is downloaded.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache, lru_cache
from math import fsum
from operator import mul

from quorum.connectors.voters.protocol import Answer, Opinion, abstention, computed
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.events.verdicts import Action, PricePart, TextPart, VerdictRequested

HALF_WEIGHT_AGE_NS = 15 * NS_PER_MIN
"""A text this much older than the newest part of the question has half the weight of a new one."""
CACHED_TEXTS = 8192
"""Number of cached scores per lexicon. The texts of an hour appear in every question of that hour."""
CACHED_QUOTES = 32
QUOTE_CHARS = 80
HORIZON_MS = 3_600_000
"""Horizon of a text voter's vote, in ms: one hour, within which news is usually priced in."""
NO_TEXT = computed(abstention("No text to read, so no opinion."))


@dataclass(frozen=True)
class TextVoter(ABC):
    """Votes BUY or SELL if the weighted mean score of the texts reaches `threshold`."""

    lexicon: str
    score: Callable[[str], float]
    """Returns the sentiment of one text, -1 to 1."""
    threshold: float

    @abstractmethod
    def confidence(self, strength: float) -> float:
        """Return the confidence, 0 to 1, of a vote whose mean score has this absolute value."""

    def answer(self, request: VerdictRequested, within_s: float) -> Answer:
        texts = [part for part in request.prompt if type(part) is TextPart]
        if not texts:
            return NO_TEXT
        newest = max([part.observed_at for part in request.prompt if type(part) is TextPart or type(part) is PricePart])
        scores = [self.score(part.text) for part in texts]
        weights = [HALF_WEIGHT_AGE_NS / (HALF_WEIGHT_AGE_NS + newest - part.observed_at) for part in texts]
        mean = steady(fsum(map(mul, weights, scores)) / fsum(weights))
        strongest = max(scores) if mean > 0.0 else min(scores)  # the quoted text is on the side of the mean
        return computed(self._vote(mean, len(texts), texts[scores.index(strongest)]))

    def _vote(self, mean: float, count: int, strongest: TextPart) -> Opinion:
        strength = abs(mean)
        tone = f"{mean:+.2f}"
        direction: Action = "BUY" if mean > 0.0 else "SELL"
        action: Action = "HOLD" if strength < self.threshold else direction
        directed = action != "HOLD"
        texts, score = ("1 text", "scores") if count == 1 else (f"{count} texts", "score")
        return Opinion(
            action=action,
            confidence=steady(self.confidence(strength)),
            reasoning=f"{texts} {score} {tone} by the {self.lexicon} lexicon, newest first in weight; strongest is"
            f" {strongest.source} with {_quote(self.score, strongest.text)}.",
            key_factors=(f"tone {tone}", texts),
            risk_note="A word list misses irony, context and what the price knows already." if directed else "",
            horizon_ms=HORIZON_MS if directed else None,
        )


@dataclass(frozen=True)
class LexiconVoter(TextVoter):
    """A voter whose confidence grows linearly with the distance from its threshold."""

    certain: float
    """Mean score at which confidence reaches 1."""

    def confidence(self, strength: float) -> float:
        if strength >= self.threshold:
            return min(1.0, strength / self.certain)
        return 1.0 - strength / self.threshold


def steady(value: float) -> float:
    """Round to four decimals, identically on every Python version.

    Python versions differ in how `sum` rounds, so VADER's scores may differ in the last bit. The first rounding
    removes that difference before the second one.
    """
    return round(round(value, 12), 4)


@lru_cache(CACHED_QUOTES)
def _quote(score: Callable[[str], float], text: str) -> str:
    """Return a text's score, and its beginning on one line."""
    plain = " ".join(text.split())
    return f"{score(text):+.2f}: “{plain if len(plain) <= QUOTE_CHARS else f'{plain[: QUOTE_CHARS - 1]}…'}”"


@cache
def _vader() -> Callable[[str], dict[str, float]]:
    from vaderSentiment.vaderSentiment import SentimentIntensityAnalyzer  # noqa: PLC0415 - loads its lexicon

    scores: Callable[[str], dict[str, float]] = SentimentIntensityAnalyzer().polarity_scores
    return scores


@lru_cache(CACHED_TEXTS)
def vader_score(text: str) -> float:
    """Return VADER's compound score of a text (Hutto and Gilbert 2014), -1 to 1."""
    return steady(_vader()(text)["compound"])


VADER = LexiconVoter("VADER", vader_score, threshold=0.15, certain=0.8)
