"""Lines that are decoded together give the events that `decode` gives, and none that it would refuse or convert."""

import pytest
from msgspec.structs import replace

from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.codec import MAX_RECORD_BYTES, decode, decode_canonical_lines, encode, encode_lines
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.topics import EVENT_TYPES
from tests.support.schemas.samples import full

AT = 1_750_000_000_000_000_000
TICK = TradeTicked(id="t/1", key="BTC/USD@mine", occurred_at=AT, observed_at=AT, price=5.0, size=1.0)
LINE = encode_lines([TICK])
IRREGULAR = {
    "no JSON": b"no event\n",
    "empty": b"\n",
    "two in a line": encode(TICK) + b" " + LINE,
    "split": LINE.replace(b",", b",\n", 1),
    "repeated name": LINE.replace(b"}", b',"size":1.0}'),
    "unknown version": encode_lines([replace(TICK, v=2)]),
    "contradiction": encode_lines([replace(TICK, price=-5.0)]),
    "clock skew": encode_lines([replace(TICK, occurred_at=AT + NS_PER_MIN)]),
    "escaped control character": encode_lines([replace(TICK, id="t\x01")]),
    "plain control character": encode_lines([replace(TICK, id="t\x7f")]),
    "longer than a record": LINE * (MAX_RECORD_BYTES // len(LINE)),
}


def test_events_of_every_type_are_decoded_as_one_by_one() -> None:
    events = [*map(full, EVENT_TYPES), replace(TICK, id="é")]
    assert decode_canonical_lines(encode_lines(events)) == [decode(encode(event)) for event in events]


@pytest.mark.parametrize("name", IRREGULAR)
def test_irregular_lines_are_left_to_the_reader_of_single_records(name: str) -> None:
    assert decode_canonical_lines(LINE + IRREGULAR[name] + LINE) is None
