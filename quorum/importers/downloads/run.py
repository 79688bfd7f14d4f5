"""Fetches the missing history of a market into an archive, several portions at a time.

A portion is one month of bars or one hour of trades. Its files are written once it is complete, and then it is recorded
as complete. An interrupt therefore loses only the portions in progress, and a resumed run produces the same bytes as an
uninterrupted one.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any

import numpy as np
import pyarrow as pa
from msgspec.structs import replace

from quorum.archive.catalog import changing_catalog
from quorum.archive.column_checks import Ints
from quorum.archive.import_report import NAMED_BARS, Gaps, ImportReport, RowFinding
from quorum.archive.instrument_definition import Facts, InstrumentDefinition
from quorum.archive.layout import HOUR, MONTH, SCHEMAS, TOPIC_FOLDERS, folder_of
from quorum.archive.reader.files import SourceFile, read_columns
from quorum.archive.reader.locate import ArchiveRoot, folder_files
from quorum.connectors.feeds.ccxt_exchange import Candle, together
from quorum.connectors.store.protocol import Store
from quorum.connectors.store.ranges import missing_ranges
from quorum.importers.downloads.exchange_history import ExchangeMarket, Trade
from quorum.importers.downloads.overlap import check_overlap
from quorum.importers.downloads.progress import BackfillRequest, CompletedSpans, Span
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.raw_tables import with_positions
from quorum.importers.files.row_statistics import gaps
from quorum.importers.files.row_validation import examine
from quorum.importers.files.settings import ImportSettings
from quorum.importers.instruments.evidence import Clues, ImportEvidence
from quorum.importers.merging import add_rows
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, NS_PER_S, market_id
from quorum.schemas.errors import VenueError

PORTIONS = 4
"""Number of portions fetched concurrently. They are held in memory, and lost on an interrupt."""
SIDES = {"buy": 1, "sell": -1}
EARLIEST_MS = NS_PER_DAY // NS_PER_MS
"""Time from which on an exchange is asked for its oldest candle."""
FUNDING_MIN = 480
"""The longest time between two funding payments at the large venues."""
Progress = Callable[[int], None]
"""Called with the additional time span that is done, in ns."""


@dataclass
class BackfillResult:
    """Result of a backfill."""

    begins_ns: int
    """Start of the exchange's own data, or of the requested time if that is later."""
    fetched: list[Span] = field(default_factory=list)
    rows: int = 0
    """Number of rows added to the archive."""
    dropped: dict[str, RowFinding] = field(default_factory=dict)
    widened: RowFinding | None = None
    files: int = 0
    gaps: Gaps | None = None
    """Gaps in the whole requested time, whether fetched now or earlier."""
    why_not_compared: str = ""
    """Why the stored bars could not be compared with the exchange's."""


async def backfill(
    venue: ExchangeMarket, store: Store, request: BackfillRequest, progress: Progress = lambda _: None
) -> BackfillResult:
    """Download the part of the requested bars, trades or funding rates that the archive does not have yet.

    Raises VenueError, ArchiveError or StoreError; what was completed by then is kept, and a later call resumes.
    """
    venue.check(request.kind, request.timeframe)
    if request.kind == "bars":  # a span that is recorded as complete is never fetched again
        until_ns = await venue.final_until(request.timeframe, request.until_ns, request.interval_ns)
        if until_ns <= request.since_ns:
            raise VenueError(f"{venue.name}: no candle of the requested time is final yet; try again later")
        request = replace(request, until_ns=until_ns)
    completed = CompletedSpans(store, request)
    outcome = BackfillResult(request.since_ns)
    job = _Job(venue, store, ArchiveRoot.of_store(store), request, completed, outcome, progress)
    if missing := missing_ranges([(request.since_ns, request.until_ns)], completed.spans):
        begins_ns = min(await _first_available_ns(venue, request), request.until_ns)
        if missing[0][0] == request.since_ns:
            outcome.begins_ns = max(request.since_ns, begins_ns)
        spans = [(max(lo, begins_ns), hi) for lo, hi in missing if hi > begins_ns]
        if spans and request.kind == "bars":
            outcome.why_not_compared = await check_overlap(venue, store, request)
        progress(request.until_ns - request.since_ns - sum(hi - lo for lo, hi in spans))
        work = iter([portion for span in spans for portion in portions(span, request.kind)])
        await together(job.run(work) for _ in range(PORTIONS))
    units = {"bars": f"bars of {request.interval_ns / NS_PER_S:g} s", "funding": "funding rates"}
    outcome.gaps = gaps(job.numbers(), units.get(request.kind, "trade ids"))
    return outcome


