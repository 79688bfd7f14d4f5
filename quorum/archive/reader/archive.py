"""An archive as a replay reads it: market rows as frames, texts and commands as events, all in the total order.

Data is read lazily, in memory that does not grow with the archive, and validated by the rules of `schemas.checks`. The
first violation stops the replay with an error that names the file, the row, the field and the value.
"""

import heapq
from collections import deque
from collections.abc import Generator, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from functools import cache, cached_property, partial
from hashlib import sha256
from operator import attrgetter

import numpy as np
from msgspec.structs import replace

from quorum.archive import catalog
from quorum.archive.import_report import ImportReport
from quorum.archive.layout import MARKET_KINDS, TEXT_KINDS
from quorum.archive.reader.coarse_bars import CoarseBarFilter
from quorum.archive.reader.corporate_actions import SILENCE_NS, ArchivedActions
from quorum.archive.reader.event_reader import RANKS, read_events
from quorum.archive.reader.files import READ_ROWS, WHOLE_BYTES, Place, SourceFile, can_skip, extent_of_keys, keys
from quorum.archive.reader.listing import ALWAYS
from quorum.archive.reader.locate import ArchiveRoot, file_sequences, find_files, journal_files, root_of
from quorum.archive.reader.merge import Deduplicator, RowStream, merge
from quorum.archive.reader.prefetching import prefetch
from quorum.archive.reader.refused_records import counted, read_refused, without
from quorum.archive.reader.row_groups import RowFilter, in_batches
from quorum.archive.reader.row_reader import RowReader
from quorum.archive.reader.rows import Rows
from quorum.archive.reader.series import SERIES, may_read_series, read_series
from quorum.archive.reader.session_closes import SessionCloses
from quorum.archive.rows_read import Covered, InputRows
from quorum.archive.stored_reports import UNMODELED, unmodeled_reports
from quorum.files.untrusted_paths import file_sha256
from quorum.ledger.corporate_actions import splits_among, without_splits
from quorum.market.frame import ArchivedSeries, Columns, Frame, Published
from quorum.schemas.base import MARKET, Event, base_of
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.topics import TOPIC_OF

GROUP_BYTES = 1 << 20
"""Approximate size of a group of small files that are read together, which saves the cost per call."""
AHEAD = 2
"""Number of groups per sequence to read ahead. A third would push them out of the CPU cache."""
ROWS_PER_INSTRUMENT = 32_768
"""Rows to read at once for each instrument of a small book. More would mostly cost memory."""
BUFFERED_ROWS = 2 * READ_ROWS
"""Rows to read at a time, divided among all file sequences."""
MOST_SHARES = 128
"""Most parts into which they are divided. With smaller ones, the calls would cost far more than the rows."""


class NoMarketDataError(ArchiveError):
    """An archive has no row of a book's instruments in a time span."""


def open_archive(
    path: Place,
    book: Book,
    start_ns: int | None = None,
    end_ns: int | None = None,
    *,
    named_at: int = 0,
    covered: Covered | None = None,
) -> Archive:
    """Open an archive, or a single file in archive columns, for a book.

    Only events observed from `start_ns` to before `end_ns` are read, and only within what an earlier run has `covered`.
    If tickers have changed, the book's ids are taken as those in use at the time `named_at`, in ns, or else at the
    start. Raises ArchiveError if there is no archive, or if it has no row of the book's instruments.
    """
    start = start_ns or ALWAYS[0]
    end = ALWAYS[1] if end_ns is None else end_ns
    read_until = min(end, covered.inputs_until) if covered else end
    root = ArchiveRoot(path)
    stored = SessionCloses(book).stored_span(start, read_until)
    refused = read_refused(root, *stored)
    files = without(find_files(root, *stored), refused)
    archive = Archive(root, files, book, start, end, named_at=named_at, covered=covered)
    archive.refused = counted(refused, archive.instruments)
    archive.has_session = bool(journal_files(root, book.name, start, read_until))
    archive.require_instruments()
    return archive


