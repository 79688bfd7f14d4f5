"""Finds the records of a lake that the live system refused. Its dead letters state their positions and the reasons.

A replay of a lake skips the same records, except those that were refused because no book traded their instrument: they
are valid.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

import msgspec

from quorum.archive.layout import MARKET_KINDS, TOPIC_FOLDERS
from quorum.archive.reader.files import EVERYTHING, Place, SourceFile, tables
from quorum.archive.reader.listing import ALWAYS
from quorum.archive.reader.locate import LAKE, ArchiveRoot, lake_files
from quorum.archive.reader.prefetching import prefetch
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.schemas.codec import UNREADABLE, decode, plain_json
from quorum.schemas.errors import ArchiveError, RefusedError
from quorum.schemas.events.operations import RecordRefused
from quorum.schemas.migrations.codes import code_of
from quorum.schemas.refusals import UNKNOWN_KEY, distinct_letters

LATE_NS = NS_PER_DAY
"""Dead letters are searched from this long before the requested time span to this long after it."""
_MARKET = frozenset(TOPIC_FOLDERS[kind] for kind in MARKET_KINDS)


class _Head(msgspec.Struct):
    key: str
    observed_at: int


class Refused(NamedTuple):
    """A record that the live system refused."""

    topic: str
    partition: int
    offset: int
    reason: str
    """Class of the reason; see `schemas.refusals`."""
    key: str
    """Empty if the record cannot be read."""
    observed_at: int
    """Time at which the record was refused, if it cannot be read."""


def read_refused(root: Place | ArchiveRoot, start_ns: int, end_ns: int) -> list[Refused]:
    """Return the records that the live system refused from `start_ns` to before `end_ns`, from a lake's dead letters.

    The list is empty if `root` is not a lake. Several dead letters about one record count once. Raises ArchiveError if
    one cannot be read.
    """
    span = max(start_ns - LATE_NS, ALWAYS[0]), min(end_ns + LATE_NS, ALWAYS[1])
    letters = distinct_letters(_events(lake_files(root, f"{LAKE}/dead-letters", *span)))
    return [refused for refused in map(_refused, letters) if refused and start_ns <= refused.observed_at < end_ns]


def without(files: Sequence[SourceFile], refused: Collection[Refused]) -> list[SourceFile]:
    """Return a lake's files, each marked with the offsets of its `refused` records so that readers skip those."""
    return [replace(file, refused=_offsets(file, refused)) for file in files] if refused else list(files)


def counted(refused: Collection[Refused], instruments: Collection[str]) -> dict[str, int]:
    """Count the refused records that affect a book by reason. Market data of other instruments is not counted."""
    relevant = [each for each in refused if each.topic not in _MARKET or not each.key or each.key in instruments]
    return dict(sorted(Counter(each.reason for each in relevant).items()))


def _offsets(file: SourceFile, refused: Collection[Refused]) -> frozenset[int]:
    topic = TOPIC_FOLDERS.get(file.kind)
    partition = file.name.rpartition("/")[2].split("-")[1:2]
    return frozenset(
        each.offset
        for each in refused
        if each.topic == topic and partition == [f"{each.partition:04d}"] and file.lo <= each.observed_at < file.hi
    )


def _events(files: Sequence[SourceFile]) -> Iterator[Event]:
    for file in prefetch(files, EVERYTHING):
        for table in tables(file):
            for line in table["event"].to_pylist():
                try:
                    yield decode(line)
                except RefusedError as error:
                    raise ArchiveError(f"{file.place}: contains an invalid dead letter: {error}") from None


def _refused(letter: RecordRefused) -> Refused | None:
    """Parse a dead letter. Return None if it does not refer to a record of a topic, or if that record is valid."""
    reason = code_of(letter)
    place = letter.position.split("/")
    if reason == UNKNOWN_KEY or len(place) != 3 or not (place[1] + place[2]).isdecimal():  # noqa: PLR2004
        return None
    try:
        head = msgspec.json.decode(plain_json(letter.payload), type=_Head)
    except (*UNREADABLE, RefusedError):
        head = _Head("", letter.observed_at)
    return Refused(place[0], int(place[1]), int(place[2]), reason, head.key, head.observed_at)
