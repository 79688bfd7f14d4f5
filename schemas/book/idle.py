"""Finds the settings that have no effect, and decides which of them get a book refused.

A setting is idle if it differs from its default and lacks what it needs (`schemas.book.needs`). It is then left out,
and named as unused. Only a safeguard is refused: a limit, a stop or a size that the user counts on and would not get.
Nobody counts on one whose switch they have turned off, or have overridden for one run.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cache, reduce
from operator import getitem
from typing import Any, NamedTuple

from msgspec.structs import replace

from quorum.schemas.book.bar_defaults import defaults_for
from quorum.schemas.book.book import Book
from quorum.schemas.book.needs.need import Need
from quorum.schemas.book.needs.trading import TRADING_NEEDS
from quorum.schemas.book.needs.voting import VOTING_NEEDS
from quorum.schemas.book.origins import as_stated, default_of, fields_of
from quorum.schemas.book.settings import Section, copied
from quorum.schemas.errors import IdleSettingError

NEEDS = (*TRADING_NEEDS, *VOTING_NEEDS)
OVERRIDES = "(overrides)"
"""Key under which a book's parsed YAML carries its `Overrides`. No file can write that type."""

type Steps = tuple[str | int, ...]


class Overrides(NamedTuple):
    """What has happened to a book's parsed YAML since it was read, each as paths of settings."""

    changed: tuple[str, ...] = ()
    varied: tuple[str, ...] = ()
    """By a sweep. What these can switch off need not act in all of its runs, and is not named as unused."""
    accepted: tuple[str, ...] = ()
    """These are idle in the stored book from which the settings come."""
    dropped: tuple[str, ...] = ()
    """Parameters of a rule that another has replaced."""


class Idle(NamedTuple):
    """A setting that has no effect."""

    steps: Steps
    """The names and indices that lead to it from the book."""
    value: object
    default: object
    pattern: str
    """Its path as the table of needs has it, such as `instruments.*.leverage`."""
    need: Need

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
                    yield Idle((*steps, name), value, default, pattern, need)


def refuse_lost_safeguards(book: Book, idle: Iterable[Idle], overrides: Overrides = Overrides()) -> None:  # noqa: B008
    """Raise IdleSettingError for the first of a book's idle settings on which its user counts."""
    # A variable or a `--set` in a script is easily forgotten, so with real money it excuses nothing.
    overridden = () if book.has_real_money else (*overrides.changed, *overrides.varied)
    for setting in idle:
        switches = setting.need.switches.split()
        is_excused = setting.pattern in overrides.accepted or _overlaps([setting.pattern, *switches], overridden)
        is_counted_on = setting.need.is_safeguard and _is_users(book, setting) and not _is_turned_off(book, switches)
        if is_counted_on and not is_excused:
            raise IdleSettingError.at(setting.path, f"has no effect {setting.need.advice}")


def unused_settings(book: Book, idle: Iterable[Idle], overrides: Overrides) -> dict[str, str]:
    """Return why each idle setting that the user has stated has no effect, by its path."""
    unused = dict.fromkeys(overrides.dropped, "on another rule; set the new rule's parameters beside it")
    for setting in idle:
        may_act_in_sweep = _overlaps(setting.need.switches.split(), overrides.varied)
        if _is_users(book, setting) and not may_act_in_sweep:
            unused.setdefault(_listed_path(setting), setting.need.advice)
    return unused


def _listed_path(setting: Idle) -> str:
    return setting.pattern if setting.steps[0] == "instruments" else setting.path


def _is_users(book: Book, setting: Idle) -> bool:
    """Return whether the user has stated a setting, or the map or list in which it stands."""
    path = f"{_listed_path(setting)}."
    return any(path.startswith(f"{stated}.") for stated in book.origins.stated or ())


