"""Sends new books the latest bars of an archive, as commands in their journals."""

from __future__ import annotations

import time
from collections.abc import Sequence
from logging import getLogger

from quorum.schemas.book.book import Book
from quorum.schemas.events.control import HistoryGiven
from quorum.schemas.refusals import DUPLICATE, reason_class
from quorum.storage.archive.files import Place
from quorum.storage.archive.history import histories
from quorum.streams.kafka.lag import bounds_of
from quorum.streams.kafka.settings import Kafka, partition_of
from quorum.streams.kafka.wire import JOURNAL
from quorum.streams.ops.commands import command
from quorum.streams.supervision import Part, Turns

WAIT_S = 10.0
PAUSE_S = 0.5
log = getLogger("quorum.warmup")


class WarmUp(Part):
    """Sends each book its history once. A book that already has a history keeps it."""

    def __init__(self, kafka: Kafka, archive: Place, books: Sequence[Book], operator: str) -> None:
        """Create the part; nothing is read yet."""
        self._kafka, self._archive, self._books, self._operator = kafka, archive, books, operator

    def turns(self) -> Turns:
        """Send each book its history from the archive. Raises ArchiveError if the archive cannot be used."""
        for book in self._books:
            for history in histories(self._archive, book, time.time_ns(), self._operator):
                yield 0
                yield from self._send(history)

    def _send(self, history: HistoryGiven) -> Turns:
        """Send a history once the journal has records, and repeat this until the journal contains it."""
        place = JOURNAL, partition_of(history.key)
        while True:
            if bounds_of(self._kafka, [place])[place][1]:
                outcome = command(self._kafka, history, WAIT_S)
                if outcome.seq or reason_class(outcome.refused) == DUPLICATE:
                    fields = {"book": history.key, "instrument": history.instrument, "bars": len(history.bars)}
                    log.info("history given", extra=fields)
                    return
            yield PAUSE_S
