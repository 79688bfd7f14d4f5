"""Faults of model providers and their outcomes. docs/models.md summarizes them."""

import json
from collections.abc import Callable, Sequence
from typing import Literal, NamedTuple

from tests.support.connectors.models.servers import PROSE, VOTE, Response, Wire, made

GOOD = json.dumps(VOTE)


def vote(**changes: object) -> str:
    """Return a vote as JSON, with some fields changed."""
    return json.dumps({**VOTE, **changes})


class Fault(NamedTuple):
    """What a provider does with each request, and the resulting verdict."""

    what: str
    script: Callable[[Wire], Sequence[Response]]
    event: str
    """`VerdictGiven`, or the reason of the `VerdictFailed`."""
    calls: int
    charged: Literal["reported", "worst", "nothing"]
    """Charge per call: the reported usage, the worst case or nothing. A call retried after a 429 or 500 is free."""
    within_s: float = 30.0


def _then_good(first: Callable[[Wire], Response]) -> Callable[[Wire], Sequence[Response]]:
    return lambda wire: (first(wire), wire.votes(GOOD))


def _always(response: Callable[[Wire], Response]) -> Callable[[Wire], Sequence[Response]]:
    return lambda wire: (response(wire),)


FAULTS: tuple[Fault, ...] = (
    Fault("answers in the form", _always(lambda wire: wire.votes(GOOD)), "VerdictGiven", 1, "reported"),
    Fault("declines to answer", _always(lambda wire: wire.refuses()), "refused", 1, "reported"),
    Fault(
        "a guardrail or filter steps in",
        _always(lambda wire: wire.votes(text="Sorry, no.", stop=wire.filtered)),
        "refused",
        1,
        "reported",
    ),
    Fault(
        "a guardrail or filter steps in behind an answer",
        _always(lambda wire: wire.votes(GOOD, stop=wire.filtered)),
        "refused",
        1,
        "reported",
    ),
    Fault(
        "429 with Retry-After: 1, then answers",
        _then_good(lambda w: w.error(429, Retry_After="1")),
        "VerdictGiven",
        2,
        "reported",
    ),
    Fault("429 again and again", _always(lambda wire: wire.error(429)), "unavailable", 2, "nothing"),
    Fault(
        "429 with Retry-After: 3600", _always(lambda w: w.error(429, Retry_After="3600")), "unavailable", 1, "nothing"
    ),
    Fault("500, then answers", _then_good(lambda wire: wire.error(500)), "VerdictGiven", 2, "reported"),
    Fault("500 again and again", _always(lambda wire: wire.error(500)), "unavailable", 2, "nothing"),
    Fault("503 again and again", _always(lambda wire: wire.error(503)), "unavailable", 2, "nothing"),
    Fault("529 (overloaded) again and again", _always(lambda wire: wire.error(529)), "unavailable", 2, "nothing"),
    Fault("504: gave up on the model", _always(lambda wire: wire.error(504)), "timeout", 1, "worst"),
    Fault("401: the key is not accepted", _always(lambda wire: wire.error(401)), "unavailable", 1, "nothing"),
    Fault("403: the key may not do this", _always(lambda wire: wire.error(403)), "unavailable", 1, "nothing"),
    Fault("404: no such model", _always(lambda wire: wire.error(404)), "unavailable", 1, "nothing"),
    Fault("400: the request is not taken", _always(lambda wire: wire.error(400)), "unavailable", 1, "nothing"),
    Fault(
        "redirects to another address",
        _always(lambda _: made({}, 307, Location="http://127.0.0.1:9/elsewhere")),
        "unavailable",
        1,
        "nothing",
    ),
    Fault("the connection is refused", lambda _: (), "unavailable", 2, "nothing"),
    Fault(
        "the connection is closed without a word", _always(lambda _: Response(closed=True)), "unavailable", 1, "worst"
    ),
    Fault(
        "the answer is cut in the middle",
        _always(lambda wire: Response(wire.votes(GOOD).body, cut=True)),
        "unavailable",
        1,
        "worst",
    ),
    Fault("silence", _always(lambda _: Response(silent=True)), "timeout", 1, "worst", 0.8),
    Fault(
        "the answer drips",
        _always(lambda wire: Response(wire.votes(GOOD).body + b" " * 100_000, drip_s=0.05)),  # for over an hour
        "timeout",
        1,
        "worst",
        0.8,
    ),
    Fault("the body is no JSON", _always(lambda wire: Response(wire.votes(GOOD).body[:-9])), "unavailable", 1, "worst"),
    Fault("the body is empty", _always(lambda _: Response()), "unavailable", 1, "worst"),
    Fault("the body has another shape", _always(lambda _: made({"answer": VOTE})), "unavailable", 1, "worst"),
    Fault("no content at all", _always(lambda wire: wire.votes()), "unparsable", 2, "reported"),
    Fault(
        "prose that holds a good answer", _always(lambda wire: wire.votes(text=PROSE)), "VerdictGiven", 1, "reported"
    ),
    Fault("two answers", _always(lambda wire: wire.votes(GOOD, vote(action="SELL"))), "unparsable", 2, "reported"),
    Fault(
        "the answer stops at max_reply_tokens",
        _always(lambda w: w.votes(GOOD, stop=w.cut_off)),
        "unparsable",
        2,
        "reported",
    ),
    Fault("a field is missing", _always(lambda wire: wire.votes('{"action": "BUY"}')), "unparsable", 2, "reported"),
    Fault("a field too many", _always(lambda wire: wire.votes(vote(order="now"))), "unparsable", 2, "reported"),
    Fault(
        "an unknown action", _always(lambda wire: wire.votes(vote(action="STRONG BUY"))), "unparsable", 2, "reported"
    ),
    Fault("confidence 1.7", _always(lambda wire: wire.votes(vote(confidence=1.7))), "unparsable", 2, "reported"),
    Fault(
        "confidence as a text", _always(lambda wire: wire.votes(vote(confidence="0.7"))), "unparsable", 2, "reported"
    ),
    Fault("a stop below zero", _always(lambda wire: wire.votes(vote(stop_price=-1))), "VerdictGiven", 1, "reported"),
    Fault("a BUY of size 50", _always(lambda wire: wire.votes(vote(size_hint=50))), "unparsable", 2, "reported"),
    Fault("a list in place of the form", _always(lambda wire: wire.votes("[]")), "unparsable", 2, "reported"),
    Fault(
        "does not fit, then does", _then_good(lambda w: w.votes(vote(confidence=1.7))), "VerdictGiven", 2, "reported"
    ),
)
