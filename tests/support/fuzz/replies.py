"""Replies of model providers: valid and nearly valid votes, errors that quote an API key, and noise.

`cases` is reproducible from its seed, and `Services` replies with the cases.
"""

import json
from collections.abc import Iterator
from functools import partial
from importlib import import_module
from io import BytesIO
from random import Random
from typing import Any, NamedTuple

import anthropic
import msgspec
import openai
import pytest
from botocore.awsrequest import AWSResponse, HeadersDict

from quorum.connectors.models import provider_of
from quorum.connectors.models.prompts import Rendered
from quorum.connectors.models.provider import Provider, Reply
from quorum.schemas.book.book import ModelSettings
from tests.support.connectors.models.servers import VOTE, WIRES, Response, Wire

STOPS = ("", "", "", "stop", "end_turn", "tool_use", "max_tokens", "length", "refusal", "content_filter", "?", "\x00")
STATUSES = (400, 401, 403, 404, 408, 409, 413, 418, 422, 424, 429, 500, 502, 503, 504, 529, 599, 301, 204, 101)
ODD: tuple[Any, ...] = (
    None, True, False, 0, -1, 1, 2, 1e308, -0.0, 10**40, "", "BUY", "buy", "HOLD ", "0.7", "NaN", "\ud800", "\x00",
    "\u202e", [], {}, [[]], ["x"] * 70, {"action": "SELL"}, "x" * 30_000, "\\" * 50, "**" * 2_000, "!" * 300_000,
)  # fmt: skip
RAW = (
    "NaN",
    "Infinity",
    "-Infinity",
    "1e999",
    "9" * 5_000,
    "0x1",
    "'BUY'",
    "[" * 5_000,
    '{"a":' * 3_000,
    "",
    "tru",
    "01",
)
"""Replacements for a value that are not JSON, or JSON that no program should accept."""


SECRETS = ("sk-test-0123456789abcdef-secret", "hunter2hunter9", "our_local_key")
AWS_SECRET = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYTESTKEY123"
"""AWS secret keys all have this length; the SDK never reveals which one it used."""


class Case(NamedTuple):
    """A service's response, and the API key that the request contained."""

    wire: Wire
    secret: str
    response: Response


def cases(seed: int, count: int) -> Iterator[Case]:
    """Yield `count` cases."""
    random = Random(seed)
    for _ in range(count):
        wire = random.choice(WIRES)
        secret = AWS_SECRET if wire.kind == "bedrock" else random.choice(SECRETS)
        make = random.choice((_vote, _vote, _vote, _damaged, _damaged, _error, _error, _other))
        yield Case(wire, secret, make(random, wire, secret))


def _vote(random: Random, wire: Wire, secret: str) -> Response:
    """Return a vote with up to three changes, sometimes repeated, missing or accompanied by text."""
    votes = [_form(random) for _ in range(random.choice((1, 1, 1, 1, 1, 0, 2)))]
    text = random.choice(("", "", "I would buy."))
    tool = random.choice(("vote", "vote", "vote", "vote", "order"))
    return wire.votes(*votes, text=text, stop=random.choice(STOPS), tool=tool)


def _form(random: Random) -> str:
    fields: dict[str, Any] = dict(VOTE)
    for _ in range(random.choice((0, 0, 1, 1, 2, 3))):
        name = random.choice([*VOTE, "order", "Action"])
        match random.randrange(4):
            case 0:
                fields.pop(name, None)
            case 1:
                fields[name] = random.choice([*ODD, *VOTE.values()])
            case 2:
                fields[name] = random.choice(
                    (random.uniform(-2, 2), random.randint(-5, 10**12), round(random.random(), 2))
                )
            case _:
                fields = {name: fields.get(name), **fields}
    text = json.dumps(fields)
    if random.random() < 0.1:
        name = random.choice(list(VOTE))
        text = text.replace(f'"{name}": ', f'"{name}": {random.choice(RAW)}', 1)
    if random.random() < 0.05:
        text = text[:-1] + f', "action": {json.dumps(random.choice(("BUY", "SELL")))}}}'
    return text


