"""Damage the bytes, lines or fields of a file, and search for damage that the program handles badly."""

import json
import re
import resource
from argparse import ArgumentParser
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any

from tests.support.patience import cpu_limit

MAX_WORK = 20
"""Processor time of a case, in the reference jobs of `cpu_limit`."""
MAX_BYTES = 1_000_000_000
ODD: tuple[Any, ...] = (
    None, True, False, 0, -1, 1, 2**63, -(2**63), 10**40, 0.5, 1e308, "", "0", "-1", "NaN", "Infinity", "1e999", "\x00",
    "\x1b[2J", "\u202e", "\ud800", "\n", "x" * 5_000, "../../../etc/passwd", "/dev/zero", "/dev/stdin", "s3://evil/x",
    [], {}, [[]], [None] * 200, {"type": "OrderFilled"}, "OrderFilled", "BTC/USD@x", 1_704_067_200_000_000_000,
)  # fmt: skip
RAW = (b"NaN", b"1e999", b"9" * 5_000, b"[" * 5_000, b'{"a":' * 2_000, b"\xff\xfe", b"\xed\xa0\x80", b"'", b"")
"""Replacements for a value that are not JSON, or JSON that no program should accept."""


def damaged(random: Random, data: bytes) -> bytes:
    """Return a damaged copy of the data, in most cases nearly the same."""
    ways = (_flipped, _cut, _spliced, _without_a_line, _twice_a_line, _swapped_lines, _other_value, _other_value, _raw)
    for _ in range(20):
        found = random.choice(ways)(random, data)
        if found != data:
            return found
    return data + b"x"


def _flipped(random: Random, data: bytes) -> bytes:
    changed = bytearray(data)
    for _ in range(random.choice((1, 1, 1, 5))):
        if changed:
            changed[random.randrange(len(changed))] = random.randrange(256)
    return bytes(changed)


def _cut(random: Random, data: bytes) -> bytes:
    return data[: random.randrange(len(data) + 1)]


def _spliced(random: Random, data: bytes) -> bytes:
    lo, hi, at = sorted(random.randrange(len(data) + 1) for _ in range(3))
    return data[:lo] + random.choice((b"", data[lo:at], random.randbytes(9))) + data[hi:]


def _lines(random: Random, data: bytes) -> tuple[list[bytes], int]:
    lines = data.splitlines(keepends=True) or [b""]
    return lines, random.randrange(len(lines))


def _without_a_line(random: Random, data: bytes) -> bytes:
    lines, at = _lines(random, data)
    return b"".join(lines[:at] + lines[at + 1 :])


def _twice_a_line(random: Random, data: bytes) -> bytes:
    lines, at = _lines(random, data)
    return b"".join(lines[:at] + lines[at : at + 1] + lines[at:])


def _swapped_lines(random: Random, data: bytes) -> bytes:
    lines, at = _lines(random, data)
    other = random.randrange(len(lines))
    lines[at], lines[other] = lines[other], lines[at]
    return b"".join(lines)


def _other_value(random: Random, data: bytes) -> bytes:
    """Change a random field of the JSON document, or of one JSON line."""
    try:
        value = json.loads(data)
        return json.dumps(_changed(random, value), separators=(",", ":")).encode()
    except ValueError:
        lines, at = _lines(random, data)
    try:
        changed = _changed(random, json.loads(lines[at]))
        lines[at] = (
            json.dumps(changed, separators=(",", ":"), ensure_ascii=False).encode("utf-8", "surrogatepass") + b"\n"
        )
    except ValueError:
        return data
    return b"".join(lines)


def _changed(random: Random, value: Any) -> Any:
    if isinstance(value, dict) and value:
        name = random.choice(list(value))
        way = random.randrange(12)
        if way == 0:
            return {key: each for key, each in value.items() if key != name}
        if way == 1:
            return value | {random.choice(("x", "\x1b[2J", "seq")): value[name]}
        return value | {name: _changed(random, value[name])}
    if isinstance(value, list) and value:
        at = random.randrange(len(value))
        return [*value[:at], _changed(random, value[at]), *value[at + 1 :]]
    if isinstance(value, int | float) and random.randrange(2):
        return value + random.choice((1, -1, 0.5))
    return random.choice(ODD)


def _raw(random: Random, data: bytes) -> bytes:
    """Replace a number or word with invalid JSON."""
    places = list(re.finditer(rb"[\w.]+", data[:100_000]))
    if not places:
        return data
    place = random.choice(places)
    return data[: place.start()] + random.choice(RAW) + data[place.end() :]


def search[Case](cases: Callable[[int, int], Iterator[Case]], outcome: Callable[[Case, Path], str]) -> None:
    """Try cases until one fails, and count the outcomes."""
    parser = ArgumentParser(description=search.__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=10_000)
    parser.add_argument("--go-on", action="store_true", help="count what breaks, and show one of each kind")
    arguments = parser.parse_args()
    outcomes: Counter[str] = Counter()
    with TemporaryDirectory() as folder:
        for number, case in enumerate(cases(arguments.seed, arguments.count)):
            try:
                outcomes[tried(outcome, case, Path(folder))] += 1
            except Exception as error:
                if not arguments.go_on:
                    print(f"case {number} of seed {arguments.seed}: {str(case)[:2_000]}")  # noqa: T201
                    raise
                kind = f"{type(error).__name__}: {re.sub(r'[0-9]+', '#', str(error))[:60]}"
                if kind not in outcomes:
                    print(f"case {number}: {type(error).__name__}: {str(error)[:400]}\n    {str(case)[:300]}")  # noqa: T201
                outcomes[kind] += 1
    print(dict(outcomes))  # noqa: T201


def tried[Case](outcome: Callable[[Case, Path], str], case: Case, folder: Path) -> str:
    """Return the outcome of a case. Raises AssertionError if it took too much time or memory."""
    peak_before = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    result = cpu_limit(MAX_WORK, lambda: outcome(case, folder))
    assert (resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - peak_before) * 1_024 < MAX_BYTES
    return result
