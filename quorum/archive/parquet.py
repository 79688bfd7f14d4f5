"""Reads Parquet files, but rejects those in which a few bytes expand to gigabytes, such as one text in a million rows
or pages of zeros.
"""

from collections.abc import Sequence

import pyarrow as pa
import pyarrow.parquet as pq

from quorum.archive import lazy_compute as pc
from quorum.files.size_limits import FREE_BYTES, check_unpacked

_NUMBER_BYTES = 8
_SMALL_BYTES = 1 << 20
"""Up to this size, threads cost more than they save."""


def read_parquet(
    data: bytes | pa.NativeFile, place: object, columns: Sequence[str] | None = None, coded: Sequence[str] = ()
) -> pa.Table:
    """Read a Parquet file as a table.

    Raises ArchiveError if it expands beyond the limit of `check_unpacked`. `place` names the file in errors. The text
    columns listed in `coded` are returned dictionary-encoded.
    """
    source = data if isinstance(data, pa.NativeFile) else pa.BufferReader(data)
    metadata = pq.read_metadata(source)
    packed = source.size()
    check_unpacked(place, metadata.num_rows * metadata.num_columns * _NUMBER_BYTES, packed)
    texts = [name for name in repeated_texts(metadata) if name not in coded]
    is_large = packed > _SMALL_BYTES
    file = open_parquet(source, place, packed, [*texts, *coded], metadata, pre_buffer=is_large)
    return decode_dictionaries(file.read(columns, use_threads=is_large), texts, metadata, place, packed)


def open_parquet(
    source: object,
    place: object,
    packed: int,
    coded: Sequence[str],
    metadata: pq.FileMetaData | None = None,
    *,
    pre_buffer: bool = False,
) -> pq.ParquetFile:
    """Open a Parquet file of `packed` bytes for reading in batches.

    `coded` lists the columns to read dictionary-encoded, and must include the `repeated_texts` that will be read. With
    `pre_buffer`, bytes are fetched in few requests, and stay in memory until the last row is read. Raises ArchiveError,
    which calls the file `place`, if its pages expand beyond the limit of `check_unpacked`.
    """
    file = pq.ParquetFile(source, metadata=metadata, read_dictionary=coded, pre_buffer=pre_buffer)
    check_unpacked(place, _stored_bytes(file.metadata), packed)
    return file


def repeated_texts(metadata: pq.FileMetaData) -> list[str]:
    """Return the text columns of a Parquet file that must be read dictionary-encoded, lest they exhaust the memory.

    These are all of its text columns, or none if the file is too small for that danger.
    """
    if metadata.num_rows * _stored_bytes(metadata) <= FREE_BYTES:
        return []
    return [field.name for field in metadata.schema.to_arrow_schema() if _is_text(field.type)]


def decode_dictionaries(
    table: pa.Table, texts: Sequence[str], metadata: pq.FileMetaData, place: object, packed: int
) -> pa.Table:
    """Convert the dictionary-encoded columns `texts` of a table back to the types that its Parquet file declares.

    Raises ArchiveError, which calls the file `place`, if they would expand too far beyond its `packed` bytes.
    """
    found = [(name, table[name]) for name in texts if name in table.column_names]
    found = [(name, column) for name, column in found if pa.types.is_dictionary(column.type)]
    check_unpacked(place, sum(_length(column) for _, column in found), packed)
    for name, column in found:
        field = metadata.schema.to_arrow_schema().field(name)
        plain = column if pa.types.is_dictionary(field.type) else column.cast(column.type.value_type)
        table = table.set_column(table.column_names.index(name), field, plain.cast(field.type))
    return table


def _stored_bytes(metadata: pq.FileMetaData) -> int:
    return sum(metadata.row_group(place).total_byte_size for place in range(metadata.num_row_groups))


def _length(column: pa.ChunkedArray) -> int:
    lengths = [pc.binary_length(chunk.dictionary).take(chunk.indices) for chunk in column.chunks]
    return sum(pc.sum(each).as_py() or 0 for each in lengths)


def _is_text(kind: pa.DataType) -> bool:
    kind = kind.value_type if pa.types.is_dictionary(kind) else kind
    tests = (pa.types.is_string, pa.types.is_binary, pa.types.is_large_string, pa.types.is_large_binary)
    return pa.types.is_string_view(kind) or any(is_one(kind) for is_one in tests)
