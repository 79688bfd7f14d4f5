"""Builds the processed layer of a lake from its raw records: `processed/bars/` and `processed/sentiment/`.

A file contains what was observed on one day. The rules are those of the live workers, so a rebuild from the same
records gives the same bytes. Bars have the columns of an archive, and a replay can read them as one.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from datetime import date
from functools import lru_cache
from typing import NamedTuple

import msgspec
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.layout import DAY, HOUR, SCHEMAS, encoded, folder_of
from quorum.connectors.store.protocol import Store
from quorum.lake.format.layout import hour_of, kind_of_file, read_file
from quorum.lake.processed.bars import INTERVALS, TRADE_COLUMNS, bars_of, is_late
from quorum.lake.processed.sentiment import SCHEMA, TEXT_COLUMNS, article_text, sentiment_of
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR
from quorum.schemas.errors import StoreError

HOURS = 24
CACHED_HOURS = 4
"""Number of hours of trades kept in memory."""
_TRADES = pa.schema([("key", pa.string()), *(SCHEMAS["trades"].field(name) for name in TRADE_COLUMNS[1:])])
_TEXT_FIELDS = {"tweets": ("author", "text"), "news": ("source", "title", "text")}


class BuildReport(NamedTuple):
    """What a build of the lake's derived bars and sentiment has written."""

    files: int
    rows: Counter[str]
    """Number of rows by type: bars of an interval, or sentiment."""
    late: Counter[str]
    """Number of trades that were too late for their bars, by interval."""


def build(
    store: Store, start: date | None = None, end: date | None = None, done: Callable[[date], None] = lambda _: None
) -> BuildReport:
    """Derive bars and hourly sentiment from a lake's raw records, and write them to its folder `processed/`.

    This covers the days from `start` to before `end`; the default is all days with records. Hours and bars that were
    incomplete when the newest record was observed are left for a later build. `done` is called for each day. Raises
    StoreError if the lake has no records of those days, or if it cannot be read or written.
    """
    raw = _Raw(store)
    days = [day for day in raw.days() if (start is None or day >= start) and (end is None or day < end)]
    if not days:
        raise StoreError(
            f"{store.where}: contains no ticks, tweets or news for these days; check the dates and the archiver"
        )
    report = BuildReport(0, Counter(), Counter())
    for day in days:
        for name, key, table in (*_bars(raw, day, report.late), _sentiment(raw, day)):
            if table.num_rows:
                store.put(key, encoded(table))
                report.rows[name] += table.num_rows
                report = report._replace(files=report.files + 1)
        done(day)
    return report


def _bars(raw: _Raw, day: date, late: Counter[str]) -> Iterator[tuple[str, str, pa.Table]]:
    first = _first_hour(day)
    lo = first * NS_PER_HOUR
    hi = first * NS_PER_HOUR + NS_PER_DAY
    built: dict[str, list[pa.Table]] = {name: [] for name in INTERVALS}
    for hour in range(first - 1, first + HOURS):
        trades = _trades_of(raw, hour)
        for name, interval_ns in INTERVALS.items():
            bars = bars_of(trades, interval_ns)
            built[name].append(_observed_in(bars, lo, min(hi, raw.newest_tick + 1)))
            if hour >= first:
                seen = raw.trades(hour)
                late_trades = is_late(seen["occurred_at"].to_numpy(), seen["observed_at"].to_numpy(), interval_ns)
                late[name] += int(late_trades.sum())
    for name, tables in built.items():
        bars = pa.concat_tables(tables).unify_dictionaries()  # each hour is sorted, and hours are in order
        yield f"bars of {name}", f"processed/bars/interval={name}/{folder_of(lo, DAY)}/bars.parquet", bars


def _trades_of(raw: _Raw, hour: int) -> pa.Table:
    """Return the trades of an hour that were observed before its bars were published."""
    lo = hour * NS_PER_HOUR
    hi = (hour + 1) * NS_PER_HOUR
    trades = pa.concat_tables([raw.trades(each) for each in (hour - 1, hour, hour + 1)])
    return trades.filter((pc.field("occurred_at") >= lo) & (pc.field("occurred_at") < hi))


