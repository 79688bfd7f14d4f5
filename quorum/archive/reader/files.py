"""The files of an archive: their time spans, and their contents as Arrow tables.

A source is an archive (`TOPIC/year=…/month=…/[day=…/[hour=…/]]*.parquet`), a lake, which contains an archive in `raw/`,
or a single file in archive columns: Parquet, Arrow, CSV or JSON lines (the last two may be gzipped). Sources are in a
folder or in a bucket, which is read through a local mirror. A replay reads tables lazily, a bounded number of rows at a
time.
"""

import io
import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import BinaryIO, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.csv as pa_csv
import pyarrow.json as pa_json
import pyarrow.parquet as pq

from quorum.archive import lazy_compute as pc
from quorum.archive.layout import EVENT_KINDS, EVENTS, MARKET_KINDS, OPTIONAL_LISTS, SCHEMAS, by_value, with_optional
from quorum.archive.parquet import decode_dictionaries, open_parquet, read_parquet, repeated_texts
from quorum.archive.reader.listing import ALWAYS
from quorum.archive.reader.row_groups import (
    FOOTER_BYTES,
    RowFilter,
    RowRange,
    as_tables,
    footer,
    group_spans,
    groups,
    read,
    spans,
    zones,
)
from quorum.connectors.store.cache import SMALL_BYTES, CachedFile, Local, Mirrored
from quorum.files.size_limits import check_unpacked, lines, unpacked
from quorum.schemas.codec import decode
from quorum.schemas.errors import ArchiveError, FileAccess, RefusedError

EVERYTHING = RowFilter(frozenset(), *ALWAYS)
type Content = Path | pa.BufferReader
READ_ROWS = 131_072
WHOLE_BYTES = 8 << 20
"""Files up to this size are read at once. Larger ones are read in batches."""
type Place = Path | str
"""A path to a folder or file, or an `s3://` address."""
OFFSET = "offset"
"""Column of a lake with the offset of a record in its partition."""
EVENTS_KIND = "events"
"""Kind of a lake's journals and dead letters: files of whole events that are not part of an archive."""
COLUMNS = SCHEMAS | {EVENTS_KIND: EVENTS}
EVENT_ROWS = 4_096
OPTIONAL = {"author": "", "followers": 0, "retweets": 0, "is_retweet": False, "url": ""}
"""Columns that a file may omit, with their default values."""


@dataclass(frozen=True)
class SourceFile:
    """One file. Its rows satisfy `lo <= observed_at < hi`, according to its folder's name or its own contents."""

    path: Path
    """Path of the file; for an object in a bucket, its name."""
    name: str
    """Path relative to the archive."""
    kind: str
    form: str
    lo: int
    hi: int
    mirror: Mirrored | None = None
    """Local mirror of an object in a bucket; None for a file."""
    of_lake: bool = False
    refused: frozenset[int] = frozenset()
    """Offsets of a lake's records that the live system refused; their rows are skipped."""

    @property
    def place(self) -> str:
        """Path or address as a user writes it."""
        return str(self.path) if self.mirror is None else self.mirror.place

    @property
    def source(self) -> str:
        """The source that the file's name states: the digest of an import or a download, or a lake's partition."""
        source = self.path.name.partition(".")[0].removeprefix(f"{self.kind}-")
        return source.partition("-")[0] if self.of_lake else source

    @property
    def size(self) -> int:
        """Size in bytes."""
        return self.path.stat().st_size if self.mirror is None else self.mirror.size

    def opened(self) -> AbstractContextManager[CachedFile]:
        """Open the file for reading. Bytes of an object are fetched only on request."""
        return nullcontext(Local(self.path)) if self.mirror is None else self.mirror.opened()

    def content(self) -> pa.Buffer:
        """Read the whole file into Arrow's memory, whose pages are reused. Raises ArchiveError if it cannot be read."""
        with FileAccess(self.place, "read"), self.opened() as opened:
            opened.fetch([(0, self.size)])
            with opened.path.open("rb") as file:
                data = pa.allocate_buffer(os.fstat(file.fileno()).st_size)
                return data[: file.readinto(data)]

    def fetch(self, row_filter: RowFilter) -> None:
        """Download the part of a bucket's file that will be read first into the local cache."""
        with self.opened() as opened:
            ranges = [(0, self.size)]
            if self.form == "parquet" and self.size > SMALL_BYTES:
                found = spans(footer(opened, self.size), with_optional(COLUMNS[self.kind]).names, row_filter)
                if not found:
                    ranges = []
                elif self.size > WHOLE_BYTES:
                    ranges = found[0]
            opened.fetch(ranges)


