"""Runs DuckDB over a lake or a run in a sandbox: queries can only read the files behind the views."""

import glob
import re
from collections.abc import Callable, Container, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from functools import reduce
from operator import and_
from pathlib import Path
from typing import Any, Self
from warnings import catch_warnings, simplefilter

import duckdb
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.dataset as ds
from pyarrow import fs

from quorum.connectors.store.protocol import FolderStore, Store
from quorum.connectors.store.ranges import RangedFile
from quorum.files.untrusted_paths import check_plain
from quorum.lake.format.columns import kind_of
from quorum.lake.format.layout import kind_of_file
from quorum.lake.sql.tables import DAILY, FOLDER_TYPES, HOURLY, TABLES, SqlTable, sql_name
from quorum.lake.sql.views import FILES, MACROS, lake_views, run_views, sql_literal, view_name
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR, NS_PER_S
from quorum.schemas.errors import ArchiveError, QueryError, StoreError
from quorum.schemas.topics import TOPICS, TOPICS_OF

_SANDBOX_SETTINGS = (
    "SET python_enable_replacements = false",
    "SET temp_directory = ''",
    "SET enable_external_access = false",
    "SET lock_configuration = true",
)
_WORD = re.compile(r"\w+")
_LISTS_VIEWS = re.compile(r"\b(?:show|tables|information_schema|duckdb_|pg_|pragma|sqlite_)", re.IGNORECASE)
_UNKNOWN_NAME = "Catalog Error"

ROWS = 4_096
"""Number of rows fetched from a query at a time."""


class QueryResult:
    """Result of a query, fetched in batches of limited size."""

    def __init__(self, connection: duckdb.DuckDBPyConnection) -> None:
        self._connection = connection
        self.names: list[str] = [column[0] for column in connection.description or ()]

    def first(self, count: int) -> list[tuple[Any, ...]]:
        """Return the next `count` rows."""
        rows: list[tuple[Any, ...]] = _run_interruptible(self._connection, self._connection.fetchmany, count)
        return rows

    def rows(self) -> Iterator[tuple[Any, ...]]:
        """Yield all rows."""
        while rows := self.first(ROWS):
            yield from rows

    def batches(self) -> pa.RecordBatchReader:
        """Return all rows in columns."""
        with catch_warnings():
            simplefilter("ignore", UserWarning)  # that rows are copied once more, which writing a file needs anyway
            return _run_interruptible(self._connection, self._connection.to_arrow_reader, ROWS)


class Database:
    """An open database. Use it as a context manager, which closes it.

    A view is created when a query first needs it: creating all of them takes half a second.
    """

    def __init__(self, connection: duckdb.DuckDBPyConnection, views: Mapping[str, str | ds.Dataset]) -> None:
        self._connection = connection
        self._pending = dict(views)
        """The query or the files of each view that does not exist yet."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._connection.close()

    def run(self, query: str) -> QueryResult:
        """Run a single read-only statement. Raises QueryError, in one sentence, if it is not read-only or fails."""
        statements = _run_interruptible(self._connection, self._connection.extract_statements, query)
        if len(statements) != 1:
            raise QueryError(f"only one statement can run at a time, but {len(statements)} were given")
        if statements[0].type not in (duckdb.StatementType.SELECT, duckdb.StatementType.EXPLAIN):
            kind = str(statements[0].type).rpartition(".")[2]
            raise QueryError(
                f"{kind} is not allowed: queries are read-only, with SELECT, DESCRIBE, SHOW, SUMMARIZE or EXPLAIN"
            )
        self._create(self._pending if _LISTS_VIEWS.search(query) else _words(query))
        try:
            _run_interruptible(self._connection, self._connection.execute, statements[0])
        except QueryError as error:
            if not (self._pending and str(error).startswith(_UNKNOWN_NAME)):
                raise
            self._create(self._pending)  # DuckDB suggests the nearest name among the views that exist
            return self.run(query)
        return QueryResult(self._connection)

    def _create(self, names: Container[str]) -> None:
        """Create these views, after the ones that they read."""
        for name, view in [(name, self._pending.pop(name)) for name in list(self._pending) if name in names]:
            if isinstance(view, str):
                self._create({word for word in _words(view) if word.startswith(FILES)})
                _run_interruptible(self._connection, self._connection.execute, f'CREATE VIEW "{name}" AS {view}')
            else:
                self._connection.register(name, view)


def _words(query: str) -> set[str]:
    return set(_WORD.findall(query.lower()))


def _run_interruptible(connection: duckdb.DuckDBPyConnection, call: Callable[..., Any], *args: object) -> Any:  # noqa: ANN401
    """Run a DuckDB call in another thread, so that Ctrl-C can interrupt it: threads inside DuckDB handle no signals."""
    with ThreadPoolExecutor(1) as executor:
        future = executor.submit(call, *args)
        try:
            return future.result()
        except duckdb.Error as error:
            raise QueryError(sentence(error)) from None
        except KeyboardInterrupt:
            connection.interrupt()
            raise


def lake_database(store: Store, query: str) -> Database:
    """Return a database with the views of a lake. Files are listed only for views that `query` mentions."""
    words = _words(query)
    kinds = {
        kind_of(event, topic) for event, topics in TOPICS_OF.items() if view_name(event) in words for topic in topics
    }
    if "ticks" in words:
        kinds |= {"trades", "quotes"}
    files = {}
    for table in TABLES:
        is_mentioned = table.name in kinds or sql_name(table.name) in words
        files[f"{FILES}{sql_name(table.name)}"] = dataset(store, table) if is_mentioned else empty_dataset(table)
    return Database(_sandbox([]), files | dict(lake_views()))


def run_database(root: Path) -> Database:
    """Return a database with the views of a run's log. Raises ArchiveError if there is none."""
    check_plain(root)
    known = {topic.name for topic in TOPICS}
    paths = {path.stem: path for path in sorted((root.absolute() / "log").glob("*.jsonl")) if path.stem in known}
    if not paths:
        raise ArchiveError(f"{root}: contains no run log; `quorum replay` writes one, except with --log none")
    logs = {topic: _lines(path) for topic, path in paths.items() if path.stat().st_size}
    return Database(_sandbox(list(paths.values())), dict(run_views(logs)))


