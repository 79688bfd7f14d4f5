"""The key and headers of an event's Kafka record."""

from quorum.schemas.base import Event
from quorum.schemas.topics import TOPIC_OF, TOPICS

Headers = list[tuple[str, str | bytes | None]]
KEYED_BY_BOOK = frozenset(topic.name for topic in TOPICS if topic.key == "book" and not topic.compacted)
"""Topics whose record key is the book. Compacted topics are not included: they keep one record per part of a book."""


def key_of(event: Event) -> bytes:
    """Return the record key of an event."""
    return (event.book if TOPIC_OF[type(event)] in KEYED_BY_BOOK and event.book else event.key).encode()


def headers_of(event: Event) -> Headers:
    """Return the main envelope fields as headers, so that consumers can route records without parsing them."""
    headers: Headers = [
        ("type", type(event).__name__.encode()),
        ("id", event.id.encode()),
        ("observed_at", b"%d" % event.observed_at),
    ]
    if event.book:
        headers += [("book", event.book.encode()), ("seq", b"%d" % event.seq)]
    if event.cause:
        headers.append(("cause", event.cause.encode()))
    return headers
