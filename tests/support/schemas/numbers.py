"""All numbers in a book's settings, found through their types."""

from collections.abc import Iterator
from typing import Any, NamedTuple

from msgspec import inspect

from quorum.schemas.book.book import Book
from quorum.schemas.fields import Range

NUMBERS = (inspect.IntType, inspect.FloatType, inspect.DecimalType)


class Number(NamedTuple):
    """A number in a book's settings: the path to it, its type and its bounds."""

    path: tuple[Any, ...]
    kind: type[inspect.Type]
    bounds: Range | None

    def __str__(self) -> str:
        return ".".join(map(str, self.path))


def numbers(kind: inspect.Type, path: tuple[Any, ...] = (), extra: dict[str, Any] | None = None) -> Iterator[Number]:
    """Yield the numbers within a type, at any depth."""
    if isinstance(kind, inspect.Metadata):
        yield from numbers(kind.type, path, kind.extra)
    elif isinstance(kind, NUMBERS):
        yield Number(path, type(kind), (extra or {}).get("range"))
    elif isinstance(kind, inspect.StructType):
        for field in kind.fields:
            yield from numbers(field.type, (*path, field.encode_name))
    elif isinstance(kind, inspect.UnionType):
        for member in kind.types:
            yield from numbers(member, path)
    elif isinstance(kind, inspect.VarTupleType):
        yield from numbers(kind.item_type, (*path, 0))
    elif isinstance(kind, inspect.DictType):
        yield from numbers(kind.value_type, (*path, "m"))


NUMBERS_OF_A_BOOK = list(numbers(inspect.type_info(Book)))
