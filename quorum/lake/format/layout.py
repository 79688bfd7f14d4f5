"""Layout of a lake: its folders, the names of its files, and the columns that all records have."""

from calendar import timegm
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from operator import attrgetter
from struct import pack
from time import strptime
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from quorum.archive.layout import HOUR, encoded, folder_of, with_events_as
from quorum.archive.parquet import read_parquet
from quorum.connectors.store.protocol import Store
from quorum.lake.format.kafka_record import KafkaRecord
from quorum.schemas.base import NS_PER_HOUR, NS_PER_MS
from quorum.schemas.checks import EARLIEST_NS, LATEST_NS
from quorum.schemas.errors import ArchiveError, StoreError

REFUSED = "_refused"
RECORD_COLUMNS = pa.schema(
    [
        ("partition", pa.int32()),
        ("offset", pa.int64()),
        ("timestamp_ms", pa.int64()),
        ("timestamp_type", pa.int8()),
        ("nulls", pa.int8()),
        ("record_key", pa.binary()),
        ("headers", pa.binary()),
        ("value", pa.binary()),
    ]
)
"""Columns that follow an event's own. `nulls` is 1 if the record's key is null, and 2 if its value is. The last three
columns are null if they can be derived from the event.
"""
BINARY_COLUMNS = ("record_key", "headers", "value")
NULL_KEY = 1
NULL_VALUE = 2
_TIMESTAMPS = (EARLIEST_NS // NS_PER_MS, LATEST_NS // NS_PER_MS - 1)
"""Range of timestamps that have a folder. A broker also stores others, which go to the nearest folder."""


def name_of(kind: str, partition: int, first: int) -> str:
    """Return a lake file's name without extension, from its type of event, Kafka partition and first offset."""
    return f"{kind}-{partition:04d}-{first:020d}"


def kind_of_file(key: str) -> str:
    """Return the type of event, such as `trades`, with which the name of a lake's file begins."""
    return key.rpartition("/")[2].rsplit("-", 2)[0]


def chain_folder(topic: str, partition: int) -> str:
    """Return the folder of a partition's manifests."""
    return f"manifests/{topic}/{partition:04d}/"


def compactions_folder(topic: str, partition: int) -> str:
    """Return the folder in the lake that records which of a partition's files were merged into larger ones."""
    return f"{chain_folder(topic, partition)}compactions/"


def hour_of(key: str) -> int:
    """Return the hour that a key's folders name, in hours since 1970 UTC. Raises StoreError if they name none."""
    folder = key[key.find("year=") : key.rfind("/")]
    try:
        return timegm(strptime(folder, HOUR)) // 3_600
    except ValueError:
        raise StoreError(f"{key}: is not in the folder of an hour; run `quorum ops lake verify`") from None


def read_file(store: Store, name: str, data: bytes | None, columns: Sequence[str] | None = None) -> pa.Table:
    """Return the rows in a file's `data`. Raises StoreError if it is missing, is no lake file, or expands too much."""
    if data is None:
        raise StoreError(f"{store.where}/{name}: is missing; run `quorum ops lake verify` to see what else is")
    try:
        table = read_parquet(data, f"{store.where}/{name}", columns)
        return with_events_as(table.select(columns) if columns else table, pa.binary())
    except ArchiveError as error:
        raise StoreError(str(error)) from None
    except (pa.ArrowException, OSError, KeyError) as error:
        raise foreign(store, name, error) from None


def foreign(store: Store, name: str, error: Exception) -> StoreError:
    """Return the error to raise for a file in the lake that does not have the lake's format."""
    return StoreError(f"{store.where}/{name}: is not a lake file: {' '.join(str(error).split())}")


class DataFile(NamedTuple):
    """One Parquet file to be written for a range of archived Kafka records."""

    name: str
    """Key in the store."""
    data: bytes
    rows: int
    first_at: int
    """Time of the first row in ns; `last_at` is that of the last row."""
    last_at: int


def by_hour(folder: str, name: str, table: pa.Table, times: npt.NDArray[np.int64]) -> Iterator[DataFile]:
    """Encode rows that are sorted by `times` (ns) as one Parquet file per hour, called `name`, below `folder`."""
    hours = times // NS_PER_HOUR
    starts = np.flatnonzero(np.diff(hours, prepend=hours[:1] - 1)).tolist()
    for lo, hi in pairwise([*starts, len(hours)]):
        path = f"{folder}/{folder_of(int(times[lo]), HOUR)}/{name}.parquet"
        yield DataFile(path, encoded(table.slice(lo, hi - lo)), hi - lo, int(times[lo]), int(times[hi - 1]))


def by_timestamp(folder: str, name: str, table: pa.Table) -> Iterator[DataFile]:
    """Encode Kafka records as one Parquet file per hour of their Kafka timestamps, called `name`, below `folder`."""
    table = table.sort_by([("timestamp_ms", "ascending"), ("offset", "ascending")])
    times = np.clip(table["timestamp_ms"].to_numpy(), *_TIMESTAMPS) * NS_PER_MS
    yield from by_hour(folder, name, table, times)


def table_of(columns: Mapping[str, Any], schema: pa.Schema) -> pa.Table:
    """Return a table with these columns and this schema."""
    return pa.table([_array(columns[field.name], field.type) for field in schema], schema=schema)


def _array(values: Sequence[Any], kind: pa.DataType) -> pa.Array:
    if pa.types.is_dictionary(kind):
        return pa.array(values, kind.value_type).dictionary_encode()
    return pa.array(values, kind)


class Fields(NamedTuple):
    """The fields of consecutive `KafkaRecord`s, one sequence each."""

    offsets: Sequence[int]
    timestamps_ms: Sequence[int]
    timestamp_types: Sequence[int]
    keys: Sequence[bytes | None]
    headers: Sequence[bytes]
    values: Sequence[bytes | None]

    @classmethod
    def of(cls, records: Sequence[KafkaRecord]) -> Fields:
        """Transpose Kafka records into one list per field."""
        return cls._make([*map(attrgetter(name), records)] for name in KafkaRecord.__struct_fields__)


class RawColumns:
    """Collects records as bytes, column by column.

    Their Python objects can then be freed at once, and the next ones reuse memory that is still in the CPU cache.
    """

    def __init__(self) -> None:
        self.rows = 0
        self._numbers = [bytearray() for _ in range(6)]
        """Offsets, timestamps and their types, then the sizes of keys, headers and values, with -1 for null."""
        self._data: list[list[bytes]] = [[] for _ in range(3)]

    def extend(self, records: Fields) -> int:
        """Append Kafka records, and return the total size of their keys, headers and values in bytes."""
        columns: list[Sequence[Any]] = [*records]
        for place, data in enumerate(self._data, 3):
            column = columns[place]
            try:
                data.append(b"".join(column))
                columns[place] = [*map(len, column)]
            except TypeError:  # one is null
                data.append(b"".join(filter(None, column)))
                columns[place] = [-1 if item is None else len(item) for item in column]
        for numbers, column in zip(self._numbers, columns, strict=True):
            numbers.extend(pack(f"{len(column)}q", *column))
        self.rows += len(records.offsets)
        return sum(len(data[-1]) for data in self._data)

    def table(self, partition: int) -> pa.Table:
        """Return the `raw_table` of the records. It shares their memory, so no more can be added."""
        offsets, times_ms, types, *sizes = (np.frombuffer(numbers, np.int64) for numbers in self._numbers)
        nulls = NULL_KEY * (sizes[0] < 0) + NULL_VALUE * (sizes[-1] < 0)
        numbers = np.full(self.rows, partition, np.int32), offsets, times_ms, types, nulls
        return pa.table([*numbers, *map(_binary, sizes, self._data)], schema=RECORD_COLUMNS)


def _binary(sizes: npt.NDArray[np.int64], parts: list[bytes]) -> pa.Array:
    starts = pa.array(np.append(0, sizes.clip(0).cumsum()), pa.int32()).buffers()[1]
    is_valid = pa.py_buffer(np.packbits(sizes >= 0, bitorder="little"))
    data = pa.allocate_buffer(sum(map(len, parts)))  # Arrow reuses memory that Python would return to the system
    pa.FixedSizeBufferWriter(data).writelines(parts)
    return pa.Array.from_buffers(pa.binary(), len(sizes), [is_valid, starts, data])


def raw_table(partition: int, records: Sequence[KafkaRecord]) -> pa.Table:
    """Return Kafka records as an Arrow table, with their keys, headers and values as undecoded bytes."""
    columns = RawColumns()
    columns.extend(Fields.of(records))
    return columns.table(partition)


def raw_records(table: pa.Table) -> list[KafkaRecord]:
    """Convert an Arrow table from `raw_table` back to Kafka records."""
    names = ("offset", "timestamp_ms", "timestamp_type", *BINARY_COLUMNS)
    return list(map(KafkaRecord, *(values_of(table[name]) for name in names)))


def values_of(column: pa.ChunkedArray) -> list[Any]:
    """Return a column of a `raw_table` as Python values. `to_pylist` first creates a scalar for each value, which would
    dominate the reading time.
    """
    values: list[Any] = column.to_numpy().tolist()
    return values
