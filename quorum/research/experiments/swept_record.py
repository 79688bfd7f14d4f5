"""Builds what a sweep stores so that each of its rows can be replayed later, on the data that it has read."""

from collections.abc import Sequence
from functools import cache

from msgspec.structs import replace

from quorum.archive.reader.row_tally import rows_to_read
from quorum.archive.rows_read import RowsRead
from quorum.replay.settings import Sources
from quorum.research.experiments.shared_data import what_is_read
from quorum.runs.swept_books import SweptBooks, SweptRow
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError


def swept_record(results: Sequence[tuple[Book, Sources, SweptRow]]) -> SweptBooks:
    """Return the record of a sweep, given each row's book, inputs and result in the order of their ranks."""
    replayed = cache(Sources.replayed)
    data: list[RowsRead] = []
    indexes: dict[object, int | None] = {}
    rows = []
    for book, sources, row in results:
        reading = sources, what_is_read(book), book.features.bar_s
        if reading not in indexes:
            try:
                data.append(_rows_of(sources, book))
                indexes[reading] = len(data) - 1
            except ArchiveError:  # such a row has failed, and says why
                indexes[reading] = None
        rows.append((book, replace(row, data=indexes[reading], inputs=replayed(sources))))
    return SweptBooks.of(replayed(results[0][1]), rows, data)


def _rows_of(sources: Sources, book: Book) -> RowsRead:
    warm_up = sources.past(book).used(is_enough=False)
    return rows_to_read(sources.opened(book), book.mark_every_min, warm_up.first_ns)
