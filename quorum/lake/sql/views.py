"""The SQL views: one per topic, and one per event with its fields as columns.

Column types follow from the field types in the catalog: decimals become `DECIMAL(38,18)`, times `BIGINT` in ns, and
lists and maps DuckDB's own types. Fields omitted from the encoded event have their defaults.
"""

# ruff: noqa: S608 - the queries are built only from the catalog of topics, never from outside input
import re
from collections.abc import Callable, Iterator, Mapping
from functools import cache
from typing import Any, cast

import msgspec
from msgspec import inspect

from quorum.archive.layout import EVENT_KINDS, OPTIONAL_LISTS, SCHEMAS
from quorum.lake.format.columns import kind_of
from quorum.lake.sql.tables import JOURNAL, TABLES, SqlTable, sql_name
from quorum.schemas.base import Event
from quorum.schemas.dialects import FRAME_BYTES
from quorum.schemas.events.market import BarClosed, QuoteTicked, TradeTicked
from quorum.schemas.topics import EVENT_TYPES, TOPIC_OF, TOPICS, TOPICS_OF

DECIMAL = "DECIMAL(38,18)"
ENVELOPE = ("id", "key", "occurred_at", "observed_at", "book", "seq", "cause")
"""First columns of every event's view."""
FILES = "files_"
"""Prefix of the views over a table's raw files."""
MACROS = ("CREATE MACRO utc(ns) AS make_timestamp_ns(ns)",)
PLACE = 'partition, "offset", year, month, day, hour'
"""Last columns of every event's view in a lake."""
_FRAMES = " ".join(f"WHEN '{first.hex()}' THEN value[{length + 1}:]" for first, length in FRAME_BYTES.items())
_VALUE_AS_JSON = f"decode(CASE hex(value[1:1]) {_FRAMES} ELSE value END)::JSON"
"""A record's original value, without Schema Registry's frame."""
_MARKS: dict[type[Event], str] = {
    TradeTicked: "'/trade/'",
    QuoteTicked: "'/quote/'",
    BarClosed: "'/bar' || (interval_ns // 1000000000) || '/'",
}


def view_name(event: type[Event]) -> str:
    """Return the name of an event's view, such as `order_filled` for OrderFilled."""
    return re.sub(r"(?<!^)(?=[A-Z])", "_", event.__name__).lower()


def lake_views() -> Iterator[tuple[str, str]]:
    """Yield the views over a lake's files, each with its query."""
    for table in TABLES:
        if table.name not in ("trades", "quotes"):
            yield sql_name(table.name), _raw_view(table)
    kinds = [f"SELECT '{kind}' AS kind, * FROM {FILES}{kind}" for kind in ("trades", "quotes")]
    yield "ticks", " UNION ALL BY NAME ".join(kinds)
    for event in EVENT_TYPES:
        kind = kind_of(event, TOPIC_OF[event])
        native = kind in SCHEMAS and kind not in EVENT_KINDS
        typed = (_typed(event, _with_json(kind_of(event, topic)), PLACE) for topic in TOPICS_OF[event])
        yield view_name(event), _native(event, kind) if native else " UNION ALL ".join(typed)


