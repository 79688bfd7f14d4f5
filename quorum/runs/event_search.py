"""Finds events by their contents, in the folder of a run, a cassette or a lake.

Each event is found by a mark, a piece of its canonical line, so that one event can be found without decoding a log of a
million lines. A mark may also occur elsewhere in a line, so callers must check the events that they get.
"""

from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple, Protocol

import msgspec

from quorum.runs.cassette import SUFFIX, is_cassette, read_cassette
from quorum.runs.log import JOURNAL
from quorum.runs.rundir import RunDir
from quorum.schemas.base import Event
from quorum.schemas.codec import UNREADABLE, decode, encode
from quorum.schemas.errors import ArchiveError, RefusedError, StoreError
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.schemas.topics import TOPIC_OF, TOPICS

Marks = Collection[bytes]
_INPUTS = frozenset(topic.name for topic in TOPICS if topic.is_input)


class SearchSpan(NamedTuple):
    """Time range of a search, from `lo` to `hi` in ns, both included."""

    lo: int
    hi: int


class Finder(Protocol):
    """The interface for searching stored events, in a run's log, a cassette of model calls or a lake."""

    @property
    def where(self) -> str:
        """What messages call the run, cassette or lake that is searched."""
        ...

    def find[E: Event](self, marks: Marks, span: SearchSpan | None, *types: type[E]) -> Iterator[E]:
        """Yield the events of these types whose JSON contains one of the byte patterns in `marks`, in stored order.

        The types must belong to one topic. `span` limits `observed_at`, but an implementation may ignore it. Raises
        QuorumError if the events cannot be read.
        """
        ...


def mark_of(id: str) -> bytes:
    """Return the byte pattern to search a log for, to find every event that mentions this id."""
    return msgspec.json.encode(id)[1:-1]


def id_prefix_mark(id: str) -> bytes:
    """Return the byte pattern to search a log for, to find the events whose own id begins with `id`."""
    return b'"id":"' + mark_of(id)


class RunFinder:
    """Searches the log of a run for events."""

    def __init__(self, root: Path) -> None:
        self.where = str(root)
        self.run = RunDir(root)

    def find[E: Event](self, marks: Marks, span: SearchSpan | None, *types: type[E]) -> Iterator[E]:
        topic = TOPIC_OF[types[0]]
        return self.run.holding(JOURNAL if topic in _INPUTS else topic, marks, *types)


class CassetteFinder:
    """Searches a cassette (a folder of recorded model calls and answers) for events."""

    def __init__(self, root: Path) -> None:
        """Read the whole cassette. Raises ArchiveError if there is none, or if it is damaged."""
        self.where = str(root)
        if not is_cassette(root):
            raise ArchiveError(f"{root}: not a cassette: it has no *{SUFFIX} file; check the path")
        self._lines = [(encode(event), event) for _, event in read_cassette(root)]

    def find[E: Event](self, marks: Marks, span: SearchSpan | None, *types: type[E]) -> Iterator[E]:
        for line, event in self._lines:
            if isinstance(event, types) and any(mark in line for mark in marks):
                yield event


class LakeFinder:
    """Searches a lake or an archive for events, except news and tweets, which the archive's reader provides."""

    def __init__(self, where: str) -> None:
        from quorum.connectors.store.opening import open_store  # noqa: PLC0415 - a bucket's client is slow to load

        self.where = where
        self._store = open_store(where)

    def find[E: Event](self, marks: Marks, span: SearchSpan | None, *types: type[E]) -> Iterator[E]:
        from quorum.lake.sql.database import lake_database  # noqa: PLC0415 - DuckDB is slow to load
        from quorum.lake.sql.views import sql_literal  # noqa: PLC0415

        if issubclass(types[0], (TweetPosted, NewsPublished)):
            return
        topic = TOPIC_OF[types[0]].replace("-", "_")
        held = " OR ".join(f"contains(event::VARCHAR, {sql_literal(mark.decode())})" for mark in marks)
        when = f" AND observed_at BETWEEN {span.lo:d} AND {span.hi:d}" if span else ""
        query = f"SELECT event::VARCHAR FROM {topic} WHERE ({held}){when} ORDER BY observed_at, id"  # noqa: S608 - quoted
        with lake_database(self._store, query) as database:
            for (line,) in database.run(query).rows():
                try:
                    event = decode(line.encode())
                except (*UNREADABLE, RefusedError) as error:
                    raise StoreError(f"{self.where}: an event of {topic} is damaged: {error}") from None
                if isinstance(event, types):
                    yield event


class CombinedFinder:
    """Searches several places in order. An event that is in more than one is found once."""

    def __init__(self, places: Sequence[Finder]) -> None:
        self.where = " and ".join(place.where for place in places)
        self._places = places

    def find[E: Event](self, marks: Marks, span: SearchSpan | None, *types: type[E]) -> Iterator[E]:
        found: set[str] = set()
        for place in self._places:
            for event in place.find(marks, span, *types):
                if event.id not in found:
                    found.add(event.id)
                    yield event
