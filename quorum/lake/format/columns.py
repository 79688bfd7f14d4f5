"""Converts each kind of event to the lake's columns and back.

The columns are those of an archive, so a replay reads a lake like an archive.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from hashlib import blake2b
from typing import Any, NamedTuple

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.layout import DEPTH, SCHEMAS, SPREADS, with_optional
from quorum.lake.format.kafka_record import packed
from quorum.schemas.base import NS_PER_S, Event, market_id
from quorum.schemas.codec import decode, encode
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.market import BarClosed, FundingSettled, QuoteTicked, SeriesPublished, TradeTicked
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.schemas.wire import headers_of, key_of

type Part = pa.Array | bytes
"""A binary column, or the same bytes in every row."""
SIDES = {"buy": 1, "sell": -1, "unknown": 0}
"""Codes in the column `side`."""
_SIDE_TEXTS = {1: b',"side":"buy"', -1: b',"side":"sell"', 0: b""}
"""Canonical JSON omits a field that has its default."""
_INT64_MAX = 2**63 - 1


class Rebuilt(NamedTuple):
    """The keys, headers and values of Kafka records as a producer would encode them from events, as binary columns."""

    record_key: pa.Array
    headers: pa.Array
    value: pa.Array


def of_events(events: Iterable[Event]) -> Rebuilt:
    """Encode events as the keys, headers and values of Kafka records."""
    found = list(events)
    columns = map(key_of, found), map(packed, map(headers_of, found)), map(encode, found)
    return Rebuilt._make(pa.array(column, pa.binary()) for column in columns)


def of_trades(table: pa.Table) -> Rebuilt:
    """Rebuild the keys, headers and values of Kafka records from archived rows of trades."""
    side = _each(table["side"].combine_chunks(), _SIDE_TEXTS.__getitem__)
    return _of_ticks(table, b"TradeTicked", b"/trade/", [*_decimals(table, "price", "size"), side])


def of_quotes(table: pa.Table) -> Rebuilt:
    """Rebuild the keys, headers and values of Kafka records from archived rows of quotes."""
    fields = _decimals(table, "bid", "ask", "bid_size", "ask_size")
    if DEPTH.name in table.column_names:
        texts = (b',"depth":' + encode(each) if each else b"" for each in table[DEPTH.name].to_pylist())
        fields.append(pa.array(texts, pa.binary()))
    return _of_ticks(table, b"QuoteTicked", b"/quote/", fields)


def _of_ticks(table: pa.Table, kind: bytes, mark: bytes, fields: list[Part]) -> Rebuilt:
    """Return the records of ticks. `fields` is the JSON that follows the envelope.

    Ticks are rebuilt column by column, without a Python object for each. The bytes are the same.
    """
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


class EventColumns(NamedTuple):
    """Events converted to table columns, with a flag for each that says whether it can be restored exactly."""

    columns: Mapping[str, Sequence[Any]]
    exact: Sequence[bool]
    """Whether each event can be restored exactly from the columns."""


class StoredForm(NamedTuple):
    """How events of one type are stored in the lake: their schema, and the conversions to columns and back."""

    kind: str
    schema: pa.Schema
    to_columns: Callable[[Sequence[Any]], EventColumns]
    """Converts events to columns."""
    to_records: Callable[[pa.Table], Rebuilt]
    """Converts columns to the records of their events."""


def form_of(kind: str) -> StoredForm | None:
    """Return how a kind of event is converted to Parquet columns and back, or None if it is stored as encoded JSON."""
    return _FORMS.get(kind)


def kind_of(event: type[Event], topic: str) -> str:
    """Return the file-name prefix under which the lake stores an event type, such as `bars`; by default the topic."""
    return _KINDS.get(event, topic)


def envelope(events: Sequence[Event]) -> dict[str, Sequence[Any]]:
    """Return the id, key and times of events as columns, which are stored beside their encoded JSON."""
    return _fields(events, "id key occurred_at observed_at")


def _is_plain(event: Event) -> bool:
    """Return whether an event belongs to no book and has the default version. The columns have no place for these
    fields.
    """
    return not (event.book or event.seq or event.cause or event.v != 1)


def _numbered(events: Sequence[Event], marks: Iterable[str]) -> tuple[list[int], list[bool]]:
    """Return each event's number, and whether its id can be derived from it.

    Otherwise a tick's number is a digest of its id. A bar's is its opening time, as calendars expect.
    """
    numbers = []
    exact = []
    for event, mark, is_plain in zip(events, marks, map(_is_plain, events), strict=True):
        id_ = event.id
        try:
            number = int(id_[id_.rfind("/") + 1 :])
        except ValueError:
            number = _INT64_MAX + 1
        if f"{event.key}/{mark}/{number}" == id_ and -_INT64_MAX <= number <= _INT64_MAX:
            numbers.append(number)
            exact.append(is_plain)
        else:
            digest = int.from_bytes(blake2b(id_.encode(), digest_size=8).digest()) >> 1
            numbers.append(event.occurred_at - event.interval_ns if type(event) is BarClosed else digest)
            exact.append(False)
    return numbers, exact


def _market_columns(kind: str, mark: Callable[[Any], str], events: Sequence[Any]) -> EventColumns:
    """Return the columns of trades, quotes or bars. `mark` returns the middle part of an event's id."""
    numbers, exact = _numbered(events, map(mark, events))
    columns = _fields(events, " ".join(name for name in SCHEMAS[kind].names if name != "number"))
    if kind == "quotes":
        columns[DEPTH.name] = [event.depth or None for event in events]
    elif kind == "bars":
        columns[SPREADS.name] = [event.spreads or None for event in events]
    if "side" in columns:
        columns["side"] = [SIDES[side] for side in columns["side"]]
    return EventColumns(columns | {"number": numbers}, exact)


