"""Reads a table that goes into no archive, such as a benchmark, in every form that an import reads.

No report is shown for such a table, so a row that cannot be read is an error.
"""

from collections.abc import Container, Iterator
from contextlib import contextmanager
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.import_report import ImportReport
from quorum.connectors.external_data import printable
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_types import floats, is_text, strings
from quorum.importers.files.headerless import time_column
from quorum.importers.files.numbers import is_blank, numbers
from quorum.importers.files.raw_tables import NO_ROWS, ROW, UNREADABLE, members, read_table
from quorum.importers.files.settings import ImportSettings
from quorum.importers.files.statements import without_totals
from quorum.importers.files.time_zones import stated_times
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.errors import ArchiveError, BookError


def read_cells(
    path: Path, dates: Container[str] = (), amounts: Container[str] = ()
) -> list[tuple[str, dict[str, str]]]:
    """Return each row's place in the file, and its cells by lower-case column names. Raises BookError.

    In the columns named in `dates`, readable dates are rewritten as 2024-01-31. In those named in `amounts`,
    readable numbers are rewritten as 1234.5.
    """
    with _reading(path) as batch:
        table = batch.table.drop_columns(ROW)
        cells = {name.lower(): strings(table[name]).fill_null("") for name in table.column_names}
        if dated := [name for name in cells if name in dates]:
            # Together, the columns show the order of day and month better than each alone.
            together = pa.chunked_array([chunk for name in dated for chunk in cells[name].chunks], pa.string())
            days = strings(_local_dates(pc.if_else(pc.equal(together, ""), None, together), batch))
            for place, name in enumerate(dated):
                cells[name] = pc.coalesce(days.slice(place * len(table), len(table)), cells[name])
        for name, values in numbers({name: cells[name] for name in cells if name in amounts}, batch).items():
            # A number that is plain already keeps the digits that a float would lose.
            is_plain = pc.equal(floats(cells[name]), values).fill_null(fill_value=False)
            cells[name] = pc.if_else(is_plain, cells[name], pc.coalesce(strings(values), cells[name]))
        places = map(batch.report.place_of, batch.table[ROW].to_pylist())
        return list(zip(places, pa.table(cells).to_pylist(), strict=True))


def read_dated_numbers(path: Path) -> pa.Table:
    """Return a file's column of local dates, followed by its columns of numbers. Raises BookError."""
    with _reading(path) as batch:
        table = batch.table
        if not (time := time_column(table.drop_columns(ROW))):
            raise ArchiveError("has no column of dates; write them as 2024-01-31")
        batch.time_cells = table.select([time])
        dates = _local_dates(table[time], batch)
        read = numbers({name: table[name] for name in table.column_names if name not in (time, ROW)}, batch)
        columns = {time: dates} | {name: each for name, each in read.items() if each.null_count < len(each)}
        for name, column in columns.items():
            is_unread = column.is_null()
            if name != time and is_text(table[name].type):
                is_unread = pc.and_not(is_unread, is_blank(table[name]))
            if is_text(table[name].type) and (unread := table.filter(is_unread).slice(0, 1).to_pylist()):
                place = batch.report.place_of(unread[0][ROW])
                raise ArchiveError(f"{place}: {printable(f'{name} {unread[0][name]!r}')} cannot be read")
        return pa.table(columns)


def _local_dates(column: pa.ChunkedArray, batch: ImportBatch) -> pa.Array:
    """Return the dates in a column, on their own clock. A month stands for its last day."""
    written = stated_times({"ts": column}, "ts", batch)
    days = (written.local + np.maximum(written.length - 1, 0)) // NS_PER_DAY
    return pa.array(days.astype(np.int32), pa.date32(), mask=~written.is_read)


@contextmanager
def _reading(path: Path) -> Iterator[ImportBatch]:
    """Yield a batch with the cells of a file, and turn every error into a BookError that names the file."""
    report = ImportReport(source=path.name, kind="series")
    try:
        found = [data for _, data in members(path, path.read_bytes())]
        if len(found) > 1:
            raise ArchiveError("contains several tables; keep one")  # noqa: TRY301
        table = read_table(found[0], path, report) if found else NO_ROWS
        for reason, finding in report.losses.items():
            raise ArchiveError(f"{finding.example}: {reason}")  # noqa: TRY301
        batch = ImportBatch(ImportSettings(), report)
        batch.table = without_totals(table, batch)
        yield batch
    except FileNotFoundError:
        raise BookError(f"{path}: no such file") from None
    except ArchiveError as error:
        message = error.without_path
        if error.code == "missing_option":  # an import's options do not exist here
            message = f"{error.problem}; write dates as 2024-01-31 and numbers as 1234.5"
        raise BookError(message, code=error.code).in_file(path) from None
    except (*UNREADABLE, pa.ArrowException) as error:
        raise BookError(f"{path}: cannot be read: {printable(str(error))}") from None
