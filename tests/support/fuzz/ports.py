"""Bytes sent to the webhook and the health server: valid requests, malformed requests and noise.

`cases` is reproducible from its seed. Requests are signed at `NOW` with `SECRET`.
"""

import json
from collections.abc import Iterator
from random import Random
from typing import Any, Literal, NamedTuple

from quorum.connectors.feeds.webhook import SIGNATURE, TIMESTAMP, sign
from quorum.schemas.base import NS_PER_S

NOW = 1_767_225_600
SECRET = "a secret of the fuzzer's own"
KEY = "BTC"
OTHER = "BTC/USD@x"
"""The key allowed for posted news, and a key of market data."""
METHODS = ("GET", "POST", "PUT", "HEAD", "OPTIONS", "DELETE", "CONNECT", "TRACE", "PRI", "post", "G\x00T", "")
PATHS = (
    "/",
    "/metrics",
    "/healthz",
    "/readyz",
    "*",
    "//",
    "/%00",
    "/%ff",
    "/../healthz",
    "http://e/healthz",
    "/" * 9_000,
    "",
)
HEADERS = (
    "Host: localhost", "Host: e.example", "Host: [", "Host: a, b", "Host: ", "Host: \x01", "Content-Length: 5",
    "Content-Length: -1", "Content-Length: 99999999999999999999", "Content-Length: 5, 5", "Transfer-Encoding: chunked",
    "Transfer-Encoding: gzip, chunked", "Transfer-Encoding:\tchunked", "Content-Encoding: gzip", "Content-Encoding: br",
    "Expect: 100-continue", "Expect: a pony", "Connection: upgrade", "Upgrade: websocket", "Connection: keep-alive",
    "Range: bytes=0-", "Cookie: " + "a=b;" * 1_500, "A" * 9_000 + ": b", ": b", "no colon", " folded: b", "X: \xff\xfe",
    f"{TIMESTAMP}: {NOW}", f"{TIMESTAMP}: 9e9", f"{SIGNATURE}: {'0' * 64}", f"{SIGNATURE}: ",
)  # fmt: skip
BODIES = (
    b"",
    b"hello",
    b"5\r\nhello\r\n0\r\n\r\n",
    b"ffffffffffffffff\r\nx",
    b"-1\r\n\r\n",
    b"0\r\nA: b\r\n\r\n",
    b"\x1f\x8b",
)


class Case(NamedTuple):
    """Data sent to a port."""

    port: Literal["webhook", "health"]
    data: bytes
    news: str = ""
    """Id of the news that this request may publish; empty if it may publish none."""
    is_intact: bool = False
    """Whether that news must be published."""


def cases(seed: int, count: int) -> Iterator[Case]:
    """Yield `count` cases."""
    random = Random(seed)
    for number in range(count):
        match random.randrange(6):
            case 0 | 1:
                yield _posted(random, f"news-{number}")
            case 2:
                yield _damaged(random, _posted(random, f"news-{number}"))
            case 3:
                yield Case(random.choice(("webhook", "health")), random.randbytes(random.randrange(300)))
            case _:
                yield Case(random.choice(("webhook", "health")), _request(random))


def _posted(random: Random, id_: str) -> Case:
    """Return a post with valid news, or one with forbidden content, an old timestamp or a wrong signature."""
    article: dict[str, Any] = {"title": "bitcoin", "id": id_, "key": KEY}
    at = {"occurred_at": NOW * NS_PER_S, "observed_at": NOW * NS_PER_S, "id": id_}
    trade = {"type": "TradeTicked", "key": OTHER, "price": 1.0, "size": 1.0, **at}
    command = {"type": "KillSwitchPulled", "key": "book", "operator": "x", **at}
    unfit: Any = random.choice(
        (trade, command, article | {"key": OTHER}, article | {"more": 1}, [article, trade], {**trade, "key": KEY}, 7)
    )
    fits = random.random() < 0.5
    body = json.dumps(article if fits else unfit).encode()
    secret, stamp = random.choice(((SECRET, NOW), (SECRET, NOW), (SECRET, NOW - 301), (SECRET[:-1], NOW)))
    is_good = fits and (secret, stamp) == (SECRET, NOW)
    head = f"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: {len(body)}\r\n{TIMESTAMP}: {stamp}\r\n"
    data = f"{head}{SIGNATURE}: {sign(secret, str(stamp), body)}\r\n\r\n".encode() + body
    return Case("webhook", data, id_ if is_good else "", is_good)


def _damaged(random: Random, posted: Case) -> Case:
    """Return a request with bytes lost, changed or repeated. Its signed body may still be intact."""
    data = bytearray(posted.data)
    for _ in range(random.randint(1, 3)):
        at = random.randrange(len(data))
        size = random.choice((0, 1, 2, 40))
        data[at : at + size] = random.choice((b"", b"\r\n", b"\x00", b"0", b" ", bytes(data[at : at + 2 * size])))
    return posted._replace(data=bytes(data), is_intact=False)


def _request(random: Random) -> bytes:
    """Return a request assembled from valid and invalid parts."""
    version = random.choice(("HTTP/1.1",) * 12 + ("HTTP/1.0", "HTTP/2.0", "HTTP/9", ""))
    line = f"{random.choice(METHODS[:2] * 10 + METHODS)} {random.choice(PATHS[:4] * 5 + PATHS)} {version}"
    host = (
        ["Host: localhost"] if random.random() < 0.9 else []
    )  # without a Host header, the rest of the request is not checked
    lines = [line, *host, *random.choices(HEADERS, k=random.choice((0, 0, 1, 1, 2, 100)))]
    end = random.choice(("\r\n",) * 12 + ("\n", "\r"))
    body = random.choice(BODIES) if random.random() < 0.3 else b""
    return (end.join(lines) + 2 * end).encode("latin-1") + body
