"""Fetches the missing history of a market into an archive, several portions at a time.

A portion is one month of bars or one hour of trades. Its files are written once it is complete, and then it is recorded
as complete. An interrupt therefore loses only the portions in progress, and a resumed run produces the same bytes as an
uninterrupted one.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from dataclasses import dataclass, field
from typing import Any, TypeVar

import numpy as np
import pyarrow as pa

from quorum.connectors.archive.folders import SCHEMAS, TOPIC_FOLDERS, discard, write
from quorum.connectors.archive.held import ArchiveFile, read_columns
from quorum.connectors.backfill.spans import Span, hours, months, subtract
from quorum.connectors.backfill.state import BackfillRequest, CompletedSpans
from quorum.connectors.backfill.venue import Candle, Trade, Venue
from quorum.connectors.importers.batch import Batch
from quorum.connectors.importers.examine import examine
from quorum.connectors.importers.measures import GapCounter
from quorum.connectors.importers.raw import ROW
from quorum.connectors.importers.report import Dropped, Gaps, Report
from quorum.connectors.importers.settings import Settings
from quorum.connectors.store.protocol import Store
from quorum.schemas.base import NS_PER_DAY, NS_PER_MS, NS_PER_S, market_id
from quorum.schemas.errors import VenueError

PORTIONS = 4
"""Number of portions fetched concurrently. They are held in memory, and lost on an interrupt."""
CALLS = 8
"""Maximum number of concurrent requests. ccxt enforces the exchange's own limits."""
SIDES = {"buy": 1, "sell": -1}
EARLIEST_MS = NS_PER_DAY // NS_PER_MS
"""Time from which on an exchange is asked for its oldest candle."""
T = TypeVar("T")
Progress = Callable[[int], None]
"""Called with the additional time span that is done, in ns."""


@dataclass
class Outcome:
    """Result of a backfill."""

    begins_ns: int
    """Start of the exchange's own data, or of the requested time if that is later."""
    fetched: list[Span] = field(default_factory=list)
    rows: int = 0
    """Number of rows added to the archive."""
    dropped: dict[str, Dropped] = field(default_factory=dict)
    files: int = 0
    gaps: Gaps | None = None
    """Gaps in the whole requested time, whether fetched now or earlier."""


async def backfill(
    venue: Venue, store: Store, request: BackfillRequest, progress: Progress = lambda _: None
) -> Outcome:
    """Fetch what is missing. Raises VenueError, ArchiveError or StoreError; portions completed by then are kept."""
    completed = CompletedSpans(store, request)
    missing = subtract((request.since_ns, request.until_ns), completed.spans)
    outcome = Outcome(request.since_ns)
    if missing:
        begins_ns = min(await _first_available_ns(venue, request), request.until_ns)
        if missing[0][0] == request.since_ns:
            outcome.begins_ns = max(request.since_ns, begins_ns)
        spans = [(max(lo, begins_ns), hi) for lo, hi in missing if hi > begins_ns]
        progress(request.until_ns - request.since_ns - sum(hi - lo for lo, hi in spans))
        cut = _cut(request.kind)
        work = iter([portion for span in spans for portion in cut(span)])
        job = _Job(venue, store, request, completed, outcome, progress, asyncio.Semaphore(CALLS))
        await _gather([job.run(work) for _ in range(PORTIONS)])
    outcome.gaps = (
        _funding_gaps(store, request) if request.kind == "funding" else _gaps(store, request, outcome.begins_ns)
    )
    return outcome


def _cut(kind: str) -> Callable[[Span], Iterator[Span]]:
    return hours if kind == "trades" else months


async def _gather(jobs: list[Coroutine[Any, Any, T]]) -> list[T]:
    """Return the results of all jobs. The first error cancels the others and is raised by itself."""
    tasks = [asyncio.ensure_future(job) for job in jobs]
    try:
        return await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def _first_available_ns(venue: Venue, request: BackfillRequest) -> int:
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


