"""Checks a batch and turns it into rows for the archive: valid, sorted, without duplicates, and measured."""

from __future__ import annotations

from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from quorum.connectors.archive.columns import Columns, Mask, faults
from quorum.connectors.archive.folders import MARKET_KINDS, SCHEMAS
from quorum.connectors.importers.batch import Batch, set_column
from quorum.connectors.importers.measures import measure, note_negative
from quorum.connectors.importers.raw import ROW
from quorum.connectors.importers.report import CONFLICT, DUPLICATE, Report, utc
from quorum.connectors.importers.settings import Settings
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.fields import EARLIEST_NS, LATEST_NS

_NAMED = {"tweets": ("id", "key", "text"), "news": ("id", "key", "title")}


def examine(batch: Batch, settings: Settings) -> pa.Table:
    """Return the valid rows in the archive's order, and complete the batch's report.

    Dropped and counted: rows with missing or impossible values, exact duplicates, and all but the first of different
    rows with the same id. Sorted and counted: rows out of order. Kept and counted: gaps and outliers.
    """
    table = _without_nulls(batch, _within(batch.table, settings, batch.report))
    table = _sorted(table, batch.report)
    if batch.kind in MARKET_KINDS and not batch.numbered:
        table = set_column(table, "number", _numbers(table))
    note_negative(batch, table)
    check = _without_bad_texts if batch.kind in _NAMED else _without_faults
    table = check(batch, table)
    table = _without_duplicates(batch, table)
    batch.report.rows_kept = table.num_rows
    if table.num_rows:
        measure(batch, table)
    return table.select(SCHEMAS[batch.kind].names)


def _drop(report: Report, table: pa.Table, bad: Mask, name: str, reason: str) -> pa.Table:
    """Drop the rows of a mask because of one column's values. The first one becomes the example."""
    if not bad.any():
        return table
    first = int(np.argmax(bad))
    example = f"row {table[ROW][first].as_py()}: {name} {table[name][first].as_py()!r}"
    report.drop(f"{name} {reason}", int(bad.sum()), example)
    return table.filter(pa.array(~bad))


def _without_nulls(batch: Batch, table: pa.Table) -> pa.Table:
    for name in SCHEMAS[batch.kind].names:
        if name != "number" or batch.numbered:
            missing = table[name].is_null().to_numpy()
            table = _drop(batch.report, table, missing, name, "is missing or cannot be read")
    return table


def _within(table: pa.Table, settings: Settings, report: Report) -> pa.Table:
    """Drop rows that were observed outside the requested time. Those without a time stay."""
    at = pc.fill_null(table["observed_at"], 0).to_numpy()
    inside = np.ones(len(at), np.bool_)
    if settings.start_ns is not None:
        inside &= at >= settings.start_ns
    if settings.end_ns is not None:
        inside &= at < settings.end_ns
    inside |= table["observed_at"].is_null().to_numpy()
    report.rows_outside = int(np.count_nonzero(~inside))
    return table.filter(pa.array(inside)) if report.rows_outside else table


def _sorted(table: pa.Table, report: Report) -> pa.Table:
    """Sort by `observed_at`, keeping the order of equal times, and count the rows that followed a later one."""
    at = table["observed_at"].to_numpy()
    late = at < np.maximum.accumulate(at) if len(at) else at
    report.out_of_order = int(np.count_nonzero(late))
    return table.take(np.argsort(at, kind="stable")) if report.out_of_order else table


def _numbers(table: pa.Table) -> pa.Array:
    """Number rows by their time in ns, adding 1 ns for each further row of the same time, so that numbers are unique
    and increasing.

    The same file always gets the same numbers, and files of different days do not collide.
    """
    at = table["observed_at"].to_numpy()
    place = np.arange(len(at))
    return pa.array(np.maximum.accumulate(at - place) + place if len(at) else at)


