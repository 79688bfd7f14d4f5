"""A cache of recent answers from outside models: a repeated question is answered without a call.

The key is everything that determines the answer: the model, its parameters, and the prompt as sent. Memory is bounded.
"""

from collections import OrderedDict
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from quorum.connectors.models.mask import masked_close
from quorum.connectors.models.prompts import render, sent_sha256
from quorum.replay.cassette.gateway import as_answer_to, parameters_of
from quorum.replay.cassette.recorded import Verdict
from quorum.schemas.book.book import Book
from quorum.schemas.events.verdicts import NOTHING, PORTFOLIO, VerdictGiven, VerdictRequested

MAX_ANSWERS = 20_000
"""Maximum number of answers. The least recently used one is evicted."""


class CacheKey(NamedTuple):
    """The cache key of a model's answer: the model, and the digests of its parameters and of the prompt as sent."""

    model: str
    parameters_sha256: str
    sent_sha256: str
    masked_close: float | None = None
    """The real closing price if the prompt hides prices, or else None.

    Two such prompts can read the same at different price levels, and a stop price that suits one would be wrong for the
    other.
    """


class AnswerCache:
    """Caches the models' answers by question. Failures are not cached, so their questions are asked again."""

    def __init__(self, books: Sequence[Book], max_answers: int = MAX_ANSWERS) -> None:
        """Start empty."""
        self._max_answers = max_answers
        self._parameters = {book.name: parameters_of(book) for book in books}
        self._uncacheable_models = {
            (book.name, name) for book in books for name, model in book.models.items() if model.code or model.tools
        }
        self._answers: OrderedDict[CacheKey, VerdictGiven] = OrderedDict()

    def __len__(self) -> int:
        """Return the number of answers."""
        return len(self._answers)

    def key(self, request: VerdictRequested) -> CacheKey | None:
        """Return the cache key of a request to an outside model, or None if its answer must not be cached."""
        # A Python voter, or one with tools, sees more than the rendered prompt.
        if (request.book, request.model) in self._uncacheable_models:
            return None

        # An anonymized prompt hides the real names and prices. If it is about the whole portfolio, the same made-up
        # names may stand for other instruments the next time.
        hidden_price = masked_close(request)  # the real last price; None unless the prompt is anonymized
        if request.instrument == PORTFOLIO and hidden_price:
            return None

        try:
            prompt_digest = sent_sha256(render(request))
        except Exception:  # noqa: BLE001 - this request fails when its model is asked, without affecting others
            return None
        parameters_digest = self._parameters[request.book][request.model]
        return CacheKey(request.model, parameters_digest, prompt_digest, hidden_price)

    def add(self, key: CacheKey, verdict: VerdictGiven) -> None:
        """Cache an answer, and evict the least recently used one if the cache is full. A reused answer is ignored."""
        if verdict.repeats:
            return
        self._answers[key] = verdict
        self._answers.move_to_end(key)
        if len(self._answers) > self._max_answers:
            self._answers.popitem(last=False)

    def find(self, key: CacheKey) -> VerdictGiven | None:
        """Return the latest answer to a question, or None."""
        verdict = self._answers.get(key)
        if verdict is not None:
            self._answers.move_to_end(key)
        return verdict


def reused_verdict(recorded: VerdictGiven, request: VerdictRequested, latency_ms: int) -> Verdict:
    """Return a recorded answer as the verdict on `request`, observed `latency_ms` after it and at no cost."""
    free_verdict = replace(recorded, repeats=recorded.id, prompt_tokens=0, reply_tokens=0, cost_usd=NOTHING)
    return as_answer_to(replace(free_verdict, prompt_sha256=request.prompt_sha256, latency_ms=latency_ms), request)
