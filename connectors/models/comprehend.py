"""Amazon Comprehend's BatchDetectSentiment: scores English texts from -1 to 1, either all of them or none.

Region, keys and endpoint come from AWS's own variables. Costs are computed before a call.
"""

import time
from collections.abc import Callable, Sequence
from decimal import Decimal
from hashlib import sha256
from itertools import islice
from math import isfinite
from threading import Lock
from typing import Annotated, Any

import msgspec
from msgspec import Meta
from msgspec.structs import replace

from quorum.connectors.budget import Budget, OverBudgetError
from quorum.connectors.models.aws import client, invoke
from quorum.connectors.models.client import MIN_CALL_S, SPARE_S, Emit, failure_of
from quorum.connectors.models.deadline import Calls
from quorum.connectors.models.http_errors import unreadable
from quorum.connectors.models.provider import FREE, CallError, error_code_of
from quorum.connectors.text_cleaning import tidied
from quorum.connectors.voters.lexicons import CACHED_TEXTS, LexiconVoter, steady
from quorum.connectors.voters.portfolio import PerInstrument
from quorum.connectors.voters.protocol import Answer
from quorum.schemas.events.verdicts import (
    NOTHING,
    ModelCallEnded,
    ModelCallStarted,
    QuestionEvent,
    TextPart,
    VerdictRequested,
)

NAME = "Comprehend"
MAX_TEXTS = 25
"""Maximum number of texts per call."""
MAX_TEXT_BYTES = 5000
"""Maximum size of a text in UTF-8; longer texts are truncated."""
UNIT_CHARS = 100
MIN_UNITS = 3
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
    """A client of Amazon Comprehend's sentiment analysis."""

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


class ComprehendVoter:
    """Votes by the sentiment that Amazon Comprehend finds in a question's texts.

    Thread-safe. Recent scores are cached, so a text is not paid for again with each question.
    """

    def __init__(self, name: str, parameters: str, budget: Budget, emit: Emit, clock: Callable[[], int]) -> None:
        """Raises BookError as `Comprehend` does."""
        self._name = name
        self._parameters = parameters
        self._budget = budget
        self._emit = emit
        self._clock = clock
        self._service = Comprehend()
        self._turn = Lock()
        self._scores = dict[str, float]()

    def answer(self, request: VerdictRequested, within_s: float) -> Answer:
        until = time.monotonic() + within_s - SPARE_S
        costs = list[Decimal]()
        with self._turn:
            for oldest in list(islice(self._scores, max(len(self._scores) - CACHED_TEXTS, 0))):
                del self._scores[oldest]
            new = [text for text in texts_of(request) if text not in self._scores]
            try:
                for first in range(0, len(new), MAX_TEXTS):
                    self._score(request, new[first : first + MAX_TEXTS], until, costs)
                voter = LexiconVoter(NAME, lambda text: self._scores.get(text, 0.0), THRESHOLD, certain=1.0)
                answer = PerInstrument(voter).answer(request, within_s)
            except OverBudgetError as error:
                answer = Answer(said=failure_of(error))
            except CallError as error:
                failure = replace(failure_of(error), reason="timeout" if error.outcome == "timeout" else "unavailable")
                answer = Answer(said=failure, was_asked=error.was_asked)
        return replace(answer, parameters_sha256=self._parameters, cost_usd=sum(costs, NOTHING))

    def _score(self, request: VerdictRequested, texts: list[str], until: float, costs: list[Decimal]) -> None:
        """Make one call between its two events, and add its cost to `costs`. Raises OverBudgetError or CallError."""
        if until - time.monotonic() < MIN_CALL_S:
            raise CallError("timeout", "no time is left for a call", was_asked=False)
        at = self._clock()
        price = cost(texts)
        attempt = len(costs) + 1
        about: dict[str, Any] = {"key": request.book, "book": request.book, "model": self._name}
        about |= {"occurred_at": at, "observed_at": at}
        started = ModelCallStarted(
            **about,
            id=f"{request.id}/call/{attempt}/{at}",
            cause=request.origin[0],
            place=request.origin[1],
            provider="comprehend",
            model_id=NAME,
            attempt=attempt,
            prompt_sha256=request.prompt_sha256,
            parameters_sha256=self._parameters,
            sent_sha256=sha256(msgspec.json.encode(texts)).hexdigest(),
            worst_cost_usd=price,
            sent=tidied("text", "\n".join(texts)),
        )
        about |= {"id": f"{started.id}/end", "cause": started.id, "request": request.id}
        hold = self._budget.reserve(self._name, price, at)
        try:
            self._emit(started)
            scores = list(map(steady, self._service.scores(texts, until - time.monotonic())))
            self._scores.update(zip(texts, scores, strict=True))
            self._emit(ModelCallEnded(**about, outcome="answered", reply=str(scores), cost_usd=price))
        except CallError as error:
            price = NOTHING if error.reply == FREE else price
            self._emit(ModelCallEnded(**about, outcome=error.outcome, detail=error.detail, cost_usd=price))
            raise
        finally:
            self._budget.settle(hold, price)
            costs.append(price)


def texts_of(*questions: QuestionEvent) -> list[str]:
    """Return the distinct, non-blank news items and posts in the prompts of these questions."""
    parts = (part for question in questions for part in question.prompt)
    return list(dict.fromkeys(part.text for part in parts if type(part) is TextPart and part.text.strip()))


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
