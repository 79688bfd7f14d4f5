"""Rebuilds the key, headers and value that an event's own producer gives its Kafka record.

Ticks are rebuilt column by column, without a Python object for each. The bytes are the same.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple, TypeAlias

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from quorum.connectors.lake.kept import packed
from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.wire import headers_of, key_of

Part: TypeAlias = pa.Array | bytes
"""A binary column, or the same bytes in every row."""
SIDES = {"buy": 1, "sell": -1, "unknown": 0}
"""Codes in the column `side`."""
_SIDE_TEXTS = {1: b',"side":"buy"', -1: b',"side":"sell"', 0: b""}
"""Canonical JSON omits a field that has its default."""


class Rebuilt(NamedTuple):
    """Binary columns with a row for each event."""

    record_key: pa.Array
    headers: pa.Array
    value: pa.Array


def of_events(events: Iterable[Event]) -> Rebuilt:
    """Return the records of any events."""
    found = list(events)
    columns = map(key_of, found), map(packed, map(headers_of, found)), map(encode, found)
    return Rebuilt._make(pa.array(column, pa.binary()) for column in columns)


def of_trades(table: pa.Table) -> Rebuilt:
    """Return the records of rows of trades."""
    side = _each(table["side"].combine_chunks(), _SIDE_TEXTS.__getitem__)
    return _of_ticks(table, b"TradeTicked", b"/trade/", [*_decimals(table, "price", "size"), side])


def of_quotes(table: pa.Table) -> Rebuilt:
    """Return the records of rows of quotes."""
    return _of_ticks(table, b"QuoteTicked", b"/quote/", _decimals(table, "bid", "ask", "bid_size", "ask_size"))


def _of_ticks(table: pa.Table, kind: bytes, mark: bytes, fields: list[Part]) -> Rebuilt:
    """Return the records of ticks. `fields` is the JSON that follows the envelope."""
    key, number, occurred_at, observed_at = (
        table[name].cast(pa.string()).combine_chunks().cast(pa.binary())
        for name in ("key", "number", "occurred_at", "observed_at")
    )
    escaped = _each(key, lambda name: encode(name.decode())[1:-1])
    value = _joined(
        *(b'{"type":"%b","id":"' % kind, escaped, mark, number, b'","key":"', escaped),
        *(b'","occurred_at":', occurred_at, b',"observed_at":', observed_at, *fields, b"}"),
    )
    start, middle, _ = packed([("type", kind), ("id", b""), ("observed_at", b"")]).split(_length(0))
    id_ = _joined(key, mark, number)
    id_length, time_length = (_each(pc.binary_length(column), _length) for column in (id_, observed_at))
    return Rebuilt(key, _joined(start, id_length, id_, middle, time_length, observed_at), value)


def _decimals(table: pa.Table, *names: str) -> list[Part]:
    """Return the JSON of float columns."""
    return [part for name in names for part in (f',"{name}":'.encode(), _each(table[name].combine_chunks(), encode))]


def _length(size: int) -> bytes:
    """Return what `packed` writes before a value of this size."""
    return msgspec.msgpack.encode(bytes(size)).removesuffix(bytes(size))


def _joined(*parts: Part) -> pa.Array:
    return pc.binary_join_element_wise(*parts, b"")


def _each(column: pa.Array, text: Callable[[Any], bytes]) -> pa.Array:
    """Return the text of each value. Equal values are converted once."""
    coded = column.dictionary_encode()
    return pa.array(map(text, coded.dictionary.to_pylist()), pa.binary()).take(coded.indices)