class SeriesFiles(NamedTuple):
    """The rows of one kind for one instrument or subject."""

    key: str
    kind: str
    interval_ns: int
    """Length of bars; 0 for other kinds."""


def extent(file: SourceFile) -> tuple[int, int] | None:
    """Return the first and last `observed_at` in the file, or None if it has no rows."""
    bounds = zones(metadata(file), "observed_at") if file.form == "parquet" else [None]
    times = [pair for pair in bounds if pair is not None]
    if len(times) < len(bounds):
        found = [table["observed_at"].to_numpy() for table in tables(file) if table.num_rows]
        times = [(int(column.min()), int(column.max())) for column in found]
    return (min(low for low, _ in times), max(high for _, high in times)) if times else None


def extent_of_keys(file: SourceFile, wanted: frozenset[str]) -> tuple[int, int] | None:
    """Return the first and last `observed_at` of the file's rows with some keys, or None if it has none."""
    held = keys(file)
    if held <= wanted:
        return extent(file)
    if held.isdisjoint(wanted):
        return None
    table = read_columns(file, ["key", "observed_at"])
    times = table["observed_at"].filter(pc.is_in(table["key"], pa.array(sorted(wanted)))).to_numpy()
    return int(times.min()), int(times.max())


def keys(file: SourceFile) -> set[str]:
    """Return the instruments, or other keys, of the file's rows."""
    bounds = zones(metadata(file), "key") if file.form == "parquet" else [None]
    if all(pair is not None and pair[0] == pair[1] for pair in bounds):
        return {str(pair[0]) for pair in bounds if pair is not None}
    if file.form == "parquet" and not (file.mirror or file.refused):
        with suppress(OSError, KeyError, ValueError, pa.ArrowException):  # reading all columns says what is wrong
            batches = open_parquet(file.path, file.place, file.size, ["key"]).iter_batches(READ_ROWS, columns=["key"])
            distinct = (pc.dictionary_decode(each["key"].unique()) for each in batches)
            found = {key for each in distinct for key in each.to_pylist()}
            if all(type(key) is str for key in found):
                return found
    return {key for table in tables(file) for key in table["key"].unique().to_pylist()}


def can_skip(file: SourceFile, row_filter: RowFilter, known: pq.FileMetaData | None = None) -> bool:
    """Return whether a Parquet file's statistics prove that no row matches `row_filter`. Small files are never skipped.

    `known` is the file's metadata, if it was read already.
    """
    if file.form != "parquet" or file.size <= FOOTER_BYTES:
        return False
    return not groups(known or metadata(file), row_filter)


def tables(file: SourceFile) -> Iterator[pa.Table]:
    """Read an archive file as Arrow tables, like `parts` but without the position of each table in the file."""
    return (part.table for part in parts(file))


def parts(
    file: SourceFile,
    data: pa.Buffer | None = None,
    row_filter: RowFilter = EVERYTHING,
    known: pq.FileMetaData | None = None,
    rows: int = READ_ROWS,
) -> Iterator[RowRange]:
    """Yield the file's rows in file order, in tables with the columns of its kind: if binary, `rows` at most.

    `data` is the file's content and `known` its metadata, if they were read already. Row groups of a Parquet file are
    skipped if their statistics rule out `row_filter`. Raises ArchiveError if the file cannot be read, if its
    columns are not those of an archive, or if a value is missing.
    """
    try:
        with file.opened() if data is None else nullcontext() as opened:
            content = opened.path if opened else pa.BufferReader(data)
            if opened and file.form != "parquet":
                opened.fetch([(0, file.size)])
            if file.form == "parquet":
                found = _parquet(file, content, row_filter, opened if file.mirror else None, known, rows)
            elif file.form == "arrow":
                found = _placed(_arrow(file, content, rows))
            else:
                found = _placed(_text(file, content))
            for row, raw in found:
                table = _conforming(file, raw, row)
                _validate(table["key"] if file.kind in MARKET_KINDS else table)
                yield RowRange(row, table)
    except (OSError, pa.ArrowException, EOFError) as error:
        raise unreadable(file, f"{file.form} of {file.kind}", error) from None


