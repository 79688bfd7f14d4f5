"""The archive: recorded events in Parquet files, in folders by topic and UTC time of `observed_at`.

A file contains one kind of row from one source, sorted by `observed_at`. Its name contains a digest of the source, so
writing the same source again replaces its files. Files appear whole or not at all. Imported daily bars are `shared`.
"""

from collections.abc import Iterator, Sequence
from hashlib import blake2b
from itertools import pairwise
from pathlib import Path
from time import gmtime, strftime
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.parquet as pq

from quorum.archive import lazy_compute as pc
from quorum.connectors.store.protocol import FolderStore, Store, put_all
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.errors import ArchiveError

REPEATED = ("key", "interval_ns", "side", "author", "source")
"""Columns with few distinct values, stored with a dictionary."""
REPEATED_SHARE = 0.25
"""Maximum share of distinct values at which a float column is also stored with a dictionary. In ticks this applies to
prices and most sizes.
"""
MONTHLY_DAYS = 7
"""Number of days with bars from which a source's month is stored in one file, because opening a file takes longer than
reading a day of bars. With fewer days each gets its own file: if every day is a separate source, monthly files would
have to be merged.
"""
MONTHLY_TEXTS = 4_096
"""Number of texts up to which the same applies to a month of texts."""
ROW_GROUP_ROWS = 131_072
"""Number of rows that a reader holds in memory at a time."""

_KEY = pa.dictionary(pa.int32(), pa.string())
_TIMES = (("occurred_at", pa.int64()), ("observed_at", pa.int64()))


def _market(*names: str) -> pa.Schema:
    return pa.schema([("key", _KEY), ("number", pa.int64()), *_TIMES, *((name, pa.float64()) for name in names)])


def _text(*fields: tuple[str, pa.DataType]) -> pa.Schema:
    return pa.schema([("id", pa.string()), ("key", _KEY), *_TIMES, *fields])


EVENTS = _text(("event", pa.binary()))
"""Columns of whole events of any type."""
SCHEMAS: dict[str, pa.Schema] = {
    "bars": _market("open", "high", "low", "close", "volume").append(pa.field("interval_ns", pa.int64())),
    "trades": _market("price", "size").append(pa.field("side", pa.int8())),
    "quotes": _market("bid", "ask", "bid_size", "ask_size"),
    "tweets": _text(
        ("author", pa.string()),
        ("text", pa.string()),
        ("followers", pa.int64()),
        ("retweets", pa.int64()),
        ("is_retweet", pa.bool_()),
        ("url", pa.string()),
    ),
    "news": _text(("source", pa.string()), ("title", pa.string()), ("text", pa.string()), ("url", pa.string())),
    "funding": _text(("rate", pa.float64())),
    "actions": _text(("action", pa.string()), ("per_share", pa.float64()), ("symbol", pa.string())),
    "series": _text(("name", pa.string()), ("reading", pa.float64())),
    "verdicts": EVENTS,
    "control": EVENTS,
    "targets": EVENTS,
    "external-targets": EVENTS,
}
"""Columns of each kind of file. `number` is the exchange's trade or update id, or a bar's opening time in ns; `side` is
the aggressor's: 1 buy, -1 sell, 0 unknown; `event` is the canonical JSON of a whole event.
"""
DEPTH = pa.field("depth", pa.list_(pa.float64()))
"""A further column of quotes, null for one without depth. A file has it only if one of its quotes has depth."""
SPREADS = pa.field("spreads", pa.list_(pa.float64()))
"""Likewise a further column of bars: `BarClosed.spreads`."""
OPTIONAL_LISTS = DEPTH.name, SPREADS.name

TOPIC_FOLDERS: dict[str, str] = {kind: kind for kind in SCHEMAS} | {"trades": "ticks", "quotes": "ticks"}
"""Topic folder by kind of file."""
MARKET_KINDS = ("bars", "trades", "quotes")
TEXT_KINDS = ("tweets", "news")
EVENT_KINDS = ("verdicts", "control", "targets", "external-targets")
MONTH = "year=%Y/month=%m"
DAY = "year=%Y/month=%m/day=%d"
HOUR = "year=%Y/month=%m/day=%d/hour=%H"


