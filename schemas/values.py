"""Checks that a value matches the type and bounds of its field, including nested lists and records.

The checks are generated once per record type from its field types, so no field can be forgotten. For a record that
msgspec has decoded, only the bounds that msgspec does not enforce are checked. `unbounded` decodes records that msgspec
refuses, so that a check can report the reason.
"""

import re
from collections.abc import Callable, Iterable
from decimal import Decimal
from functools import cache, reduce
from operator import or_
from typing import Annotated, Any, Literal, NamedTuple, cast, get_args, get_origin, get_type_hints

import msgspec
from msgspec import Meta, inspect

from quorum.schemas.base import Record
from quorum.schemas.fields import (
    ANY_DECIMAL,
    ANY_FLOAT,
    ANY_INT,
    ANY_NAME,
    MAX_BLOB_BYTES,
    MAX_DECIMAL_DIGITS,
    MAX_DECIMAL_PLACES,
    MAX_ITEMS,
    UNPRINTABLE_IN_NAME,
    UNPRINTABLE_IN_TEXT,
    Length,
    Range,
)

SHOWN_CHARS = 60
"""Maximum number of characters of a value to quote in a reason."""


class Fault(NamedTuple):
    """An invalid value: the path to it inside the checked value (empty for the value itself), and the reason."""

    path: str
    reason: str


Test = Callable[[Any], Fault | None]
Known = Literal["nothing", "types", "printable"]
"""What need not be checked again. `types`: msgspec has decoded the record, so its types and most bounds are valid.
`printable`: also, the decoded bytes were all printable ASCII characters."""


@cache
def record_test(kind: type[msgspec.Struct], known: Known = "nothing") -> Test:
    """Return a function that validates the fields of a record of the class `kind`, and returns a `Fault` or None.

    `known` says which checks can be skipped because decoding has made them; see `Known`.
    """
    return _fields_test(struct_of(kind), known)


def _fields_test(kind: inspect.StructType, known: Known = "nothing") -> Test:
    left = (field for field in kind.fields if known == "nothing" or _is_open(field.type, known))
    tests = tuple((field.name, field.encode_name, field.default, _test_of(field.type)) for field in left)

    def test(record: Record) -> Fault | None:
        for name, written, default, field_test in tests:
            value = getattr(record, name)
            if value is not default and (fault := field_test(value)):  # most fields have their default, which is valid
                return Fault(f"{written}{fault.path}", fault.reason)
        return None

    return test


@cache
def struct_of(kind: type) -> inspect.StructType:
    """Return msgspec's description of a record type."""
    return cast("inspect.StructType", inspect.type_info(kind))


def annotated(kind: inspect.Type) -> tuple[inspect.Type, dict[str, Any]]:
    """Return a field's type, and the bounds that `schemas.fields` has attached to it."""
    return (kind.type, kind.extra or {}) if isinstance(kind, inspect.Metadata) else (kind, {})


@cache
def unbounded(kind: type[Record]) -> type[Record]:
    """Return a copy of the record type without bounds.

    It decodes records that break a bound, so that the check can name it.
    """
    info = struct_of(kind)
    hints = get_type_hints(kind, include_extras=True)
    fields = [(field.name, _unbounded(hints[field.name]), _default(field)) for field in info.fields]
    lax = msgspec.defstruct(
        kind.__name__, fields, bases=(Record,), tag_field=info.tag_field, tag=info.tag, frozen=True, kw_only=True
    )
    return cast("type[Record]", lax)


def _default(field: inspect.Field) -> Any:  # noqa: ANN401 # a default value or a msgspec field
    if field.default_factory is msgspec.NODEFAULT:
        return field.default
    return msgspec.field(default_factory=field.default_factory)


def _unbounded(hint: Any) -> Any:  # noqa: ANN401 # any type hint
    if isinstance(hint, type) and issubclass(hint, Record):
        return unbounded(hint)
    kind = get_origin(hint)
    parts = get_args(hint)
    if kind is None or kind is Literal:
        return hint
    if kind is Annotated:
        return Annotated[_unbounded(parts[0]), *(Meta(extra=meta.extra) for meta in parts[1:])]
    bare = tuple(map(_unbounded, parts))
    return kind[bare] if kind in (tuple, dict) else reduce(or_, bare)