def _damaged(random: Random, wire: Wire, secret: str) -> Response:
    """Return a vote with bytes lost or changed, truncated, or with a byte order mark."""
    body = bytearray(_vote(random, wire, secret).body)
    for _ in range(random.randint(1, 4)):
        at = random.randrange(len(body) + 1)
        body[at : at + random.choice((0, 1, 1, 5, 100))] = random.choice(
            (b"", b'"', b"{", b"}", b"\xff", b"\x00", b",", b"9")
        )
    content = random.choice((body, body, body[: len(body) // 2], b"\xef\xbb\xbf" + body))
    return Response(bytes(content))


def _error(random: Random, wire: Wire, secret: str) -> Response:
    """Return an error that quotes the API key, intact or with a character inserted, in one of its fields."""
    at = random.randrange(1, len(secret))
    between = random.choice(("", "", "\x00", "\x7f", "\u200b", "\ud800"))
    quoted = secret[:at] + between + secret[at:]
    filler = random.choice(("", "x", "!" * random.choice((10, 200_000)), "Bearer " * 1_000, "a b " * 50_000))
    message = filler + random.choice(("", " ")) + quoted + random.choice(("", ".", " is no key"))
    odd: Any = random.choice((message, message, message, quoted, [message], {"key": quoted}, None, 7))
    error = {
        "message": odd,
        "type": random.choice(("an_error", quoted)),
        "code": random.choice((None, quoted, "x_y", 3)),
    }
    body = random.choice(({"error": error}, error, {"error": odd}, [error], message, None))
    headers = {"Content-Type": "application/json", "Retry-After": random.choice(("1", "-1", "soon", "9" * 400))}
    if wire.kind == "bedrock":
        headers["x-amzn-ErrorType"] = random.choice(("ThrottlingException", "ValidationException", "X"))
    return Response(json.dumps(body).encode(), random.choice(STATUSES), headers)


def _other(random: Random, wire: Wire, secret: str) -> Response:
    """Return a body with unexpected JSON, or none at all."""
    body = json.dumps(random.choice(ODD)) if random.random() < 0.5 else random.choice(RAW)
    status = random.choice((200, 200, 200, *STATUSES))
    return Response(random.choice((body.encode(), random.randbytes(random.randrange(500)))), status)


class Services:
    """The three model services without a network: responses are injected below their SDKs."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        """Create a provider for each API key; `patch` sets the environment and the SDKs' HTTP client."""
        self._reply = Response()
        http = import_module(openai.DefaultHttpxClient.__mro__[1].__module__)
        transport = http.MockTransport(
            lambda _: http.Response(self._reply.status, headers=self._reply.headers, content=self._reply.body)
        )
        for sdk in (anthropic, openai):
            patch.setattr(sdk, "DefaultHttpxClient", partial(sdk.DefaultHttpxClient, transport=transport))
        patch.setenv("QUORUM_KEYS", "127.0.0.1:9=QUORUM_TEST_KEY,127.0.0.1:9=AWS")
        self._providers: dict[tuple[str, str], Provider] = {}
        for wire in WIRES:
            for secret in (AWS_SECRET,) if wire.kind == "bedrock" else SECRETS:
                patch.setenv("AWS_SECRET_ACCESS_KEY" if wire.kind == "bedrock" else "QUORUM_TEST_KEY", secret)
                self._providers[wire.kind, secret] = provider_of(_settings(wire), 5.0)
        converse: Any = self._providers["bedrock", AWS_SECRET]
        converse._converse.__self__.meta.events.register("before-send", self._send)

    def _send(self, request: Any, **_: object) -> AWSResponse:
        reply = self._reply
        return AWSResponse(request.url, reply.status, HeadersDict(reply.headers), _Raw(reply.body))

    def call(self, case: Case) -> Reply:
        """Call the service of a case. Raises what its provider raises."""
        self._reply = case.response
        return self._providers[case.wire.kind, case.secret].call(Rendered("system", "user"), None, 5.0, 1024)


class _Raw(BytesIO):
    def stream(self) -> Iterator[bytes]:
        yield self.read()


def _settings(wire: Wire) -> ModelSettings:
    fields = {"kind": wire.kind, "model_id": "anthropic.claude-3-test", "endpoint": "http://127.0.0.1:9"}
    return msgspec.convert(
        fields if wire.kind == "bedrock" else fields | {"api_key_env": "QUORUM_TEST_KEY"}, ModelSettings
    )