def run_views(logs: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield the views over a run's log, each with its query. `logs` contains, by topic, the query that reads its log
    file.
    """
    for topic in TOPICS:
        if TOPIC_OF[topic.events[0]] != topic.name:
            continue  # a run has paper fills in `fills`
        names = ", ".join(f"'{event.__name__}'" for event in topic.events)
        condition = "true" if topic.name == JOURNAL else f"event ->> '$.type' IN ({names})"
        lines = f"({logs.get(topic.name) or logs.get(JOURNAL) or 'SELECT NULL::JSON AS event WHERE false'})"
        columns = f"{_envelope()}, event ->> '$.type' AS type, event"
        yield sql_name(topic.name), f"SELECT {columns} FROM {lines} WHERE {condition}"
        for event in topic.events:
            yield view_name(event), _typed(event, lines)


def _raw_view(table: SqlTable) -> str:
    if "event" not in table.schema.names:
        return f"SELECT * FROM {FILES}{sql_name(table.name)}"
    head = "id, key, occurred_at, observed_at"
    return f"SELECT {head}, event ->> '$.type' AS type, * EXCLUDE ({head}) FROM {_with_json(table.name)}"


def _with_json(name: str) -> str:
    return f"(SELECT * REPLACE (event::JSON AS event) FROM {FILES}{sql_name(name)})"


@cache
def _envelope() -> str:
    fields = {field.name: field for field in _fields(Event)}
    return ", ".join(f"{_value(fields[name])} AS {name}" for name in ENVELOPE)


def _typed(event: type[Event], source: str, place: str = "") -> str:
    """Return a query for an event's fields as columns, read from its JSON."""
    shared = {field.name for field in _fields(Event)}
    own_columns = [f'{_value(field)} AS "{field.name}"' for field in _fields(event) if field.name not in shared]
    columns = ", ".join([_envelope(), *own_columns, *([place] if place else [])])
    return f"SELECT {columns} FROM {source} WHERE event ->> '$.type' = '{event.__name__}'"


def _native(event: type[Event], kind: str) -> str:
    """Return a query for an event's fields from the columns of the lake's files. Fields without a column are read from
    `value`.
    """
    shared = {field.name for field in _fields(Event)}
    names = [field.name for field in _fields(event) if field.name not in shared]
    derived_id = f"key || {_MARKS[event]} || number" if event in _MARKS else "id"
    json_field = f"{_VALUE_AS_JSON} ->> '$."
    book, cause = (f"coalesce({json_field}{name}', '') AS {name}" for name in ("book", "cause"))
    seq = f"coalesce(({json_field}seq')::BIGINT, 0) AS seq"
    envelope = [f"coalesce({json_field}id', {derived_id}) AS id", "key", "occurred_at", "observed_at", book, seq, cause]
    sides = "CASE side WHEN 1 THEN 'buy' WHEN -1 THEN 'sell' ELSE 'unknown' END AS side"
    special = {"side": sides} | {name: f"coalesce({name}, []) AS {name}" for name in OPTIONAL_LISTS}
    columns = [special.get(name, f'"{name}"') for name in names]
    return f"SELECT {', '.join([*envelope, *columns, PLACE])} FROM {FILES}{kind}"


@cache
def _fields(record: type[msgspec.Struct]) -> tuple[inspect.Field, ...]:
    return cast("inspect.StructType", inspect.type_info(record)).fields


def _value(field: inspect.Field, parent: str = "$") -> str:
    """Return a field as an SQL expression over the event's JSON."""
    kind = _bare(field.type)
    path = f"{parent}.{field.name}"
    if isinstance(kind, inspect.StructType):
        parts = ", ".join(f'"{part.name}" := {_value(part, path)}' for part in kind.fields)
        return f"CASE WHEN json_type(event, '{path}') = 'OBJECT' THEN struct_pack({parts}) END"
    nested = isinstance(kind, (inspect.VarTupleType, inspect.DictType))
    json_value = f"event {'->' if nested else '->>'} '{path}'"
    if isinstance(kind, inspect.BytesType):
        return f"from_base64({json_value})"
    value = f"({json_value})" if _sql_type(kind) == "VARCHAR" else f"CAST({json_value} AS {_sql_type(kind)})"
    if isinstance(kind, inspect.VarTupleType) and isinstance(_bare(kind.item_type), inspect.StructType):
        value = f"from_json({json_value}, '{_shape(kind.item_type)}')"  # a cast would require every field
    if field.default_factory is dict:
        return f"coalesce({value}, MAP())"
    if field.required or field.default in (None, msgspec.NODEFAULT):
        return value
    return f"coalesce({value}, {sql_literal(field.default)})"


def _shape(record: inspect.Type) -> str:
    """Return the JSON structure of a list of records."""
    return msgspec.json.encode([_members(cast("inspect.StructType", _bare(record)))]).decode()


def _members(record: inspect.StructType) -> dict[str, str]:
    """Return the SQL types of a record's fields, including its tag."""
    tag = {record.tag_field: "VARCHAR"} if record.tag_field else {}
    return tag | {field.name: _sql_type(field.type) for field in record.fields}


def sql_literal(value: object) -> str:
    """Return a text, a number, a truth value or an empty tuple as SQL."""
    if isinstance(value, str):
        return "'" + value.replace("'", "''") + "'"
    if isinstance(value, tuple):
        return "[]"
    return str(value).lower() if isinstance(value, bool) else str(value)


def _bare(kind: inspect.Type) -> inspect.Type:
    """Return a type without its constraints and without null."""
    while isinstance(kind, (inspect.Metadata, inspect.UnionType)):
        if isinstance(kind, inspect.Metadata):
            kind = kind.type
            continue
        kinds = [each for each in kind.types if not isinstance(each, inspect.NoneType)]
        if len(kinds) > 1:
            return kind
        kind = kinds[0]
    return kind


def _sql_type(kind: inspect.Type) -> str:
    kind = _bare(kind)
    return _SQL_TYPES[type(kind)](kind)


_SQL_TYPES: dict[type[inspect.Type], Callable[[Any], str]] = {
    inspect.FloatType: lambda _: "DOUBLE",
    inspect.IntType: lambda _: "BIGINT",
    inspect.DecimalType: lambda _: DECIMAL,
    inspect.StrType: lambda _: "VARCHAR",
    inspect.LiteralType: lambda _: "VARCHAR",
    inspect.BoolType: lambda _: "BOOLEAN",
    inspect.BytesType: lambda _: "BLOB",
    inspect.VarTupleType: lambda kind: f"{_sql_type(kind.item_type)}[]",
    inspect.DictType: lambda kind: f"MAP({_sql_type(kind.key_type)}, {_sql_type(kind.value_type)})",
    inspect.UnionType: lambda _: "JSON",
    inspect.StructType: lambda kind: (
        "STRUCT(" + ", ".join(f'"{name}" {sql}' for name, sql in _members(kind).items()) + ")"
    ),
}
"""SQL type by kind of field."""