@dataclass
class _Job:
    """One of several workers that share the portions."""

    venue: Venue
    store: Store
    request: BackfillRequest
    completed: CompletedSpans
    outcome: Outcome
    progress: Progress
    calls: asyncio.Semaphore

    async def run(self, work: Iterator[Span]) -> None:
        """Process portions until none is left."""
        for portion in work:
            fetch = {"bars": self._bars, "trades": self._trades, "funding": self._funding}[self.request.kind]
            self._save(portion, await fetch(portion))

    async def _bars(self, portion: Span) -> pa.Table:
        step = self.request.interval_ns
        opens, until = (_first_open(at, step) for at in portion)
        width = self.venue.page * step
        windows = [(at, min(at + width, until)) for at in range(opens, until, width)]
        answers = await _gather([self._candles(window) for window in windows])
        return _bars([candle for answer in answers for candle in answer], self.request)

    async def _candles(self, window: Span) -> list[Candle]:
        opens, until = window
        step = self.request.interval_ns // NS_PER_MS
        async with self.calls:
            found = await self.venue.candles(self.request.timeframe, opens // NS_PER_MS, until // NS_PER_MS, step)
        self.progress(until - opens)
        return found

    async def _trades(self, portion: Span) -> pa.Table:
        found: list[Trade] = []
        at, until = portion
        async for page in _throttled(self.calls, self.venue.trades(at // NS_PER_MS, until // NS_PER_MS)):
            found += page
            reached = max((trade["timestamp"] for trade in page), default=0) * NS_PER_MS
            if reached > at:
                self.progress(reached - at)
                at = reached
        self.progress(until - at)
        return _trades(found, self.request)

    async def _funding(self, portion: Span) -> pa.Table:
        async with self.calls:
            found = await self.venue.funding(portion[0] // NS_PER_MS, portion[1] // NS_PER_MS)
        self.progress(portion[1] - portion[0])
        key, times = self.request.instrument, [at * NS_PER_MS for at, _ in found]
        ids, rates = [market_id(key, "funding", at) for at in times], [rate for _, rate in found]
        return pa.table([ids, [key] * len(ids), times, times, rates], schema=_plain_schema("funding"))

    def _save(self, portion: Span, fetched: pa.Table) -> None:
        """Write a portion to the archive, merged with existing rows of its month or hour, and record it as complete."""
        request, outcome = self.request, self.outcome
        folder = _folder(request.kind, portion[0])
        existing = [
            read_columns(self.store, file, SCHEMAS[request.kind].names) for file in _files(self.store, request, folder)
        ]
        table = pa.concat_tables([*existing, fetched])
        report = Report(source=request.source, path="", source_sha256="", kind=request.kind)
        table = table.append_column(ROW, pa.array(np.arange(1, table.num_rows + 1)))
        rows = examine(Batch(request.kind, table, report, received=False), _settings(request))
        if rows.num_rows:
            keys = write(self.store, request.kind, rows, request.source)
            discard(self.store, request.kind, request.source, keys, within=folder)
            outcome.files += len(keys)
        self.completed.add(portion)
        outcome.fetched.append(portion)
        outcome.rows += rows.num_rows - sum(each.num_rows for each in existing)
        for reason, dropped in report.dropped.items():
            if not reason.startswith("exact duplicate"):  # expected, because pages and portions overlap
                outcome.dropped.setdefault(reason, Dropped(0, dropped.example)).rows += dropped.rows


async def _throttled(calls: asyncio.Semaphore, pages: AsyncIterator[list[Trade]]) -> AsyncIterator[list[Trade]]:
    """Fetch each page only when the semaphore allows it."""
    while True:
        async with calls:
            page = await anext(pages, None)
        if page is None:
            return
        yield page


def _settings(request: BackfillRequest) -> Settings:
    return Settings(
        kind="bars" if request.kind == "bars" else "ticks",
        instrument=request.instrument,
        interval_ns=request.interval_ns,
    )


def _folder(kind: str, at_ns: int) -> str:
    """Return the folder of a trade's hour or another row's month, relative to the topic's."""
    at = np.datetime64(at_ns, "ns").astype("datetime64[s]").item()
    return f"{at:year=%Y/month=%m/}" if kind != "trades" else f"{at:year=%Y/month=%m/day=%d/hour=%H/}"


def _files(store: Store, request: BackfillRequest, folder: str) -> list[ArchiveFile]:
    """Return the files of this source that a folder already contains."""
    name = f"/{request.kind}-{request.digest}.parquet"
    listed = store.list(f"{TOPIC_FOLDERS[request.kind]}/{folder}")
    return [
        ArchiveFile(each.key, request.kind, request.digest, each.size) for each in listed if each.key.endswith(name)
    ]


def _bars(candles: list[Candle], request: BackfillRequest) -> pa.Table:
    opened = np.array([candle[0] for candle in candles], np.int64) * NS_PER_MS
    values = [pa.array([candle[place] for candle in candles], pa.float64()) for place in range(1, 6)]
    return _table(request, opened, opened + request.interval_ns, [*values, np.full(len(opened), request.interval_ns)])


def _trades(trades: list[Trade], request: BackfillRequest) -> pa.Table:
    try:
        number = np.array([int(trade["id"]) for trade in trades], np.int64)
    except (TypeError, ValueError, OverflowError):
        raise VenueError(
            f"{request.exchange}: its trade ids are not integers, so its trades cannot be fetched"
        ) from None
    made = np.array([trade["timestamp"] for trade in trades], np.int64) * NS_PER_MS
    values = [pa.array([trade[name] for trade in trades], pa.float64()) for name in ("price", "amount")]
    side = pa.array([SIDES.get(trade["side"], 0) for trade in trades], pa.int8())
    return _table(request, number, made, [*values, side])


def _table(request: BackfillRequest, number: Any, at: Any, values: list[Any]) -> pa.Table:  # noqa: ANN401 - arrays of either kind
    """Return a table in the archive's columns. The exchange has no receive times, so `occurred_at` is used."""
    key = pa.array([request.instrument] * len(at), pa.string())
    return pa.table([key, number, at, at, *values], schema=_plain_schema(request.kind))


def _plain_schema(kind: str) -> pa.Schema:
    return pa.schema([(each.name, pa.string() if each.name == "key" else each.type) for each in SCHEMAS[kind]])


def _funding_gaps(store: Store, request: BackfillRequest) -> Gaps:
    """Count the periods of eight hours, the longest between two payments at the large venues, that have no rate."""
    step, counter = NS_PER_DAY // 3, GapCounter("funding periods of 8 h")
    counter.expect(-(-request.since_ns // step), request.since_ns)
    for file in sorted(_files(store, request, "")):
        at = read_columns(store, file, ("observed_at",))["observed_at"].to_numpy()
        periods = np.unique(at[(at >= request.since_ns) & (at < request.until_ns)] // step)
        counter.add(periods, periods * step)
    counter.end(-(-request.until_ns // step))
    return counter.gaps()


def _gaps(store: Store, request: BackfillRequest, begins_ns: int) -> Gaps:
    """Read the rows back and count the gaps, from the start of the exchange's data to the requested end."""
    is_bars = request.kind == "bars"
    step = request.interval_ns if is_bars else 1
    counter = GapCounter(f"bars of {step / NS_PER_S:g} s" if is_bars else "trade ids")
    if is_bars:
        counter.expect(_first_open(begins_ns, step) // step, begins_ns)
    for portion in _cut(request.kind)((begins_ns, request.until_ns)):
        for file in _files(store, request, _folder(request.kind, portion[0])):
            table = read_columns(store, file, ("observed_at", "number"))
            at, number = table["observed_at"].to_numpy(), table["number"].to_numpy()
            inside = (at >= portion[0]) & (at < portion[1])
            counter.add(number[inside] // step, at[inside])
    if is_bars:
        counter.end(_first_open(request.until_ns, step) // step)
    return counter.gaps()
