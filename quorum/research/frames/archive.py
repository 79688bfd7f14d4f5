"""Saves the frames of one call as an archive: the bars, and signals, weights and other numbers as series."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

from quorum.importers.files.column_names import fields_among, plain
from quorum.importers.files.series import with_ids
from quorum.importers.files.settings import check_key
from quorum.importers.files.symbols import SYMBOL
from quorum.market.frame import EVERY_INSTRUMENT, Published
from quorum.research.books import BookLike
from quorum.research.frames.alignment import BarTimes
from quorum.research.frames.bars import imported
from quorum.research.frames.cells import UNTRADED, CellReader, Cells
from quorum.research.frames.dependence import columns_read
from quorum.research.frames.storage import archive_with_series
from quorum.research.frames.tables import bar_table, column_labels, fields_of, is_pandas
from quorum.research.table import Naming
from quorum.runs.caveat import Caveat
from quorum.schemas.base import MARKET, NS_PER_DAY, base_of
from quorum.schemas.book.book import Book
from quorum.schemas.book.instrument_names import Names
from quorum.schemas.errors import BookError
from quorum.strategies.columns.definition import MISSING, PRICES, ColumnsDefinition
from quorum.strategies.columns.periods import KnownAt, check_known_at


class FrameArchive:
    """Collects the data frames passed to `quorum.backtest`, and saves them as an archive.

    All methods raise QuorumError.
    """

    def __init__(
        self,
        bars: Any,
        book: BookLike | None,
        build: Callable[[BookLike, Path | None], Book],
        known_at: KnownAt | None = None,
        prices: str = "",
    ) -> None:
        """Import the bars under the names that the book gives its instruments. `build` takes a book and an archive."""
        check_known_at(known_at)
        self._known_at = known_at
        self._given = bars
        self._build = build
        self._table, self._parts = bar_table(bars)
        ids = [""] if book is None else [each.id for each in build(book, None).instruments]
        self._bars = imported(self._table, ids[0].replace(base_of(ids[0]), SYMBOL, len(ids) > 1), prices)
        self.book = self._bars.book if book is None else book
        """The given book, or one that fits the bars."""
        self._series: dict[str, list[Published]] = {}
        self._suspects: dict[str, list[Caveat]] = {}
        """The extra columns of the bars that look ahead. That matters only if the strategy reads them."""
        if book is None:  # a caller's `instruments` may name one that the bars lack
            names = Names([entry["id"] for entry in self._bars.book["instruments"]])
            for instrument in self._built.instruments:
                names.place(instrument.id, "instruments")

    @property
    def caveats(self) -> list[Caveat]:
        """Warnings on the user's data, such as rows that were dropped or moved, and signs of look-ahead."""
        found = (*self._bars.caveats, *(self._timeline.caveats if self._series else ()))
        return [*{each.finding: each for each in found}.values()]

    @property
    def has_suspects(self) -> bool:
        """Whether any extra column of the bars looks ahead; see `note_suspects_read`."""
        return bool(self._suspects)

    @property
    def zone(self) -> str | None:
        """The time zone of the bars' labels, if they have one."""
        return next((each.tz for each in self._table.schema.types if pa.types.is_timestamp(each)), None)

    def naming(self) -> Naming:
        """Return the time zone, symbols and dates of the user's bars, so that result tables can use the same ones."""
        symbols = {}
        if column := fields_of(self._table).get("symbol"):
            rows, own, *_ = self._bars.seen_by(self._built)
            places, firsts = np.unique(own, return_index=True)
            given = self._table[column].take(rows[firsts]).to_pylist()
            symbols = {self._built.instruments[k].id: str(name) for k, name in zip(places, given, strict=True)}
        return Naming(self.zone, symbols, self._timeline.periods() if self._bars.interval_ns > NS_PER_DAY else None)

    def add_signal(self, given: object, suffix: str = "") -> None:
        """Add a user's signal, for the built-in rule `follow_signal`. The suffix tells a sweep's signals apart."""
        name = f"signal{suffix}"
        self._add(name, self._timeline.signal(self._reader.cells(given, name), name))

    def add_weights(self, given: object, suffix: str = "") -> None:
        """Add a user's table of weights, for the built-in portfolio `follow_weights`."""
        name = f"weights{suffix}"
        weights, counts = self._timeline.weights(self._reader.cells(given, name), name)
        self._add(f"weight{suffix}", weights)
        self._add(f"rebalance{suffix}", counts)

    def add_series(self, series: Mapping[str, object]) -> None:
        """Add numbers that a rule reads by name."""
        for key, given in series.items():
            name = f"The series {key!r}"
            self._add(key, *self._timeline.series(self._reader.cells(given, name), name))

    def shown_to(self, strategy: ColumnsDefinition, *, is_marked: bool) -> ColumnsDefinition:
        """Return a vectorized strategy that also sees the bars' extra columns and series, by the user's names.

        An undecorated function gets frames of the same library as the bars, and must return weights if their columns
        are symbols.
        """
        table = self._table
        given = self._given
        find = self._timeline.names.find
        fields = fields_of(table)
        labels = {name: name for name in table.column_names} | column_labels(given)
        numbers = [x.name for x in table.schema if pa.types.is_primitive(x.type) and not pa.types.is_temporal(x.type)]
        numbers = [name for name in numbers if name not in (fields.get("ts"), fields.get("symbol"))]
        is_table = "symbol" not in fields and any(find(name) is not None for name in numbers)
        symbols = table[fields["symbol"]].unique().to_pylist() if "symbol" in fields else numbers
        spelling = {self._built.instruments[k].id: str(x) for x in symbols if (k := find(x)) is not None}
        spelling["time"] = "time" if self._parts else fields.get("ts", "time")
        named = {} if is_table else {plain(name): name for name in numbers}
        prices = {named[name]: x for x, name in fields_among("bars", tuple(named)) if name and x in PRICES}
        spelling |= {price: labels[name] for name, price in prices.items()}
        flags = []
        for name in () if is_table else numbers:
            if name not in prices and labels[name] not in self._series:
                self._add_column(labels[name], table[name])
                flags += [labels[name]] * (table[name].type == pa.bool_())
        if not is_marked:
            first = next(iter(given.values())) if isinstance(given, Mapping) else given
            strategy = replace(
                strategy,
                weights=strategy.weights or is_table or (first is given and len(self._parts) > 1),
                frame="polars" if type(first).__module__.startswith("polars") else "pandas",
                takes_closes=is_pandas(first) and first.ndim == 1,
            )
        series = tuple(dict.fromkeys((*strategy.series, *self._series)))
        strategy = replace(strategy, series=series, spelling=spelling, flags=flags)
        if self._bars.clock and not strategy.tz:
            strategy = replace(strategy, tz=self._bars.clock, is_naive=True)
        return replace(strategy, tz=strategy.tz or self.zone, known_at=strategy.known_at or self._known_at)

    def note_suspects_read(self, book: Book, archive: Path) -> None:
        """Add the caveats of the extra columns that look ahead, if the book's function depends on them.

        A frame often keeps the targets of a model beside its features.
        """
        for name in columns_read(book, archive, self._suspects):
            self._timeline.caveats += self._suspects[name]

    def _add_column(self, name: str, column: pa.ChunkedArray) -> None:
        """Add a column of the bars. What is not finite stays NaN."""
        values = column.cast(pa.float64(), safe=False).to_numpy()
        places = self._reader.places
        is_known = np.isfinite(values) & (places != UNTRADED)
        cells = Cells(self._bars.labels.at(is_known), places[is_known], values[is_known])
        numbers, gaps, caveats = self._timeline.column(cells, name)
        self._add(name, numbers)
        if gaps.value.any():
            self._add(name + MISSING, gaps)
        if caveats:
            self._suspects |= dict.fromkeys(self._series.keys() & {name, name + MISSING}, caveats)

    def saved(self) -> Path:
        """Save the bars and series as an archive, unless it exists, and return its folder, `data-DIGEST`."""
        if not self._series:
            return self._bars.folder
        keys = pa.array([MARKET, *(each.id for each in self._built.instruments)])
        tables = [_rows(name, each, keys) for name, parts in self._series.items() for each in parts]
        return archive_with_series(self._bars.folder, with_ids(pa.concat_tables(tables)))

    def _add(self, name: str, *parts: Published) -> None:
        if check_key(name, "the series") in self._series:
            raise BookError(f"series: the name {name!r} is taken by `signal` or `weights`; choose another")
        self._series[name] = list(parts)

    @cached_property
    def _built(self) -> Book:
        book = self._build(self.book, self._bars.folder)
        self._bars.require_zone(book)
        return book

    @cached_property
    def _timeline(self) -> BarTimes:
        return BarTimes(self._bars, self._built, self._known_at)

    @cached_property
    def _reader(self) -> CellReader:
        rows, own, *_ = self._bars.seen_by(self._built)
        places = np.full(len(self._table), EVERY_INSTRUMENT)
        if "symbol" in fields_of(self._table):
            places[:] = UNTRADED
            places[rows] = own
        names = self._timeline.names
        return CellReader(self._given, self._table, self._parts, self._bars.labels, places, names, self._bars.clock)


def _rows(name: str, rows: Published, keys: pa.Array) -> pa.Table:
    names = {"key": keys.take(rows.instrument - EVERY_INSTRUMENT), "name": pa.repeat(name, len(rows.value))}
    return pa.table(names | {"occurred_at": rows.occurred_at, "observed_at": rows.observed_at, "reading": rows.value})