def read_columns(file: SourceFile, names: Sequence[str]) -> pa.Table:
    """Return some columns of all rows at once, with keys as plain text. Raises as `parts` does."""
    stored = COLUMNS[file.kind]
    schema = pa.schema(
        [(name, pa.string() if name in ("key", "source") else stored.field(name).type) for name in names]
    )
    try:
        found = [_parquet_columns(file, names)] if file.form == "parquet" else tables(file)
        checked = [pa.table([_column(file, table, field, 0) for field in schema], schema=schema) for table in found]
    except (OSError, pa.ArrowException) as error:
        raise unreadable(file, f"{file.form} of {file.kind}", error) from None
    return pa.concat_tables(checked) if checked else schema.empty_table()


def read_series(file: SourceFile, names: Sequence[str], key: str = "") -> Iterator[tuple[SeriesFiles, pa.Table]]:
    """Yield columns of a file for each of its series, or for those of one key. Raises as `parts` does."""
    is_bars = file.kind == "bars"
    table = read_columns(file, list(dict.fromkeys(["key", *names, *(["interval_ns"] if is_bars else [])])))
    for name, rows in by_value(table.filter(pc.equal(table["key"], key)) if key else table, "key"):
        for interval_ns, part in by_value(rows, "interval_ns") if is_bars else [(0, rows)]:
            yield SeriesFiles(name, file.kind, interval_ns), part.drop_columns("key")


def metadata(file: SourceFile, data: pa.Buffer | None = None) -> pq.FileMetaData:
    """Return a Parquet file's metadata; `data` is its content, if it was read already. Raises ArchiveError."""
    try:
        if data is not None:
            return pq.read_metadata(pa.BufferReader(data))
        with file.opened() as opened:
            return footer(opened, file.size)
    except (OSError, pa.ArrowException) as error:
        raise unreadable(file, f"parquet of {file.kind}", error) from None


def _missing_column(file: SourceFile, name: str) -> ArchiveError:
    return ArchiveError(f"column {name} is missing", code="missing_column", column=name).in_file(file.place)


def unreadable(file: SourceFile, form: str, error: Exception) -> ArchiveError:
    """Turn an error of Arrow, which may have several lines, into an ArchiveError of one sentence."""
    reason = " ".join(str(error).split()).rstrip(".")
    return ArchiveError(
        f"cannot be read as {form}: {reason}; replace it with an intact copy or import it again",
        code="unreadable",
        form=form,
    ).in_file(file.place)


def _parquet(
    file: SourceFile,
    content: Content,
    row_filter: RowFilter,
    opened: CachedFile | None,
    known: pq.FileMetaData | None,
    rows: int,
) -> Iterator[RowRange]:
    if known is None and (opened or file.kind not in MARKET_KINDS):
        known = footer(opened, file.size) if opened else pq.read_metadata(content)
    texts = [] if file.kind in MARKET_KINDS else [name for name in repeated_texts(known) if name != "key"]
    try:
        source = open_parquet(content, file.place, file.size, ["key", *texts], known)
    except KeyError:
        raise _missing_column(file, "key") from None
    with source:
        names = with_optional(COLUMNS[file.kind]).names + ([OFFSET] if file.refused else [])
        for row, whole in read(source, names, row_filter, rows, opened):
            table = whole
            if file.refused:
                table = whole.filter(~np.isin(whole[OFFSET].to_numpy(), list(file.refused))).drop_columns(OFFSET)
            yield RowRange(row, decode_dictionaries(table, texts, known, file.place, file.size) if texts else table)


def _parquet_columns(file: SourceFile, names: Sequence[str]) -> pa.Table:
    with file.opened() as opened:
        if file.mirror:
            found = footer(opened, file.size)
            opened.fetch([span for group in range(found.num_row_groups) for span in group_spans(found, group, names)])
        with pa.OSFile(str(opened.path)) as content:
            return read_parquet(content, file.place, list(names))


def _validate(texts: pa.Table | pa.ChunkedArray) -> None:
    """Raise ArrowException unless the texts are valid UTF-8. The codes of a column with a single key are never read."""
    if isinstance(texts, pa.ChunkedArray) and texts.num_chunks == 1 and pa.types.is_dictionary(texts.type):
        names = texts.chunk(0).dictionary
        texts = names if len(names) == 1 else texts
    texts.validate(full=True)


