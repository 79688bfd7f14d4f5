"""Checks an archive for gaps, duplicates, disorder, clock skew and sources that contradict each other.

Rows are measured as in an import, and nothing is changed. All rows of one instrument and kind are in memory at a time,
at about 70 bytes each, and so are all imported daily bars.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Any

import msgspec
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive import calendars
from quorum.archive.catalog import read_catalog
from quorum.archive.import_report import Gaps, Outliers
from quorum.archive.instrument_definition import value_of
from quorum.archive.layout import MARKET_KINDS, by_value
from quorum.archive.reader.files import SeriesFiles, SourceFile, read_columns, read_series
from quorum.archive.reader.locate import LAKE, archive_files
from quorum.archive.stored_reports import REPORTS
from quorum.archive.yearly_files import SHARED
from quorum.connectors.external_data import printable, try_decode, utc
from quorum.connectors.store.protocol import Store
from quorum.importers.checks.wrong_prices import PriceCheck, WrongPrices
from quorum.importers.downloads.progress import FOLDER as BACKFILLS
from quorum.importers.files.batch import TIMES, clock_skew_ms
from quorum.importers.files.raw_tables import Progress
from quorum.importers.files.row_statistics import PRICED, gaps, market_measures, shown_times
from quorum.importers.instruments.trading_hours import bars_between
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.errors import ArchiveError

Part = tuple[SeriesFiles, pa.Table]
Source = tuple[str, pa.Table]
"""The name of a source, and its rows of one series."""


class SeriesFound(msgspec.Struct, kw_only=True):
    """The problems, such as gaps and duplicates, that a check of an archive has found in one series of data."""

    key: str
    kind: str
    source: str
    interval_ns: int = 0
    """Length of bars; 0 for other kinds."""
    rows: int
    first: str
    last: str
    gaps: Gaps | None = None
    """None if other sources have the same instrument too: see `Together`."""
    outliers: Outliers | None = None
    """Shown, but not an error by themselves: a crash is real."""
    wrong_prices: list[WrongPrices] = []
    duplicates: int = 0
    """Number of rows with the id of an earlier one."""
    early: int = 0
    """Number of rows received before they occurred."""
    clock_skew_ms: int = 0
    """Correction that the receive times need, computed as in `quorum import --clock-skew auto`."""
    clock_note: str = ""

    @property
    def wrong(self) -> bool:
        """Whether the series has a real fault, such as a gap, a duplicate or prices that can refuse a backtest."""
        has_wrong_prices = any(each.kind != "jump" for each in self.wrong_prices)
        return bool((self.gaps and self.gaps.holes) or self.duplicates or self.early or has_wrong_prices)


class Together(msgspec.Struct, kw_only=True):
    """Gaps that remain when all sources of an instrument are combined."""

    key: str
    kind: str
    interval_ns: int = 0
    sources: int
    gaps: Gaps


class FileFound(msgspec.Struct):
    """An archive file in which a check has found a defect, so Quorum cannot have written it that way."""

    file: str
    fault: str


class Overlap(msgspec.Struct, kw_only=True):
    """Rows that two sources have in common."""

    key: str
    kind: str
    sources: tuple[str, str]
    rows: int
    """Number of ids that both sources have."""
    differing: int
    """Number of these whose price or time differs."""
    largest_pct: float = 0.0
    """Largest difference in price."""
    at: str = ""
    """Time of the first difference."""


@dataclass
class DataFaults:
    """All problems that a check of an archive's data has found."""

    series: list[SeriesFound] = field(default_factory=list)
    together: list[Together] = field(default_factory=list)
    files: list[FileFound] = field(default_factory=list)
    overlaps: list[Overlap] = field(default_factory=list)

    @property
    def wrong(self) -> bool:
        """Whether the check found a real fault, such as a damaged file, a gap or conflicting rows.

        `--strict` then fails.
        """
        is_holed = any(each.gaps.holes for each in self.together)
        is_wrong = any(each.wrong for each in self.series) or any(each.differing for each in self.overlaps)
        return bool(self.files) or is_holed or is_wrong