def _is_open(field: inspect.Type, known: Known) -> bool:
    """Return whether a value of this type can be invalid even though msgspec accepted it. Its floats are finite."""
    kind, extra = annotated(field)
    if "range" in extra and (extra["range"].or_zero or extra["range"].or_negative or getattr(kind, "ge", None) is None):
        return True
    parts: Iterable[inspect.Type] = ()
    match kind:
        case inspect.DecimalType() | inspect.IntType(le=None) | inspect.AnyType():
            return True
        case _ if getattr(kind, "max_length", 0) is None:
            return True
        case inspect.StrType():
            return known != "printable"
        case inspect.StructType(fields=fields):
            parts = (each.type for each in fields)
        case inspect.UnionType():
            parts = kind.types
        case inspect.VarTupleType():
            parts = (kind.item_type,)
        case inspect.DictType():
            parts = kind.key_type, kind.value_type
    return any(_is_open(part, known) for part in parts)


def _test_of(field: inspect.Type) -> Test:
    """Return the check for a field, given msgspec's description of its type."""
    kind, extra = annotated(field)
    return _BUILDERS[type(kind)](kind, extra)


def _number_test(exact: type[float], any_number: Range, bounds: Range) -> Test:
    low = bounds.low
    high = bounds.high
    or_zero = bounds.or_zero

    def test(value: float) -> Fault | None:
        if type(value) is not exact:
            return _wrong(value, f"a number of type {exact.__name__}")
        if low <= value <= high or (or_zero and value == 0) or (bounds.or_negative and low <= -value <= high):
            return None
        known = any_number.low <= value <= any_number.high
        return Fault("", f"{_shown(value)} {bounds.refusal if known else any_number.refusal}")

    return test


def _decimal_test(bounds: Range, *, may_be_short: bool) -> Test:
    low = Decimal(repr(bounds.low))
    high = Decimal(repr(bounds.high))

    def test(value: Decimal) -> Fault | None:
        if type(value) is not Decimal:
            return _wrong(value, "a decimal")
        if not value.is_finite():
            return Fault("", f"{value} is not a finite number")
        written = str(value)
        if len(written) > MAX_DECIMAL_PLACES or "E" in written:  # rare, because taking a decimal apart is slow
            fault = _digits_fault(value, may_be_short=may_be_short)
            if fault is not None:
                return fault
        size = value.copy_abs() if bounds.or_negative else value
        return None if low <= size <= high else Fault("", f"{value} {bounds.refusal}")

    return test


def _digits_fault(value: Decimal, *, may_be_short: bool) -> Fault | None:
    _, digits, exponent = value.as_tuple()
    places = -int(exponent)
    if places < 0 and not may_be_short:
        return Fault("", f"{_shown(value)} must be written out, without an exponent")
    if len(digits) > MAX_DECIMAL_DIGITS or places > MAX_DECIMAL_PLACES:
        return Fault("", f"{_shown(value)} has more than {MAX_DECIMAL_DIGITS} digits")
    return None


def _text_test(bounds: Length) -> Test:
    low = bounds.low
    high = bounds.high
    unprintable = re.compile(UNPRINTABLE_IN_TEXT if bounds.lines else UNPRINTABLE_IN_NAME)

    def test(value: str) -> Fault | None:
        if type(value) is not str:
            return _wrong(value, "a text")
        if not low <= len(value) <= high:
            reason = f"{len(value):,} characters is over the limit of {high:,}" if value else "is empty"
            return Fault("", reason)
        if value.isascii() and value.isprintable():
            return None
        found = unprintable.search(value)
        if found is not None:
            return Fault("", f"holds U+{ord(found[0]):04X} at {found.start()}, which no such text may hold")
        return None

    return test


def _bytes_fault(value: object) -> Fault | None:
    if type(value) is not bytes:
        return _wrong(value, "bytes")
    if len(value) > MAX_BLOB_BYTES:
        return Fault("", f"{len(value):,} bytes is over the limit of {MAX_BLOB_BYTES:,}")
    return None


