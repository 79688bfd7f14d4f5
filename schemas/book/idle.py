"""A stated setting acts, or the book is refused.

A setting is idle if it differs from its default and lacks what it needs (`schemas.book.needs`). A book's author is told
so. But a sweep, a what-if or `--set` may switch a part of the book off, and its settings are then dropped.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cache, lru_cache, reduce
from operator import getitem
from typing import Any, NamedTuple

from msgspec import NODEFAULT, Struct
from msgspec.structs import FieldInfo, fields, replace

from quorum.schemas.book.bar_defaults import defaults_for
from quorum.schemas.book.book import Book
from quorum.schemas.book.needs.trading import TRADING_NEEDS
from quorum.schemas.book.needs.voting import VOTING_NEEDS
from quorum.schemas.book.settings import Section, copied
from quorum.schemas.errors import IdleSettingError

NEEDS = (*TRADING_NEEDS, *VOTING_NEEDS)
MAY_IDLE = "(may idle)"
"""Key under which changed settings carry the patterns of those that may be idle. No file can write its frozenset."""

type Steps = tuple[str | int, ...]


class Idle(NamedTuple):
    """A stated setting that has no effect."""

    steps: Steps
    """The names and indices that lead to it from the book."""
    value: object
    default: object
    pattern: str
    """Its path as the table of needs has it, such as `instruments.*.leverage`."""
    advice: str

    @property
    def path(self) -> str:
        """Its path as errors name it, such as `instruments[2].leverage`."""
        return "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in self.steps)[1:]


def idle_settings(book: Book) -> Iterator[Idle]:
    """Yield each setting that differs from its default and lacks what it needs."""
    by_bar_length = defaults_for(book.features.bar_s)
    for need in NEEDS:
        for pattern in _patterns(need.settings):
            *parents, name = pattern.split(".")
            for steps, section in _sections(book, parents):
                value, usual = _value_and_default(section, name)
                default = by_bar_length.get(pattern, usual)
                if value not in (usual, default) and not need.is_met(book, section):
                    yield Idle((*steps, name), value, default, pattern, need.advice)


def refuse_idle(settings: Iterable[Idle]) -> None:
    """Raise IdleSettingError for the first of these settings, if there is one."""
    for idle in settings:
        raise IdleSettingError.at(idle.path, f"has no effect {idle.advice}")


def without_idle(book: Book) -> Book:
    """Return a book that acts the same, with the default in place of each idle setting."""
    while settings := list(idle_settings(book)):  # one of them may be what another needs
        for idle in sorted(settings, key=lambda each: -len(each.steps)):
            book = _replaced(book, idle.steps, idle.default)  # a section comes after the settings in it
    return book


def after_change(data: dict[str, Any], changed: Iterable[str]) -> dict[str, Any]:
    """Mark a book's parsed YAML after the settings at these paths got new values.

    What they can switch off may now be idle. The new values themselves must act.
    """
    paths = tuple(changed)
    switched_off = allowed_to_idle(data) | _depending_on(paths)
    return _marked(data, frozenset(pattern for pattern in switched_off if not _overlaps([pattern], paths)))


def in_sweep(data: dict[str, Any], varied: Iterable[str]) -> dict[str, Any]:
    """Mark a book's parsed YAML for a sweep over these paths. A setting need not act in all of its runs."""
    return _marked(data, allowed_to_idle(data) | _depending_on(tuple(varied)))


def as_stored(data: dict[str, Any], stored: Book) -> dict[str, Any]:
    """Mark a book's parsed YAML, so that what an earlier release has accepted idle in `stored` is not refused now."""
    return _marked(data, allowed_to_idle(data) | {idle.pattern for idle in idle_settings(stored)})


def allowed_to_idle(data: object) -> frozenset[str]:
    """Return the patterns of the settings that are dropped from a book's parsed YAML if they are idle."""
    mark = data.get(MAY_IDLE) if isinstance(data, dict) else None
    return mark if isinstance(mark, frozenset) else frozenset()