def check_archive(store: Store, progress: Progress = lambda _: None) -> DataFaults:
    """Check all files of an archive or a lake. Raises ArchiveError if it is neither, and StoreError on a failure."""
    found = DataFaults()
    names = source_names(store)
    definitions = read_catalog(store).definitions
    by_key: dict[tuple[str, str], list[SourceFile]] = defaultdict(list)
    shares: dict[str, int] = {}
    for file in archive_files(store):
        keys = _keys(file, found)
        shares[file.name] = file.size // max(1, len(keys))
        progress(file.size - shares[file.name] * len(keys))
        for key in keys:
            by_key[file.kind, key].append(file)
    action_files = {file: None for (kind, _), files in by_key.items() if kind == "actions" for file in files}
    price_check = PriceCheck(store, list(action_files))
    shared: dict[str, dict[str, list[Part]]] = {}
    for (kind, key), files in sorted(by_key.items()):
        facts = definitions[key].facts if key in definitions else {}
        calendar = value_of(facts, "calendar")
        for series, tables in _read(key, files, shared).items():
            sources = [(names.get((kind, digest), digest), table) for digest, table in tables.items()]
            are_several = kind in MARKET_KINDS and len(tables) > 1
            together = _gaps_together(kind, list(tables.values()), calendar) if are_several else None
            about: dict[str, Any] = {"key": printable(key), "kind": kind, "interval_ns": series.interval_ns}
            if together:
                found.together.append(Together(**about, sources=len(tables), gaps=together))
            for source, table in sources:
                found.series.append(_measured(about, source, table, calendar))
                found.series[-1].gaps = None if together else found.series[-1].gaps
                found.series[-1].wrong_prices = price_check.wrong_prices(key, facts, table) if kind == "bars" else []
            found.overlaps += filter(None, (_overlap(series, *pair) for pair in _pairs(kind, sources)))
        progress(sum(shares[file.name] for file in files))
    return found


def source_names(store: Store) -> dict[tuple[str, str], str]:
    """Return the readable names of sources, which imports and backfills have recorded, by kind and digest."""
    names = {}
    for folder in (REPORTS, BACKFILLS):
        for listed in store.list(f"{folder}/"):
            kind, _, digest = listed.key.rpartition("/")[2].removesuffix(".json").partition("-")
            report = try_decode(store.get(listed.key) or b"", dict[str, Any]) or {}
            name = f"backfill of {report['exchange']}" if report.get("exchange") else report.get("source", digest)
            names[kind, digest] = printable(str(name))
    return names


def _keys(file: SourceFile, found: DataFaults) -> list[str]:
    """Return the keys in a file, and note errors that concern the whole file."""
    name = f"{LAKE}/{file.name}" if file.of_lake else file.name
    try:
        table = read_columns(file, ("key", "observed_at"))
    except ArchiveError as error:
        found.files.append(FileFound(name, error.without_path))
        return []
    at = table["observed_at"].to_numpy()
    late = int(np.count_nonzero(np.diff(at) < 0))
    if not len(at):
        found.files.append(FileFound(name, "is empty"))
    elif late:
        found.files.append(FileFound(name, f"is not sorted: {late:,} rows are earlier than the row before them"))
    return sorted(pc.unique(table["key"]).to_pylist())


def _read(
    key: str, files: Iterable[SourceFile], shared: dict[str, dict[str, list[Part]]]
) -> dict[SeriesFiles, dict[str, pa.Table]]:
    """Return the rows of a key by series and source, sorted by time. `shared` keeps the files that all keys need."""
    parts: dict[SeriesFiles, dict[str, list[pa.Table]]] = defaultdict(lambda: defaultdict(list))
    for file in files:
        columns = (*TIMES, *PRICED.get(file.kind, ["id"]))
        if file.source != SHARED:
            for series, table in read_series(file, columns, key):
                parts[series][file.source].append(table)
            continue
        if file.name not in shared:
            shared[file.name] = defaultdict(list)
            for series, table in read_series(file, (*columns, "source")):
                shared[file.name][series.key].append((series, table))
        for series, table in shared[file.name].pop(key):
            for source, rows in by_value(table, "source"):
                parts[series][source].append(rows.drop_columns("source"))
    return {
        series: {source: pa.concat_tables(tables).sort_by("observed_at") for source, tables in sources.items()}
        for series, sources in parts.items()
    }


