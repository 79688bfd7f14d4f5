"""The exact book and the inputs of each row of a sweep. A sweep keeps no logs, so a row is replayed from this file."""

from collections.abc import Iterator, Sequence
from functools import reduce
from operator import getitem
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from quorum.archive.rows_read import RowsRead
from quorum.files.untrusted_paths import check_plain
from quorum.runs.replay_inputs import Replayed
from quorum.schemas.book.book import Book, decode_book
from quorum.schemas.codec import UNREADABLE, encode
from quorum.schemas.errors import ArchiveError, NotFoundError

SWEPT = "swept_books.json"
Difference = tuple[tuple[str, ...], Any]
"""The keys that lead to a value in a book's JSON, and that value."""


class SweptRow(msgspec.Struct, frozen=True):
    """How a row's book differs from that of the best row, and the result that a replay must reproduce.

    The varied settings would not be enough, because some defaults in a book's file follow from other settings.
    """

    differences: list[Difference]
    fills: int
    end_equity: float
    failure: str = ""
    is_proved: bool = True
    allow: tuple[str, ...] = ()
    """Codes that the sweep's other rows have confirmed for this one."""
    data: int | None = None
    """Index of the rows that it has read in `SweptBooks.data`. Earlier releases stored none."""
    inputs: Replayed | None = None
    """Its inputs, if they are not those of the best row."""


class SweptBooks(msgspec.Struct, frozen=True):
    """The rows of a sweep, the best first, with the JSON of that row's book and its inputs."""

    best: dict[str, Any]
    inputs: Replayed
    rows: list[SweptRow]
    data: list[RowsRead] = []
    """What the rows have read from the archive: one item, unless they differ in their instruments or the like."""

    @classmethod
    def of(
        cls, inputs: Replayed, results: Sequence[tuple[Book, SweptRow]], data: Sequence[RowsRead] = ()
    ) -> SweptBooks:
        """Build from each row's book and result, in the order of their ranks."""
        best = _plain(results[0][0]) if results else {}
        rows = [replace(row, differences=list(_differences(best, _plain(book)))) for book, row in results]
        rows = [replace(row, inputs=None) if row.inputs == inputs else row for row in rows]
        return cls(best, inputs, rows, list(data))

    @classmethod
    def read(cls, folder: Path) -> SweptBooks:
        """Read a sweep's folder. Raises ArchiveError."""
        try:
            check_plain(folder)
            return msgspec.json.decode((folder / SWEPT).read_bytes(), type=cls)
        except FileNotFoundError:
            advice = "only a sweep with results over one period has it"
            raise ArchiveError(f"{folder}: has no {SWEPT}, so its rows cannot be replayed; {advice}") from None
        except (OSError, *UNREADABLE) as error:
            raise ArchiveError(f"{folder / SWEPT}: cannot be read: {error}") from None

    def write(self, folder: Path) -> None:
        """Write the file into a sweep's folder."""
        (folder / SWEPT).write_bytes(msgspec.json.encode(self))

    def read_by(self, rank: int) -> RowsRead | None:
        """Return what a row has read from the archive, if the sweep says so."""
        index = self.rows[rank - 1].data
        return self.data[index] if index is not None and 0 <= index < len(self.data) else None

    def inputs_of(self, rank: int) -> Replayed:
        """Return the inputs of a row; 1 is the best."""
        return self.rows[rank - 1].inputs or self.inputs

    def book(self, rank: int) -> Book:
        """Return the book of a row; 1 is the best. Raises NotFoundError, or ArchiveError if the file is damaged."""
        if not 1 <= rank <= len(self.rows):
            raise NotFoundError(f"the sweep has no row {rank}; choose one from 1 to {len(self.rows):,}")
        try:
            data = _plain(self.best)
            for (*parents, key), value in self.rows[rank - 1].differences:
                reduce(getitem, parents, data)[key] = value
            return decode_book(msgspec.json.encode(data))
        except (LookupError, TypeError, ValueError, *UNREADABLE) as error:
            raise ArchiveError(f"{SWEPT}: row {rank} has no valid book ({error}); run the sweep again") from None


def _plain(book: Book | dict[str, Any]) -> dict[str, Any]:
    return msgspec.json.decode(encode(book) if isinstance(book, Book) else msgspec.json.encode(book), type=dict)


def _differences(a: object, b: object, keys: tuple[str, ...] = ()) -> Iterator[Difference]:
    if a == b:
        return
    if isinstance(a, dict) and isinstance(b, dict) and a.keys() <= b.keys():
        for key, value in b.items():
            yield from _differences(a.get(key, ...), value, (*keys, key))
    else:
        yield keys, b
