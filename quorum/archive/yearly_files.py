"""Stores the daily bars and corporate actions of all imports in one shared file per year, to avoid many tiny files.

The column `source` says which import a row came from. A file's content does not depend on the order of the imports.
"""

from collections import Counter
from collections.abc import Collection, Mapping
from pathlib import Path

import numpy as np
import pyarrow as pa

from quorum.archive import lazy_compute as pc
from quorum.archive.column_checks import Ints
from quorum.archive.layout import SCHEMAS, encoded, joined, with_optional
from quorum.archive.parquet import read_parquet
from quorum.connectors.store.protocol import FolderStore, Store
from quorum.files.locks import lock_file
from quorum.schemas.errors import ArchiveError

SHARED = "shared"


def shared_file(kind: str) -> str:
    """Return the name of the yearly file in which all imports store their daily `bars`, or their `actions`."""
    return f"{kind}-{SHARED}.parquet"


def write_shared(root: Path, kind: str, tables: Mapping[str, pa.Table], gone: Collection[str]) -> Counter[str]:
    """Replace some imports' rows in the shared yearly files, and delete the rows of the imports in `gone`.

    Imports are named by their digests. Return the number of files that each is in. Raises ArchiveError and StoreError.
    """
    stored = SCHEMAS[kind].append(pa.field("source", pa.string()))
    plain = stored.set(stored.get_field_index("key"), pa.field("key", pa.string()))
    order = [(name, "ascending") for name in ("observed_at", "key", "number" if kind == "bars" else "id", "source")]
    store = FolderStore(root)
    replaced = pa.array([*tables, *gone], pa.string())
    new = joined([plain.empty_table().drop_columns("source"), *tables.values()]).combine_chunks()
    sources = np.repeat(np.arange(len(tables)), [len(each) for each in tables.values()])
    years = pc.year(new["observed_at"].cast(pa.timestamp("ns"))).to_numpy()
    places = {f"{kind}/year={year}/{shared_file(kind)}": np.flatnonzero(years == year) for year in _distinct(years)}
    counts = Counter[str]()
    files = dict[str, bytes]()
    store.create(".lock", b"")
    with (root / ".lock").open("rb") as lock:
        lock_file(lock, wait=True)  # two imports at once would each lose the other's rows
        known = {each.key for each in store.list(f"{kind}/") if each.key.endswith(f"/{shared_file(kind)}")}
        for key in sorted(known | places.keys()):  # a year at a time, so that only one is held in several copies
            own = places.get(key, np.arange(0))
            if not (len(own) or pc.any(pc.is_in(read_rows(store, key, ["source"])[0], replaced)).as_py()):
                continue
            rows = new.take(own).append_column("source", replaced.take(sources[own]))
            counts.update(replaced.take(_distinct(sources[own])).to_pylist())
            if key in known:
                old = _conformed(read_rows(store, key), plain, f"{store.where}/{key}")
                rows = joined([rows, old.filter(pc.invert(pc.is_in(old["source"], replaced)))])
            files[key] = encoded(_conformed(rows.sort_by(order), stored, key)) if len(rows) else b""
        store.put_all([(key, data) for key, data in files.items() if data])
        for key in (key for key, data in files.items() if not data):
            store.delete(key)
    return counts


def _conformed(rows: pa.Table, schema: pa.Schema, place: str) -> pa.Table:
    """Return rows in the columns of a schema, and the optional one if they have it. Raises ArchiveError."""
    schema = with_optional(schema, rows)
    try:
        return rows.select(schema.names).cast(schema)
    except KeyError, pa.ArrowException:
        raise ArchiveError(f"{place}: cannot be read; remove it") from None


def _distinct(numbers: Ints) -> Ints:
    """Return small natural numbers in order, each once. Counting them is much faster than `np.unique`."""
    return np.flatnonzero(np.bincount(numbers))


def read_rows(store: Store, key: str, columns: list[str] | None = None) -> pa.Table:
    """Read a file of an archive. Raises ArchiveError."""
    try:
        table = read_parquet(store.get(key) or b"", f"{store.where}/{key}", columns)
        return table.select(columns) if columns else table
    except OSError, KeyError, pa.ArrowException:
        raise ArchiveError(f"{store.where}/{key}: cannot be read; remove it") from None
