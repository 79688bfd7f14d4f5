"""Timelines of scripted events."""

from typing import Any

from msgspec.structs import replace

from quorum.projection.timeline.run_loader import add_events
from quorum.projection.timeline.timeline import Timeline
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.book.book import Book, Instrument
from tests.support.agents.builders import BTC, bar

BOOK = Book(name="b", instruments=(Instrument(id=BTC, shortable=False),))
BAR = bar(1, 100.0)


def event(kind: type[Event], key: str = BTC, minutes: int = 0, **fields: Any) -> Event:
    at = BAR.observed_at + minutes * NS_PER_MIN
    return kind(id=kind.__name__, key=key, occurred_at=at, observed_at=at, **fields)


def timeline_of(*events: Event, book: Book = BOOK) -> Timeline:
    timeline = Timeline(book)
    add_events(timeline, [replace(each, book="b", seq=each.seq or n) for n, each in enumerate((BAR, *events), 1)])
    timeline.last_seq = len(events) + 1
    return timeline


HALT: dict[str, Any] = {"rule": "flash_move", "limit": 5.0, "value": 7.0, "until": 0}
