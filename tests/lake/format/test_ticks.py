"""Ticks that are read from their bytes give the same files as decoded ones."""

from collections.abc import Sequence
from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from quorum.lake.format import ticks
from quorum.lake.format.kafka_record import KafkaRecord, packed
from quorum.lake.format.layout import raw_table
from quorum.lake.format.records import files_of
from quorum.schemas.events.market import TradeTicked
from tests.support.lake.lakes import START_NS, kafka_record, tick
from tests.support.lake.odd import records

slow = settings(suppress_health_check=[HealthCheck.too_slow], deadline=None)


def trade(key: str = "A@x", side: str = "buy") -> KafkaRecord:
    times = {"occurred_at": START_NS, "observed_at": START_NS + 1}
    return kafka_record(0, TradeTicked(id=f"{key}/trade/77", key=key, price=2.5, size=1.0, side=side, **times))  # type: ignore[arg-type]


def changed(record: KafkaRecord, old: str, new: str) -> KafkaRecord:
    return replace(record, value=(record.value or b"").replace(old.encode(), new.encode()))


def count_regular(found: Sequence[KafkaRecord]) -> int:
    """Assert that both ways give the same files, and return the number of records that were not decoded."""
    table = raw_table(0, [replace(record, offset=offset) for offset, record in enumerate(found)])
    with patch.object(ticks, "regular_ticks", lambda records: ({}, records)):
        decoded = files_of("ticks", 0, 0, table)
    assert files_of("ticks", 0, 0, table) == decoded
    return len(table) - len(ticks.regular_ticks(table)[1])


def test_ordinary_ticks_are_regular_whatever_their_headers() -> None:
    found = [kafka_record(0, tick(number)) for number in range(30)] + [trade(side="sell"), trade(side="unknown")]
    found += [replace(trade(), headers=headers) for headers in (b"", packed([("a", None)]), trade("B@x").headers)]
    assert count_regular(found) == len(found) - 2  # the quotes with depth are decoded


@pytest.mark.parametrize("price", ["0.1", "0.00001", "0.0000123456789012345", "999999999999.999", "61800.0"])
def test_short_decimals_are_regular(price: str) -> None:
    assert count_regular([changed(trade(), "2.5", price)]) == 1


@pytest.mark.parametrize(
    "price",
    "2 2. .5 2.50 02.5 2.00 -2.5 2.5e0 0.0 0.000001 1e-7 0.30000000000000004 2000000000000.0 9.999999999999999".split(),
)
def test_other_numbers_are_left_to_the_decoder(price: str) -> None:
    assert count_regular([changed(trade(), "2.5", price)]) == 0


@pytest.mark.parametrize(("number", "regular"), [("0", 1), (2**63 - 1, 1), (2**63, 0), (2**64 + 77, 0), ("077", 0)])
def test_a_number_must_fit_its_column(number: object, regular: int) -> None:
    assert count_regular([changed(trade(), "/77", f"/{number}")]) == regular


@pytest.mark.parametrize("key", ['A"', "A\\n", "A\n", "A\x7f", "é", "", "A" * 600])
def test_keys_that_need_escaping_or_a_check_are_left_to_the_decoder(key: str) -> None:
    assert count_regular([replace(changed(trade(), "A@x", key), key=key.encode())]) == 0


@pytest.mark.slow
def test_every_changed_or_missing_byte_is_noticed() -> None:
    found = []
    for record in (trade(), kafka_record(0, tick(3))):
        for name in ("key", "headers", "value"):
            data = getattr(record, name)
            variants = [data[:at] for at in range(len(data))] + [data + b" "]
            for new in (b"", b"0", b"9", b".", b"x", b"\xff"):
                variants += [data[:at] + new + data[at + 1 :] for at in range(len(data))]
            found += [replace(record, **{name: variant}) for variant in variants]
    assert 0 < count_regular(found) < len(found)


@pytest.mark.slow
@slow
@given(st.lists(st.from_regex(r"[0-9]{1,13}\.0{0,6}[0-9]{1,16}", fullmatch=True), max_size=50))
def test_any_decimal_gives_the_same_bits(prices: list[str]) -> None:
    count_regular([changed(trade(), "2.5", price) for price in prices])


@pytest.mark.slow
@slow
@given(records("ticks"))
def test_any_records_give_the_same_files(found: list[KafkaRecord]) -> None:
    count_regular([*found, trade()])
