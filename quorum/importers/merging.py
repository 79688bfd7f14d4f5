"""The one rule by which imports and downloads change an archive: new rows replace only what they cover.

A source is an imported file with its later versions, or the downloads of one market or feed. Its new files are in place
before an old one is deleted, so an interrupt loses no row. At worst a row is there twice, which readers ignore.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence

import numpy as np
import pyarrow as pa

from quorum.archive import lazy_compute as pc
from quorum.archive.column_checks import Mask
from quorum.archive.layout import MARKET_KINDS, SCHEMAS, by_value, joined, with_optional, write
from quorum.archive.yearly_files import read_rows
from quorum.connectors.store.protocol import Store

type Period = tuple[int, int]
"""The first and the last `observed_at` of some rows, in ns."""
_SUBDIVIDED_BY = {"series": "name", "actions": "action"}
"""A file of earnings covers no revenues, and a list of dividends no splits."""


def plain(kind: str, table: pa.Table) -> pa.Table:
    """Return rows in the archive's columns, with their keys as text. A table without rows may lack the columns."""
    stored = with_optional(SCHEMAS[kind], table)
    schema = stored.set(stored.get_field_index("key"), pa.field("key", pa.string()))
    return table.select(schema.names).cast(schema) if len(table) else schema.empty_table()


def stored_rows(store: Store, kind: str, keys: Collection[str]) -> pa.Table:
    """Read some files of one source. Raises ArchiveError."""
    return joined([plain(kind, pa.table({})), *(plain(kind, read_rows(store, key)) for key in sorted(keys))])


def periods_of(kind: str, rows: pa.Table) -> dict[str, Period]:
    """Return the period of each instrument in some rows, or of each of its series or kinds of corporate action."""
    times = pa.table({"subject": _subjects(kind, rows), "at": rows["observed_at"]})
    ends = times.group_by("subject", use_threads=False).aggregate([("at", "min"), ("at", "max")]).sort_by("subject")
    return {row["subject"]: (row["at_min"], row["at_max"]) for row in ends.to_pylist()}


def is_within(kind: str, rows: pa.Table, periods: Mapping[str, Period]) -> Mask:
    """Return which rows lie in the period of their instrument or series, including its ends."""
    index = pc.index_in(_subjects(kind, rows), pa.array(list(periods), pa.string())).fill_null(len(periods))
    first, last = np.array([*periods.values(), (1, 0)], np.int64)[index.to_numpy()].T
    at = rows["observed_at"].to_numpy()
    inside: Mask = (first <= at) & (at <= last)
    return inside


def is_repeated(stored: pa.Table, new: pa.Table, columns: Sequence[str]) -> Mask:
    """Return which stored rows equal a new row in these columns."""
    numbered = stored.select(columns).append_column("index", pa.array(np.arange(len(stored))))
    repeated = np.zeros(len(stored), np.bool_)
    repeated[numbered.join(new.select(columns), list(columns), join_type="left semi")["index"].to_numpy()] = True
    return repeated


def kept_rows(kind: str, stored: pa.Table, new: pa.Table, *, is_complete: bool) -> pa.Table:
    """Return the stored rows of a source that stay beside its new ones. Both tables are `plain`.

    A new row replaces the one with its id. If the new rows are a complete record, as a file of prices is, a stored row
    between the first and the last of them was withdrawn. A download or a search for news may merely have missed it.
    """
    if not (len(stored) and len(new)):
        return stored
    is_replaced = is_repeated(stored, new, ["key", "number" if kind in MARKET_KINDS else "id"])
    if is_complete:
        # An export may end between two ticks of the same time.
        periods = {name: (first + 1, last - 1) for name, (first, last) in periods_of(kind, new).items()}
        is_replaced |= is_within(kind, stored, periods)
    return stored.filter(~is_replaced)


def add_rows(store: Store, kind: str, source: str, new: pa.Table, keys: Collection[str]) -> list[str]:
    """Add downloaded rows to a source, and return the keys of the files written. Raises ArchiveError and StoreError.

    `keys` are the source's files in the months of the new rows, or for ticks in their hours.
    """
    new = plain(kind, new)
    kept = kept_rows(kind, stored_rows(store, kind, keys), new, is_complete=False)
    return rewrite(store, kind, source, joined([kept, new]), keys)


def rewrite(store: Store, kind: str, source: str, rows: pa.Table, keys: Collection[str]) -> list[str]:
    """Put files with `rows` in the place of a source's files with these keys, and return the new keys."""
    written = write(store, kind, rows, source) if len(rows) else []
    for outdated in sorted(set(keys).difference(written)):
        store.delete(outdated)
    return written


def by_instrument(stored: pa.Table, new: pa.Table) -> Iterator[tuple[str, pa.Table, pa.Table]]:
    """Yield each key that two tables share, with its rows in each."""
    new_by_key = dict(by_value(new, "key"))
    for key, rows in by_value(stored, "key") if len(stored) else ():
        if key in new_by_key:
            yield key, rows, new_by_key[key]


def _subjects(kind: str, rows: pa.Table) -> pa.ChunkedArray:
    if kind not in _SUBDIVIDED_BY:
        return rows["key"]
    return pc.binary_join_element_wise(rows["key"], rows[_SUBDIVIDED_BY[kind]], "|")
