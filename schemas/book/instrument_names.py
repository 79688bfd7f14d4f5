"""Finds a book's instruments by the names that results show, and changes some without touching the others."""

import re
from collections import Counter
from collections.abc import Sequence
from typing import Any, NamedTuple, TypeIs

from quorum.schemas.base import base_of
from quorum.schemas.errors import BookError

MAX_NAMED = 8

type Entry = dict[str, Any]
"""An item of `instruments`, as a file writes it."""


class Names:
    """Finds a book's instruments by id, symbol or base. `BTC-USD` also finds `BTC/USD@file`."""

    def __init__(self, ids: Sequence[str]) -> None:
        self.symbols = [key.partition("@")[0] for key in ids]
        names = [(key, symbol, base_of(key), _bare(symbol)) for key, symbol in zip(ids, self.symbols, strict=True)]
        uses = Counter(name for spellings in names for name in dict.fromkeys(spellings))
        self._indices = {name: index for index, spellings in enumerate(names) for name in spellings if uses[name] == 1}

    def find(self, symbol: object) -> int | None:
        """Return an instrument's index in the book, given its id, symbol or base."""
        return self._indices.get(str(symbol), self._indices.get(_bare(str(symbol))))

    def place(self, symbol: object, name: str) -> int:
        """Return an instrument's index in the book. Raises BookError, naming the argument, if it is unknown."""
        if (index := self.find(symbol)) is None:
            listed = _listed(self.symbols)
            raise BookError(f"{name}: {symbol!r} is not among the instruments ({listed}); remove it, or add its bars")
        return index


class _Change(NamedTuple):
    position: int | None
    """Of the book's entry that it names."""
    entry: Entry
    """The entry that results."""
    is_correction: bool


def with_entries(listed: object, given: object) -> object:
    """Return a book's `instruments` after a caller has given a new value. Raises BookError if it is ambiguous.

    An entry with settings for one of the book's instruments corrects that one, and the others stay. Bare ids and new
    instruments correct nothing, so a list of those chooses what to trade.
    """
    if not (_are_entries(listed) and _are_entries(given)):
        return given  # a file's name, or a mistake that is refused when the book is parsed
    names = Names(list(map(_id_of, listed)))
    changes = [_change(entry, names.find(_id_of(entry)), listed) for entry in given]
    named = {change.position: change.entry for change in changes if change.position is not None}
    added = [change.entry for change in changes if change.position is None]
    if len(named) + len(added) < len(changes):
        raise BookError("instruments: two entries name the same instrument; join them")

    choices = [change.entry for change in changes if not change.is_correction]
    if not choices:
        return [*(named.get(index, entry) for index, entry in enumerate(listed)), *added]

    left_out = [symbol for index, symbol in enumerate(names.symbols) if index not in named]
    if left_out and any(change.is_correction and change.position is not None for change in changes):
        raise BookError(
            f"instruments: the entry for {_id_of(choices[0])} chooses what to trade, and another corrects an"
            f" instrument, so it is unclear whether to keep {_listed(left_out)}; list them too, or only correct"
        )
    return [change.entry for change in changes]


def steps_to(listed: object, path: str) -> list[str]:
    """Split a path below `instruments`, with the index in place of a name: `BRK.B.lot_size` is `["2", "lot_size"]`."""
    steps = path.split(".")
    if not _are_entries(listed) or (steps[0].isdigit() and int(steps[0]) < len(listed)):
        return steps
    names = Names(list(map(_id_of, listed)))
    for length in range(len(steps) - 1, 0, -1):
        if (index := names.find(".".join(steps[:length]))) is not None:
            return [str(index), *steps[length:]]
    return steps


def _corrected(entry: Entry, change: Entry) -> Entry:
    """Return an entry with new settings, which are then no longer assumptions. It keeps its id."""
    corrected = entry | {name: value for name, value in change.items() if name != "id"}
    if isinstance(assumed := entry.get("assumed"), list | tuple) and "assumed" not in change:
        corrected["assumed"] = [name for name in assumed if name not in change]
    return corrected


def _change(given: Entry, index: int | None, listed: Sequence[Entry]) -> _Change:
    """Return what one of a caller's entries does. `index` is that of the book's entry with its name."""
    has_settings = len(given) > 1
    if index is not None:
        return _Change(index, _corrected(listed[index], given), has_settings)

    # A pattern such as `*/USD@us` lists instruments too. If it is the only one, a symbol is enough.
    name = _id_of(given)
    patterns = [pattern for pattern in map(_id_of, listed) if "*" in pattern]
    if len(patterns) == 1 and not re.search("[@*]", name):
        name = patterns[0].replace("*", base_of(name) if "/" in patterns[0] else name, 1)
        given = given | {"id": name}
    is_member = "*" not in name and any(_fits(name, pattern) for pattern in patterns)
    return _Change(None, given, (is_member and has_settings) or given.get("traded") is False)


def _fits(name: str, pattern: str) -> bool:
    return bool(re.fullmatch(".*".join(map(re.escape, pattern.split("*"))), name))


def _id_of(entry: Entry) -> str:
    return str(entry.get("id", "*"))  # a file of members needs none


def _are_entries(value: object) -> TypeIs[Sequence[Entry]]:
    return isinstance(value, list | tuple) and bool(value) and all(isinstance(entry, dict) for entry in value)


def _listed(symbols: Sequence[str]) -> str:
    return ", ".join(symbols[:MAX_NAMED]) + ", ..." * (len(symbols) > MAX_NAMED)


def _bare(symbol: str) -> str:
    return re.sub(r"[\s/@_.-]", "", symbol)
