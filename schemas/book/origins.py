"""Where each value of a book came from: its user, the data, or a default.

Whatever a file writes is the user's word, unless its section `origins` says otherwise. Quorum adds that section to each
book that it prints or stores. It lists a value as `path=value`, so a changed value is the user's.
"""

from collections.abc import Iterable, Iterator, Mapping
from decimal import Decimal
from functools import cache
from typing import Annotated, Any, Literal

from msgspec import NODEFAULT, Meta, Struct
from msgspec.structs import FieldInfo, fields

from quorum.schemas.book.assignment import split_assignment
from quorum.schemas.book.settings import MANY, Section

Origin = Literal["user", "data", "default"]
Entries = Annotated[tuple[Annotated[str, Meta(max_length=2_000)], ...], MANY]
ORIGINS = "origins"
OF_INSTRUMENTS = "instruments.*."
"""Begins the path of a setting of the instruments. Its origin is the user if any instrument states it."""


class Origins(Section, frozen=True, kw_only=True, eq=False):
    """Quorum's record of where a book's values came from. It changes no trade, and you need not write it."""

    stated: Entries | None = None
    """The settings that you have chosen, in a book that is printed with all its defaults. A value that you change is
    yours without being listed. With null, everything that the file writes is yours, apart from the two lists below."""
    assumed: Entries = ()
    """Values that Quorum has chosen, each as `path=value`. To make one yours, change it or remove its entry."""
    from_data: Entries = ()
    """The same for values that were taken from the data."""
    unused: dict[str, str] = {}
    """Your settings that had no effect and were left out, each with the reason."""

    def __eq__(self, other: object) -> bool:
        """Return True for any origins: two books with the same values are the same book."""
        return isinstance(other, Origins)

    def __hash__(self) -> int:
        return 0

    def of(self, path: str) -> Origin:
        """Return where the value at a dotted path came from."""
        if path in (self.stated or ()):
            return "user"
        return "data" if path in map(path_in, self.from_data) else "default"


def entry(path: str, value: object) -> str:
    """Return a value as `assumed` and `from_data` list it. A number has one spelling, whatever its type."""
    if value is None or isinstance(value, bool):
        return f"{path}={'null' if value is None else str(value).lower()}"
    if isinstance(value, int | float | Decimal):
        return f"{path}={Decimal(str(value)).normalize():f}"
    return f"{path}={value}"


def path_in(listed: str) -> str:
    """Return the path of an `entry`."""
    return split_assignment(listed)[0] or listed


# A book's parsed YAML


def with_origins(
    written: dict[str, Any], *, assumed: Iterable[str] = (), from_data: Iterable[str] = ()
) -> dict[str, Any]:
    """Return a book's parsed YAML with more entries in its lists of origins."""
    origins = written.get(ORIGINS, {})
    if not _is_well_formed(origins):
        return written
    lists = {"assumed": assumed, "from_data": from_data}
    extended = {name: list(dict.fromkeys([*origins.get(name, ()), *more])) for name, more in lists.items()}
    return _with_section(written, origins | extended)


def as_stated(written: dict[str, Any], paths: Iterable[str]) -> dict[str, Any]:
    """Return a book's parsed YAML in which the values at these paths are the user's, even if they have not changed."""
    origins = written.get(ORIGINS)
    if not origins or not _is_well_formed(origins):
        return written
    chosen = [path for path in paths if not path.startswith(ORIGINS)]
    prefixes = tuple(f"{path}." for path in chosen)
    changed = dict(origins)
    for name in "assumed", "from_data":
        changed[name] = [listed for listed in origins.get(name, ()) if not f"{path_in(listed)}.".startswith(prefixes)]
    if origins.get("stated") is not None:
        changed["stated"] = list(dict.fromkeys([*origins["stated"], *chosen]))
    return _with_section(written, changed)