def period_of_data(path: Place, book: Book) -> str:
    """Return the end of an error, with the days for which an archive has a book's prices; empty if it has none."""
    try:
        first, last = open_archive(path, book).span
    except ArchiveError:
        return ""
    days = (np.datetime64(at, "ns").astype("datetime64[D]") for at in (first, last))
    return "; its prices are from {} to {}".format(*days)


class Archive:
    """An archive, read for one book; see `open_archive`.

    Each call of `frames`, `texts` or `control` starts again from the beginning.
    """

    def __init__(
        self,
        root: Place | ArchiveRoot,
        files: Sequence[SourceFile],
        book: Book,
        start_ns: int,
        end_ns: int,
        *,
        named_at: int = 0,
        covered: Covered | None = None,
    ) -> None:
        self._root = root_of(root)
        self.root = self._root.place
        self.instruments = tuple(instrument.id for instrument in book.instruments)
        self.dropped = 0
        """Market rows that the last read skipped as exact duplicates of a recent row."""
        self.contradicting = 0
        """Market rows of a lake that the last read skipped because they contradict an earlier row with the same id."""
        self.refused: dict[str, int] = {}
        """Records of a lake that are skipped because the live system refused them, counted by reason."""
        self.has_session = False
        """Whether the lake contains the journal of the book's own live session for this time span."""
        places = sorted(range(len(self.instruments)), key=lambda k: (book.instruments[k].traded, self.instruments[k]))
        self._places = None if places == sorted(places) else np.array(places)
        self._book = book = replace(book, instruments=tuple(book.instruments[k] for k in places))
        """The book with its instruments as the rows of one moment come: those that it only reads first, then by id."""
        self._start_ns = start_ns
        self._end_ns = end_ns
        self._covered = covered = _narrowed(covered, start_ns, end_ns)
        self.names_text_keys = bool(book.text.keys)
        self._closes = SessionCloses(book)
        has_actions = not self._root.single_file and "actions" in self._root.folders
        known = find_files(self._root, *ALWAYS) if has_actions else files
        self.files = (*(f for f in files if f.kind != "actions"), *(f for f in known if f.kind == "actions"))
        self._series_files: list[SourceFile] = []
        """Those from before the start too, because a value holds until the next one."""
        if may_read_series(book):
            self._series_files = [
                file for file in find_files(self._root, ALWAYS[0], end_ns, SERIES) if file.kind in SERIES
            ]
            self.files += tuple(
                file for file in self._series_files if file.hi <= self._closes.stored_span(start_ns, end_ns)[0]
            )
        priced = start_ns, covered.prices_until
        told_until = min(end_ns, covered.inputs_until + SILENCE_NS * covered.ends_delisted)
        self.actions = ArchivedActions(book, known, lambda: self._reports, priced, told_until, named_at or start_ns)
        stored = self._closes.stored_span(covered.prices_from, covered.prices_until)
        self._row_filter = RowFilter(frozenset(self.actions.keys), *stored)
        self._reader = RowReader(self.actions.keys, self._row_filter)
        self._first_files: Iterator[SourceFile] = iter(())
        """Kept, so that they are still fetched while the replay gets ready. It begins with the same files."""

    def frames(self, batch_rows: int = READ_ROWS) -> Iterator[Frame]:
        """Yield the bars, trades and quotes in replay order (by `observed_at`), in frames of at most `batch_rows` rows.

        The sequence of rows does not depend on `batch_rows`. Raises ArchiveError at an invalid row.
        """
        dedup = Deduplicator(
            tuple(each.id for each in self._book.instruments), of_lake=any(file.of_lake for file in self.files)
        )
        coarse_bars = CoarseBarFilter(self._book)
        has_ticks = any(file.kind != "bars" for file in self._market_files())
        # Bars are read fast enough by one thread. With two, the allocator keeps up to 30 MB more.
        with _reading_threads(2 if has_ticks else 1) as pool:
            for merged in map(coarse_bars.apply, dedup.read(lambda: merge(self._streams(pool)))):
                rows = merged if self._places is None else merged.of(self._places[merged.instrument])
                self.dropped = dedup.dropped - dedup.contradicting
                self.contradicting = dedup.contradicting
                for lo in range(0, len(rows), batch_rows):
                    part = rows.at(slice(lo, lo + batch_rows))
                    yield Frame(self.instruments, *Columns(*part.columns), (), self.published, part.depth, part.spreads)

    @cached_property
    def published(self) -> ArchivedSeries:
        """The series that the book might read, by name."""
        refused = read_refused(self._root, ALWAYS[0], self._end_ns) if self._series_files else []
        within_span = read_series(without(self._series_files, refused), self.instruments, self._end_ns)
        return ArchivedSeries(within_span, cache(self._series_of_any_time))

    def _series_of_any_time(self) -> dict[str, Published]:
        files = (file for file in find_files(self._root, *ALWAYS, SERIES) if file.kind in SERIES)
        return read_series(files, self.instruments, ALWAYS[1]) if may_read_series(self._book) else {}

    def series(self) -> Iterator[Event]:
        """Return the values of external series, such as earnings, that were published in the time span, as events.

        A replay does not call this: it gets them with its frames.
        """
        return self._events(("series",), frozenset((MARKET, *self.instruments)))

    def texts(self, since_ns: int = 0) -> Iterator[Event]:
        """Return tweets and news in replay order, limited to the subjects in the book's `text.keys` if it names any."""
        named = frozenset(self._book.text.keys)
        if self._covered.text_keys is None:
            return self._events(TEXT_KINDS, named or None, since_ns)
        with_texts = frozenset(self._covered.text_keys)
        return self._events(TEXT_KINDS, named & with_texts if named else with_texts, since_ns)

    def all_texts(self) -> Iterator[Event]:
        """Return tweets and news in replay order, whatever the book's `text.keys`."""
        return self._events(TEXT_KINDS, None)

    def funding(self) -> Iterator[Event]:
        """Return the funding rates of the book's perpetuals from the first price on.

        An earlier rate would make the run start before there are prices.
        """
        keys = frozenset(each.id for each in self._book.instruments if each.kind == "perpetual")
        return (rate for rate in (self._events(("funding",), keys) if keys else ()) if rate.observed_at >= self.span[0])

    def corporate_actions(self) -> list[CorporateActionTaken]:
        """Return the corporate actions from the requested start on, or else from the first price on."""
        since = max(self._covered.inputs_from, self._start_ns or self.span[0] - self._closes.reach_ns)
        until = self._covered.inputs_until if self._covered.ends_delisted else ALWAYS[1]
        return [each for each in self.actions.events if since <= each.observed_at < until]

    def split_adjusted_frames(self, *, in_latest_shares: bool = False) -> Iterator[Frame]:
        """Yield `frames` without the jumps at stock splits, as rules and models see prices; see `without_splits`."""
        splits = splits_among(self.corporate_actions())
        return (without_splits(frame, splits, in_latest_shares=in_latest_shares) for frame in self.frames())

    def control(self) -> Iterator[Event]:
        """Return the recorded commands to this book, such as pause and resume, in replay order."""
        return self._events(("control",), frozenset((self._book.name,)))

    def targets(self) -> Iterator[Event]:
        """Yield the recorded target positions if the book's strategy is `external`; any other is run again instead.

        A target that refers to a sequence number of the live journal is tied to its time instead.
        """
        if self._book.strategy.rule == "external":
            for each in self._events(("targets", "external-targets"), frozenset((self._book.name,))):
                if isinstance(each, TargetsStated):
                    yield replace(each, saw=0, bar_end=each.bar_end or each.occurred_at) if each.saw else each

    @cached_property
    def span(self) -> tuple[int, int]:
        """First and last `observed_at` of the market rows of the book's instruments. Raises ArchiveError."""
        files = self._market_files()
        extent_of = cache(partial(extent_of_keys, wanted=self._row_filter.keys))

        # From either end, the files are opened only until none of the rest can have a row beyond those found.
        last, first = ALWAYS
        for file in sorted(files, key=attrgetter("lo")):
            if file.lo < first and (times := extent_of(file)):
                first = min(first, *times)
        for file in sorted(files, key=attrgetter("hi"), reverse=True):
            if file.hi > last and (times := extent_of(file)):
                last = max(last, *times)

        if last < first:
            self.require_instruments()
        return max(self._start_ns, first), min(self._covered.prices_until, last)

    @cached_property
    def _reports(self) -> list[ImportReport]:
        root = self._root
        return list(unmodeled_reports(root.opened[0])) if not root.single_file and UNMODELED in root.folders else []

    @cached_property
    def unmodeled(self) -> dict[str, dict[str, list[int]]]:
        """The times of events in this period that a backtest does not model, by instrument and name of the caveat."""
        found = {key: dict(noted) for key, noted in sorted(self.actions.noted.items())}
        span = range(self._start_ns, self._covered.inputs_until)
        for report in self._reports:
            for key in sorted(report.unmodeled.keys() & set(self.instruments)):
                known = found.setdefault(key, {})
                for kind, times in report.unmodeled[key].items():
                    known[kind] = sorted({*known.get(kind, ()), *(at for at in times if at in span)})
        return found

    def unused(self) -> dict[str, list[str]]:
        """Return the traded instruments with imported data that the book does not read, by the kind of that data."""
        root = self._root
        book = self._book
        if root.single_file or catalog.FOLDER not in root.folders:
            return {}
        held = catalog.read_catalog(root.opened[0])
        found = dict[str, list[str]]()
        extras = held.extras
        has_series = may_read_series(book)
        funded = {key for key, kinds in extras.items() if "funding" in kinds}
        if funded.isdisjoint(self.instruments) and (stray := sorted(funded - held.definitions.keys())):
            found["funding without prices"] = stray
        for each in (each for each in book.instruments if each.traded):
            is_read = {"funding": each.kind == "perpetual", "actions": each.kind == "spot", "series": has_series}
            for key in dict.fromkeys((each.id, base_of(each.id), base_of(each.id).rsplit(".", 1)[0])):
                has_readers = bool(book.analysts.models) and key in (book.text.keys or (key,))
                for kind in sorted(extras.get(key, ())):
                    if not is_read.get(kind, has_readers):
                        found.setdefault(kind, []).append(each.id)
        return found

    def file_digests(self) -> tuple[InputRows, ...]:
        """Describe the files in the time span by kind, to check a run that has stored nothing else.

        Market data files that are ruled out by their statistics are omitted, because they are not read.
        """
        files = [file for file in self.files if file.kind not in MARKET_KINDS or not can_skip(file, self._row_filter)]
        kinds = sorted({file.kind for file in files})
        return tuple(self._files_of_kind(kind, [file for file in files if file.kind == kind]) for kind in kinds)

    def require_instruments(self) -> None:
        """Raise NoMarketDataError unless the archive has prices of at least one of the book's instruments.

        It must also have prices of every pair that the book needs to convert currencies.
        """
        found: set[str] = set()
        pairs = {
            self._book.instruments[k].id: currency for currency, legs in self._book.conversions.items() for k, _ in legs
        }
        self._first_files = prefetch(self._market_files(), self._row_filter)
        for file in self._first_files:
            found |= keys(file)
            if not found.isdisjoint(self.actions.keys) and found.issuperset(pairs):
                return
        for pair in () if found.isdisjoint(self.actions.keys) else sorted(pairs.keys() - found):
            raise NoMarketDataError(
                f"{self.root}: has no prices of {pair} in this time span, so {pairs[pair]} cannot be converted into"
                f" {self._book.currency}; import them"
            )
        held = f", only for {', '.join(sorted(found))}" if found else ""
        raise NoMarketDataError(
            f"{self.root}: has no market data for {', '.join(self.instruments)} in this time span{held}"
        )

    def _market_files(self) -> list[SourceFile]:
        return [file for file in self.files if file.kind in MARKET_KINDS]

    def _streams(self, pool: ThreadPoolExecutor) -> list[RowStream]:
        found = file_sequences(self._market_files())
        most = min(READ_ROWS, ROWS_PER_INSTRUMENT * len(self.instruments))
        read_rows = min(most, BUFFERED_ROWS // min(len(found) or 1, MOST_SHARES) + 1)
        closes = self._closes
        span = (self._covered.prices_from, self._covered.prices_until)
        return [
            RowStream(files[0].lo - closes.reach_ns, closes.apply(self._read_ahead(files, read_rows, pool), *span))
            for files in found
        ]

    def _read_ahead(self, sequence: Sequence[SourceFile], read_rows: int, pool: ThreadPoolExecutor) -> Iterator[Rows]:
        """Yield the rows of consecutive files while threads read the next ones."""
        waiting: deque[tuple[Iterator[Rows], Future[Rows | None]]] = deque()
        groups = in_batches(prefetch(sequence, self._row_filter), lambda file: file.size, GROUP_BYTES)
        while True:
            while len(waiting) < AHEAD and (group := next(groups, None)):
                source: Iterator[Rows] = map(self.actions.renamed, self._reader.rows(group, read_rows))
                waiting.append((source, pool.submit(next, source, None)))
            if not waiting:
                return
            source, future = waiting.popleft()
            rows = future.result()
            if rows is not None:
                waiting.appendleft((source, pool.submit(next, source, None)))
                yield rows

    def _events(self, kinds: tuple[str, ...], keys: frozenset[str] | None, since_ns: int = 0) -> Iterator[Event]:
        files = [file for file in self.files if file.kind in kinds and file.hi >= since_ns]
        since = max(self._start_ns, self._covered.inputs_from, since_ns)
        return read_events(file_sequences(files), keys, since, self._covered.inputs_until)

    def _files_of_kind(self, kind: str, files: Sequence[SourceFile]) -> InputRows:
        named = prefetch(sorted(files, key=lambda file: file.name), self._row_filter)
        lines = "".join(f"{_digest(file)}  {file.name}\n" for file in named)
        size = sum(file.size for file in files)
        return InputRows(str(self.root), kind, files=len(files), bytes=size, sha256=sha256(lines.encode()).hexdigest())


def _digest(file: SourceFile) -> str:
    """Return the SHA-256 of a file.

    For a large object that is not fully cached, this is the digest kept by its store. If the store has none, the
    object is fetched whole, because an ETag is not a digest.
    """
    if file.mirror and file.size > WHOLE_BYTES and not file.mirror.is_whole and (kept := file.mirror.sha256()):
        return kept
    with file.opened() as opened:
        opened.fetch([(0, file.size)])
        return file_sha256(opened.path)


def _narrowed(covered: Covered | None, start_ns: int, end_ns: int) -> Covered:
    """Return the part of a time span that a run has covered, or all of it."""
    if covered is None:
        return Covered(prices_from=start_ns, prices_until=end_ns, inputs_from=ALWAYS[0], inputs_until=end_ns)
    return replace(
        covered,
        prices_from=max(start_ns, covered.prices_from),
        prices_until=min(end_ns, covered.prices_until),
        inputs_until=min(end_ns, covered.inputs_until),
    )


@contextmanager
def _reading_threads(count: int) -> Iterator[ThreadPoolExecutor]:
    """Yield a pool whose threads end after the block, but are not waited for.

    The garbage collector may close an abandoned generator anywhere, even while `threading` holds the lock that joining
    a thread needs.
    """
    pool = ThreadPoolExecutor(count, "archive")
    try:
        yield pool
    finally:
        pool.shutdown(wait=False)


def archived_inputs(source: Archive) -> Generator[Event]:
    """Merge an archive's texts, commands, targets, funding rates and corporate actions in journal order.

    Close it after a replay, which ends with the prices: the garbage collector may print an error when it does that.
    """
    yield from heapq.merge(
        source.control(),
        source.targets(),
        source.texts(),
        source.funding(),
        source.corporate_actions(),
        key=lambda event: (event.observed_at, RANKS[TOPIC_OF[type(event)]]),
    )