def _bar_mark(interval_ns: int) -> str:
    return f"bar{interval_ns // NS_PER_S}"


def bar_events(bars: pa.Table) -> Iterator[BarClosed]:
    """Yield bars in archive columns as events, with the same ids as a feed's bars of the instrument."""
    for row in bars.select(with_optional(SCHEMAS["bars"], bars).names).to_pylist():
        row[SPREADS.name] = tuple(row.get(SPREADS.name) or ())
        yield BarClosed(id=market_id(row["key"], _bar_mark(row["interval_ns"]), row.pop("number")), **row)


def _flat_columns(kind: str, events: Sequence[Event]) -> EventColumns:
    return EventColumns(_fields(events, " ".join(SCHEMAS[kind].names)), [_is_plain(event) for event in events])


def _of_flat(kind: str, event: type[Event], table: pa.Table) -> Rebuilt:
    return of_events(event(**row) for row in table.select(SCHEMAS[kind].names).to_pylist())


def of_whole_events(table: pa.Table) -> Rebuilt:
    """Rebuild Kafka records from archived rows that hold each event as encoded JSON."""
    return of_events(map(decode, table["event"].to_pylist()))._replace(value=table["event"])


def _fields(events: Sequence[Event], names: str) -> dict[str, Sequence[Any]]:
    return {name: [getattr(event, name) for event in events] for name in names.split()}


_FLAT: dict[str, type[Event]] = {
    "tweets": TweetPosted,
    "news": NewsPublished,
    "funding": FundingSettled,
    "actions": CorporateActionTaken,
    "series": SeriesPublished,
}
"""Kinds whose columns are the fields of their event."""
_MARKET: dict[str, tuple[Callable[[Any], str], Callable[[pa.Table], Rebuilt]]] = {
    "trades": (lambda _: "trade", of_trades),
    "quotes": (lambda _: "quote", of_quotes),
    "bars": (lambda bar: _bar_mark(bar.interval_ns), lambda bars: of_events(bar_events(bars))),
}
_FORMS = {
    kind: StoredForm(kind, with_optional(SCHEMAS[kind]), partial(_market_columns, kind, mark), to_records)
    for kind, (mark, to_records) in _MARKET.items()
} | {
    kind: StoredForm(kind, SCHEMAS[kind], partial(_flat_columns, kind), partial(_of_flat, kind, event))
    for kind, event in _FLAT.items()
}
_KINDS: dict[type[Event], str] = {TradeTicked: "trades", QuoteTicked: "quotes", BarClosed: "bars"}
