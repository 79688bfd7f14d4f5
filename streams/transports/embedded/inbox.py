"""Market data and texts on their way from this process's feeds to its journal.

They are stored only there, so a price is written once. A crash loses what has waited here, as it would lose what is in
a socket's buffer, and the feeds continue from the newest journal records.
"""

import threading
import time
from collections import deque
from itertools import islice

from quorum.schemas.base import NS_PER_MS
from quorum.streams.transports.raw_records import RawRecord

MAX_WAITING = 50_000


class InputQueue:
    """An in-memory queue of input records, to which any thread may add.

    The book's runner removes records only after committing them, so a failed commit loses none.
    """

    def __init__(self) -> None:
        self.wake = threading.Event()
        """Set when a record arrives, or somebody begins to wait for one."""
        self._records = deque[RawRecord]()
        self._changed = threading.Condition()
        self._is_closed = False
        self._awaited_offset = 0
        """The highest offset for whose commit a thread has waited."""
        self._oldest_offset = time.time_ns()
        """Offset of the oldest record. Offsets name dead letters, so those of two processes must differ."""

    def put(self, topic: str, value: bytes, now: int) -> int:
        """Add a record, and return its offset. Raises BufferError if too many are waiting."""
        with self._changed:
            if len(self._records) >= MAX_WAITING:
                raise BufferError
            offset = self._oldest_offset + len(self._records)
            self._records.append(RawRecord(topic, 0, offset, now // NS_PER_MS, value))
        if not self.wake.is_set():  # setting it takes a lock, and in a busy market it usually is set
            self.wake.set()
        return offset

    def oldest(self, count: int, skipped: int = 0) -> list[RawRecord]:
        """Return up to `count` records after the first `skipped`, without removing them."""
        with self._changed:
            return list(islice(self._records, skipped, skipped + count))

    @property
    def is_awaited(self) -> bool:
        """Whether a thread is waiting in `wait_for_commit` for a record to be committed."""
        return self._awaited_offset >= self._oldest_offset

    def remove(self, count: int) -> None:
        """Drop the `count` oldest records, which have been committed, and wake the threads that wait for that."""
        with self._changed:
            for _ in range(count):
                self._records.popleft()
            self._oldest_offset += count
            self._changed.notify_all()

    def close(self) -> None:
        """Wake all waiting threads, because the book's runner has stopped and will commit no more records."""
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()

    def wait_for_commit(self, offset: int, wait_s: float) -> bool:
        """Wait up to `wait_s` for the record at `offset` to be committed and removed, and return whether it was."""
        with self._changed:
            # The runner may put off a commit on which nobody acts, so it must learn that somebody waits.
            if wait_s != 0 and offset >= self._oldest_offset:
                self._awaited_offset = max(self._awaited_offset, offset)
                self.wake.set()
            self._changed.wait_for(lambda: self._oldest_offset > offset or self._is_closed, wait_s)
            return self._oldest_offset > offset
