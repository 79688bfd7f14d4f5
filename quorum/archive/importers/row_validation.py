"""Checks a batch and turns it into rows for the archive: valid, sorted, without duplicates, and measured."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.column_checks import CHECKS, Mask, bad_depth, faults
from quorum.archive.importers.batch import Batch, set_column
from quorum.archive.importers.raw_tables import ROW
from quorum.archive.importers.report import CONFLICT, DUPLICATE
from quorum.archive.importers.row_statistics import kept_below_zero, measure
from quorum.archive.layout import DEPTH, MARKET_KINDS, SCHEMAS, with_depth
from quorum.connectors.external_data import utc
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.events.market import BAD_DEPTH
from quorum.schemas.fields import EARLIEST_NS

_NOT_EMPTY = {"tweets": ("id", "key", "text"), "news": ("id", "key", "title")}


def examine(batch: Batch) -> pa.Table:
    """Return the valid rows in the archive's order, and complete the report.

    Dropped and counted: rows with missing or impossible values, exact duplicates, and all but the first of different
    rows with the same id. Sorted and counted: rows out of order. Kept and counted: gaps and outliers.
    """
    names = SCHEMAS[batch.kind].names
    _keep_requested_time(batch)
    required = (name for name in names if name != "number" or batch.numbered)
    batch.drop(
        (name, "is missing or cannot be read", batch.table[name].is_null().to_numpy())
        for name in required
        if batch.table[name].null_count
    )
    _sort(batch)
    if not batch.numbered:
        _number(batch)
    batch.drop(_faults(batch))
    _drop_duplicates(batch)
    batch.report.rows_kept = batch.table.num_rows
    if batch.table.num_rows:
        measure(batch)
    return batch.table.select(with_depth(SCHEMAS[batch.kind], batch.table).names)


def _keep_requested_time(batch: Batch) -> None:
    """Drop rows that were observed outside the requested time. Those without a time stay."""
    before = batch.table.num_rows
    for is_inside, bound in ((pc.greater_equal, batch.settings.start_ns), (pc.less, batch.settings.end_ns)):
        if bound is not None:
            batch.table = batch.table.filter(is_inside(batch.table["observed_at"], bound).fill_null(fill_value=True))
    if batch.report.interval_ns >= NS_PER_DAY:  # long histories, such as that of the S&P 500
        is_early = batch.table["number"].to_numpy() < EARLIEST_NS
        if is_early.any() and not is_early.all():
            batch.note(f"{is_early.sum():,} bars were left out, because an archive begins in {utc(EARLIEST_NS)[:4]}")
            batch.table = batch.table.filter(~is_early)
    batch.report.rows_outside = before - batch.table.num_rows


def _sort(batch: Batch) -> None:
    """Sort by `observed_at`, keeping the order of equal times, and count the rows that followed a later one."""
    at = batch.table["observed_at"].to_numpy()
    batch.report.out_of_order = int(np.count_nonzero(at < np.maximum.accumulate(at)))
    if batch.report.out_of_order:
        batch.table = batch.table.take(np.argsort(at, kind="stable"))


def _number(batch: Batch) -> None:
    """Number rows by their time in ns, adding 1 ns for each further row of the same time.

    Numbers are unique and increasing, a file always gets the same ones, and files of different days do not collide.
    """
    at, place = batch.table["observed_at"].to_numpy(), np.arange(batch.table.num_rows)
    batch.table = set_column(batch.table, "number", pa.array(np.maximum.accumulate(at - place) + place))


def _faults(batch: Batch) -> Iterator[tuple[str, str, Mask]]:
    for name in _NOT_EMPTY.get(batch.kind, ()):
        yield name, "is empty", pc.equal(pc.utf8_trim_whitespace(batch.table[name]), "").to_numpy()
    columns = {name: batch.table[name].to_numpy() for name in {check.field for check in CHECKS[batch.kind]}}
    signed = kept_below_zero(batch)
    for check, broken in faults(batch.kind, columns, lambda: signed):
        yield check.field, check.reason, broken
    if DEPTH.name in batch.table.column_names:
        yield DEPTH.name, BAD_DEPTH, bad_depth(batch.table)


def _drop_duplicates(batch: Batch) -> None:
    """Drop all but the first row of each id. Rows that differ only in their time of receipt are exact duplicates.

    So is a text that was collected again, perhaps with more retweets.
    """
    table, is_market = batch.table, batch.kind in MARKET_KINDS
    ids = table["number" if is_market else "id"].combine_chunks()
    codes = (ids if is_market else ids.dictionary_encode().indices).to_numpy()
    if (codes[1:] > codes[:-1]).all():
        return
    if is_market and len((keys := table["key"].combine_chunks().dictionary_encode()).dictionary) > 1:
        codes = np.unique(codes, return_inverse=True)[1] * len(keys.dictionary) + keys.indices.to_numpy()
    _, firsts, groups = np.unique(codes, return_index=True, return_inverse=True)
    if len(firsts) == table.num_rows:
        return
    repeats = np.flatnonzero(firsts[groups] != np.arange(table.num_rows))
    one, other = table.take(repeats), table.take(firsts[groups[repeats]])
    compared = _NOT_EMPTY.get(batch.kind) or (name for name in SCHEMAS[batch.kind].names if name != "observed_at")
    equal = np.logical_and.reduce([pc.equal(one[name], other[name]).to_numpy() for name in compared])
    for found, reason in ((np.flatnonzero(equal), DUPLICATE), (np.flatnonzero(~equal), CONFLICT)):
        for at in found[:1]:
            id_ = ids[repeats[at]].as_py()
            name = f"the bar of {utc(id_)}" if batch.kind == "bars" else f"number {id_}" if is_market else id_
            batch.report.drop(reason, len(found), f"row {one[ROW][at]}: {name}, as row {other[ROW][at]}")
    batch.table = table.take(np.sort(firsts))
