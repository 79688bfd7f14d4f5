"""Checks a batch and turns it into rows for the archive: valid, sorted, without duplicates, and measured."""

from collections.abc import Iterator

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.column_checks import CHECKS, OUTSIDE_RANGE, Mask, faults
from quorum.archive.import_report import CONFLICT, DUPLICATE, MINOR
from quorum.archive.layout import MARKET_KINDS, SCHEMAS, by_value, with_optional
from quorum.connectors.external_data import utc
from quorum.importers.files.bar_ranges import widen_ranges
from quorum.importers.files.batch import ImportBatch, set_column
from quorum.importers.files.raw_tables import ROW
from quorum.importers.files.row_statistics import kept_below_zero, measure
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.fields import EARLIEST_NS

MINOR_VOLUME = 0.1
MINOR_DEVIATION = 0.1
"""A repeated bar is no loss if it has less than this share of the kept one's volume, and a close this near to it."""
_NOT_EMPTY = {"tweets": ("id", "key", "text"), "news": ("id", "key", "title")}


def examine(batch: ImportBatch) -> pa.Table:
    """Return the valid rows in the archive's order, and complete the report.

    Dropped and counted: rows with missing or impossible values, exact duplicates, and all but one of different
    rows with the same id. Sorted and counted: rows out of order. Kept and counted: bars whose range
    had to be widened.
    """
    names = SCHEMAS[batch.kind].names
    _keep_requested_time(batch)
    _drop_undated(batch)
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
    if batch.kind == "bars":
        widen_ranges(batch)
    _drop_duplicates(batch)
    batch.report.rows_kept = batch.table.num_rows
    if batch.table.num_rows:
        measure(batch)
    return batch.table.select(with_optional(SCHEMAS[batch.kind], batch.table).names)


def _keep_requested_time(batch: ImportBatch) -> None:
    """Drop rows that were observed outside the requested time. Those without a time stay."""
    before = batch.table.num_rows
    for is_inside, bound in ((pc.greater_equal, batch.settings.start_ns), (pc.less, batch.settings.end_ns)):
        if bound is not None:
            batch.table = batch.table.filter(is_inside(batch.table["observed_at"], bound).fill_null(fill_value=True))
    if batch.report.interval_ns >= NS_PER_DAY or batch.kind == "series":  # long histories, such as the S&P 500's
        if batch.kind == "bars":
            is_early = batch.table["number"].to_numpy() < EARLIEST_NS
        else:
            is_early = batch.table["occurred_at"].to_numpy() <= EARLIEST_NS
        if is_early.any() and not is_early.all():
            what = "bars" if batch.kind == "bars" else "values"
            batch.note(f"{is_early.sum():,} {what} were left out, because an archive begins in {utc(EARLIEST_NS)[:4]}")
            batch.table = batch.table.filter(~is_early)
    batch.report.rows_outside = before - batch.table.num_rows


def _drop_undated(batch: ImportBatch) -> None:
    """Drop and count rows without a time, and quote the first as the file has it."""
    occurred = batch.table["occurred_at"]
    observed = batch.table["observed_at"]
    if not (occurred.null_count or observed.null_count):
        return
    is_undated = pc.or_(occurred.is_null(), observed.is_null())
    places = np.flatnonzero(is_undated.to_numpy())
    examples = batch.examples(places, lambda at: batch.quoted_time(batch.table[ROW][at].as_py()))
    batch.report.drop("the time is missing or cannot be read", len(places), *examples)
    batch.table = batch.table.filter(pc.invert(is_undated))


def _sort(batch: ImportBatch) -> None:
    """Sort by `observed_at`, keeping the order of equal times. A file that lists one key after another is in order."""
    table = batch.table
    if _count_late(table):
        own = by_value(table.select(["key", "observed_at"]), "key")
        batch.report.out_of_order = sum(_count_late(rows) for _, rows in own)
        batch.table = table.take(np.argsort(table["observed_at"].to_numpy(), kind="stable"))


