"""Generates the published contract from the event types: a JSON Schema for every event.

This module does no I/O. `docs` contains the docstrings from the sources, by name: a record (`BarClosed`) or a field
(`BarClosed.open`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from decimal import Decimal
from functools import cache
from typing import Any, NamedTuple, cast

import msgspec
from msgspec import inspect

from quorum.schemas.base import Event, Record
from quorum.schemas.codec import version_of
from quorum.schemas.fields import (
    ANY_DECIMAL,
    ANY_FLOAT,
    ANY_INT,
    ANY_NAME,
    MAX_BLOB_BYTES,
    MAX_FLOAT,
    MAX_ITEMS,
    Length,
    Range,
)

Docs = Mapping[str, str]
Schema = dict[str, Any]

_DIALECT = "https://json-schema.org/draft/2020-12/schema"
_FRACTION = r"[.][0-9]{1,40}"
_NEGATIVE_POWER = r"(E-[1-9][0-9]?)?"
_UNITS = {
    "_at": "ns since 1970-01-01, UTC",
    "until": "ns since 1970-01-01, UTC",
    "_ns": "ns",
    "_ms": "ms",
    "_pct": "%",
    "_usd": "USD",
}
_ONE_LINE = r"^[^\x00-\x1f\x7f]*$"
_LINES = r"^[^\x00-\x08\x0b\x0c\x0e-\x1f\x7f]*$"


class Kind(NamedTuple):
    """A kind of value: its JSON Schema, and the records that it contains."""

    schema: Schema
    parts: tuple[type[Record], ...] = ()


def schema_of(event: type[Event], docs: Docs) -> Schema:
    """Return the JSON Schema (draft 2020-12) of an event type."""
    version = version_of(event)
    schema = {
        "$schema": _DIALECT,
        "$id": f"urn:quorum:event:{event.__name__}:{version}",
        "title": event.__name__,
        **_object(event, docs),
    }
    about = _description(event, "v", docs)
    if version == 1:
        schema["properties"]["v"] = {"const": 1, "default": 1, **about}
    else:
        schema["properties"]["v"] = {"const": version, **about}
        schema["required"].append("v")
    parts = _parts(event)
    if parts:
        schema["$defs"] = {part.__name__: _object(part, docs) for part in parts}
    return schema


def _parts(record: type[Record]) -> tuple[type[Record], ...]:
    """Return the records that a record contains, at any depth, each once."""
    direct = [part for field in _fields(record) for part in _kind(field.type).parts]
    return tuple(dict.fromkeys(each for part in direct for each in (part, *_parts(part))))


def _object(record: type[Record], docs: Docs) -> Schema:
    tag = _struct(record)
    properties: Schema = {tag.tag_field: {"const": tag.tag}} if tag.tag_field else {}
    required = [tag.tag_field] if tag.tag_field else []
    for field in _fields(record):
        properties[field.name] = {
            **_kind(field.type).schema,
            **_default(field),
            **_description(record, field.name, docs),
        }
        if field.required:
            required.append(field.name)
    return {
        "description": docs[record.__name__],
        "type": "object",
        "properties": properties,
        "required": required,
        "additionalProperties": False,
    }


def _fields(record: type[Record]) -> tuple[inspect.Field, ...]:
    return _struct(record).fields


@cache
def _struct(record: type[Record]) -> inspect.StructType:
    return cast("inspect.StructType", inspect.type_info(record))


def _default(field: inspect.Field) -> Schema:
    if field.required or field.default is msgspec.NODEFAULT:
        return {}
    return {"default": msgspec.to_builtins(field.default)}


def _description(record: type[Record], field: str, docs: Docs) -> Schema:
    unit = _unit(field)
    about = [field_doc(record, field, docs), f"Unit: {unit}." if unit else ""]
    return {"description": " ".join(filter(None, about))} if any(about) else {}


def field_doc(record: type, field: str, docs: Docs) -> str:
    """Return the docstring of a field, which may be inherited; an empty string if it has none."""
    names = (f"{owner.__name__}.{field}" for owner in record.__mro__)
    return next((docs[name] for name in names if name in docs), "")


def _unit(field: str) -> str:
    """Return the unit of a field, according to the end of its name; an empty string if it has none."""
    return next((unit for end, unit in _UNITS.items() if field.endswith(end)), "")


def _kind(kind: inspect.Type) -> Kind:
    if isinstance(kind, inspect.Metadata):
        return _BUILDERS[type(kind.type)](kind.type, kind.extra or {})
    return _BUILDERS[type(kind)](kind, {})


def _int_kind(bounds: Range) -> Kind:
    limits = {"anyOf": [{"const": 0}, _limits(bounds)]} if bounds.or_zero else _limits(bounds)
    return Kind({"type": "integer", **limits})


def _limits(bounds: Range) -> Schema:
    limits: Schema = {}
    if bounds.low != -MAX_FLOAT:
        limits["minimum"] = bounds.low
    if bounds.high != MAX_FLOAT:
        limits["maximum"] = bounds.high
    return limits


def _decimal_kind(bounds: Range) -> Kind:
    sign = "-?" if bounds.low < 0 else ""
    pattern = _zero_or_more(bounds.high) if bounds.low <= 0 else _not_below(bounds.low, bounds.high)
    schema = {"type": "string", "format": "decimal", "pattern": f"^{sign}({pattern})$", "$comment": bounds.allows}
    return Kind(schema)


def _zero_or_more(high: float) -> str:
    """Return a pattern for decimals from 0 to `high`, a power of ten."""
    most = _exponent(high)
    return rf"(0|[1-9][0-9]{{0,{most - 1}}})({_FRACTION})?{_NEGATIVE_POWER}|{_just(most)}"


def _not_below(low: float, high: float) -> str:
    """Return a pattern for decimals from `low` to `high`: a negative and a positive power of ten."""
    least, most = -_exponent(low), _exponent(high)
    powers = "|".join(map(str, range(1, least + 1)))
    small = rf"0[.]0{{0,{least - 1}}}[1-9][0-9]{{0,39}}|[1-9]({_FRACTION})?E-({powers})"
    return rf"[1-9][0-9]{{0,{most - 1}}}({_FRACTION})?|{_just(most)}|{small}"


def _just(exponent: int) -> str:
    return rf"10{{{exponent}}}([.]0{{1,40}})?"


def _exponent(power: float) -> int:
    """Return the exponent of a power of ten."""
    return Decimal(repr(power)).adjusted()


def _text_kind(bounds: Length) -> Kind:
    schema: Schema = {"type": "string", "maxLength": bounds.high}
    if bounds.low:
        schema["minLength"] = bounds.low
    schema["pattern"] = _LINES if bounds.lines else _ONE_LINE
    return Kind(schema)


def _bytes_kind() -> Kind:
    schema = {"type": "string", "contentEncoding": "base64", "maxLength": -(-MAX_BLOB_BYTES // 3) * 4}
    return Kind(schema)


def _list_kind(item: Kind, limit: int) -> Kind:
    schema = {"type": "array", "items": item.schema, "maxItems": limit}
    return Kind(schema, item.parts)


def _map_kind(name: Kind, item: Kind) -> Kind:
    schema = {
        "type": "object",
        "propertyNames": name.schema,
        "additionalProperties": item.schema,
        "maxProperties": MAX_ITEMS,
    }
    return Kind(schema)


def _part_kind(parts: tuple[type[Record], ...]) -> Kind:
    references = [{"$ref": f"#/$defs/{part.__name__}"} for part in parts]
    schema = references[0] if len(parts) == 1 else {"oneOf": references}
    return Kind(schema, parts)


def _union_kind(kinds: tuple[Any, ...]) -> Kind:
    present = [kind for kind in kinds if type(kind) is not inspect.NoneType]
    if len(present) > 1:
        return _part_kind(tuple(kind.cls for kind in present))
    schema, parts = _kind(present[0])
    return Kind({"anyOf": [schema, {"type": "null"}]}, parts)


_BUILDERS: dict[type[inspect.Type], Callable[[Any, dict[str, Any]], Kind]] = {
    inspect.FloatType: lambda _, extra: Kind({"type": "number", **_limits(extra.get("range", ANY_FLOAT))}),
    inspect.IntType: lambda _, extra: _int_kind(extra.get("range", ANY_INT)),
    inspect.DecimalType: lambda _, extra: _decimal_kind(extra.get("range", ANY_DECIMAL)),
    inspect.StrType: lambda _, extra: _text_kind(extra.get("length", ANY_NAME)),
    inspect.BoolType: lambda _, __: Kind({"type": "boolean"}),
    inspect.BytesType: lambda _, __: _bytes_kind(),
    inspect.LiteralType: lambda kind, _: Kind({"enum": list(kind.values)}),
    inspect.StructType: lambda kind, _: _part_kind((kind.cls,)),
    inspect.UnionType: lambda kind, _: _union_kind(kind.types),
    inspect.VarTupleType: lambda kind, extra: _list_kind(_kind(kind.item_type), extra.get("items", MAX_ITEMS)),
    inspect.DictType: lambda kind, _: _map_kind(_kind(kind.key_type), _kind(kind.value_type)),
}
