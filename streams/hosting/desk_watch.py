"""Looks after a worker's desk from outside its thread: restarts it if it stalls, and removes its old gauges."""

import time
from collections.abc import Callable, Iterable, Mapping

from quorum.schemas.book.book import Book
from quorum.streams.supervisor.monitoring.health import NextOffsets
from quorum.streams.supervisor.monitoring.metrics import DeskMeter
from quorum.streams.transports.kafka.lag_probe import CAUGHT_UP_OFFSETS
from quorum.streams.transports.kafka.settings import partition_of
from quorum.streams.transports.kafka.wire import PartitionId

STALLED_S = 30.0
"""Seconds without progress, although the journal has more records, after which a desk counts as stalled."""


class DeskWatch:
    """Compares a desk's partitions and offsets from one check to the next."""

    def __init__(self, on_stall: Callable[[str], None]) -> None:
        """`on_stall` is called with the reason if the desk has stalled."""
        self._on_stall = on_stall
        self._lagging_offsets: dict[int, int | None] = {}
        """Next offset of each journal partition that is behind."""
        self._no_progress_since = 0.0
        """The monotonic time at which `_lagging_offsets` last changed."""
        self._exported_books: set[str] = set()
        """The books whose gauges this worker exports."""

    def check(self, running_books: Iterable[Book], next_offsets: NextOffsets, lags: Mapping[PartitionId, int]) -> None:
        """Remove the gauges of books that have left, and report a stall. `next_offsets` has the assigned partitions."""
        # The gauges of a book that has retired or moved to another worker would keep their last values for ever.
        assigned = {number for _, number in next_offsets}
        books = {book.name for book in running_books if partition_of(book.name) in assigned}
        if departed_books := self._exported_books - books:
            DeskMeter.forget(departed_books)
        self._exported_books = books

        self._report_stall(
            {
                number: offset
                for (topic, number), offset in next_offsets.items()
                if lags.get((topic, number), 0) > CAUGHT_UP_OFFSETS
            }
        )

    def _report_stall(self, lagging_offsets: dict[int, int | None]) -> None:
        """Call `on_stall` if the desk is behind, and none of its lagging partitions has advanced for `STALLED_S`.

        Progress on any of them counts, because one partition may wait long while the desk works off another's backlog.
        """
        now = time.monotonic()
        if not lagging_offsets or lagging_offsets != self._lagging_offsets:
            self._lagging_offsets = lagging_offsets
            self._no_progress_since = now
        elif now - self._no_progress_since > STALLED_S:
            self._lagging_offsets = {}  # so the next report takes another `STALLED_S`
            partitions = ", ".join(map(str, sorted(lagging_offsets)))
            self._on_stall(f"no progress on journal partition {partitions} for {now - self._no_progress_since:.0f} s")