def with_optional(schema: pa.Schema, rows: pa.Table | None = None) -> pa.Schema:
    """Add `DEPTH` to the schema of quotes, and `SPREADS` to that of bars, unless `rows` lack that column.

    Other schemas are unchanged.
    """
    for required, optional in (("bid", DEPTH), ("interval_ns", SPREADS)):
        if schema.get_field_index(required) >= 0 and (rows is None or optional.name in rows.column_names):
            return schema.append(optional)
    return schema


def joined(tables: Sequence[pa.Table]) -> pa.Table:
    """Concatenate tables of one type of data. If only some have an optional column, the others get nulls."""
    has_optional = any(table.schema.get_field_index(name) >= 0 for table in tables for name in OPTIONAL_LISTS)
    return pa.concat_tables(tables, promote_options="default" if has_optional else "none")


def folder_of(at_ns: int, period: str) -> str:
    """Return the folder of the `MONTH`, `DAY` or `HOUR` of a time, in UTC."""
    return strftime(period, gmtime(at_ns // NS_PER_S))


def source_digest(source: str) -> str:
    """Return the 12 hex digits that identify a source in the names of its files."""
    return blake2b(source.encode(), digest_size=6).hexdigest()


def write(root: Path | Store, kind: str, table: pa.Table, source: str) -> list[str]:
    """Add a source's rows of one kind to an archive, and return the keys of its files.

    Rows may be in any order and must have the columns of `SCHEMAS[kind]`, without nulls. There is one file per day (for
    ticks per hour; for a week or more of bars, rates or few texts per month). Existing files of the source with the
    same keys are replaced, and others are kept; see `importers.merging`. A folder gets all files or, on an error or
    interrupt, none; in a bucket each file is atomic. Raises ArchiveError and, for a bucket, StoreError.
    """
    store = FolderStore(root) if isinstance(root, Path) else root
    parts = _partitions(kind, _sorted(kind, _conform(kind, table)), source_digest(source))
    files = [(key, encoded(rows)) for key, rows in parts]
    put_all(store, files)
    return [key for key, _ in files]


def arranged(kind: str, table: pa.Table) -> pa.Table:
    """Return rows in the archive's columns and in the order of a replay, in one piece. Raises ArchiveError."""
    table = _conform(kind, table).combine_chunks()
    if kind not in MARKET_KINDS:
        return _sorted(kind, table)

    # A reader would otherwise sort the instruments of each moment, whenever it reads them.
    keys = table["key"].chunk(0)
    ranks = pc.rank(keys.dictionary).to_numpy()[keys.indices.to_numpy()]
    return table.take(np.lexsort((ranks, table["observed_at"].to_numpy())))


def by_value(table: pa.Table, name: str) -> Iterator[tuple[Any, pa.Table]]:
    """Yield each value of a column with its rows, which keep their order."""
    if table[name].type == pa.string() and len(table) and table[name][1:].equals(table[name][:-1]):  # needs no hashing
        yield table[name][0].as_py(), table
        return
    column = table[name].combine_chunks().dictionary_encode()
    counts = np.bincount(column.indices.to_numpy(), minlength=len(column.dictionary))
    if len(counts) > 1:
        table = table.take(pc.sort_indices(column.indices))
    for value, end, count in zip(column.dictionary.to_pylist(), counts.cumsum(), counts, strict=True):
        yield value, table.slice(end - count, count)


def _conform(kind: str, table: pa.Table) -> pa.Table:
    schema = with_optional(SCHEMAS[kind], table)
    missing = [name for name in schema.names if name not in table.column_names]
    if missing:
        raise ArchiveError(f"{kind}: column {', '.join(missing)} is missing")
    try:
        table = table.select(schema.names).cast(schema)
    except (pa.ArrowInvalid, pa.ArrowNotImplementedError) as error:
        raise ArchiveError(f"{kind}: a column is of the wrong type: {error}") from None
    for name in SCHEMAS[kind].names:
        if table[name].null_count:
            raise ArchiveError(f"{kind}: column {name} has {table[name].null_count:,} missing values")
    return table


def _sorted(kind: str, table: pa.Table) -> pa.Table:
    second = "number" if kind in MARKET_KINDS else "id"
    return table.sort_by([("observed_at", "ascending"), (second, "ascending")])


def _partitions(kind: str, table: pa.Table, digest: str) -> Iterator[tuple[str, pa.Table]]:
    """Split sorted rows into files, each in the narrowest folder that covers its rows, and yield them by key."""
    topic = TOPIC_FOLDERS[kind]
    times = table["observed_at"].to_numpy().astype("datetime64[ns]")
    for lo, hi in pairwise([*_starts(topic, times), len(times)]):
        first, last = times[[lo, hi - 1]].tolist()
        if topic == "ticks":
            period = HOUR
        elif first // NS_PER_DAY == last // NS_PER_DAY:
            period = DAY
        else:
            period = MONTH
        yield f"{topic}/{folder_of(first, period)}/{kind}-{digest}.parquet", table.slice(lo, hi - lo)


def _starts(topic: str, times: npt.NDArray[np.datetime64]) -> list[int]:
    """Return the first row of each file."""
    if topic == "ticks":
        return _period_starts(times, "h")
    days = _period_starts(times, "D")
    if topic in EVENT_KINDS:
        return days
    starts = []
    for lo, hi in pairwise([*_period_starts(times, "M"), len(times)]):
        within = [day for day in days if lo <= day < hi]
        is_daily = len(within) < MONTHLY_DAYS or (topic in TEXT_KINDS and hi - lo > MONTHLY_TEXTS)
        starts += within if is_daily else [lo]
    return starts


def _period_starts(times: npt.NDArray[np.datetime64], unit: str) -> list[int]:
    """Return the positions at which the hour, day or month of the times changes, including the first."""
    periods = times.astype(f"datetime64[{unit}]").astype(np.int64)
    return np.flatnonzero(np.diff(periods, prepend=periods[:1] - 1)).tolist()


def with_events_as(table: pa.Table, kind: pa.DataType) -> pa.Table:
    """Cast the column `event`, if there is one. It is bytes in memory, and text in a file, where SQL reads its JSON."""
    index = table.schema.get_field_index("event")
    return table if index < 0 else table.set_column(index, "event", table["event"].cast(kind))


def encoded(table: pa.Table) -> bytes:
    """Encode a table as Parquet: integers as differences, repeated values with a dictionary, the rest compressed with
    zstd.

    Differences and dictionary-encoded numbers stay uncompressed, which makes them twice as fast to read. A clean tick
    needs no decompression, and a small file avoids starting zstd, which takes 20 µs per column.
    """
    for name in OPTIONAL_LISTS:
        if name in table.column_names and table[name].null_count == len(table):
            table = table.drop_columns(name)
    integers = {field.name for field in table.schema if field.type == pa.int64() and field.name not in REPEATED}
    if "key" in table.column_names:
        key = table["key"].combine_chunks()
        if len(key.dictionary) > 1:  # a slice keeps the dictionary of the whole table
            key = key.dictionary_decode().dictionary_encode()
            table = table.set_column(table.schema.names.index("key"), "key", key)
    repeated = [field.name for field in table.schema if field.name in REPEATED or _repeats(table[field.name])]
    small = integers | {"key", "interval_ns", "side"} | {name for name in repeated if table[name].type == pa.float64()}
    stored_names = *table.column_names, *(f"{name}.list.element" for name in OPTIONAL_LISTS)
    file = pa.BufferOutputStream()
    pq.write_table(
        with_events_as(table, pa.string()),
        file,
        compression={name: "none" if name in small else "zstd" for name in stored_names},
        row_group_size=ROW_GROUP_ROWS,
        use_dictionary=repeated,
        column_encoding=dict.fromkeys(sorted(integers), "DELTA_BINARY_PACKED"),
    )
    data: bytes = file.getvalue().to_pybytes()
    return data


def _repeats(column: pa.ChunkedArray) -> bool:
    """Return whether a float column has few enough distinct values for a dictionary."""
    return column.type == pa.float64() and len(column.unique()) <= REPEATED_SHARE * len(column)
