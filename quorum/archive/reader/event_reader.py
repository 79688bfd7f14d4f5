"""Reads texts, funding rates, commands and verdicts of an archive as events, merged into the total order.

Duplicates are dropped: if two records within a few thousand of each other have the same id, only the first is used.
A text that was imported under several keys is no duplicate: each later copy gets an id of its own.
"""

import heapq
from collections.abc import Iterator, Sequence
from itertools import groupby
from operator import attrgetter
from typing import Any

from msgspec.structs import replace

from quorum.archive.layout import EVENT_KINDS
from quorum.archive.reader.files import EVERYTHING, SourceFile, tables
from quorum.archive.reader.merge import NEIGHBOURHOOD_ROWS
from quorum.archive.reader.prefetching import prefetch
from quorum.schemas.base import Event
from quorum.schemas.checks import check
from quorum.schemas.codec import decode
from quorum.schemas.errors import ArchiveError, RefusedError
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.market import FundingSettled, SeriesPublished
from quorum.schemas.events.texts import NewsPublished, TweetPosted

RANKS = {
    topic: n
    for n, topic in enumerate("control fills verdicts series ticks bars targets tweets news funding actions".split())
}
"""Order of topics for events with the same time."""
_TYPES: dict[str, type[Event]] = {
    "tweets": TweetPosted,
    "news": NewsPublished,
    "funding": FundingSettled,
    "actions": CorporateActionTaken,
    "series": SeriesPublished,
}
Ranked = tuple[int, int, str, str, Event]


def read_events(
    file_sequences: Sequence[Sequence[SourceFile]], keys: frozenset[str] | None, start_ns: int, end_ns: int
) -> Iterator[Event]:
    """Yield the events in these files that were observed in [start_ns, end_ns), in replay order, without duplicates.

    Each sequence of files must be sorted by time. Unless `keys` is None, only events with those keys are read. Raises
    ArchiveError at an invalid record, and if a file is not sorted by time.
    """
    recent: dict[str, str] = {}
    streams = [_ranked(sequence, keys) for sequence in file_sequences]
    for observed_at, _, key, own_id, event in heapq.merge(*streams, key=lambda ranked: ranked[:4]):
        is_copy = isinstance(event, TweetPosted | NewsPublished) and recent.get(own_id, key) != key
        id_ = f"{own_id}/{key}" if is_copy else own_id
        if id_ in recent or not start_ns <= observed_at < end_ns:
            continue
        recent[id_] = key
        if len(recent) > NEIGHBOURHOOD_ROWS:
            del recent[next(iter(recent))]
        yield replace(event, id=id_) if is_copy else event


def _ranked(sequence: Sequence[SourceFile], keys: frozenset[str] | None) -> Iterator[Ranked]:
    for file in prefetch(sequence, EVERYTHING):
        rank = RANKS[file.kind.removeprefix("external-")]
        for observed_at, events in groupby(_events(file, keys), attrgetter("observed_at")):
            ranked = [(observed_at, rank, event.key, event.id, event) for event in events]
            yield from sorted(ranked, key=lambda each: each[:4])


def _events(file: SourceFile, keys: frozenset[str] | None) -> Iterator[Event]:
    last_at = file.lo
    row = 0
    for table in tables(file):
        for record in table.to_pylist():
            row += 1
            if keys is not None and record["key"] not in keys:
                continue
            event = _event(file, row, record)
            if not last_at <= event.observed_at < file.hi:
                raise ArchiveError(
                    f"{file.place}: row {row:,}: observed_at {event.observed_at} is earlier than in the row above,"
                    " or outside the time span of its folder; import the source with `quorum import`, which sorts it"
                )
            last_at = event.observed_at
            yield event


def _event(file: SourceFile, row: int, record: dict[str, Any]) -> Event:
    try:
        if file.kind in EVENT_KINDS:
            return decode(record["event"])
        event = _TYPES[file.kind](**record)
        check(event)
    except RefusedError as error:
        raise ArchiveError(f"{file.place}: row {row:,}: {error}") from None
    return event
