"""A tick or a bar in any spelling is parsed once, and refused exactly as by the thorough reader."""

import json
from random import Random
from unittest.mock import patch

import pytest

from quorum.schemas.codec import CATALOGUE, Catalogue, decode, encode
from quorum.schemas.errors import RefusedError
from quorum.schemas.events.market import MARKET_EVENTS

AT = 1_750_000_000_000_000_000
HEAD = {"id": "t/1", "key": "BTC/USD@mine", "occurred_at": AT, "observed_at": AT}
RECORDS = [
    {"type": "TradeTicked", **HEAD, "price": 50_000, "size": 0.01},
    {"type": "QuoteTicked", **HEAD, "bid": 1.5, "ask": 2, "bid_size": 1, "ask_size": 1, "depth": [1, 3, 1, 1]},
    {"type": "BarClosed", **HEAD, "open": 1, "high": 2, "low": 1, "close": 2, "volume": 0, "interval_ns": 10**9},
]
DEFAULTS = [("book", ""), ("seq", 0), ("cause", ""), ("v", 1)]
ODD_VALUES = ["book", 'a"b', "a\\", "\\/", "é", "\x7f", "\n", "", 'x":', 0, -1, 2, 1e300, 1.0, None, [], {"id": 1}]


def spelled(fields: list[tuple[str, object]], random: Random) -> bytes:
    random.shuffle(fields)
    colon, comma = random.choice([(":", ","), (": ", ", "), (" : ", ",\n  ")])
    is_ascii = random.random() < 0.5
    text = comma.join(f'"{name}"{colon}{json.dumps(value, ensure_ascii=is_ascii)}' for name, value in fields)
    text = text.replace("/", "\\/") if random.random() < 0.2 else text
    return random.choice([b"", b"", b'\0\0\0\0"']) + f"{{{text}}}".encode()


def test_a_record_with_only_its_required_fields_has_the_fewest_quotes() -> None:
    required_only = [{name: value for name, value in record.items() if name != "depth"} for record in RECORDS]
    counts = {record["type"]: json.dumps(record).count('"') for record in required_only}
    assert {kind.__name__: count for kind, count in CATALOGUE._fewest_quotes.items()} == counts


def outcome(read, payload: bytes) -> bytes | str:
    try:
        return encode(read(payload))
    except RefusedError as error:
        return str(error)


@pytest.mark.parametrize("seed", range(5))
def test_a_spelling_is_refused_exactly_as_by_the_thorough_reader(seed: int) -> None:
    random = Random(seed)
    outcomes = []
    for _ in range(1_000):
        fields = [*random.choice(RECORDS).items(), *random.sample(DEFAULTS, random.choice([0, 0, 1, 4]))]
        if random.random() < 0.5:
            index = random.randrange(len(fields))
            fields[index] = fields[index][0], random.choice(ODD_VALUES)
        if random.random() < 0.3:
            name, value = random.choice(fields)
            fields.append((random.choice([name, name, f"\\u00{ord(name[0]):x}{name[1:]}"]), value))
        payload = spelled(fields, random)
        outcomes.append(outcome(decode, payload))
        assert outcomes[-1] == outcome(CATALOGUE._read, payload), payload
    assert sum(isinstance(result, bytes) for result in outcomes) > 300
    assert sum("stands twice" in str(result) for result in outcomes) > 100


@pytest.mark.parametrize("record", RECORDS)
def test_a_valid_spelling_needs_no_second_parse(record: dict[str, object]) -> None:
    random = Random(0)
    with patch.object(Catalogue, "_read", side_effect=AssertionError):
        for default_count in [0, 1, 4] * 20:
            assert type(decode(spelled([*record.items(), *DEFAULTS[:default_count]], random))) in MARKET_EVENTS
