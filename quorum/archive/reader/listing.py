"""Lists an archive's files between two times, in a folder or a bucket, by the names of its folders."""

import calendar
import re
from collections.abc import Iterator
from datetime import UTC, datetime
from functools import lru_cache

from quorum.connectors.store.protocol import FolderStore, ListedObject, Store
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR, NS_PER_S
from quorum.schemas.errors import ArchiveError

type Times = tuple[int, int]
"""Start (inclusive) and end (exclusive), in ns."""
ALWAYS: Times = (0, 2**63 - 1)
"""Time span of a file whose bounds are not known yet."""
_PASSED_OVER = (".", "_")
_PART = re.compile(r"(year|month|day|hour)=(\d+)")


def walk(store: Store, folder: str, bounds: Times, period: Times) -> Iterator[tuple[ListedObject, Times]]:
    """Yield the files below a folder that may contain rows of `period`, each with the time span of its own folder.

    `bounds` is the time span of `folder`, in ns. If a bucket's folder lies within `period`, all files below it are
    listed at once.
    """
    if not isinstance(store, FolderStore) and period[0] <= bounds[0] and bounds[1] <= period[1]:
        for listed in store.list(folder):
            inner = listed.key.removeprefix(folder).split("/")
            if not any(name.startswith(_PASSED_OVER) for name in inner):
                yield listed, _narrowed(store.where, listed.key.rpartition("/")[0])
        return
    names, objects = store.level(folder)
    for name in names:
        if name.startswith(_PASSED_OVER):
            continue
        within = _narrowed(store.where, folder + name)
        if within[0] < period[1] and within[1] > period[0]:
            yield from walk(store, f"{folder}{name}/", within, period)
    for listed in objects:
        if not listed.key.removeprefix(folder).startswith(_PASSED_OVER):
            yield listed, bounds


@lru_cache
def _narrowed(where: str, folder: str) -> Times:
    """Return the time span that a folder's path states (`year=…/month=…`), or ALWAYS if it states none."""
    matches = [_PART.fullmatch(name) for name in folder.split("/")]
    parts = {match[1]: int(match[2]) for match in matches if match}
    if not parts:
        return ALWAYS
    try:
        at = datetime(parts["year"], parts.get("month", 1), parts.get("day", 1), parts.get("hour", 0), tzinfo=UTC)
    except KeyError, ValueError:
        raise ArchiveError(
            f"{where}/{folder}: not a valid date; name folders like year=2024/month=01/day=31/hour=23"
        ) from None
    lo = int(at.timestamp()) * NS_PER_S
    if "hour" in parts:
        return lo, lo + NS_PER_HOUR
    if "day" in parts:
        return lo, lo + NS_PER_DAY
    days = calendar.monthrange(at.year, at.month)[1] if "month" in parts else 365 + calendar.isleap(at.year)
    return lo, lo + days * NS_PER_DAY
