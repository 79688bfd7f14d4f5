"""Removes what other programs' serializers add to JSON: Schema Registry's frame, and the habits of `faust.Record`.

Nothing is validated here. The result is decoded as strictly as any other record.
"""

import re
from decimal import Decimal
from functools import cache

from msgspec import inspect

from quorum.schemas.base import Event
from quorum.schemas.errors import RefusedError

FAUST_FIELD = "__faust"
"""Faust adds this field to every record, also to nested ones. It names the sender's class."""
FRAME_BYTES = {b"\x00": 5, b"\x01": 17}
"""Length of Schema Registry's frame by its first byte, which is followed by a schema's id or GUID."""
_PRINTED_DECIMAL = re.compile(r"-?(0|[1-9][0-9]{0,39})([.][0-9]{1,40})?(E[+-][0-9]{1,2})?")
_type_info = cache(inspect.type_info)


def frame_length(data: bytes) -> int:
    """Return how many bytes at the start of a key or a value are Schema Registry's frame; 0 if it has none."""
    return FRAME_BYTES.get(data[:1], 0)


def unframed(value: bytes) -> bytes:
    """Return a value without Schema Registry's frame. Raises RefusedError if a frame holds no JSON object."""
    length = frame_length(value)
    if length and not (value[length:].lstrip().startswith(b"{") and value.rstrip().endswith(b"}")):
        reason = "not JSON: it looks like Avro or Protobuf from Schema Registry; send UTF-8 with the JSON serializer"
        raise RefusedError("record", "", reason)
    return value[length:]


def plain_key(key: bytes) -> bytes:
    """Return a record's key without Schema Registry's frame and the quotes of a JSON serializer."""
    key = key[frame_length(key) :]
    return key[1:-1] if key.startswith(b'"') and key.endswith(b'"') else key


def from_faust(record: object, kind: type[Event]) -> object:
    """Return the parsed JSON of a `faust.Record` as Quorum would have written it.

    Faust can neither leave a field out nor write a Decimal as a number. So null stands for an optional field's default,
    and a decimal in a string may stand for a float.
    """
    return _converted(record, _type_info(kind), is_faust=False)


def _converted(value: object, expected: inspect.Type | None, *, is_faust: bool) -> object:  # noqa: PLR0911
    for kind in _alternatives(expected):
        match value, kind:
            case dict() as fields, inspect.StructType() as struct:
                return _record(fields, struct, is_faust=is_faust or FAUST_FIELD in fields)
            case dict() as items, inspect.DictType(value_type=inner):
                return {name: _converted(item, inner, is_faust=is_faust) for name, item in items.items()}
            case list() as row, inspect.CollectionType(item_type=inner):
                return [_converted(item, inner, is_faust=is_faust) for item in row]
            case list() as row, inspect.TupleType(item_types=inners) if len(row) == len(inners):
                return [_converted(*pair, is_faust=is_faust) for pair in zip(row, inners, strict=True)]
            case str() as text, inspect.FloatType() if is_faust and _PRINTED_DECIMAL.fullmatch(text):
                return float(text)
            case str() as text, inspect.DecimalType() if is_faust and _PRINTED_DECIMAL.fullmatch(text):
                return f"{Decimal(text):f}"  # `normalize` turns 100 into 1E+2
    return value


def _record(given: dict[str, object], struct: inspect.StructType, *, is_faust: bool) -> dict[str, object]:
    fields = {field.encode_name: field for field in struct.fields}
    record = {}
    for name, value in given.items():
        field = fields.get(name)
        is_left_out = is_faust and value is None and field is not None and _null_means_default(field)
        if name != FAUST_FIELD and not is_left_out:
            record[name] = _converted(value, field.type if field else None, is_faust=is_faust)
    return record


def _null_means_default(field: inspect.Field) -> bool:
    return not field.required and inspect.NoneType() not in _alternatives(field.type)


def _alternatives(kind: inspect.Type | None) -> list[inspect.Type]:
    """Return the members of a union, or else the type itself, without annotations. An unknown field has none."""
    if isinstance(kind, inspect.Metadata):
        return _alternatives(kind.type)
    if isinstance(kind, inspect.UnionType):
        return [each for member in kind.types for each in _alternatives(member)]
    return [] if kind is None else [kind]