def _without_faults(batch: Batch, table: pa.Table) -> pa.Table:
    """Drop rows that break a rule. A row that breaks several counts under the first."""
    columns: Columns = {name: table[name].to_numpy() for name in SCHEMAS[batch.kind].names if name != "key"}
    bad = np.zeros(table.num_rows, np.bool_)
    rows = table[ROW].to_numpy()
    for rule, broken in faults(batch.kind, columns):
        new = broken & ~bad
        if new.any():
            first = int(np.argmax(new))
            value = f"{rule.field} {columns[rule.field][first]}"
            batch.report.drop(f"{rule.field} {rule.reason}", int(new.sum()), f"row {rows[first]}: {value}")
        bad |= broken
    return table.filter(pa.array(~bad)) if bad.any() else table


def _without_bad_texts(batch: Batch, table: pa.Table) -> pa.Table:
    for name in _NAMED[batch.kind]:
        blank = pc.equal(pc.utf8_trim_whitespace(table[name]), "").to_numpy()
        table = _drop(batch.report, table, blank, name, "is empty")
    for name in ("occurred_at", "observed_at"):
        at = table[name].to_numpy()
        outside = (at <= EARLIEST_NS) | (at >= LATEST_NS)
        table = _drop(batch.report, table, outside, name, "is not a time between 1971 and 2100")
    early = table["observed_at"].to_numpy() < table["occurred_at"].to_numpy() - MAX_CLOCK_SKEW_NS
    return _drop(batch.report, table, early, "observed_at", "lies more than 1 s before occurred_at")


def _identity(batch: Batch, table: pa.Table) -> list[npt.NDArray[Any]]:
    """Return the columns that identify a row."""
    if batch.kind not in MARKET_KINDS:
        return [table["id"].combine_chunks().dictionary_encode().indices.to_numpy()]
    key = table["key"].combine_chunks().dictionary_encode().indices.to_numpy()
    columns = [key, table["number"].to_numpy()]
    return [*columns, table["interval_ns"].to_numpy()] if batch.kind == "bars" else columns


def _without_duplicates(batch: Batch, table: pa.Table) -> pa.Table:
    """Drop all but the first row of each id, counting exact duplicates and conflicting rows separately."""
    if table.num_rows < 2:  # noqa: PLR2004
        return table
    identity = _identity(batch, table)
    order = np.lexsort(identity[::-1])
    same = np.logical_and.reduce([column[order][1:] == column[order][:-1] for column in identity])
    if not same.any():
        return table
    starts = np.flatnonzero(~np.concatenate(([False], same)))
    first = np.repeat(order[starts], np.diff([*starts, len(order)]))  # the first row with the same id, for each row
    is_duplicate = np.concatenate(([False], same))
    duplicate, original = order[is_duplicate], first[is_duplicate]
    equal = _equal_rows(batch.kind, table, duplicate, original)
    rows = table[ROW].to_numpy()
    for selected, reason in (
        (equal, DUPLICATE),
        (~equal, CONFLICT),
    ):
        if selected.any():
            at = int(np.argmin(np.where(selected, duplicate, table.num_rows)))
            example = f"row {rows[duplicate[at]]}: {_id(batch, table, int(duplicate[at]))}"
            batch.report.drop(reason, int(selected.sum()), f"{example}, as row {rows[original[at]]}")
    kept = np.ones(table.num_rows, np.bool_)
    kept[duplicate] = False
    return table.filter(pa.array(kept))


def _equal_rows(kind: str, table: pa.Table, rows: npt.NDArray[np.intp], others: npt.NDArray[np.intp]) -> Mask:
    """Return for each row whether it equals its counterpart, ignoring the time of receipt."""
    one, other = table.take(rows), table.take(others)
    equal = np.ones(len(rows), np.bool_)
    for name in table.column_names:
        if name in SCHEMAS[kind].names and name != "observed_at":
            equal &= pc.equal(one[name], other[name]).to_numpy()
    return equal


def _id(batch: Batch, table: pa.Table, row: int) -> str:
    if batch.kind not in MARKET_KINDS:
        return str(table["id"][row].as_py())
    number = table["number"][row].as_py()
    return f"the bar of {utc(number)}" if batch.kind == "bars" else f"number {number}"
