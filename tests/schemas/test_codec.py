"""Each event has exactly one encoding, the same in every process, and decodes to an equal event."""

import json
import os
import subprocess
import sys
import tracemalloc
from collections.abc import Iterable
from decimal import Decimal
from pathlib import Path
from random import Random

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorum.schemas.base import Event, Record
from quorum.schemas.checks import check
from quorum.schemas.codec import MAX_RECORD_BYTES, decode, encode, encode_lines
from quorum.schemas.events.control import RulesChanged
from quorum.schemas.events.decisions import ConsensusReached, TradeApproved
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.verdicts import QuestionAsked
from quorum.schemas.topics import EVENT_TYPES
from tests.support.schemas.samples import full, sparse
from tests.support.schemas.strategies import events
from tests.support.schemas.validation import validator

ROOT = Path(__file__).parents[2]
SAMPLES: tuple[Record, ...] = (
    *map(full, EVENT_TYPES),
    *full(TradeApproved).clamps,
    *full(ConsensusReached).votes,
    *full(QuestionAsked).prompt,
)


FEW = settings(max_examples=settings().max_examples // 5)
"""Fewer examples, for tests that run once per event type."""


def names_of(kinds: Iterable[type]) -> list[str]:
    return [kind.__name__ for kind in kinds]


@pytest.mark.slow
@pytest.mark.parametrize("kind", EVENT_TYPES, ids=names_of(EVENT_TYPES))
@FEW
@given(data=st.data())
def test_every_event_matches_its_schema_and_survives_encoding(kind: type[Event], data: st.DataObject) -> None:
    event = data.draw(events(kind))
    check(event)
    payload = encode(event)
    assert len(payload) <= MAX_RECORD_BYTES
    assert decode(payload) == event
    assert encode(decode(payload)) == payload
    validator(kind.__name__).validate(json.loads(payload))


@given(events(), st.randoms(use_true_random=False))
def test_equivalent_json_from_other_programs_decodes_to_the_same_event(event: Event, random: Random) -> None:
    """Other programs may reorder fields, add whitespace, escape characters and write out defaults."""
    fields = [field for field in msgspec.structs.fields(type(event)) if not field.required]
    defaults = {field.name: msgspec.to_builtins(field.default) for field in fields}
    record = {**defaults, **msgspec.json.decode(encode(event))}
    names = list(record)
    random.shuffle(names)
    foreign = json.dumps({name: record[name] for name in names}, indent=random.choice((None, 1)))
    assert decode(foreign.encode()) == event


@pytest.mark.parametrize(
    ("written", "read"), [("0.00000012", "1.2E-7"), ("1.2E-7", "1.2E-7"), ("37000.50", "37000.50"), ("7", "7")]
)
def test_decodes_a_small_decimal_with_or_without_an_exponent(written: str, read: str) -> None:
    payload = encode(sparse(OrderFilled)).replace(b'"price":"37000.50"', f'"price":"{written}"'.encode())
    assert encode(decode(payload)) == encode(msgspec.structs.replace(sparse(OrderFilled), price=Decimal(written)))
    assert f'"price":"{read}"'.encode() in encode(decode(payload))


@given(st.permutations(["order_pct", "max_position_pct", "max_exposure_pct", "max_orders_per_day"]))
def test_the_encoding_does_not_depend_on_the_order_of_a_map(names: list[str]) -> None:
    changed = msgspec.structs.replace(full(RulesChanged), changes=dict.fromkeys(names, 1.0))
    reference = msgspec.structs.replace(full(RulesChanged), changes=dict.fromkeys(sorted(names), 1.0))
    assert encode(changed) == encode(reference)


def fresh_copy(value: object) -> object:
    """Return an equal value that is a different object, if Python allows it."""
    if isinstance(value, str):
        return "".join(list(value))
    if isinstance(value, Decimal):
        return Decimal(str(value))
    return float(str(value)) if isinstance(value, float) else value


@pytest.mark.parametrize("sample", SAMPLES, ids=lambda sample: type(sample).__name__)
def test_omits_values_that_equal_their_default(sample: Record) -> None:
    """msgspec compares defaults by identity, so equal events could otherwise have different bytes."""
    fields = [field for field in msgspec.structs.fields(type(sample)) if not field.required]
    defaults = {field.name: {} if field.default_factory is dict else field.default for field in fields}
    bare = msgspec.structs.replace(sample, **defaults)
    copied = msgspec.structs.replace(sample, **{name: fresh_copy(value) for name, value in defaults.items()})
    assert copied == bare
    assert encode(copied) == encode(bare)
    assert not set(msgspec.json.decode(encode(copied))) & set(defaults)


SEEDED = """
import sys
from quorum.schemas.codec import decode, encode
from tests.support.schemas.samples import full
from quorum.schemas.events.control import RulesChanged
from msgspec.structs import replace
names = {"order_pct", "max_position_pct", "max_exposure_pct", "max_order_notional", "max_price_age_s"}
changed = replace(full(RulesChanged), changes=dict.fromkeys(names, 1.0))
sys.stdout.write(" ".join(names) + "\\n" + encode(changed).decode())
"""


@pytest.mark.slow
def test_the_encoding_does_not_depend_on_the_hash_seed() -> None:
    orders = []
    encodings = []
    for seed in ("1", "2", "3"):
        written = subprocess.run(
            [sys.executable, "-c", SEEDED],
            cwd=ROOT,
            env={**os.environ, "PYTHONHASHSEED": seed},
            check=True,
            capture_output=True,
            text=True,
        ).stdout.split("\n")
        orders.append(written[0])
        encodings.append(written[1])
    assert len(set(orders)) > 1, "the seeds must shuffle the set, or this shows nothing"
    assert len(set(encodings)) == 1


def test_encoding_the_lines_of_a_tuple_leaves_nothing_in_memory() -> None:
    parts = (sparse(OrderFilled),)
    tracemalloc.start()
    for _ in range(2_000):
        encode_lines(parts)
    left = tracemalloc.take_snapshot().filter_traces([tracemalloc.Filter(True, "*codec.py")])  # not other threads'
    tracemalloc.stop()
    assert sum(each.size for each in left.traces) < 20_000