def _placed(found: Iterable[pa.Table]) -> Iterator[RowRange]:
    row = 0
    for table in found:
        yield RowRange(row, table)
        row += table.num_rows


def _arrow(file: SourceFile, content: Content, rows: int) -> Iterator[pa.Table]:
    """Read Arrow's own format, in which the bars of a data frame are kept, without copying or decoding them."""
    reader = pa.ipc.open_file(pa.memory_map(str(content)) if isinstance(content, Path) else content)
    size = 0
    for place in range(reader.num_record_batches):
        batch = reader.get_batch(place)
        batch.validate()
        size += batch.get_total_buffer_size()
        check_unpacked(file.place, size, file.size)
        for lo in range(0, len(batch), rows):
            yield pa.Table.from_batches([batch.slice(lo, rows)])


def _text(file: SourceFile, content: Content) -> Iterator[pa.Table]:
    """Read CSV or JSON lines. Whole events are in canonical JSON, one per line, as in the log of a run."""
    schema = pa.schema([(field.name, _plain(field.type)) for field in COLUMNS[file.kind]])
    if file.form == "jsonl" and file.kind in EVENT_KINDS:
        with _stream(file, content) as stream:
            found = enumerate(lines(stream, file.place), 1)
            while rows := [_event_row(file, row, line.rstrip(b"\r\n")) for row, line in islice(found, EVENT_ROWS)]:
                yield pa.table([list(column) for column in zip(*rows, strict=True)], schema=schema)
        return
    is_gzip = file.name.endswith(".gz")
    with pa.PythonFile(_stream(file, content), "r") if is_gzip else pa.input_stream(content, None) as source:
        if file.form == "csv":
            types = pa_csv.ConvertOptions(
                column_types=schema, include_columns=schema.names, include_missing_columns=True
            )
            yield from as_tables(pa_csv.open_csv(source, convert_options=types))
        else:
            fields = pa_json.ParseOptions(explicit_schema=with_optional(schema), unexpected_field_behavior="ignore")
            yield from as_tables(pa_json.open_json(source, parse_options=fields))


def _stream(file: SourceFile, content: Content) -> BinaryIO:
    stream = content.open("rb") if isinstance(content, Path) else io.BufferedReader(content)
    return unpacked(stream, file.place, file.size) if file.name.endswith(".gz") else stream


def _event_row(file: SourceFile, row: int, line: bytes) -> tuple[object, ...]:
    try:
        event = decode(line)
    except RefusedError as error:
        raise ArchiveError(f"line {row:,}: {error}").in_file(file.place) from None
    return event.id, event.key, event.occurred_at, event.observed_at, line


def _plain(kind: pa.DataType) -> pa.DataType:
    return pa.string() if pa.types.is_dictionary(kind) else kind


def _conforming(file: SourceFile, table: pa.Table, row: int) -> pa.Table:
    """Check column names, types and missing values against the schema, and fill in optional columns."""
    schema = with_optional(COLUMNS[file.kind], table)
    if table.schema.equals(schema) and not any(column.null_count for column in table.columns):
        return table
    columns = [_column(file, table, field, row) for field in schema]
    return pa.table(columns, names=schema.names)


def _column(file: SourceFile, table: pa.Table, field: pa.Field, row: int) -> pa.ChunkedArray | pa.Array:
    name = field.name
    kind = _plain(field.type)
    if name not in table.column_names:
        if name in OPTIONAL:
            return pa.array([OPTIONAL[name]] * table.num_rows, kind)
        raise _missing_column(file, name)
    column = table[name]
    if name == "event" and _plain(column.type) == pa.string():
        column = column.cast(kind)
    if _plain(column.type) != kind:
        raise ArchiveError(
            f"column {name} has type {column.type} instead of {kind}; convert the file with `quorum import`"
        ).in_file(file.place)
    if column.null_count and name not in OPTIONAL_LISTS:
        if name in OPTIONAL:
            return column.fill_null(OPTIONAL[name])
        at = row + int(np.argmax(column.is_null().to_numpy())) + 1
        error = ArchiveError(f"row {at:,}: {name} is missing", code="missing_value", row=at, column=name)
        raise error.in_file(file.place)
    return column
