"""Makes a lake's files available to DuckDB as datasets. Only the folders, row groups and columns that a query needs are
read, and DuckDB itself opens no file.
"""

from __future__ import annotations

from datetime import UTC, datetime
from functools import reduce
from operator import and_
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.dataset as ds
from pyarrow import fs

from quorum.connectors.archive.folders import NS_PER_HOUR
from quorum.connectors.lake.layout import kind_of_file
from quorum.connectors.query.tables import DAILY, FOLDER_TYPES, HOURLY, Table
from quorum.connectors.store.protocol import FolderStore, Store
from quorum.connectors.store.ranges import RangedFile
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.errors import StoreError


def dataset(store: Store, table: Table) -> ds.Dataset:
    """Return a dataset of the files that a table has now."""
    listed = [each for each in store.list(table.folder) if _is_of(table, each.key)]
    schema = scanned_schema(table)
    if not listed:
        return ds.dataset(schema.empty_table())
    parquet, files = ds.ParquetFileFormat(), None
    if isinstance(store, FolderStore):
        files = fs.SubTreeFileSystem(str(Path(store.where).resolve()), fs.LocalFileSystem())
    fragments = [
        parquet.make_fragment(
            pa.PythonFile(RangedFile(store, each.key, each.size), mode="r") if files is None else each.key,
            files,
            _partition(store, table, each.key),
        )
        for each in listed
    ]
    return ds.FileSystemDataset(fragments, schema, parquet, files)


def empty_dataset(table: Table) -> ds.Dataset:
    """Return a table without rows."""
    return ds.dataset(scanned_schema(table).empty_table())


def scanned_schema(table: Table) -> pa.Schema:
    """Return the columns of a table's files and folders. Events and dictionary columns become strings."""
    fields = [pa.field(field.name, _scanned(field)) for field in table.schema]
    return pa.schema([*fields, *(pa.field(name, FOLDER_TYPES[name]) for name in table.folders)])


def _scanned(field: pa.Field) -> pa.DataType:
    if pa.types.is_dictionary(field.type):
        return field.type.value_type
    return pa.string() if field.name in ("event", "value") else field.type


def _is_of(table: Table, key: str) -> bool:
    name = key.rpartition("/")[2]
    kind = name.removesuffix(".parquet") if key.startswith("processed/") else kind_of_file(key)
    return name.endswith(".parquet") and kind == table.kind


def _partition(store: Store, table: Table, key: str) -> pc.Expression:
    """Return the filter implied by a file's folders: the values of their columns and the range of observation times."""
    parts = key.removeprefix(table.folder).split("/")[:-1]
    try:
        found = {name: part.removeprefix(f"{name}=") for name, part in zip(table.folders, parts, strict=True)}
        values = {name: int(value) if FOLDER_TYPES[name] == pa.int32() else value for name, value in found.items()}
        year, month, day = (int(found[name]) for name in DAILY)
        at = datetime(year, month, day, int(found.get("hour", 0)), tzinfo=UTC)
    except ValueError:
        raise StoreError(f"{store.where}/{key}: is not in a folder of {'/'.join(table.folders)}") from None
    filters = [pc.field(name) == pa.scalar(value, FOLDER_TYPES[name]) for name, value in values.items()]
    if "observed_at" in table.schema.names:
        lo = int(at.timestamp()) * NS_PER_S
        hi = lo + (NS_PER_HOUR if table.folders[-4:] == HOURLY else NS_PER_DAY)
        filters += [pc.field("observed_at") >= lo, pc.field("observed_at") < hi]
    return reduce(and_, filters)