def _measured(about: Mapping[str, Any], source: str, table: pa.Table, calendar: str) -> SeriesFound:
    occurred, at = (table[name].to_numpy() for name in TIMES)
    shown = shown_times(about["kind"], table)
    found = SeriesFound(**about, source=source, rows=len(at), first=utc(shown[0]), last=utc(shown[-1]))
    found.duplicates = len(at) - pc.count_distinct(table[_id(found.kind)]).as_py()
    found.early = int(np.count_nonzero(at < occurred))
    try:
        found.clock_skew_ms = clock_skew_ms([at - occurred])
    except ArchiveError as error:
        found.clock_note = error.problem
    if found.kind in MARKET_KINDS:
        found.gaps, found.outliers = _measures(found.kind, table, calendar)
    return found


def _measures(kind: str, table: pa.Table, calendar: str) -> tuple[Gaps | None, Outliers | None]:
    """Return the gaps and outliers of sorted rows. No bar is missing while the instrument's calendar has no session."""
    holes, outliers = market_measures(kind, table)
    interval_ns = table["interval_ns"][0].as_py() if kind == "bars" else 0
    if holes and calendar in calendars.names() and 0 < interval_ns <= NS_PER_DAY:
        opened, firsts = np.unique(table["number"].to_numpy(), return_index=True)
        places = np.append(0, 1 + bars_between(calendar, opened, interval_ns)).cumsum()
        holes = gaps([(places, shown_times(kind, table)[firsts])], holes.unit)
    return holes, outliers


def _gaps_together(kind: str, tables: list[pa.Table], calendar: str) -> Gaps | None:
    combined = pa.concat_tables(tables)
    _, first = np.unique(combined["number"].to_numpy(), return_index=True)
    return _measures(kind, combined.take(first), calendar)[0]


def _id(kind: str) -> str:
    return "number" if kind in MARKET_KINDS else "id"


def _pairs(kind: str, sources: list[Source]) -> Iterator[tuple[Source, Source]]:
    """Yield pairs of sources whose ids can overlap. Thousands of consecutive sources have no such pair."""
    ends = sorted((*pc.min_max(table[_id(kind)]).as_py().values(), n) for n, (_, table) in enumerate(sources))
    for n, (_, last, one) in enumerate(ends, 1):
        for first, _, other in islice(ends, n, None):
            if first > last:
                break
            yield sources[one], sources[other]


def _overlap(series: SeriesFiles, *sources: Source) -> Overlap | None:
    """Compare rows with the same id: price and time for market data, only time for texts."""
    names, tables = zip(*sources, strict=True)
    _, *rows = np.intersect1d(*(table[_id(series.kind)].to_numpy() for table in tables), return_indices=True)
    one, other = (table.take(shared) for table, shared in zip(tables, rows, strict=True))
    if not one.num_rows:
        return None
    difference = np.zeros(one.num_rows)
    for name in {"close", "price", "bid", "ask"}.intersection(one.column_names):
        prices = other[name].to_numpy()
        difference = np.maximum(difference, np.abs(one[name].to_numpy() - prices) / np.abs(prices))
    at = one["occurred_at"].to_numpy()
    differing = at[(difference > 0) | (at != other["occurred_at"].to_numpy())]
    return Overlap(
        key=printable(series.key),
        kind=series.kind,
        sources=names,
        rows=one.num_rows,
        differing=len(differing),
        largest_pct=float(f"{100 * difference.max():.4g}"),
        at=utc(differing[0]) if len(differing) else "",
    )
