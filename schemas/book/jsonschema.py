"""Generates the JSON Schema of a book's file from the settings' types and docstrings.

Editors, the reference page, `quorum new --full` and the forms of the web UI all describe settings from it. It checks
single settings; only `parse.check_book` finds settings that contradict each other.
"""

import re
from collections.abc import Iterator

import msgspec
from msgspec import inspect

from quorum.schemas.book.book import Book
from quorum.schemas.book.breakers import BREAKERS
from quorum.schemas.book.code import Code
from quorum.schemas.book.weights import ModelFile
from quorum.schemas.fields import Range
from quorum.schemas.jsonschema import Docs, Schema, field_doc, given, object_schema
from quorum.schemas.prompts import Prompt
from quorum.schemas.values import struct_of

_TEXT: Schema = {"type": "string"}
_FILES: dict[type, Schema] = {
    Code: _TEXT,
    Prompt: {"type": ["string", "object"]},
    ModelFile: {"type": ["string", "object"]},
}
"""Settings that name a file. A prompt may also be written out, and weights may be given as `path` and `sha256`."""
_SCALARS: dict[type[inspect.Type], Schema] = {
    inspect.AnyType: {},
    inspect.BoolType: {"type": "boolean"},
    inspect.IntType: {"type": "integer"},
    inspect.FloatType: {"type": "number"},
    inspect.DecimalType: {"type": ["number", "string"], "pattern": r"^[-+]?[0-9]*[.]?[0-9]+([eE][-+]?[0-9]+)?$"},
}
_DECIMALS_AS_NUMBERS = msgspec.json.Encoder(decimal_format="number")
_BY_BREAKER: Schema = {"propertyNames": {"enum": list(BREAKERS)}}
_REFINED: dict[str, Schema] = {
    "instruments": {"type": ["array", "string"]},
    "strategy.with.*": {"type": ["number", "boolean"]},
    "breakers.responses": _BY_BREAKER,
    "breakers.resets": _BY_BREAKER,
}
"""What a file may or must contain beyond what the setting's type says, by its path."""
_ABOUT_MEMBERS = (
    "CSV file with the columns `symbol,joined,left`, relative to the book. Each symbol becomes an instrument with these"
    " settings, and replaces the `*` in `id`."
)


def book_schema(docs: Docs) -> Schema:
    """Return the JSON Schema (draft 7, which YAML editors support best) of a book's file."""
    book = _section(Book, "", docs)
    book["properties"]["instruments"]["items"]["properties"]["members"] = {
        "type": "string",
        "default": "",
        "description": _ABOUT_MEMBERS,
    }
    return {"$schema": "http://json-schema.org/draft-07/schema#", "title": "Quorum book", **book}


def settings_in(section: Schema) -> dict[str, Schema]:
    """Return the JSON Schema of each setting in a section of a book's file, by the setting's name.

    For a list or a map of sections, return the settings of one entry. For a plain value, return an empty dict.
    """
    return dict(entry_of(section).get("properties", {}))


def entry_of(setting: Schema) -> Schema:
    """Return the schema of each entry of a list or map; any other schema is returned as it is."""
    return setting.get("items") or setting.get("additionalProperties") or setting


def summary_of(setting: Schema) -> str:
    """Return the first sentence of a setting's description."""
    return re.split(r"(?<=[^.][.])\s", setting["description"], maxsplit=1)[0]


def sections(section: Schema, path: str = "") -> Iterator[tuple[str, Schema]]:
    """Yield a section and all below it, each with its path, such as `risk`, `risk.hours.NAME` or `instruments[]`."""
    if settings := settings_in(section):
        if "items" in section:
            path += "[]"
        elif "properties" not in section:
            path += ".NAME"
        yield path, section
        for name, setting in settings.items():
            yield from sections(setting, _joined(path, name))


def _joined(path: str, name: str) -> str:
    return f"{path}.{name}" if path else name


def _section(record: type, path: str, docs: Docs) -> Schema:
    fields = struct_of(record).fields
    properties = {}
    for field in fields:
        place = _joined(path, field.encode_name)
        setting = _value(field.type, place, docs)
        if about := field_doc(record, field.name, docs):
            setting["description"] = about
        default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
        if not field.required and not isinstance(default, msgspec.Struct):
            setting.setdefault("default", msgspec.json.decode(_DECIMALS_AS_NUMBERS.encode(default)))
        properties[field.encode_name] = setting
    return object_schema(docs[record.__name__], properties, [field.encode_name for field in fields if field.required])


def _value(kind: inspect.Type, path: str, docs: Docs) -> Schema:
    return _type(kind, path, docs) | _REFINED.get(path, {})


def _type(kind: inspect.Type, path: str, docs: Docs) -> Schema:
    match kind:
        case inspect.Metadata(type=inner, extra=extra):
            return _type(inner, path, docs) | _bounds((extra or {}).get("range"))
        case inspect.UnionType(types=types):
            first, *others = (_type(each, path, docs) for each in types if not isinstance(each, inspect.NoneType))
            return _TEXT if others else _or_null(first)  # a rule is a built-in name or a file
        case inspect.StructType(cls=record):
            return _FILES.get(record) or _section(record, path, docs)
        case inspect.VarTupleType(item_type=item, min_length=fewest, max_length=most):
            return given(type="array", items=_value(item, f"{path}.*", docs), minItems=fewest, maxItems=most)
        case inspect.DictType(key_type=key, value_type=item, max_length=most):
            names = _type(key, path, docs)
            values = _value(item, f"{path}.*", docs)
            return given(type="object", propertyNames=names, additionalProperties=values, maxProperties=most)
    return _plain(kind)


def _plain(kind: inspect.Type) -> Schema:
    match kind:
        case inspect.LiteralType(values=values):
            return {"enum": list(values)}
        case inspect.StrType(pattern=pattern, min_length=fewest, max_length=most):
            portable = None if r"\w" in (pattern or "") else pattern  # in an editor, \w matches only ASCII
            return given(type="string", pattern=portable, minLength=fewest, maxLength=most)
    return _SCALARS[type(kind)]


def _bounds(bounds: Range | None) -> Schema:
    return {"minimum": 0 if bounds.or_zero else bounds.low, "maximum": bounds.high} if bounds else {}


def _or_null(schema: Schema) -> Schema:
    if "enum" in schema:
        return schema | {"enum": [*schema["enum"], None]}
    types = schema["type"]
    return schema | {"type": [*([types] if isinstance(types, str) else types), "null"]}
