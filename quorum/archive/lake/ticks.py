"""Converts regular ticks from their bytes to the lake's columns, without a Python object for each.

A record is regular if its value matches a template of canonical JSON, with the record's key as the instrument, and if
it breaks no rule. Such a record gives the same row as decoding it would. All others are left to the decoder.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import cache, partial
from typing import Any, NamedTuple, TypeVar, cast

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.column_checks import Floats, Ints, Mask, faults
from quorum.archive.lake.kafka_record import packed
from quorum.archive.lake.layout import RECORD_COLUMNS
from quorum.archive.layout import SCHEMAS, with_depth
from quorum.runtime.jit import Kernel
from quorum.schemas.base import Event, market_id
from quorum.schemas.codec import encode
from quorum.schemas.events.market import QuoteTicked, TradeTicked
from quorum.schemas.wire import headers_of

Function = TypeVar("Function", bound=Callable[..., object])
Bytes = npt.NDArray[np.uint8]
Binary = tuple[Bytes, npt.NDArray[np.int32]]
"""An Arrow array of binary values: their bytes, and where each begins."""

KEY, INTEGER, DECIMAL, LENGTH, FILLED, END = range(-6, 0)
"""Placeholders in a template, whose other items are bytes. As many bytes as LENGTH states lie between it and FILLED."""
_ZERO, _NINE, _POINT = b"09."
_INT64_MAX = 2**63 - 1
_EXACT_BELOW = 10**15
"""A decimal with up to 15 digits is the shortest text of its float, which one division yields correctly rounded."""
_POWERS = np.array([float(10**n) for n in range(20)])
_SMALLEST = 1e-5
"""Canonical JSON writes smaller numbers with an exponent."""
_PLAIN_KEY = re.compile(rb"[ !#-\[\]-~]{1,200}")
"""A key that JSON writes unchanged, and that leaves room for the rest of an id."""
_INTEGERS = ("number", "occurred_at", "observed_at")
_DECIMALS = {"trades": ("price", "size"), "quotes": ("bid", "ask", "bid_size", "ask_size")}
_SHAPES = (("quotes", "", 0), ("trades", "buy", 1), ("trades", "sell", -1), ("trades", "unknown", 0))
"""Kind, side and the side's code. Each has its own template."""


def _kernel(function: Function) -> Function:
    """Compile a function without counting references to arrays, which would take as long as the parsing."""
    return cast("Function", Kernel(function, is_eager=True, nogil=True, _nrt=False))


class Parsed(NamedTuple):
    """What was read from each record."""

    shape: Ints
    """Index in `_SHAPES`, or -1."""
    has_own_headers: Mask
    """Whether the headers are those that the event gives."""
    integers: Ints
    """The value's number and two times, then the number and the time in the headers."""
    decimals: Floats


def regular_ticks(records: pa.Table) -> tuple[dict[str, pa.Table], pa.Table]:
    """Return the regular ticks in a `raw_table` as tables by kind, and the other records."""
    parsed, keys = _parsed(records), records["record_key"].dictionary_encode().combine_chunks()
    plain = [index for index, key in enumerate(keys.dictionary.to_pylist()) if _PLAIN_KEY.fullmatch(key)]
    shape = np.where(np.isin(keys.indices.fill_null(-1).to_numpy(), plain), parsed.shape, -1)
    tables, is_left = {}, np.ones(len(records), np.bool_)
    for kind, decimals in _DECIMALS.items():
        is_regular = np.isin(shape, [index for index, each in enumerate(_SHAPES) if each[0] == kind])
        columns: dict[str, Any] = dict(zip(_INTEGERS, parsed.integers.T, strict=False))
        columns |= zip(decimals, parsed.decimals.T, strict=False)
        columns["side"] = np.array([side for _, _, side in _SHAPES], np.int8)[shape]
        for _, broken in faults(kind, columns):
            is_regular &= ~broken
        if is_regular.any():
            tables[kind] = _table(kind, records, columns, parsed.has_own_headers, np.flatnonzero(is_regular))
            is_left &= ~is_regular
    return tables, records.filter(is_left)


def _table(kind: str, records: pa.Table, columns: dict[str, Any], has_own_headers: Mask, rows: Ints) -> pa.Table:
    nothing, schema = pa.nulls(len(rows)), pa.schema([*with_depth(SCHEMAS[kind]), *RECORD_COLUMNS])
    found = {name: column[rows] for name, column in columns.items()}
    found |= {name: records[name].take(rows) for name in RECORD_COLUMNS.names[:-3]}
    found["key"] = records["record_key"].take(rows).cast(pa.string()).dictionary_encode()
    is_own = has_own_headers[rows]
    found["headers"] = nothing if is_own.all() else pc.if_else(is_own, None, records["headers"].take(rows))
    return pa.table([found.get(name, nothing) for name in schema.names], schema=schema)


def _parsed(records: pa.Table) -> Parsed:
    n = len(records)
    parsed = Parsed(np.full(n, -1), np.zeros(n, np.bool_), np.zeros((n, 5), np.int64), np.zeros((n, 4)))
    lo = 0
    for batch in records.to_batches():
        hi = lo + batch.num_rows
        keys, headers, values = (_binary(batch[name]) for name in ("record_key", "headers", "value"))
        _parse(keys, headers, values, *_templates(), Parsed._make(column[lo:hi] for column in parsed))
        lo = hi
    return parsed


