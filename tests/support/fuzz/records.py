"""Hostile records for any topic: garbage, and events of every type with fields that are wrong or merely unexpected."""

import json  # the bytes that a seed gives depend on its exact spaces and escapes
import time
from collections.abc import Sequence
from hashlib import sha256
from random import Random
from typing import Any

from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.book.book import Book, settings_of
from quorum.schemas.codec import encode
from quorum.schemas.topics import EVENT_TYPES, JOURNAL, Topic
from quorum.streams.transports.kafka.wire import OFFSET
from tests.support.fuzz.wire import Raw
from tests.support.schemas.samples import full, sparse

HUGE_BYTES = 900_000
GARBAGE = (
    *(None, b"", b"\n", b"\x00", b"\xff\xfe", b"\xed\xa0\x80", b"null", b"[]", b"{}", b"0", b"-1", b"1e999", b'"text"'),
    *(b"9" * 30, b"9" * 5_000, b"[" * 5_000, b'{"a":' * 2_000, b'{"type":"Unheard"}', b'{"type":[]}', b"\x1b[2J[/]"),
    *(b'{"\xff":1}', b'{"id":"\xff"}', b'{"seqs":{"\xff":1}}', b'{"seqs":{"":-1}}', b'{"offsets":{"fills":{"x":1}}}'),
)
JSON = (
    *(
        "null",
        "true",
        "0",
        "-1",
        "1",
        "1.5",
        "1e308",
        "-1e308",
        "1e999",
        "5e-324",
        "[]",
        "{}",
        "[[]]",
        '{"a":-1}',
        '""',
    ),
    *(str(2**31), str(2**63 - 1), str(2**63), str(-(2**63)), str(10**40), "9" * 5_000, "[" * 2_000 + "]" * 2_000),
    *('"0"', '"-1"', '"NaN"', '"sNaN"', '"-Infinity"', '"1E+999999"', '"1E-999999"', '"1E+30"', f'"{"9" * 400}"'),
    *('"\\u0000"', '"\\ud800"', '"a\\nb"', '"\\u001b[2J[/]"', '"../.."', '"%s{0}"', '"{}"', json.dumps("[" * 2_000)),
    *(json.dumps("é" * 500), json.dumps("x" * 30_000), "4102444799999999999", "31536000000000001"),
)
NAMES = (b"type", b"id", b"count", b"position", OFFSET.encode(), b"writer", b"", b"type\x00", b"\xff\xfe", b"\xc0\x80")
TIMESTAMPS_MS = (-1, -2, -(2**62), 0, 1, 2**31, 2**53, 2**63 - 1)


class Forger:
    """Draws records. Events among them name one of `books`, so other books are touched only by sharing their topics."""

    def __init__(self, seed: int, books: Sequence[Book]) -> None:
        self.rng = Random(seed)
        self._books = books
        self._samples = {kind: (encode(full(kind)), encode(sparse(kind))) for kind in EVENT_TYPES}

    def record(self, topic: Topic) -> Raw:
        """Return a record for a topic."""
        book = self.rng.choice(self._books)
        now_ms = time.time_ns() // NS_PER_MS
        value = self._value(topic, book)
        key = self.rng.choice((book.name.encode(), f"{book.name}/executor".encode(), self._garbage()))
        return Raw(value, key, self.headers(), self.rng.choice(TIMESTAMPS_MS) if self._chance(0.2) else now_ms)

    def headers(self) -> list[tuple[bytes | None, bytes | None]]:
        """Return headers with invalid, repeated and misleading names and values."""
        if self._chance(0.0005):
            return [(b"", None)] * 110_000  # librdkafka reads 100,000
        names = self.rng.choices(NAMES, k=self.rng.choice((0, 0, 1, 2, 5)))
        return [(self._garbage() if self._chance(0.02) else name, self._garbage()) for name in names]

    def _chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def _garbage(self) -> bytes | None:
        if self._chance(0.0003):
            return self.rng.randbytes(HUGE_BYTES)
        return self.rng.randbytes(self.rng.randrange(64)) if self._chance(0.2) else self.rng.choice(GARBAGE)

    def _value(self, topic: Topic, book: Book) -> bytes | None:
        if self._chance(0.2):
            return self._garbage()
        is_misplaced = topic.name == JOURNAL or not topic.events or self._chance(0.2)
        value = self._event(self.rng.choice(EVENT_TYPES if is_misplaced else topic.events), book)
        if self._chance(0.1):
            at = self.rng.randrange(len(value))
            return value[:at] + (self._garbage() or b"") + value[at + self.rng.choice((0, 1, len(value))) :]
        return value

    def _event(self, kind: type[Event], book: Book) -> bytes:
        """Return a valid event of the book, or one with a field or two replaced."""
        now = time.time_ns()
        fields = json.loads(self.rng.choice(self._samples[kind]))
        key = self.rng.choice((book.name, book.instruments[0].id))
        fields |= {"id": f"forged-{self.rng.getrandbits(40)}", "key": key, "book": book.name}
        fields |= {"seq": self.rng.choice((0, 1, 2, 50, 10**9)), "occurred_at": now, "observed_at": now}
        if "settings" in fields and self._chance(0.5):
            settings = settings_of(book)
            fields["settings"] = settings if self._chance(0.3) else self._replaced(json.loads(settings))
        if "model" in fields and self._chance(0.5):
            fields["model"] = self.rng.choice(sorted(book.models))
        if "state_sha256" in fields:
            fields |= {"state": "", "state_sha256": sha256(b"").hexdigest()}
        texts = {name: json.dumps(value) for name, value in fields.items()}
        for _ in range(self.rng.choice((0, 1, 1, 2))):
            name = self.rng.choice(sorted(texts))
            texts[name] = self._replaced(fields[name])
        return ("{" + ",".join(f'"{name}":{text}' for name, text in texts.items()) + "}").encode()

    def _replaced(self, value: Any) -> str:
        """Return hostile JSON for a value, or for one of its parts."""
        if not isinstance(value, dict | list) or not value or self._chance(0.3):
            return self.rng.choice(JSON)
        at: Any = self.rng.choice(sorted(value)) if isinstance(value, dict) else self.rng.randrange(len(value))
        changed = value.copy()
        changed[at] = "REPLACED"
        return json.dumps(changed).replace('"REPLACED"', self._replaced(value[at]))
