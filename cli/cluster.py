"""Connection settings and running books, for commands that query Kafka. The client logs to standard error."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from quorum.drills import DRILL_ADDRESS, DRILL_PREFIX
from quorum.schemas.errors import QuorumError

if TYPE_CHECKING:
    from quorum.schemas.book.book import Book
    from quorum.streams.journal.registry import Registry
    from quorum.streams.kafka.settings import Kafka


def cluster() -> Kafka:
    """Read the QUORUM_KAFKA_* settings and configure human-readable logs. Raises KafkaError on an invalid setting."""
    from quorum.streams.kafka.settings import kafka_from
    from quorum.streams.monitoring import logs

    kafka = kafka_from()
    logs.configure_command(secrets=[kafka.password])
    return kafka


def loaded_registry(kafka: Kafka) -> Registry:
    """Return the books that run now."""
    from quorum.streams.journal.registry import Registry

    registry = Registry(kafka)
    registry.load()
    registry.close()
    return registry


def running_book(registry: Registry, name: str) -> Book:
    """Return the settings of a running book. Raises QuorumError if there is none of that name."""
    found = {book.name: book for book in registry.books}
    if name not in found:
        retired = " (it has been retired)" if name in registry.retired else ""
        raise QuorumError(f"no book {name!r} is running{retired}; running books: {', '.join(found) or 'none'}")
    return found[name]


def money() -> str:
    """Return what a book's accounts hold. Only a drill's own books, seen from its shell, have play money."""
    is_drill = DRILL_ADDRESS in os.environ and os.environ.get("QUORUM_KAFKA_NAMESPACE", "").startswith(DRILL_PREFIX)
    return "play money" if is_drill else "REAL MONEY"
