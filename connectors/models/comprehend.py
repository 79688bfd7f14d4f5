"""Amazon Comprehend's BatchDetectSentiment: scores English texts from -1 to 1, either all of them or none.

Region, keys and endpoint come from AWS's own variables. Costs are computed before a call.
"""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from math import isfinite
from typing import Annotated

import msgspec
from msgspec import Meta

from quorum.connectors.models.aws import client, invoke
from quorum.connectors.models.deadline import Calls
from quorum.connectors.models.provider import CallError, error_code_of
from quorum.connectors.models.refusals import unreadable

NAME = "Comprehend"
MAX_TEXTS = 25
"""Maximum number of texts per call."""
MAX_TEXT_BYTES = 5000
"""Maximum size of a text in UTF-8; longer texts are truncated."""
UNIT_CHARS, MIN_UNITS = 100, 3
"""Each text is charged per started unit of 100 characters, with a minimum of 3 units."""
USD_PER_UNIT = Decimal("0.0001")
"""From https://aws.amazon.com/comprehend/pricing/ in June 2026, without the discount for large volumes."""
THRESHOLD = 0.2
"""Score from which a text counts as positive or negative. Taken from `finance`, whose scores are built alike; not
validated on labeled data.
"""
LONGEST_S = 10.0
"""Maximum duration of a call, in seconds."""
Part = Annotated[float, Meta(ge=0.0, le=1.0)]


class _Scores(msgspec.Struct, frozen=True, rename="pascal"):
    positive: Part
    negative: Part


class _Result(msgspec.Struct, frozen=True, rename="pascal"):
    index: int
    sentiment_score: _Scores


class _Error(msgspec.Struct, frozen=True, rename="pascal"):
    error_code: str = ""


class _Answer(msgspec.Struct, frozen=True, rename="pascal"):
    result_list: tuple[_Result, ...]
    error_list: tuple[_Error, ...] = ()


class Comprehend:
    """Client for the service."""

    def __init__(self) -> None:
        """Create the client without calling the service. Raises BookError if the region or the keys are missing."""
        self._detect = client("comprehend", "Amazon Comprehend", LONGEST_S).batch_detect_sentiment
        self._calls: Calls[_Answer] = Calls()

    def scores(self, texts: Sequence[str], within_s: float) -> list[float]:
        """Return the score (Positive - Negative) of each of up to `MAX_TEXTS` non-blank texts, in one call.

        Raises CallError unless every text is scored in time.
        """
        longest_s = min(within_s, LONGEST_S)
        request = {"TextList": [readable(text) for text in texts], "LanguageCode": "en"}
        return _read(
            self._calls.run(lambda: invoke(self._detect, _Answer, longest_s, **request), longest_s), len(texts)
        )


def _read(response: _Answer, count: int) -> list[float]:
    if response.error_list:
        code = error_code_of(response.error_list[0].error_code) or "no reason"
        raise CallError("refused", f"{len(response.error_list)} of {count} texts have no score ({code})")
    scores = {
        each.index: each.sentiment_score.positive - each.sentiment_score.negative for each in response.result_list
    }
    is_complete = len(response.result_list) == count and sorted(scores) == list(range(count))
    if not is_complete or not all(map(isfinite, scores.values())):
        raise unreadable()
    return [scores[n] for n in range(count)]


def readable(text: str) -> str:
    """Return the beginning of a text that fits into a call, cut at a whole character."""
    return text.encode()[:MAX_TEXT_BYTES].decode(errors="ignore")


def cost(texts: Sequence[str]) -> Decimal:
    """Return the cost of scoring these texts, in USD."""
    units = sum(max(MIN_UNITS, -(-len(readable(text)) // UNIT_CHARS)) for text in texts)
    return units * USD_PER_UNIT
