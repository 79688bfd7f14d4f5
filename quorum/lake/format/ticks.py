"""Converts regular ticks from their bytes to the lake's columns, without a Python object for each.

A record is regular if its value matches a template of canonical JSON, with the record's key as the instrument, and if
it breaks no rule. Such a record gives the same row as decoding it would. All others are left to the decoder.
"""

import re
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.column_checks import Floats, Ints, Mask, faults
from quorum.archive.layout import SCHEMAS, with_optional
from quorum.lake.format.kafka_record import packed
from quorum.lake.format.layout import RECORD_COLUMNS
from quorum.schemas.base import Event, market_id
from quorum.schemas.codec import encode
from quorum.schemas.events.market import QuoteTicked, TradeTicked
from quorum.schemas.wire import headers_of

_EXACT_DIGITS = 15
"""A decimal with up to so many digits is the shortest text of its float."""
_SMALLEST = 1e-5
"""Canonical JSON writes smaller numbers with an exponent."""
_INTEGER = rb"(?:0|[1-9][0-9]{0,18})"
_PATTERNS = {
    b"KEY": rb"[ !#-+\--\[\]-~]+",  # what JSON writes unchanged, except for commas
    b"7": _INTEGER,
    rb"8\.5": _INTEGER + rb"\.(?:0|[0-9]{0,18}[1-9])",
    b"buy": b"(?:buy|sell)",
}
"""What may stand in the place of each of an example's values."""
_LONGEST_KEY = 200
"""Leaves room for the rest of an id."""
_DECIMALS = {"trades": ("price", "size"), "quotes": ("bid", "ask", "bid_size", "ask_size")}
_SHAPES: tuple[tuple[str, dict[str, str]], ...] = ("quotes", {}), ("trades", {"side": "buy"}), ("trades", {})
"""Each has its own template. Canonical JSON leaves out an unknown side."""


def regular_ticks(records: pa.Table) -> tuple[dict[str, pa.Table], pa.Table]:
    """Parse the Kafka records that are ticks in canonical JSON in bulk.

    Return their tables by kind, and all other records.
    """
    tables: dict[str, list[pa.Table]] = {}
    for kind, fields in _SHAPES:
        example = _example(kind, fields)
        matches = _mask(pc.match_substring_regex(records["value"], _template(example)))
        if matches.any():
            is_left = ~matches
            table, is_regular = _parsed(kind, example, records.filter(matches) if is_left.any() else records)
            if len(table):
                tables.setdefault(kind, []).append(table)
                is_left[matches] = ~is_regular
                records = records.filter(is_left)
    return {kind: pa.concat_tables(parts) for kind, parts in tables.items()}, records


def _example(kind: str, own: dict[str, str]) -> Event:
    fields: dict[str, Any] = {**own, **dict.fromkeys(_DECIMALS[kind], 8.5)}
    fields |= {"id": market_id("KEY", kind[:-1], 7), "key": "KEY", "occurred_at": 7, "observed_at": 7}
    return TradeTicked(**fields) if kind == "trades" else QuoteTicked(**fields)


def _template(example: Event) -> bytes:
    """Return a regular expression for events like this one. It has no groups, which would make it many times slower."""
    values = b"|".join(map(re.escape, _PATTERNS))
    return b"^%b$" % re.sub(values, lambda found: _PATTERNS[found[0]], re.escape(encode(example)))


def _parsed(kind: str, example: Event, records: pa.Table) -> tuple[pa.Table, Mask]:
    """Return the rows of the regular records among those that match the template, and which records they are."""
    texts = _fields(example, records["value"])
    numbered = pc.split_pattern(texts["id"], example.id.removeprefix("KEY")[:-1], max_splits=1, reverse=True)
    key = pc.list_element(numbered, 0)
    texts["number"] = pc.list_element(numbered, 1)
    is_regular = _mask(pc.equal(key, texts["key"])) & _mask(pc.equal(key, records["record_key"]))
    is_regular &= _lengths(key) <= _LONGEST_KEY

    columns: dict[str, Any] = {}
    for name in ("number", "occurred_at", "observed_at"):
        columns[name] = texts[name].cast(pa.uint64()).to_numpy().view(np.int64)
        is_regular &= columns[name] >= 0
    for name in _DECIMALS[kind]:
        columns[name] = texts[name].cast(pa.float64()).to_numpy()
        is_regular &= _are_shortest(texts[name], columns[name])
    columns["side"] = np.zeros(len(records), np.int8)
    if "side" in texts:
        columns["side"][:] = np.where(_mask(pc.equal(texts["side"], b"buy")), 1, -1)
    for _, broken in faults(kind, columns):
        is_regular &= ~broken

    columns |= {name: records[name] for name in RECORD_COLUMNS.names[:-3]}
    columns["headers"] = pc.if_else(pc.equal(records["headers"], _headers(example, texts)), None, records["headers"])
    table = pa.table(columns | {"key": key.cast(pa.string())})
    table = table if is_regular.all() else table.filter(is_regular)
    found = dict(zip(table.column_names, table.columns, strict=True)) | {"key": table["key"].dictionary_encode()}
    schema = pa.schema([*with_optional(SCHEMAS[kind]), *RECORD_COLUMNS])
    return pa.table([found.get(name, pa.nulls(len(table))) for name in schema.names], schema=schema), is_regular


def _fields(example: Event, values: pa.ChunkedArray) -> dict[str, pa.ChunkedArray]:
    """Return the text of each field by name, without quotes."""
    pairs = pc.split_pattern(values, ",")
    texts = {}
    for n, pair in enumerate(encode(example).decode().split(",")):
        name, value = (each.strip('{"}') for each in pair.split(":"))
        before, _, after = pair.rpartition(value)
        if name in example.__struct_fields__:
            texts[name] = pc.binary_slice(pc.list_element(pairs, n), len(before), -len(after) or _LONGEST_KEY)
    return texts


def _are_shortest(texts: pa.ChunkedArray, values: Floats) -> Mask:
    """Return which decimals are sure to be written as canonical JSON would write their values."""
    digits = _lengths(texts) - 1
    if digits.max() > _EXACT_DIGITS:  # leading zeros do not count
        digits = _lengths(pc.ascii_ltrim(texts.cast(pa.string()), "0.")) - (values >= 1)
    return np.asarray((digits <= _EXACT_DIGITS) & ((values >= _SMALLEST) | (values == 0)))


def _headers(example: Event, texts: dict[str, pa.ChunkedArray]) -> pa.ChunkedArray:
    """Return the packed headers that the events give. In MessagePack, a byte with its length precedes each value."""
    name, _, _ = headers_of(example)
    start, middle, _ = packed([name, ("id", b""), ("observed_at", b"")]).split(b"\0")
    as_bytes = pa.array([bytes([n]) for n in range(256)])
    id, at = ((as_bytes.take(_lengths(each).astype(np.uint8)), each) for each in (texts["id"], texts["observed_at"]))
    return pc.binary_join_element_wise(start, *id, middle, *at, b"")


def _lengths(texts: pa.ChunkedArray) -> Ints:
    return np.asarray(pc.binary_length(texts).to_numpy(), np.int64)


def _mask(found: pa.ChunkedArray) -> Mask:
    return np.asarray(found.fill_null(fill_value=False).to_numpy(), np.bool_)
