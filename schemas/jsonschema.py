"""Generates the published contract from the event types: a JSON Schema for every event.

This module does no I/O. `docs` contains the docstrings from the sources, by name: a record (`BarClosed`) or a field
(`BarClosed.open`).
"""

from collections.abc import Callable, Mapping
from decimal import Decimal
from typing import Any

import msgspec
from msgspec import inspect

from quorum.schemas.base import Event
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
from quorum.schemas.values import annotated, struct_of

Docs = Mapping[str, str]
Schema = dict[str, Any]

_DIALECT = "https://json-schema.org/draft/2020-12/schema"
_FRACTION = r"[.][0-9]{1,40}"
_MAX_BASE64_CHARS = -(-MAX_BLOB_BYTES // 3) * 4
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


def schema_of(event: type[Event], docs: Docs) -> Schema:
    """Return the JSON Schema (draft 2020-12) of an event type."""
    version = version_of(event)
    name = event.__name__
    parts = list[type]()
    schema = {"$schema": _DIALECT, "$id": f"urn:quorum:event:{name}:{version}", "title": name}
    whole = schema | _object(event, docs, parts)
    definitions = {part.__name__: _object(part, docs, parts) for part in parts}  # `parts` grows meanwhile
    return whole | ({"$defs": definitions} if definitions else {})


def _object(record: type, docs: Docs, parts: list[type]) -> Schema:
    """Return the schema of a record, and add the records that it contains to `parts`."""
    struct = struct_of(record)
    properties: Schema = {struct.tag_field: {"const": struct.tag}} if struct.tag_field else {}
    required = [*properties, *(field.name for field in struct.fields if field.required)]
    for field in struct.fields:
        value = _value(field.type, parts)
        if field.name == "v" and issubclass(record, Event):
            value = {"const": version_of(record)}
            required += ["v"] if value["const"] > 1 else []
        if field.default is not msgspec.NODEFAULT:
            value["default"] = msgspec.to_builtins(field.default)
        elif field.default_factory is dict:
            value["default"] = {}
        unit = next((f"Unit: {unit}." for end, unit in _UNITS.items() if field.name.endswith(end)), "")
        about = f"{field_doc(record, field.name, docs)} {unit}".strip()
        properties[field.name] = value | given(description=about or None)
    return object_schema(docs[record.__name__], properties, required)


def object_schema(description: str, properties: Schema, required: list[str]) -> Schema:
    """Return the schema of an object that has no other properties than these."""
    return given(
        description=description, type="object", properties=properties, required=required, additionalProperties=False
    )


def given(**keywords: object) -> Schema:
    """Return the keyword arguments as a dict, without those that are None."""
    return {name: value for name, value in keywords.items() if value is not None}


def field_doc(record: type, field: str, docs: Docs) -> str:
    """Return the docstring of a field, which may be inherited; an empty string if it has none."""
    names = (f"{owner.__name__}.{field}" for owner in record.__mro__)
    return next((docs[name] for name in names if name in docs), "")


def _value(field: inspect.Type, parts: list[type]) -> Schema:
    kind, extra = annotated(field)
    match kind:
        case inspect.StructType(cls=part):
            parts += [] if part in parts else [part]
            return {"$ref": f"#/$defs/{part.__name__}"}
        case inspect.UnionType(types=types):
            may_overlap = kind.includes_none or any(type(each) is inspect.FloatType for each in types)
            return {"anyOf" if may_overlap else "oneOf": [_value(each, parts) for each in types]}
        case inspect.VarTupleType(item_type=item):
            return given(type="array", items=_value(item, parts), maxItems=extra.get("items", MAX_ITEMS))
        case inspect.DictType(key_type=key, value_type=item):
            names = _value(key, parts)
            values = _value(item, parts)
            most = extra.get("items", MAX_ITEMS)
            return given(type="object", propertyNames=names, additionalProperties=values, maxProperties=most)
    return _SCALARS[type(kind)](kind, extra)


def _number(name: str, bounds: Range) -> Schema:
    low, high = (None if abs(bound) == MAX_FLOAT else bound for bound in (bounds.low, bounds.high))
    limits = given(minimum=low, maximum=high)
    if bounds.or_negative:
        return {"type": name, "anyOf": [given(minimum=-bounds.high, maximum=-bounds.low), limits]}
    return {"type": name, **({"anyOf": [{"const": 0}, limits]} if bounds.or_zero else limits)}


def _decimal(bounds: Range) -> Schema:
    """Return a pattern for a range whose bounds are powers of ten. The lower one may also be 0, or minus the upper."""
    least = -Decimal(repr(bounds.low)).adjusted()
    most = Decimal(repr(bounds.high)).adjusted()
    whole = rf"[1-9][0-9]{{0,{most - 1}}}"
    highest = rf"10{{{most}}}([.]0{{1,40}})?"
    if bounds.low <= 0:
        pattern = rf"(0|{whole})({_FRACTION})?(E-[1-9][0-9]?)?|{highest}"
    else:
        powers = "|".join(map(str, range(1, least + 1)))
        small = rf"0[.]0{{0,{least - 1}}}[1-9][0-9]{{0,39}}|[1-9]({_FRACTION})?E-({powers})"
        pattern = rf"{whole}({_FRACTION})?|{highest}|{small}"
    sign = "-?" if bounds.low < 0 or bounds.or_negative else ""
    return {"type": "string", "format": "decimal", "pattern": f"^{sign}({pattern})$", "$comment": bounds.allows}


def _text(bounds: Length) -> Schema:
    pattern = _LINES if bounds.lines else _ONE_LINE
    return given(type="string", maxLength=bounds.high, minLength=bounds.low or None, pattern=pattern)


_SCALARS: dict[type[inspect.Type], Callable[[Any, dict[str, Any]], Schema]] = {
    inspect.FloatType: lambda _, extra: _number("number", extra.get("range", ANY_FLOAT)),
    inspect.IntType: lambda _, extra: _number("integer", extra.get("range", ANY_INT)),
    inspect.DecimalType: lambda _, extra: _decimal(extra.get("range", ANY_DECIMAL)),
    inspect.StrType: lambda _, extra: _text(extra.get("length", ANY_NAME)),
    inspect.BoolType: lambda _, __: {"type": "boolean"},
    inspect.NoneType: lambda _, __: {"type": "null"},
    inspect.BytesType: lambda _, __: given(type="string", contentEncoding="base64", maxLength=_MAX_BASE64_CHARS),
    inspect.LiteralType: lambda kind, _: {"enum": list(kind.values)},
}
