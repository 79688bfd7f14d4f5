"""Turns data frames into an archive, so that a run on them can be audited like any other.

Arrow reads the frames of pandas and polars, and `quorum import` recognizes their columns.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyarrow import feather

from quorum.agents.common.frame import Floats, Frame
from quorum.archive.importers.column_names import fields_among, plain
from quorum.archive.importers.raw_tables import ROW
from quorum.archive.importers.row_validation import examine
from quorum.archive.importers.run import import_files, read_batches
from quorum.archive.importers.series import with_ids
from quorum.archive.importers.settings import Settings, check_key
from quorum.archive.importers.symbols import SYMBOL
from quorum.archive.instruments import catalog
from quorum.archive.layout import write
from quorum.archive.reader.archive import open_archive
from quorum.connectors.files.strict_yaml import parse_yaml
from quorum.research.books import BookLike
from quorum.schemas.base import base_of
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError, BookError
from quorum.storage.book.fitting import fitted_to
from quorum.storage.book.starter import book_yaml

SIGNAL, SIGNAL_RULE = "signal", "follow_signal"


class Frames:
    """Bars and series on their way into an archive. All methods raise QuorumError."""

    def __init__(self, bars: Any, series: Mapping[str, Any], signal: Any) -> None:
        """Take the arguments of `quorum.replay`."""
        self.losses: list[str] = []
        """A sentence for each kind of row that was dropped."""
        self._bars, self._columns, self._dated = _table(bars, "bars"), dict[str, Floats](), dict[str, pa.Table]()
        for name, given in {**series, **({} if signal is None else {SIGNAL: signal})}.items():
            check_key(name, "the series")
            is_indexed = hasattr(given, "reset_index")
            if hasattr(given, "columns") or (is_indexed and not given.index.equals(getattr(bars, "index", None))):
                self._dated[name] = _table(given, name)
            else:
                self._columns[name] = self._column(given, name)
        if signal is not None and (SIGNAL in self._dated or (np.abs(self._columns[SIGNAL]) > 1).any()):
            raise BookError("signal must be one column with the index of bars, and positions from -1 to 1")

    def _column(self, given: Any, name: str) -> Floats:
        try:
            column = self._bars[given] if isinstance(given, str) else given
            column = pa.chunked_array(column if hasattr(column, "__arrow_c_stream__") else [pa.array(column)])
            values: Floats = column.cast(pa.float64(), safe=False).to_numpy()
        except (KeyError, TypeError, pa.ArrowException):
            raise BookError(f"{name} must be a column of numbers, or the name of one in bars") from None
        if len(values) != len(self._bars) or np.isinf(values).any():
            raise BookError(f"{name} must have a finite number or NaN for each of the {len(self._bars):,} rows of bars")
        return values

    def stored(self, book: BookLike | None, build: Callable[[BookLike, Path | None], Book]) -> tuple[BookLike, Path]:
        """Write the archive. Return the book, or without one a book that fits the bars, and the archive's folder."""
        try:
            Path("runs").mkdir(exist_ok=True)
            with TemporaryDirectory(dir="runs", prefix=".") as folder:
                self._root = Path(folder) / "archive"
                self._import_bars(None if book is None else build(book, None))
                book = self._fitted_book() if book is None else book
                return book, self._finish(build(book, self._root))
        except OSError as error:
            raise ArchiveError(f"runs: the frames cannot be saved there: {error.strerror}") from None

    def _import_bars(self, book: Book | None) -> None:
        """Import the bars under the names that the book gives its instruments."""
        ids = [each.id for each in book.instruments] if book else [""]
        self._settings = Settings(kind="bars", instrument=ids[0].replace(base_of(ids[0]), SYMBOL, len(ids) > 1))
        self._path = self._saved("bars", self._bars)
        for report in import_files([self._path], self._root, self._settings):
            self.losses += (f"{x.rows:,} bars were dropped: {why} ({x.example})" for why, x in report.losses.items())

    def _fitted_book(self) -> dict[str, Any]:
        """Return the book that `quorum new` would write for the bars. It can short if the signal does."""
        fitted, shorts = fitted_to(str(self._root), ()), bool(np.any(self._columns.get(SIGNAL, 0) < 0))
        fitted = fitted._replace(instruments=tuple(each | {"shortable": shorts} for each in fitted.instruments))
        return dict(parse_yaml(book_yaml("frame", fitted, "", "", file="book", rule="ema_cross")))

    def _finish(self, book: Book) -> Path:
        """Add the series, and return the archive. Its folder is named after its contents."""
        if self._columns:
            self._write_columns(book)
        for n, (name, table) in enumerate(self._dated.items()):
            self._write_dated(name, table, self._saved(f"series-{n}", table))
        files = [*sorted(self._root.rglob("*.parquet")), self._root / catalog.KEY]
        place = Path("runs") / f"data-{sha256(b''.join(map(Path.read_bytes, files))).hexdigest()[:16]}"
        return place if place.exists() else self._root.rename(place)

    def _saved(self, name: str, table: pa.Table) -> Path:
        path = self._root.with_name(f"{name}.arrow")
        feather.write_feather(table, path, compression="uncompressed")
        return path

    def _write_columns(self, book: Book) -> None:
        """Write each change of a column, as known when the book sees the bar of its row. A calendar moves that time."""
        source = open_archive(self._root, book)
        frame, on = Frame.joined(source.frames(), source.instruments), ["key", "number"]
        seen = pa.table(
            [pa.array(frame.instruments).take(frame.instrument), frame.number, frame.observed_at], [*on, "at"]
        )
        (read,) = read_batches(self._path, self._root, self._settings)
        rows = read.table.select([ROW, *on]).join(seen, on, join_type="inner")
        rows = rows.sort_by([(name, "ascending") for name in (*on, ROW)])
        for name, column in self._columns.items():
            values = column[rows[ROW].to_numpy() - 1]
            own = rows.append_column("value", pa.array(values, from_pandas=True)).drop_null()
            keys = own["key"].combine_chunks().dictionary_encode().indices.to_numpy()
            is_last = np.diff(keys, append=-1) != 0  # or the series would seem to end at its last change
            own = own.filter(is_last | np.diff([keys, own["value"].to_numpy()], prepend=np.nan).any(axis=0))
            columns = {"key": own["key"], "occurred_at": own["at"], "observed_at": own["at"], "reading": own["value"]}
            write(self._root, "series", with_ids(pa.table(columns | {"name": pa.repeat(name, len(own))})), name)

    def _write_dated(self, name: str, table: pa.Table, path: Path) -> None:
        has_symbols = dict(fields_among("series", tuple(map(plain, table.column_names))))["symbol"]
        settings = Settings(kind="series", instrument=self._settings.instrument if has_symbols else "")
        for batch in read_batches(path, self._root, settings):
            rows = examine(batch)
            for why, lost in batch.report.losses.items():
                raise ArchiveError(f"the series {name} has {lost.rows:,} invalid rows: {why} ({lost.example})")
            if len(pc.unique(rows["name"])) > 1:
                raise ArchiveError(f"the frame of the series {name} has several columns of numbers; call one `value`")
            named = rows.drop_columns(["id", "name"]).append_column("name", pa.repeat(name, len(rows)))
            write(self._root, "series", with_ids(named), name)


def _table(frame: Any, name: str) -> pa.Table:
    """Return a frame with its index among the columns. Times without a zone are UTC, as in `start` and `end`."""
    try:
        table = pa.table(frame.to_frame("value") if hasattr(frame, "to_frame") else frame)
    except (TypeError, ValueError, pa.ArrowException):
        raise BookError(f"{name} must be a frame of pandas, polars or Arrow, with one type in each column") from None
    if not len(table):
        raise BookError(f"{name} has no rows")
    return table.cast(pa.schema([field.with_type(_plain_type(field.type)) for field in table.schema]))


def _plain_type(kind: pa.DataType) -> pa.DataType:
    if pa.types.is_timestamp(kind):
        return pa.timestamp(kind.unit, kind.tz or "UTC")
    return pa.string() if pa.types.is_string_view(kind) else kind