def _binary(array: pa.Array) -> Binary:
    """Return the buffers of an array. A null becomes an empty value, which matches no template."""
    array = array.fill_null(b"") if array.null_count else array
    _, starts, data = array.buffers()
    found = np.frombuffer(data, np.uint8), np.frombuffer(starts, np.int32, len(array) + 1, 4 * array.offset)
    for each in found:
        each.flags.writeable = False  # always, so that the kernel is compiled only once
    return found


@cache
def _templates() -> tuple[Ints, Ints]:
    """Return the templates of values and of headers, one row per shape. They are made from an example of each."""
    values, headers = np.full((2, len(_SHAPES), 256), END)
    for row, (kind, side, _) in enumerate(_SHAPES):
        fields: dict[str, Any] = dict.fromkeys(_DECIMALS[kind], 8.5) | ({"side": side} if side else {})
        event_type: type[Event] = TradeTicked if side else QuoteTicked
        event = event_type(id=market_id("$", kind[:-1], 7), key="$", occurred_at=7, observed_at=7, **fields)
        value = [
            {"$": KEY, "7": INTEGER, "8": DECIMAL}.get(c, ord(c)) for c in encode(event).decode().replace(".5", "")
        ]
        values[row, : len(value)] = value
        name, _, _ = headers_of(event)
        start, middle, _ = packed([name, ("id", b""), ("observed_at", b"")]).split(b"\0")  # the two lengths are 0
        header = [*start, LENGTH, KEY, *event.id[1:-1].encode(), INTEGER, FILLED, *middle, LENGTH, INTEGER, FILLED]
        headers[row, : len(header)] = header
    return values, headers


@_kernel
def _parse(keys: Binary, headers: Binary, values: Binary, of_values: Ints, of_headers: Ints, out: Parsed) -> None:
    for i in range(len(out.shape)):
        key, value, own, decimals = _item(keys, i), _item(values, i), out.integers[i], out.decimals[i]
        for shape in range(len(of_values)):
            if _matches(of_values[shape], value, key, own, decimals):
                is_match = _matches(of_headers[shape], _item(headers, i), key, own[3:], decimals)
                out.shape[i], out.has_own_headers[i] = shape, is_match and own[3] == own[0] and own[4] == own[2]
                break


@partial(Kernel, inline="always")
def _item(array: Binary, i: int) -> Bytes:
    data, starts = array
    return data[starts[i] : starts[i + 1]]


@_kernel
def _matches(template: Ints, text: Bytes, key: Bytes, integers: Ints, decimals: Floats) -> bool:
    """Return whether a text matches a template, and write its numbers to `integers` and `decimals`."""
    at = place = integer = decimal = filled = 0
    while at >= 0:
        same = _common(template[place:], text[at:])
        item, place, at = template[place + same], place + same + 1, at + same
        if item == KEY:
            at = at + len(key) if _common(key, text[at:]) == len(key) else -1
        elif item == INTEGER:
            at, integers[integer] = _integer(text, at)
            integer += 1
        elif item == DECIMAL:
            at, decimals[decimal] = _decimal(text, at)
            decimal += 1
        elif item == LENGTH and at < len(text):
            at, filled = at + 1, at + 1 + int(text[at])
        elif item != FILLED or at != filled:
            return bool(item == END and at == len(text))
    return False


@_kernel
def _common(a: Ints | Bytes, b: Bytes) -> int:
    """Return the length of the common prefix."""
    most = min(len(a), len(b))
    for i in range(most):
        if a[i] != b[i]:
            return i
    return most


@_kernel
def _digits(text: Bytes, at: int, value: int) -> tuple[int, int]:
    """Append digits to `value`, and return where they end and the result. The end is -1 if none or too many follow."""
    start = at
    while at < len(text) and _ZERO <= text[at] <= _NINE:
        digit = int(text[at]) - _ZERO
        if value >= _INT64_MAX // 10 and value > (_INT64_MAX - digit) // 10:
            return -1, 0
        value, at = value * 10 + digit, at + 1
    return at if at > start else -1, value


@_kernel
def _integer(text: Bytes, at: int) -> tuple[int, int]:
    """Return the end and the value of an integer without sign or leading zeros. The end is -1 if there is none."""
    after, value = _digits(text, at, 0)
    return -1 if after > at + 1 and text[at] == _ZERO else after, value


@_kernel
def _decimal(text: Bytes, at: int) -> tuple[int, float]:
    """Return the end and the value of a canonical float of few digits. The end is -1 if there is none."""
    point, whole = _integer(text, at)
    if not 0 <= point < len(text) or text[point] != _POINT:
        return -1, 0.0
    after, digits = _digits(text, point + 1, whole)
    places = after - point - 1
    if after < 0 or digits >= _EXACT_BELOW or places >= len(_POWERS) or (places > 1 and text[after - 1] == _ZERO):
        return -1, 0.0
    value = digits / _POWERS[places]
    return after if value >= _SMALLEST or digits == 0 else -1, value