def define_market(
    store: Store, request: BackfillRequest, told: Facts, evidence: ImportEvidence
) -> dict[str, InstrumentDefinition]:
    """Add a downloaded instrument to the archive's catalog, and return the updated definitions by id.

    `told` is what the exchange says about it; the rest is inferred from the first downloaded file. Raises QuorumError.
    """
    kind = request.kind
    root = ArchiveRoot.of_store(store)
    starts = (lo for span in CompletedSpans(store, request).spans for lo, _ in portions(span, kind))
    if (first := next((file for at in starts for file in _files(root, request, at)), None)) is None:
        return {}
    if kind == "funding":
        evidence.add_extra(kind, [request.instrument])
    else:
        evidence.add_prices(kind, read_columns(first, SCHEMAS[kind].names), {request.instrument: Clues(told)})
    with changing_catalog(store) as catalog:
        return evidence.enter(catalog)


def portions(span: Span, kind: str) -> list[Span]:
    """Split a span at the beginning of each UTC month, or for trades of each hour."""
    lo, hi = span
    unit = f"datetime64[{'h' if kind == 'trades' else 'M'}]"
    first, last = np.array([lo, hi - 1], "datetime64[ns]").astype(unit).astype(np.int64)
    borders = np.arange(first + 1, last + 1).astype(unit).astype("datetime64[ns]").astype(np.int64).tolist()
    return list(pairwise([lo, *borders, hi])) if lo < hi else []


async def _first_available_ns(venue: ExchangeMarket, request: BackfillRequest) -> int:
    """Return where the exchange's own data begins. Earlier years are neither requested nor recorded as complete."""
    if request.kind == "funding":
        return 0
    if request.kind == "trades":
        return (await venue.first_trade() or 0) * NS_PER_MS
    first = await venue.first_candle(request.timeframe, EARLIEST_MS)
    return 0 if first is None else first * NS_PER_MS + request.interval_ns


