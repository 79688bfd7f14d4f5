"""Converts a table of dated numbers to series: one for each column of numbers, or for each `name` beside a `value`."""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.connectors.external_data import printable
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_mapping import OTHER, Picked
from quorum.importers.files.column_types import is_text, mostly, sample, strings
from quorum.importers.files.file_names import ENDINGS
from quorum.importers.files.numbers import is_blank, numbers, unreadable
from quorum.importers.files.periods import periods
from quorum.importers.files.raw_tables import ROW
from quorum.importers.files.settings import check_key, missing_column
from quorum.importers.files.symbols import MAX_NAMED, instruments, of_symbol
from quorum.importers.files.timestamps import RowInstruments, event_times, row_times
from quorum.schemas.base import MARKET
from quorum.schemas.known_times import assumed_zone


def series_batch(picked: Picked, batch: ImportBatch) -> ImportBatch:
    """Convert a table of dated values, such as earnings, to the batch's rows of series: one row per value.

    Raises ArchiveError if no column has numbers.
    """
    picked = of_symbol(picked, batch)
    written = row_times(picked, batch)
    count = len(picked[ROW])
    is_for_all = "symbol" not in picked and not batch.settings.instrument
    keys = pa.repeat(MARKET, count) if is_for_all else instruments(picked, batch, count)[0].dictionary_decode()
    if written.get("observed_at", written["ts"]).are_midnights:
        batch.vendor = batch.vendor._replace(zone=assumed_zone(is_text=False))  # dates need no zone
    elif "observed_at" in written and written["ts"].are_midnights:
        written["ts"] = written["ts"]._replace(has_zone=written["ts"].is_read)
    shared = {ROW: picked[ROW], "key": keys} | event_times(written, batch, RowInstruments(np.zeros(count, np.int64)))
    cells = {name.removeprefix(OTHER): each for name, each in picked.items() if name.startswith(OTHER)}
    batch.time_cells = pa.table({name: picked[name] for name in (ROW, "ts", "observed_at") if name in picked})
    labels, period_column = periods(cells, shared["occurred_at"], batch)
    unused = {name: column for name, column in cells.items() if name != period_column}
    if "value" in picked:
        cells = {ENDINGS.sub("", batch.report.source.rpartition("/")[2]): picked["value"]}
    numeric = _numeric_columns(cells, batch)
    if "value" not in picked:
        unused = {name: column for name, column in unused.items() if name not in numeric}
    batch.leave_out(unused)

    dropped_before = batch.report.rows_dropped
    parts = []
    for name, values in numeric.items():
        names = _names(picked, name)
        names = pc.coalesce(pc.binary_join_element_wise(names, labels, "_"), names)
        part = pa.table(shared | {"name": names, "reading": values})
        is_unread = unreadable(cells[name], values)
        if is_unread.any():
            first = int(is_unread.argmax())
            example = f"{batch.report.place_of(part[ROW][first].as_py())}: {cells[name][first].as_py()!r}"
            column = printable(batch.headers.get("value", name))
            batch.report.drop(f"the number in {column} cannot be read", int(is_unread.sum()), example)
        parts.append(part.filter(~(is_unread | is_blank(cells[name]).to_numpy())))
    table = pa.concat_tables(parts)
    report = batch.report
    report.rows_read = len(table) + report.rows_dropped
    if blanks := count * len(parts) - (report.rows_read - dropped_before):
        batch.note(f"{blanks:,} cells are blank, so the value before them holds")
    found = ", ".join(check_key(name, "the series") for name in pc.unique(table["name"]).drop_null().to_pylist())
    batch.note(f"series{' for all instruments (--instrument)' if is_for_all else ''}: {printable(found)}")
    batch.table = with_ids(table)
    return batch


def _names(picked: Picked, column: str) -> pa.Array | pa.ChunkedArray:
    """Return the series of each number in a column. A row's name, such as a country, precedes that of a column."""
    if "name" not in picked:
        return pa.repeat(column, len(picked[ROW]))
    names = strings(picked["name"])
    return names if "value" in picked else pc.binary_join_element_wise(names, column, " ")


def with_ids(table: pa.Table) -> pa.Table:
    """Append the column `id` to rows of series. It includes `observed_at`, so a revised value has an id of its own."""
    parts = (table[name].cast(pa.string()) for name in ("key", "name", "occurred_at", "observed_at"))
    return table.append_column("id", pc.binary_join_element_wise(*parts, "/"))


def _numeric_columns(cells: Picked, batch: ImportBatch) -> Picked:
    """Return the values of the columns that hold numbers. Raises ArchiveError if none does."""
    cells = {name: column for name, column in cells.items() if not _counts_rows(name, column)}
    read = numbers({name: _readable(column) for name, column in cells.items()}, batch)
    found = {}
    left_out = []
    for name, values in read.items():
        unread = cells[name].filter(unreadable(cells[name], values))
        has_values = (pc.sum(pc.invert(is_blank(values))).as_py() or 0) > 0

        # A column of remarks may have a number by chance. One of numbers that are mostly unreadable loses rows.
        if has_values and (len(unread) < len(values) - values.null_count or mostly(unread, r"^\W*\d")):
            found[name] = values
        elif len(unread):
            left_out.append(printable(f"{name} ({sample(unread)[0][:40]!r})"))
    if not found:
        such = f", only {', '.join(left_out[:MAX_NAMED])}" if left_out else ""
        raise missing_column(f"has no column of numbers{such}", "value")
    return found


def _counts_rows(name: str, column: pa.ChunkedArray) -> bool:
    """Return whether a column is the index without a name that pandas and R write first."""
    return name in ("1", "Unnamed: 0", "__index_level_0__") and mostly(column, r"^\d+$")


def _readable(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return a column as floats or as text; one of times or lists as nulls."""
    if pa.types.is_temporal(column.type) or pa.types.is_nested(column.type):
        return pa.chunked_array([pa.nulls(len(column), pa.float64())])
    if is_text(column.type) and mostly(column, "^(True|False|TRUE|FALSE|true|false)$"):
        return pc.replace_substring_regex(pc.replace_substring_regex(column, "(?i)^true$", "1"), "(?i)^false$", "0")
    return column.cast(pa.float64()) if pa.types.is_boolean(column.type) else column