def _count_late(table: pa.Table) -> int:
    """Count the rows that follow a later one."""
    at = table["observed_at"].to_numpy()
    return int(np.count_nonzero(at < np.maximum.accumulate(at)))


def _number(batch: ImportBatch) -> None:
    """Number rows by their time in ns, adding 1 ns for each further row of the same time.

    Numbers are unique and increasing, a file always gets the same ones, and files of different days do not collide.
    """
    at = batch.table["observed_at"].to_numpy()
    place = np.arange(batch.table.num_rows)
    batch.table = set_column(batch.table, "number", pa.array(np.maximum.accumulate(at - place) + place))


def _faults(batch: ImportBatch) -> Iterator[tuple[str, str, Mask]]:
    for name in _NOT_EMPTY.get(batch.kind, ()):
        yield name, "is empty", pc.equal(pc.utf8_trim_whitespace(batch.table[name]), "").to_numpy()
    columns = {name: batch.table[name].to_numpy() for name in {check.field for check in CHECKS[batch.kind]}}
    signed = kept_below_zero(batch)
    for check, broken in faults(batch.kind, columns, lambda: signed):
        if check.reason != OUTSIDE_RANGE:  # see `widen_ranges`
            yield check.field, check.reason, broken


def _drop_duplicates(batch: ImportBatch) -> None:
    """Keep one row of each id: the bar with most volume, or else the earliest row.

    Rows that differ only in their time of receipt are exact duplicates. So is a text that was collected again, perhaps
    with more retweets.
    """
    table = batch.table
    is_market = batch.kind in MARKET_KINDS
    ids = table["number" if is_market else "id"].combine_chunks()
    codes = (ids if is_market else ids.dictionary_encode().indices).to_numpy()
    if (codes[1:] > codes[:-1]).all():
        return
    if is_market and len((keys := table["key"].combine_chunks().dictionary_encode()).dictionary) > 1:
        codes = np.unique(codes, return_inverse=True)[1] * len(keys.dictionary) + keys.indices.to_numpy()
    _, kept, groups = np.unique(codes, return_index=True, return_inverse=True)
    if len(kept) == table.num_rows:
        return
    if batch.kind == "bars":
        by_volume = np.argsort(-table["volume"].to_numpy(), kind="stable")
        kept = by_volume[np.unique(codes[by_volume], return_index=True)[1]]
    repeats = np.flatnonzero(kept[groups] != np.arange(table.num_rows))
    one = table.take(repeats)
    other = table.take(kept[groups[repeats]])

    def describe(at: int) -> str:
        staying = kept[groups[at]]
        place = batch.report.place_of(table[ROW][staying].as_py())
        if batch.kind != "bars":
            name = f"number {ids[at]}" if is_market else ids[at].as_py()
            return f"{name}; {place} is kept"
        twin = place if batch.settings.is_own_file else f"the one with close {table['close'][staying]}"
        return f"close {table['close'][at]}; {twin} is kept"

    for reason, mask in _kinds_of_repeats(batch.kind, one, other).items():
        if mask.any():
            batch.report.drop(reason, int(mask.sum()), *batch.examples(repeats[mask], describe))
    batch.table = table.take(np.sort(kept))


def _kinds_of_repeats(kind: str, dropped: pa.Table, kept: pa.Table) -> dict[str, Mask]:
    """Return the dropped rows by reason. `kept` has the row that stays in place of each."""
    compared = _NOT_EMPTY.get(kind) or (name for name in SCHEMAS[kind].names if name != "observed_at")
    is_equal = np.logical_and.reduce([pc.equal(dropped[name], kept[name]).to_numpy() for name in compared])
    if kind != "bars":
        return {DUPLICATE: is_equal, CONFLICT: ~is_equal}
    is_minor = dropped["volume"].to_numpy() < MINOR_VOLUME * kept["volume"].to_numpy()
    is_minor &= np.isclose(dropped["close"].to_numpy(), kept["close"].to_numpy(), rtol=MINOR_DEVIATION, atol=0)
    return {DUPLICATE: is_equal, MINOR: is_minor, CONFLICT: ~is_equal & ~is_minor}
