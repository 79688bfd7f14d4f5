"""Builds what a sweep stores so that each of its rows can be replayed later, on the data that it has read."""

from collections.abc import Sequence

from msgspec.structs import replace

from quorum.archive.reader.row_tally import rows_to_read
from quorum.archive.reader.series import may_read_series
from quorum.archive.rows_read import RowsRead
from quorum.replay.settings import Sources
from quorum.research.experiments.shared_data import archive_settings
from quorum.runs.swept_books import SweptBooks, SweptRow
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError


def swept_record(sources: Sources, results: Sequence[tuple[Book, SweptRow]]) -> SweptBooks:
    """Return the record of a finished sweep, given each row's book and result in the order of their ranks."""
    data: list[RowsRead] = []
    indexes: dict[object, int | None] = {}
    rows = []
    for book, row in results:
        reading = archive_settings(book), book.name, book.features.bar_s, book.mark_every_min, may_read_series(book)
        if reading not in indexes:
            try:
                data.append(_rows_of(sources, book))
                indexes[reading] = len(data) - 1
            except ArchiveError:  # such a row has failed, and says why
                indexes[reading] = None
        rows.append((book, replace(row, data=indexes[reading])))
    return SweptBooks.of(sources.replayed(), rows, data)


def _rows_of(sources: Sources, book: Book) -> RowsRead:
    warm_up = sources.past(book).used(is_enough=False)
    return rows_to_read(sources.opened(book), book.mark_every_min, warm_up.first_ns)