def without_mark(data: Any) -> Any:  # noqa: ANN401 - any parsed file
    """Return a book's parsed YAML with nothing but its settings."""
    return {name: value for name, value in data.items() if name != MAY_IDLE} if allowed_to_idle(data) else data


def without_dropped(data: dict[str, Any], book: Book) -> dict[str, Any]:
    """Return changed settings for a new file: without their mark, and without those that their `book` has dropped."""
    if not allowed_to_idle(data):
        return data
    kept: Any = copied(without_mark(data))
    by_bar_length = defaults_for(book.features.bar_s)
    has_universe = len(kept["instruments"]) != len(book.instruments)  # its indices are not those of the book
    for pattern in (pattern for need in NEEDS for pattern in _patterns(need.settings)):
        *parents, name = pattern.split(".")
        for steps, section in () if has_universe and "instruments" in parents else _sections(book, parents):
            value, usual = _value_and_default(section, name)
            with suppress(LookupError):  # the file does not state it
                written: Any = reduce(getitem, steps, kept)
                if value == by_bar_length.get(pattern, usual) != written[name]:
                    del written[name]
    return dict(kept)


def _marked(data: dict[str, Any], patterns: frozenset[str]) -> dict[str, Any]:
    return data | {MAY_IDLE: patterns} if patterns else without_mark(data)


@lru_cache(64)  # each backtest and each row of a sweep asks about the same few
def _depending_on(paths: tuple[str, ...]) -> frozenset[str]:
    needs = (need for need in NEEDS if _overlaps(need.switches.split(), paths))
    return frozenset(pattern for need in needs for pattern in _patterns(need.settings))


def _overlaps(patterns: Sequence[str], paths: Sequence[str]) -> bool:
    """Return whether any path names a setting that a pattern names, a part of it, or a section around it."""
    return any(
        all(wanted in ("*", name) for wanted, name in zip(pattern.split("."), path.split("."), strict=False))
        for pattern in patterns
        for path in paths
    )


@cache
def _patterns(settings: str) -> tuple[str, ...]:
    """Return the patterns of a need's settings. A section that every book has stands for the settings in it."""
    expanded: list[str] = []
    for pattern in settings.split():
        default = _default_of(_fields(Book)[pattern]) if "." not in pattern else None
        expanded += (
            [f"{pattern}.{name}" for name in _fields(type(default))] if isinstance(default, Section) else [pattern]
        )
    return tuple(expanded)


def _sections(value: Any, names: Sequence[str], steps: Steps = ()) -> Iterator[tuple[Steps, Any]]:  # noqa: ANN401
    """Yield the sections that a pattern's names lead to, each with the steps to it."""
    if value is None:
        return
    if not names:
        yield steps, value
    elif names[0] == "*":
        for step, entry in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _sections(entry, names[1:], (*steps, step))
    else:
        yield from _sections(getattr(value, _fields(value.__class__)[names[0]].name), names[1:], (*steps, names[0]))


def _value_and_default(section: Any, name: str) -> tuple[object, object]:  # noqa: ANN401
    """Return a setting's value and the default of its type. For an entry of a map, None stands for its absence."""
    if isinstance(section, dict):
        return section.get(name), None
    field = _fields(section.__class__)[name]
    return getattr(section, field.name), _default_of(field)


def _replaced(value: Any, steps: Sequence[Any], new: object) -> Any:  # noqa: ANN401
    if not steps:
        return new
    step, *rest = steps
    if isinstance(value, dict):
        entries = value | {step: _replaced(value[step], rest, new)}
        return {name: entry for name, entry in entries.items() if entry is not None}
    if isinstance(value, tuple):
        return (*value[:step], _replaced(value[step], rest, new), *value[step + 1 :])
    name = _fields(value.__class__)[step].name
    return replace(value, **{name: _replaced(getattr(value, name), rest, new)})


@cache
def _fields(section: type[Struct]) -> dict[str, FieldInfo]:
    """Return a section's fields by the names that a file gives them."""
    return {field.encode_name: field for field in fields(section)}


def _default_of(field: FieldInfo) -> object:
    return field.default if field.default_factory is NODEFAULT else field.default_factory()
