"""`max`, `min` and sorting for strategy files. They leave out NaN, or put it last.

NaN stands for a missing value. Every comparison with it is false, so the result of Python's own functions would depend
on its place.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

Key = Callable[[Any], Any] | None


def highest(*values: Any, **options: Any) -> Any:
    """Return what `max` would without the missing values. If all are missing, return the first."""
    return _extreme(max, values, **options)


def lowest(*values: Any, **options: Any) -> Any:
    """Return what `min` would without the missing values. If all are missing, return the first."""
    return _extreme(min, values, **options)


def ordered(values: Iterable[Any], /, *, key: Key = None, reverse: bool = False) -> list[Any]:
    """Return what `sorted` would, with the missing values last in either direction."""
    items = list(values)
    known = known_keys(items, key)
    places = sorted(known, key=known.__getitem__, reverse=reverse)
    return [items[i] for i in places] + [item for i, item in enumerate(items) if i not in known]


def sort(values: list[Any], /, **options: Any) -> None:
    """Sort a list in place, as `ordered` does."""
    values[:] = ordered(values, **options)


def known_keys(items: list[Any], key: Key) -> dict[int, Any]:
    """Return the keys that are not missing, by the place of their item. Only this function calls a file's `key`."""
    keys = items if key is None else list(map(key, items))
    return {i: each for i, each in enumerate(keys) if not _is_missing(each)}


def _extreme(pick: Callable[..., Any], values: tuple[Any, ...], *, key: Key = None, **default: Any) -> Any:
    items = list(values[0] if len(values) == 1 else values)
    found = pick(items[:1] if key else items, **default)
    if key is None and type(found) is float and not _is_missing(found):  # Python skips every NaN but a first one
        return found
    known = known_keys(items, key)
    return items[pick(known, key=known.__getitem__)] if known else found


def _is_missing(key: Any) -> bool:
    """Return whether a key is NaN, or begins with it, as a pair of a value and its instrument does."""
    first = key[0] if isinstance(key, tuple | list) and key else key
    return isinstance(first, float) and first != first  # noqa: PLR0124 - true only for NaN