def _first_open(since_ns: int, interval_ns: int) -> int:
    """Return the opening time of the first bar that closes at or after a time."""
    return -(-(since_ns - interval_ns) // interval_ns) * interval_ns


def _funding_numbers(times: Ints) -> Ints:
    """Number a span's start, its rates and its end, skipping a number for each missing rate.

    Venues change a market's interval, so each wait is measured by the longer of the waits before and after it.
    """
    waits = np.diff((times + NS_PER_MIN // 2) // NS_PER_MIN)
    waits[0] += 1  # a rate at the very start belongs to the span
    between = np.pad(waits[1:-1], 2)
    beside = np.maximum(between[:-2], between[2:])[: len(waits)]
    return np.append(0, np.cumsum(-(-waits // np.where(beside, np.minimum(beside, FUNDING_MIN), FUNDING_MIN))))


@dataclass
class _Job:
    """One backfill. Several calls of `run` share its portions."""

    venue: ExchangeMarket
    store: Store
    root: ArchiveRoot
    request: BackfillRequest
    completed: CompletedSpans
    outcome: BackfillResult
    progress: Progress

    async def run(self, work: Iterator[Span]) -> None:
        """Process portions until none is left."""
        fetch = {"bars": self._bars, "trades": self._trades, "funding": self._funding}[self.request.kind]
        for portion in work:
            self._save(portion, await fetch(portion))

    def numbers(self) -> Iterator[tuple[Ints, Ints]]:
        """Read the rows back, and yield their consecutive numbers with their times, file by file.

        Bars and rates are enclosed by the numbers that come before and after them, so that gaps at the ends count.
        """
        request = self.request
        ends = np.array([self.outcome.begins_ns, self.request.until_ns])
        if request.kind == "trades":
            yield from self._stored("number")
        elif request.kind == "funding":
            times = np.sort(np.concatenate([ends, *(at for at, _ in self._stored("observed_at"))]))
            yield _funding_numbers(times), times
        else:
            step = request.interval_ns
            yield (ends[:1] - 1) // step - 1, ends[:1]
            yield from ((opened // step, at) for opened, at in self._stored("number"))
            yield (ends[1:] - 1) // step, ends[1:]

    def _stored(self, column: str) -> Iterator[tuple[Ints, Ints]]:
        for lo, hi in portions((self.outcome.begins_ns, self.request.until_ns), self.request.kind):
            for file in _files(self.root, self.request, lo):
                table = read_columns(file, sorted({"observed_at", column}))
                at = table["observed_at"].to_numpy()
                inside = (at >= lo) & (at < hi)
                yield table[column].to_numpy()[inside], at[inside]

    async def _bars(self, portion: Span) -> list[Any]:
        step = self.request.interval_ns
        opens, until = (_first_open(at, step) for at in portion)
        width = self.venue.page * step
        answers = await together(self._candles(at, min(at + width, until)) for at in range(opens, until, width))
        candles = [candle for answer in answers for candle in answer]
        opened = np.array([candle[0] for candle in candles], np.int64) * NS_PER_MS
        values = ([candle[place] for candle in candles] for place in range(1, 6))
        return [opened, opened + step, opened + step, *values, [step] * len(candles)]

    async def _candles(self, opens: int, until: int) -> list[Candle]:
        step = self.request.interval_ns // NS_PER_MS
        found = await self.venue.candles(self.request.timeframe, opens // NS_PER_MS, until // NS_PER_MS, step)
        self.progress(until - opens)
        return found

    async def _trades(self, portion: Span) -> list[Any]:
        found: list[Trade] = []
        at, until = portion
        async for page in self.venue.trades(at // NS_PER_MS, until // NS_PER_MS):
            found += page
            reached = max((trade["timestamp"] for trade in page), default=0) * NS_PER_MS
            if reached > at:
                self.progress(reached - at)
                at = reached
        self.progress(until - at)
        try:
            number = np.array([int(trade["id"]) for trade in found], np.int64)
        except TypeError, ValueError, OverflowError:
            raise VenueError(
                f"{self.venue.name}: its trade ids are not integers, so its trades cannot be fetched"
            ) from None
        made = np.array([trade["timestamp"] for trade in found], np.int64) * NS_PER_MS
        values = ([trade[name] for trade in found] for name in ("price", "amount"))
        return [number, made, made, *values, [SIDES.get(trade["side"], 0) for trade in found]]

    async def _funding(self, portion: Span) -> list[Any]:
        found = await self.venue.funding(portion[0] // NS_PER_MS, portion[1] // NS_PER_MS)
        self.progress(portion[1] - portion[0])
        times = [at * NS_PER_MS for at, _ in found]
        return [
            [market_id(self.request.instrument, "funding", at) for at in times],
            times,
            times,
            [rate for _, rate in found],
        ]

    def _save(self, portion: Span, columns: list[Any]) -> None:
        """Write a portion to the archive, merged with existing rows of its month or hour, and record it as complete.

        `columns` are the archive's, except the key. The exchange has no receive times, so both times are the same.
        """
        request = self.request
        outcome = self.outcome
        schema = SCHEMAS[self.request.kind]
        place = schema.get_field_index("key")
        files = _files(self.root, self.request, portion[0])
        columns.insert(place, [request.instrument] * len(columns[0]))
        fetched = pa.table(columns, schema=schema.set(place, pa.field("key", pa.string())))
        table = pa.concat_tables([*(read_columns(file, schema.names) for file in files), fetched])
        report = ImportReport(source=request.source, kind=request.kind)
        settings = ImportSettings(kind="bars" if request.kind == "bars" else "ticks", is_own_file=False)
        rows = examine(ImportBatch(settings, report, with_positions(table)))
        if rows.num_rows:
            keys = add_rows(self.store, request.kind, request.source, rows, [file.name for file in files])
            outcome.files += len(keys)
        self.completed.add(portion)
        outcome.fetched.append(portion)
        outcome.rows += rows.num_rows - (table.num_rows - fetched.num_rows)
        for reason, dropped in report.losses.items():  # exact duplicates are expected: pages and portions overlap
            outcome.dropped[reason] = _joined(outcome.dropped.get(reason), dropped)
        if report.widened:
            outcome.widened = _joined(outcome.widened, report.widened)


def _joined(known: RowFinding | None, new: RowFinding) -> RowFinding:
    """Return the sum of a portion's finding and that of the earlier portions, which may name enough rows already."""
    if known is None:
        return new
    example = f"{known.example}; {new.example}" if known.rows < NAMED_BARS else known.example
    return RowFinding(known.rows + new.rows, example)


def _files(root: ArchiveRoot, request: BackfillRequest, at_ns: int) -> list[SourceFile]:
    """Return a source's files of a month, or for trades of an hour."""
    kind = request.kind
    digest = request.digest
    folder = f"{TOPIC_FOLDERS[kind]}/{folder_of(at_ns, HOUR if kind == 'trades' else MONTH)}"
    return [file for file in folder_files(root, folder) if file.path.name == f"{kind}-{digest}.parquet"]