def _is_turned_off(book: Book, switches: Iterable[str]) -> bool:
    """Return whether the user has written one of these switches as off."""
    for switch in filter(book.is_stated, switches):
        *parents, name = switch.split(".")
        is_on = any(_value_and_default(section, name)[0] for _, section in _sections(book, parents))
        if not is_on or switch == "risk.sizing":  # choosing one method turns the others off
            return True
    return False


def without_idle(book: Book) -> Book:
    """Return a book that acts the same, with the default in place of each idle setting."""
    return split_idle(book)[0]


def split_idle(book: Book) -> tuple[Book, list[Idle]]:
    """Return a book without its idle settings, and those settings."""
    dropped: list[Idle] = []
    while settings := list(idle_settings(book)):  # one of them may be what another needs
        dropped += settings
        for idle in sorted(settings, key=lambda each: -len(each.steps)):
            book = _replaced(book, idle.steps, idle.default)  # a section comes after the settings in it
    return book, dropped


# Overrides


def overrides_of(data: object) -> Overrides:
    """Return what has happened to a book's parsed YAML since it was read."""
    mark = data.get(OVERRIDES) if isinstance(data, dict) else None
    return mark if isinstance(mark, Overrides) else Overrides()


def marked(data: dict[str, Any], **paths: Iterable[str]) -> dict[str, Any]:
    """Return a book's parsed YAML with more paths in the fields of its `Overrides`."""
    before = overrides_of(data)
    after = before._replace(**{name: (*getattr(before, name), *more) for name, more in paths.items()})
    return data | {OVERRIDES: after} if any(after) else data


def after_change(data: dict[str, Any], changed: Iterable[str]) -> dict[str, Any]:
    """Mark a book's parsed YAML after the user has overridden the settings at these paths."""
    paths = tuple(changed)
    return marked(as_stated(data, paths), changed=paths)


def in_sweep(data: dict[str, Any], varied: Iterable[str]) -> dict[str, Any]:
    """Mark a book's parsed YAML for a sweep over these paths."""
    return marked(data, varied=varied)


def as_stored(data: dict[str, Any], stored: Book) -> dict[str, Any]:
    """Mark a book's parsed YAML, so that what an earlier release has accepted idle in `stored` is not refused now."""
    return marked(data, accepted=(idle.pattern for idle in idle_settings(stored)))


def without_mark(data: Any) -> Any:  # noqa: ANN401 - any parsed file
    """Return a book's parsed YAML with nothing but its settings."""
    return {name: value for name, value in data.items() if name != OVERRIDES} if any(overrides_of(data)) else data


def without_dropped(data: dict[str, Any], book: Book) -> dict[str, Any]:
    """Return changed settings for a new file: without their mark, and without those that their `book` has dropped."""
    if not any(overrides_of(data)):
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


# Paths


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
        default = default_of(fields_of(Book)[pattern]) if "." not in pattern else None
        expanded += (
            [f"{pattern}.{name}" for name in fields_of(type(default))] if isinstance(default, Section) else [pattern]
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
        yield from _sections(getattr(value, fields_of(value.__class__)[names[0]].name), names[1:], (*steps, names[0]))


def _value_and_default(section: Any, name: str) -> tuple[object, object]:  # noqa: ANN401
    """Return a setting's value and the default of its type. For an entry of a map, None stands for its absence."""
    if isinstance(section, dict):
        return section.get(name), None
    field = fields_of(section.__class__)[name]
    return getattr(section, field.name), default_of(field)


def _replaced(value: Any, steps: Sequence[Any], new: object) -> Any:  # noqa: ANN401
    if not steps:
        return new
    step, *rest = steps
    if isinstance(value, dict):
        entries = value | {step: _replaced(value[step], rest, new)}
        return {name: entry for name, entry in entries.items() if entry is not None}
    if isinstance(value, tuple):
        return (*value[:step], _replaced(value[step], rest, new), *value[step + 1 :])
    name = fields_of(value.__class__)[step].name
    return replace(value, **{name: _replaced(getattr(value, name), rest, new)})
