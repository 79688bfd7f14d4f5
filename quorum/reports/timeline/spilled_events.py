"""Old events of a live book in a temporary file, so that a viewer's memory does not grow with the book's age.

It is only a copy of what the log has. The file has no name, so it ends with the process, also after `kill -9`.
"""

from __future__ import annotations

import sqlite3
import weakref
from collections.abc import Sequence
from logging import getLogger
from tempfile import NamedTemporaryFile
from typing import Any

from quorum.schemas.base import Event
from quorum.schemas.codec import decode_own, encode
from quorum.schemas.events.execution import OrderAnswer
from quorum.schemas.topics import TOPIC_OF

_SCHEMA = """
PRAGMA journal_mode = MEMORY; PRAGMA synchronous = OFF; PRAGMA locking_mode = EXCLUSIVE; PRAGMA cache_size = -256;
CREATE TABLE events (seq, type, topic, id, answers, value);
CREATE INDEX by_seq ON events (seq);
CREATE INDEX by_type ON events (type, seq);
CREATE INDEX by_id ON events (id);
CREATE INDEX by_order ON events (answers) WHERE answers NOT NULL;
"""
log = getLogger("quorum.following")


class Shelf:
    """Has no file while it is empty. One thread at a time may use it."""

    def __init__(self) -> None:
        self._file: sqlite3.Connection | None = None
        self.count = 0

    def put(self, events: Sequence[Event]) -> bool:
        """Add events. Return False and add none if the disk does not take them."""
        rows = (
            (
                e.seq,
                type(e).__name__,
                TOPIC_OF[type(e)],
                e.id,
                e.order if isinstance(e, OrderAnswer) else None,
                encode(e),
            )
            for e in events
        )
        try:
            with self._file or self._open() as file:
                file.executemany("INSERT INTO events VALUES (?, ?, ?, ?, ?, ?)", rows)
        except (OSError, sqlite3.Error) as error:
            log.warning("old events stay in memory; check the space in TMPDIR", extra={"error": str(error)})
            return False
        self.count += len(events)
        return True

    def _open(self) -> sqlite3.Connection:
        with NamedTemporaryFile(prefix="quorum-shelf-") as named:
            file = sqlite3.connect(named.name, check_same_thread=False)
            weakref.finalize(self, file.close)
            file.executescript(_SCHEMA)
        self._file = file
        return file

    def get(self, id: str, topic: str) -> Event | None:
        """Return a topic's event with an id."""
        return next(iter(self._where("id = ? AND topic = ?", id, topic)), None)

    def between(self, first: int, last: int, kind: type[Event], count: int | None = None) -> list[Any]:
        """Return events as `Timeline.between` does: all, the first `count`, or the last `-count`."""
        is_last = count is not None and count < 0
        order = "seq DESC, rowid DESC" if is_last else "seq, rowid"
        of_type = "" if kind is Event else f"type = '{kind.__name__}' AND"
        limit = -1 if count is None else abs(count)
        found = self._where(f"{of_type} seq BETWEEN ? AND ? ORDER BY {order} LIMIT ?", first, last, limit)
        return found[::-1] if is_last else found

    def answers_to(self, order: str) -> list[OrderAnswer]:
        """Return the venue's answers to an order."""
        return self._where("answers = ? ORDER BY seq", order)

    def page(self, offset: int, count: int) -> list[Event]:
        """Return up to `count` events after the first `offset`, in the order in which they were added."""
        return self._where("rowid > ? ORDER BY rowid LIMIT ?", offset, count)

    def _where(self, clause: str, *values: object) -> list[Any]:
        rows = self._file.execute(f"SELECT value FROM events WHERE {clause}", values) if self._file else ()  # noqa: S608
        return [decode_own(value) for (value,) in rows]
