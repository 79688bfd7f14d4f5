"""Prefetches files from a bucket: while one file is read, the next ones are fetched."""

from collections import deque
from collections.abc import Generator, Sequence
from concurrent.futures import Future

from quorum.archive.reader.files import SourceFile
from quorum.archive.reader.row_groups import RowFilter
from quorum.connectors.store.cache import in_background

AHEAD_FILES = 48
AHEAD_BYTES = 32 << 20
"""Prefetching pauses after the file that reaches either limit. There are more files than threads, so that the threads
keep fetching while the reader is busy."""


def prefetch(files: Sequence[SourceFile], row_filter: RowFilter) -> Generator[SourceFile]:
    """Yield the files in order, while the next ones are fetched.

    If a prefetch fails, the reader fetches the file again and gets the error.
    """
    waiting: deque[tuple[SourceFile, Future[None] | None]] = deque()
    remaining = iter(files)
    size = 0
    try:
        while True:
            while len(waiting) <= AHEAD_FILES and size < AHEAD_BYTES and (file := next(remaining, None)):
                to_come = file.mirror is not None and not file.mirror.is_whole
                waiting.append((file, in_background(file.fetch, row_filter) if to_come else None))
                size += file.size if to_come else 0
            if not waiting:
                return
            file, future = waiting.popleft()
            size -= file.size if future else 0
            yield file
    finally:
        for _, future in waiting:
            if future is not None:
                future.cancel()