def _sentiment(raw: _Raw, day: date) -> tuple[str, str, pa.Table]:
    first = _first_hour(day)
    lo = first * NS_PER_HOUR
    hi = first * NS_PER_HOUR + NS_PER_DAY
    rows = [
        msgspec.structs.asdict(event)
        for hour in range(first - 1, first + HOURS)
        for event in sentiment_of(raw.texts(hour))
        if lo <= event.observed_at < min(hi, raw.newest_text + 1)
    ]
    for row in rows:
        row["sources"] = sorted(row["sources"].items())
    table = pa.Table.from_pylist(rows, schema=SCHEMA).sort_by([("observed_at", "ascending"), ("id", "ascending")])
    return "sentiment", f"processed/sentiment/{folder_of(lo, DAY)}/sentiment.parquet", table


def _observed_in(table: pa.Table, lo: int, hi: int) -> pa.Table:
    return table.filter((pc.field("observed_at") >= lo) & (pc.field("observed_at") < hi))


def _first_hour(day: date) -> int:
    return int(np.datetime64(day, "h").astype(np.int64))


class _Raw:
    """The raw records of a lake, by hour of observation."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._hours = {topic: _hours(store, topic) for topic in ("ticks", "tweets", "news")}
        self.trades = lru_cache(CACHED_HOURS)(self._trades)
        self.newest_tick = self._newest("ticks")
        """Time in ns at which the newest tick was observed; 0 if there is none."""
        self.newest_text = max(self._newest("tweets"), self._newest("news"))

    def days(self) -> list[date]:
        """Return the days on which derived data is observed. An hour's last bars are observed in the next hour."""
        hours = {hour + later for hours in self._hours.values() for hour in hours for later in (0, 1)}
        return sorted({np.datetime64(hour // HOURS, "D").item() for hour in hours})

    def _trades(self, hour: int) -> pa.Table:
        """Return an hour's trades in the columns that the rule reads."""
        tables = [table.cast(_TRADES) for table in self._read("ticks", hour, "trades", TRADE_COLUMNS)]
        return pa.concat_tables([_TRADES.empty_table(), *tables])

    def texts(self, hour: int) -> pa.Table:
        """Return an hour's texts in the columns that the rule reads."""
        rows = []
        for topic, fields in _TEXT_FIELDS.items():
            for table in self._read(topic, hour, topic, ("id", "key", "observed_at", *fields)):
                for row in table.to_pylist():
                    text = row["text"] if topic == "tweets" else article_text(row["title"], row["text"])
                    rows.append({**row, "topic": topic, "source": row[fields[0]], "text": text})
        return pa.Table.from_pylist(rows, schema=TEXT_COLUMNS)

    def _newest(self, topic: str) -> int:
        if not self._hours[topic]:
            return 0
        newest = [
            pc.max(each["observed_at"]).as_py()
            for each in self._read(topic, self._hours[topic][-1], "", ("observed_at",))
        ]
        return max((at for at in newest if at is not None), default=0)

    def _read(self, topic: str, hour: int, kind: str, columns: Sequence[str]) -> Iterator[pa.Table]:
        """Yield the columns of an hour's files, of one kind or of all."""
        if hour not in self._hours[topic]:
            return
        for listed in self._store.list(f"raw/{topic}/{folder_of(hour * NS_PER_HOUR, HOUR)}/"):
            of = kind_of_file(listed.key)
            if of.startswith("_") or (kind and of != kind):
                continue
            yield read_file(self._store, listed.key, self._store.get(listed.key), columns)


def _hours(store: Store, topic: str) -> list[int]:
    """Return the hours since 1970 for which a topic has a folder."""
    folders = [f"raw/{topic}/"]
    for _ in ("year", "month", "day", "hour"):
        folders = [f"{folder}{name}/" for folder in folders for name in store.folders(folder)]
    return sorted(map(hour_of, folders))
