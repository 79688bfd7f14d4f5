"""The settings of a run, and its progress reports."""

from decimal import Decimal
from pathlib import Path
from typing import Any, Self

import msgspec

from quorum.archive.reader.archive import Archive, open_archive
from quorum.archive.reader.files import Place
from quorum.archive.rows_read import Covered
from quorum.books.files import archive_of, cassette_of, period_of
from quorum.connectors.store.protocol import place_of
from quorum.replay.warm_up import Past
from quorum.runs.cassette import is_cassette
from quorum.runs.caveat import Caveat
from quorum.runs.log import LogMode, log_sha256_of
from quorum.runs.replay_inputs import Replayed
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError

Period = tuple[int | None, int | None]


class Sources(msgspec.Struct, frozen=True, kw_only=True):
    """The inputs of a backtest besides its book: the archive, the period, and recorded model answers."""

    archive: Place
    start_ns: int | None = None
    end_ns: int | None = None
    leads_in: bool = True
    """Whether the positions from before `start_ns` are taken over. A stored run is repeated as it was made."""
    verdicts: Place | None = None
    """Recorded verdicts: a run's folder, a cassette or an archive. None means that voters are asked."""
    cassette: Path | None = None
    """Folder with recorded model answers. If `on_unrecorded` is `ask`, missing answers are requested and added."""
    passages: Path | None = None
    """A run whose passages are used. The library is then not opened: a stranger's book may name any file."""
    zone: str = ""
    """The time zone of the frames from which the archive was made. The test for foresight begins its days there."""
    covered: Covered | None = None
    """What the run or sweep that is repeated has read. The rows that the archive has gained since are left out."""
    warm_text_keys: tuple[str, ...] | None = None
    """The subjects of the texts on which that run has warmed up; None for any."""

    @classmethod
    def of(cls, book: Book, path: Path, archive: str | None, span: Period, verdicts: str | None, **rest: Any) -> Self:  # noqa: ANN401
        """Build a backtest's sources from the user's options. `path` is the book's file, which supplies defaults.

        Without `verdicts` or a `cassette`, answers are read from the cassette that the book names. Nothing is recorded
        there, because a book's file may be a stranger's and is no consent to pay for model calls. Raises BookError if
        there is no archive.
        """
        place = archive_of(book, path, archive)
        recorded = place_of(verdicts) if verdicts else None
        if not (recorded or rest.get("cassette")) and (own := cassette_of(book, path)) and is_cassette(own):
            recorded = own
        start_ns, end_ns = period_of(book, span)
        if not all(each.traded for each in book.instruments):
            end_ns = _end_of_trading(book, place, start_ns, end_ns)
        return cls(archive=place, start_ns=start_ns, end_ns=end_ns, verdicts=recorded, **rest)

    def opened(self, book: Book) -> Archive:
        """Open the archive for a book's backtest. Raises ArchiveError."""
        return open_archive(self.archive, book, self.start_ns, self.end_ns, covered=self.covered)

    def past(self, book: Book, from_ns: int = 0) -> Past:
        """Return the data before the start, or since `from_ns`, on which a book warms up. Raises ArchiveError."""
        from_ns = max(from_ns, self.covered.warm_from if self.covered else 0)
        return Past(self.archive, book, self.start_ns, from_ns, leads_in=self.leads_in, text_keys=self.warm_text_keys)

    def resolved(self) -> Self:
        """Return these sources with absolute paths."""
        paths = {name: each.resolve() for name, each in msgspec.structs.asdict(self).items() if isinstance(each, Path)}
        return msgspec.structs.replace(self, **paths)

    def replayed(self) -> Replayed:
        """Return the description of the inputs that is stored in the run's folder."""
        return Replayed(
            archive=str(self.archive),
            start_ns=self.start_ns,
            end_ns=self.end_ns,
            leads_in=self.leads_in and self.start_ns is not None,
            verdicts="" if self.verdicts is None else str(self.verdicts),
            verdicts_sha256="" if self.verdicts is None else log_sha256_of(Path(self.verdicts)),
            cassette="" if self.cassette is None else str(self.cassette),
        )


def _end_of_trading(book: Book, archive: Place, start_ns: int | None, end_ns: int | None) -> int | None:
    """Return an earlier end for a run if only instruments that it does not trade have prices after that."""
    try:
        source = open_archive(archive, book, start_ns, end_ns)
    except ArchiveError:  # the run says what is wrong
        return end_ns

    # The exchange rate of the last day may close a little after the last traded price.
    last = source.actions.last_traded_at()
    end = -(-last // NS_PER_DAY) * NS_PER_DAY + NS_PER_S
    return end if last and end < source.span[1] else end_ns


class BacktestOptions(Sources, frozen=True, kw_only=True):
    """The options of one backtest: its input data, its output folder, and which log and report it writes."""

    out: Path
    speed: float | None = None
    """Speed as a multiple of real time; None runs as fast as possible."""
    report: bool = True
    """Write `report.html`. A run without a log never has one."""
    log: LogMode = "full"
    repeats_verdicts: bool = False
    """Whether `verdicts` is the folder of the replay of which this is a what-if."""
    frame_caveats: tuple[Caveat, ...] | None = None
    """Caveats on the frames from which `quorum.backtest` has made the archive; None if it was not made from frames."""


class Reached(msgspec.Struct, frozen=True):
    """Progress of requesting answers from models."""

    done: int
    whole: int
    cost_usd: Decimal
    """Cost so far, with calls in progress at their worst case."""
    worst_left_usd: Decimal
    """Worst-case cost of the remaining questions, if each is answered by its first call."""


class Progress(msgspec.Struct, frozen=True):
    """Progress of a run. Times are in ns."""

    first: int
    last: int
    now: int
    events: int
