"""The files that imported daily bars share, and corporate actions: one a year, since a source has few rows in it.

Their column `source` has the digest that other files have in their name. Their content does not depend on the order in
which the sources were written.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from quorum.connectors.archive.folders import SCHEMAS, by_value, encoded
from quorum.connectors.files.locks import lock_file
from quorum.connectors.files.parquet import read_parquet
from quorum.connectors.store.protocol import FolderStore, Store
from quorum.schemas.errors import ArchiveError

SHARED = "shared"


def shared_file(kind: str) -> str:
    """Return the name of the shared files of `bars` or `actions`."""
    return f"{kind}-{SHARED}.parquet"


def write_shared(root: Path, kind: str, tables: Mapping[str, pa.Table], gone: Collection[str]) -> Counter[str]:
    """Replace the rows of sources, given by digest, and delete those of `gone`. Returns how many files each is in.

    Raises ArchiveError and StoreError.
    """
    stored = SCHEMAS[kind].append(pa.field("source", pa.string()))
    plain = stored.set(stored.get_field_index("key"), pa.field("key", pa.string()))
    order = [(name, "ascending") for name in ("observed_at", "key", "number" if kind == "bars" else "id", "source")]
    store, replaced = FolderStore(root), pa.array([*tables, *gone], pa.string())
    named = (table.append_column("source", pa.repeat(digest, len(table))) for digest, table in tables.items())
    new = pa.concat_tables([plain.empty_table(), *named]).combine_chunks()
    years = new.append_column("year", pc.year(new["observed_at"].cast(pa.timestamp("ns"))))
    parts = {
        f"{kind}/year={year}/{shared_file(kind)}": [rows.drop_columns("year")] for year, rows in by_value(years, "year")
    }
    counts = Counter(digest for (rows,) in parts.values() for digest in pc.unique(rows["source"]).to_pylist())
    store.create(".lock", b"")
    with (root / ".lock").open("rb") as lock:
        lock_file(lock, wait=True)  # two imports at once would each lose the other's rows
        for key in (each.key for each in store.list(f"{kind}/") if each.key.endswith(f"/{shared_file(kind)}")):
            if key in parts or pc.any(pc.is_in(read_rows(store, key, ["source"])[0], replaced)).as_py():
                old = read_rows(store, key, plain.names).cast(plain)
                parts.setdefault(key, []).append(old.filter(pc.invert(pc.is_in(old["source"], replaced))))
        files = {key: pa.concat_tables(each) for key, each in parts.items()}
        store.put_all([(key, encoded(rows.sort_by(order).cast(stored))) for key, rows in files.items() if len(rows)])
        for key in (key for key, rows in files.items() if not len(rows)):
            store.delete(key)
    return counts


def read_rows(store: Store, key: str, columns: list[str] | None = None) -> pa.Table:
    """Read a file of an archive. Raises ArchiveError."""
    try:
        table = read_parquet(store.get(key) or b"", f"{store.where}/{key}", columns)
        return table.select(columns) if columns else table
    except (OSError, KeyError, pa.ArrowException):
        raise ArchiveError(f"{store.where}/{key}: cannot be read; remove it") from None
