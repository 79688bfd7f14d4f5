"""Builds the overview of a book from events."""

import msgspec

from quorum.schemas.base import Event
from quorum.schemas.events.operations import JournalProcessed
from quorum.streams.ops.overview import Overview
from tests.support.agents.builders import at
from tests.support.schemas.samples import full


def event(kind: type[Event], seq: int, /, **fields: object) -> Event:
    """Return the sample event of a type with these changes, for the book `b`."""
    envelope = {"id": f"{kind.__name__}-{seq}", "key": "b", "book": "b", "seq": seq, "observed_at": at(seq)}
    return msgspec.structs.replace(full(kind), **(envelope | fields))


def processed(seq: int) -> Event:
    """Return the progress of a desk that has reached `seq`."""
    return JournalProcessed(id=f"p{seq}", key="b", book="b", seq=seq, occurred_at=at(seq), observed_at=at(seq))


def command(kind: type[Event], number: int, **fields: object) -> Event:
    """Return an operator's command as published: without a book or a journal position."""
    return event(kind, number, book="", seq=0, **fields)


def overview(events: list[Event]) -> Overview:
    created = Overview()
    for each in events:
        created.apply(each)
    return created