def _json_fault(value: object) -> Fault | None:
    try:
        is_kept = msgspec.json.decode(msgspec.json.encode(value)) == value
    except RecursionError, TypeError, ValueError:
        is_kept = False
    return None if is_kept else Fault("", "is not a JSON value")


def _word_test(words: tuple[str, ...]) -> Test:
    return lambda value: None if value in words else _wrong(value, f"one of {', '.join(words)}")


def _items_test(test_name: Test | None, test_item: Test, extra: dict[str, Any]) -> Test:
    """Return the check for a map or, without `test_name`, for a tuple."""
    limit = extra.get("items", MAX_ITEMS)

    def test(value: Any) -> Fault | None:  # noqa: ANN401
        if type(value) is not (dict if test_name else tuple):
            return _wrong(value, "a map" if test_name else "a tuple")
        if len(value) > limit:
            return Fault("", f"{len(value):,} items is over the limit of {limit:,}")
        for name, item in value.items() if isinstance(value, dict) else enumerate(value):
            if fault := (test_name and test_name(name)) or test_item(item):
                return Fault(f".{name}{fault.path}" if test_name else f"[{name}]{fault.path}", fault.reason)
        return None

    return test


def _part_test(*kinds: inspect.StructType) -> Test:
    tests: dict[type, Test] = {kind.cls: _fields_test(kind) for kind in kinds}

    def test(value: Record) -> Fault | None:
        test_part = tests.get(type(value))
        if test_part is None:
            return _wrong(value, f"one of {', '.join(kind.__name__ for kind in tests)}")
        fault = test_part(value)
        return Fault(f".{fault.path}", fault.reason) if fault else None

    return test


def _union_test(kinds: tuple[Any, ...]) -> Test:
    """Return the check for a value that is optional, one of several record types, a word or a record, or a fact."""
    present = [kind for kind in kinds if type(kind) is not inspect.NoneType]
    if len(present) > 1 and type(present[0]) is inspect.LiteralType:
        test_word, test_record = map(_test_of, present)
        return lambda value: (test_word if type(value) is str else test_record)(value)
    if any(type(kind) is inspect.FloatType for kind in present[1:]):
        by_type = dict(zip((str, int, float), map(_test_of, present), strict=True))
        return lambda value: by_type.get(type(value), by_type[str])(value)
    if len(present) > 1:
        return _part_test(*present)
    test_present = _test_of(present[0])
    return lambda value: None if value is None else test_present(value)


def _wrong(value: object, wanted: str) -> Fault:
    return Fault("", f"{_shown(value)} is not {wanted}")


def _shown(value: object) -> str:
    shown = repr(value) if isinstance(value, str) else str(value)
    return shown if len(shown) <= SHOWN_CHARS else f"{shown[: SHOWN_CHARS - 1]}…"


_BUILDERS: dict[type[inspect.Type], Callable[[Any, dict[str, Any]], Test]] = {
    inspect.FloatType: lambda _, extra: _number_test(float, ANY_FLOAT, extra.get("range", ANY_FLOAT)),
    inspect.IntType: lambda _, extra: _number_test(int, ANY_INT, extra.get("range", ANY_INT)),
    inspect.DecimalType: lambda _, extra: _decimal_test(
        extra.get("range", ANY_DECIMAL), may_be_short=extra.get("short", False)
    ),
    inspect.StrType: lambda _, extra: _text_test(extra.get("length", ANY_NAME)),
    inspect.BoolType: lambda _, __: lambda value: None if type(value) is bool else _wrong(value, "true or false"),
    inspect.BytesType: lambda _, __: _bytes_fault,
    inspect.AnyType: lambda _, __: _json_fault,  # only in books
    inspect.LiteralType: lambda kind, _: _word_test(kind.values),
    inspect.StructType: lambda kind, _: _part_test(kind),
    inspect.UnionType: lambda kind, _: _union_test(kind.types),
    inspect.VarTupleType: lambda kind, extra: _items_test(None, _test_of(kind.item_type), extra),
    inspect.DictType: lambda kind, extra: _items_test(_test_of(kind.key_type), _test_of(kind.value_type), extra),
}
"""Functions that build the check for each kind of field. Events must not have fields of any other kind."""