def sentence(error: Exception) -> str:
    """Return DuckDB's error message on one line, without the excerpt of the statement."""
    return " ".join(str(error).partition("\n\nLINE ")[0].split())


def _sandbox(readable: list[Path]) -> duckdb.DuckDBPyConnection:
    """Return a connection that can open only these files."""
    database = duckdb.connect(":memory:")
    for macro in MACROS:
        database.execute(macro)
    if readable:
        listed = ", ".join(sql_literal(name) for path in readable for name in (str(path), _pattern(path)))
        database.execute(f"SET allowed_paths = [{listed}]")
    for setting in _SANDBOX_SETTINGS:
        database.execute(setting)
    return database


def _lines(path: Path) -> str:
    options = "format = 'newline_delimited', hive_partitioning = false"  # a folder such as `a=1` is no column
    return f"SELECT json AS event FROM read_json_objects({sql_literal(_pattern(path))}, {options})"  # noqa: S608 - quoted


def _pattern(path: Path) -> str:
    """Return the pattern that matches only this file, because DuckDB reads every path as a pattern."""
    return glob.escape(str(path))


def dataset(store: Store, table: SqlTable) -> ds.Dataset:
    """Return a dataset of the files that a table has now.

    Only the folders, row groups and columns that a query needs are read, and DuckDB itself opens no file.
    """
    listed = [each for each in store.list(table.folder) if _is_of(table, each.key)]
    schema = scanned_schema(table)
    if not listed:
        return ds.dataset(schema.empty_table())
    parquet = ds.ParquetFileFormat()
    files = None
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


def empty_dataset(table: SqlTable) -> ds.Dataset:
    """Return a table without rows."""
    return ds.dataset(scanned_schema(table).empty_table())


def scanned_schema(table: SqlTable) -> pa.Schema:
    """Return the columns of a table's files and folders. Dictionary columns become strings."""
    fields = [pa.field(field.name, _scanned(field)) for field in table.schema]
    return pa.schema([*fields, *(pa.field(name, FOLDER_TYPES[name]) for name in table.folders)])


def _scanned(field: pa.Field) -> pa.DataType:
    if pa.types.is_dictionary(field.type):
        return field.type.value_type
    return field.type


def _is_of(table: SqlTable, key: str) -> bool:
    name = key.rpartition("/")[2]
    kind = name.removesuffix(".parquet") if key.startswith("processed/") else kind_of_file(key)
    return name.endswith(".parquet") and kind == table.kind


def _partition(store: Store, table: SqlTable, key: str) -> pc.Expression:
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
