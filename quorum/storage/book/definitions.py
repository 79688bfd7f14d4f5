"""Completes a book's instruments with the definitions in its archive.

The book, and so its log, contains the result. An audit needs no definitions, and a later import changes no earlier run.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from quorum.archive.instruments.catalog import KEY, damaged, read_catalog
from quorum.archive.instruments.definition import Definition, strongest, value_of
from quorum.connectors.files.calendars import sessions_on
from quorum.connectors.store.opening import open_store
from quorum.connectors.store.protocol import S3_PREFIX
from quorum.schemas.errors import BookError


def with_definitions(data: dict[str, Any], folder: Path, replayed: str = "") -> dict[str, Any]:
    """Return a book's settings with what its instruments leave to their definitions. Raises QuorumError.

    `replayed` is an archive that takes the place of the book's own. Its definitions come first, except that an
    assumption yields to what the book's own archive knows.
    """
    own = data.get("archive")
    own = "" if not own or not isinstance(own, str) else own if own.startswith(S3_PREFIX) else str(folder / own)
    if not (waiting := [each for each in _entries(data) if _is_open(each)]):
        return data
    if replayed:
        others = {} if own.startswith(S3_PREFIX) else definitions_in(own)
        found = {key: _joined(each, others.get(key)) for key, each in definitions_in(replayed).items()}
    else:
        _require_archive(own, waiting)
        found = definitions_in(own)
    try:
        return defined(data, found)
    except (ValueError, ArithmeticError, LookupError, TypeError):
        raise damaged(replayed or own) from None


def defined(data: dict[str, Any], definitions: Mapping[str, Definition]) -> dict[str, Any]:
    """Return a book's settings with these definitions applied. Its calendars gain the days that they lack."""
    instruments, extra_days = [], dict[str, set[str]]()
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
    if not isinstance(own, dict) or "sessions" in own or not isinstance(special := own.get("special_days", {}), dict):
        return own
    return own | {"special_days": sessions_on(calendar, sorted(days)) | special}


def definitions_in(archive: str) -> dict[str, Definition]:
    """Return the definitions in a folder or a bucket. A single file, or a folder that does not exist, has none."""
    if archive.startswith(S3_PREFIX):
        return _definitions(archive, ())
    if not archive or not (file := Path(archive, KEY)).is_file():
        return {}
    status = file.stat()
    return _definitions(archive, (status.st_ino, status.st_mtime_ns, status.st_size))


@lru_cache(4)
def _definitions(archive: str, _version: tuple[int, ...]) -> dict[str, Definition]:
    """A sweep builds its book once for every combination."""
    return read_catalog(open_store(archive)).definitions


def _entries(data: dict[str, Any]) -> list[Any]:
    return data["instruments"] if isinstance(data.get("instruments"), list) else []


def _is_open(entry: object) -> bool:
    """Return whether an entry still takes a definition. One that has taken it lists what was `assumed`."""
    return isinstance(entry, dict) and "assumed" not in entry


def _joined(first: Definition, second: Definition | None) -> Definition:
    if second is None:
        return first
    facts = strongest(first.facts, second.facts)
    return replace(first if facts["calendar"] is first.facts["calendar"] else second, facts=facts)


def _require_archive(archive: str, entries: list[dict[str, Any]]) -> None:
    """Raise BookError if a book has been parted from its definitions. A future would silently become a stock."""
    bare = [each.get("id") for each in entries if "lot_size" not in each]
    if bare and archive and not archive.startswith(S3_PREFIX) and not Path(archive).exists():
        raise BookError(
            f"{archive}: no such archive, so {bare[0]} has no definition; correct `archive`, or state the instrument's"
            " lot_size and other settings"
        )
