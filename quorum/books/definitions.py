"""Completes a book's instruments with the definitions in its archive.

The book, and so its log, contains the result. An audit needs no definitions, and a later import changes no earlier run.
"""

from collections.abc import Iterator, Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from quorum.archive.calendars import sessions_on
from quorum.archive.catalog import KEY, damaged, read_catalog
from quorum.archive.instrument_definition import InstrumentDefinition, strongest, value_of
from quorum.connectors.store.opening import open_store
from quorum.connectors.store.protocol import S3_PREFIX


def with_definitions(data: dict[str, Any], folder: Path, replayed: str = "") -> dict[str, Any]:
    """Fill in what a book leaves out about its instruments, such as lot sizes, from its archive. Raises QuorumError.

    `replayed` is an archive used in place of the book's own. Its definitions win, unless they are only assumptions and
    the book's own archive knows better.
    """
    if not any(map(_is_open, _entries(data))):
        return data
    own = _own_archive(data, folder)
    if replayed:
        others = {} if own.startswith(S3_PREFIX) else definitions_in(own)
        found = {key: _joined(each, others.get(key)) for key, each in definitions_in(replayed).items()}
    else:
        found = definitions_in(own)
    try:
        return defined(data, found)
    except ValueError, ArithmeticError, LookupError, TypeError:
        raise damaged(replayed or own) from None


def defined(data: dict[str, Any], definitions: Mapping[str, InstrumentDefinition]) -> dict[str, Any]:
    """Apply instrument definitions to a book's settings, and add trading days that the data has but its
    calendars lack.
    """
    instruments = []
    extra_days = dict[str, set[str]]()
    for entry in _entries(data):
        definition = definitions.get(str(entry.get("id"))) if _is_open(entry) else None
        instruments.append(definition.settings(entry) if definition else entry)
        if definition and definition.extra_days and "calendar" not in entry:
            extra_days.setdefault(value_of(definition.facts, "calendar"), set()).update(definition.extra_days)
    own = data.get("calendars", {})
    if extra_days and isinstance(own, dict):
        opened = {name: _opened_on(days, name, own.get(name, {})) for name, days in extra_days.items()}
        data = data | {"calendars": own | opened}
    return data | {"instruments": instruments}


def _opened_on(days: set[str], calendar: str, own: object) -> object:
    """Return a book's entry of `calendars` with sessions on more days. One with its own `sessions` stays as it is."""
    if not isinstance(own, dict) or "sessions" in own:
        return own
    special = own.get("special_days", {})
    if not isinstance(special, dict):
        return own
    return own | {"special_days": sessions_on(calendar, sorted(days)) | special}


def definitions_in(archive: str) -> dict[str, InstrumentDefinition]:
    """Return the definitions in a folder or a bucket. A single file, or a folder that does not exist, has none."""
    if archive.startswith(S3_PREFIX):
        return _definitions(archive, ())
    if not archive or not (file := Path(archive, KEY)).is_file():
        return {}
    status = file.stat()
    return _definitions(archive, (status.st_ino, status.st_mtime_ns, status.st_size))


@lru_cache(4)
def _definitions(archive: str, _version: tuple[int, ...]) -> dict[str, InstrumentDefinition]:
    """A sweep builds its book once for every combination."""
    return read_catalog(open_store(archive)).definitions


def _entries(data: dict[str, Any]) -> list[Any]:
    return data["instruments"] if isinstance(data.get("instruments"), list) else []


def _is_open(entry: object) -> bool:
    """Return whether an entry still takes a definition. One that has taken it lists what was `assumed`."""
    return isinstance(entry, dict) and "assumed" not in entry


def _joined(first: InstrumentDefinition, second: InstrumentDefinition | None) -> InstrumentDefinition:
    if second is None:
        return first
    facts = strongest(first.facts, second.facts)
    return replace(first if facts["calendar"] is first.facts["calendar"] else second, facts=facts)


def missing_definitions(data: dict[str, Any], path: Path) -> Iterator[str]:
    """Yield a warning if a book's archive, which may define its instruments, cannot be found.

    It is no error, because a book with open positions must be able to start again.
    """
    archive = _own_archive(data, path.parent)
    bare = [each.get("id") for each in _entries(data) if _is_open(each) and "lot_size" not in each]
    if bare and archive and not archive.startswith(S3_PREFIX) and not Path(archive).exists():
        yield (
            f"{archive} does not exist, so {bare[0]} has no definition, and only the settings in {path} apply;"
            " correct `archive`, or write the book with `quorum new --full`"
        )


def _own_archive(data: dict[str, Any], folder: Path) -> str:
    named = data.get("archive")
    if not named or not isinstance(named, str):
        return ""
    return named if named.startswith(S3_PREFIX) else str(folder / named)