def entries_of(written: Mapping[str, Any], prefix: str = "") -> Iterator[str]:
    """Yield the entry of each single value in parsed YAML. Lists are left out."""
    for name, value in written.items():
        if isinstance(value, Mapping):
            yield from entries_of(value, f"{prefix}{name}.")
        elif not isinstance(value, list | tuple):
            yield entry(f"{prefix}{name}", value)


def _is_well_formed(origins: object) -> bool:
    """Return whether a section `origins` can be edited. If it cannot, the book's parser says what is wrong."""
    if not isinstance(origins, dict):
        return False
    lists = [origins.get("stated") or (), origins.get("assumed", ()), origins.get("from_data", ())]
    return all(isinstance(each, list | tuple) and all(isinstance(text, str) for text in each) for each in lists)


def _with_section(written: dict[str, Any], origins: dict[str, Any]) -> dict[str, Any]:
    # An empty `stated` says that nothing is the user's, so it stays.
    kept = {name: value for name, value in origins.items() if value or (name == "stated" and value is not None)}
    others = {name: value for name, value in written.items() if name != ORIGINS}
    return others | {ORIGINS: kept} if kept else others


# Tracing


def traced(
    book: Section, given: Origins, written: Mapping[str, Any], filled: Mapping[str, Any], defaults: Mapping[str, object]
) -> Origins:
    """Return the origins of all values of a book, in the form in which it is stored.

    `written` is its parsed file, `given` that file's section `origins`, and `filled` the file with what Quorum has
    derived from it. `defaults` has the defaults that follow the bar length, by their patterns.
    """
    written_paths = {path for path, *_ in _settings_in(book, written)}
    chosen_paths = {path_in(listed) for listed in (*given.assumed, *given.from_data)}
    stated = set()
    assumed = []
    from_data = [listed for listed in given.from_data if "=" not in listed]
    for path, pattern, value, field in _settings_in(book, filled):
        listed = entry(path, value) if isinstance(value, str | int | float | Decimal | None) else path
        is_default = value == defaults.get(pattern, default_of(field))
        if path in (given.stated or ()):
            stated.add(path)
        elif listed in given.from_data:
            from_data.append(listed)
        elif listed in given.assumed or path not in written_paths:
            assumed += [] if is_default else [listed]
        elif given.stated is None or path in chosen_paths or not is_default:
            stated.add(path)

    if given.stated is None:
        names = {name for instrument in written["instruments"] for name in instrument}
        stated |= {OF_INSTRUMENTS + name for name in names}.difference(from_data)
    else:
        stated |= {path for path in given.stated if path.startswith(OF_INSTRUMENTS)}
    return Origins(stated=tuple(sorted(stated)), assumed=tuple(sorted(assumed)), from_data=tuple(sorted({*from_data})))


def _settings_in(
    section: Section, written: Mapping[str, Any], path: str = "", pattern: str = ""
) -> Iterator[tuple[str, str, object, FieldInfo]]:
    """Yield the path, the pattern, the value and the field of each setting of a section that `written` has."""
    known = fields_of(type(section))
    for name, inner in written.items():
        if name == ORIGINS:
            continue
        field = known[name]
        value = getattr(section, field.name)
        is_section = isinstance(value, Section) and isinstance(inner, Mapping)
        is_map = name != "calendars" and isinstance(value, dict) and isinstance(next(iter(value.values()), 0), Section)
        if is_section:
            yield from _settings_in(value, inner, f"{path}{name}.", f"{pattern}{name}.")
        elif is_map:
            for key in value:
                if isinstance(inner[key], Mapping):
                    yield from _settings_in(value[key], inner[key], f"{path}{name}.{key}.", f"{pattern}{name}.*.")

        # A section that may be null is a switch too.
        if not (is_section or is_map) or field.default is None:
            yield path + name, pattern + name, value, field


@cache
def fields_of(section: type[Struct]) -> dict[str, FieldInfo]:
    """Return a section's fields by the names that a file gives them."""
    return {field.encode_name: field for field in fields(section)}


def default_of(field: FieldInfo) -> object:
    """Return the default of a setting, apart from the bar length."""
    return field.default if field.default_factory is NODEFAULT else field.default_factory()
