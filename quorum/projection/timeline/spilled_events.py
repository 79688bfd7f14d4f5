"""Old events of a live book in a file, so that a viewer's memory does not grow with the book's age.

It is only a copy of what the log has. A file without a name ends with the process, also after `kill -9`.
"""

import sqlite3
import weakref
import zlib
from collections.abc import Sequence
from logging import getLogger
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any

from quorum.schemas.base import Event
from quorum.schemas.codec import decode_trusted, encode
from quorum.schemas.events.execution import OrderAnswer
from quorum.schemas.topics import TOPIC_OF

_SCHEMA = """
BEGIN;
CREATE TABLE samples (type PRIMARY KEY, value);
CREATE TABLE events (seq, type, id, answers, value);
CREATE INDEX by_seq ON events (seq);
CREATE INDEX by_type ON events (type, seq);
CREATE INDEX by_id ON events (id);
CREATE INDEX by_order ON events (answers) WHERE answers NOT NULL;
COMMIT;
"""
"""To save room, ids are stored as checksums, and events are compressed against a sample of their type."""
_TEMPORARY = "PRAGMA journal_mode = MEMORY; PRAGMA synchronous = OFF; PRAGMA locking_mode = EXCLUSIVE;"
_NUMBERS = {kind: number for number, kind in enumerate(TOPIC_OF)}
log = getLogger("quorum.following")


class Shelf:
    """Stores a live book's old events in an SQLite file, which the first write creates. It is not thread-safe."""

    def __init__(self, path: Path | None = None, count: int = 0) -> None:
        """Continue after the first `count` events of the file at `path`. Raises sqlite3.Error if it has fewer."""
        self._file: sqlite3.Connection | None = None
        self._path = path
        self.count = count
        self._samples = dict[int, bytes]()
        if path and count:
            self._file = self._connect(path)
            with self._file as file:
                file.execute("DELETE FROM events WHERE rowid > ?", [count])
                self._samples.update(file.execute("SELECT * FROM samples"))
            if not self.page(count - 1, 1):
                raise sqlite3.DatabaseError(f"{path} lacks events")

    def __reduce__(self) -> tuple[type[Shelf], tuple[str | None, int]]:
        """Pickle the name of the file without its folder, which may move."""
        return Shelf, (self._path.name if self._path else None, self.count)

    def put(self, events: Sequence[Event]) -> bool:
        """Add events. Return False and add none if the disk does not take them."""
        try:
            with self._file or self._open() as file:
                file.executemany("INSERT INTO events VALUES (?, ?, ?, ?, ?)", map(self._row_of, events))
                file.executemany("INSERT OR IGNORE INTO samples VALUES (?, ?)", self._samples.items())
        except (OSError, sqlite3.Error) as error:
            place = self._path.parent if self._path else "TMPDIR"
            log.warning("old events stay in memory; check the space in %s", place, extra={"error": str(error)})
            return False
        self.count += len(events)
        return True

    def _row_of(self, event: Event) -> tuple[object, ...]:
        kind = _NUMBERS[type(event)]
        value = encode(event)
        packer = zlib.compressobj(wbits=-zlib.MAX_WBITS, zdict=self._samples.setdefault(kind, value))
        answers = _checksum(event.order) if isinstance(event, OrderAnswer) else None
        return event.seq, kind, _checksum(event.id), answers, packer.compress(value) + packer.flush()

    def _open(self) -> sqlite3.Connection:
        if self._path:
            self._path.parent.mkdir(exist_ok=True)
            self._path.unlink(missing_ok=True)
            self._file = self._connect(self._path, _SCHEMA)
        else:
            with NamedTemporaryFile(prefix="quorum-shelf-") as named:
                self._file = self._connect(Path(named.name), _TEMPORARY + _SCHEMA)
        return self._file

    def _connect(self, path: Path, script: str = "") -> sqlite3.Connection:
        file = sqlite3.connect(path, check_same_thread=False)
        weakref.finalize(self, file.close)
        file.executescript(f"PRAGMA cache_size = -256; {script}")
        return file

    def get(self, id: str, topic: str) -> Event | None:
        """Return a topic's event with an id."""
        return next((x for x in self._where("id = ?", _checksum(id)) if (x.id, TOPIC_OF[type(x)]) == (id, topic)), None)

    def between(self, first: int, last: int, kind: type[Event], count: int | None = None) -> list[Any]:
        """Return events as `Timeline.between` does: all, the first `count`, or the last `-count`."""
        is_last = count is not None and count < 0
        order = "seq DESC, rowid DESC" if is_last else "seq, rowid"
        of_type = "" if kind is Event else f"type = {_NUMBERS.get(kind, -1)} AND"
        limit = -1 if count is None else abs(count)
        found = self._where(f"{of_type} seq BETWEEN ? AND ? ORDER BY {order} LIMIT ?", first, last, limit)
        return found[::-1] if is_last else found

    def answers_to(self, order: str) -> list[OrderAnswer]:
        """Return the venue's reports on the order with this id, such as its fills."""
        return [each for each in self._where("answers = ? ORDER BY seq", _checksum(order)) if each.order == order]

    def page(self, offset: int, count: int) -> list[Event]:
        """Return up to `count` events after the first `offset`, in the order in which they were added."""
        return self._where("rowid > ? ORDER BY rowid LIMIT ?", offset, count)

    def _where(self, clause: str, *values: object) -> list[Any]:
        rows = self._file.execute(f"SELECT type, value FROM events WHERE {clause}", values) if self._file else ()  # noqa: S608
        return [
            decode_trusted(zlib.decompressobj(-zlib.MAX_WBITS, self._samples[kind]).decompress(x)) for kind, x in rows
        ]


def _checksum(id: str) -> int:
    return zlib.crc32(id.encode())
