"""Saves the frames of one call as an archive: the bars, and signals, weights and other numbers as series."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from functools import cached_property
from pathlib import Path
from shutil import copyfile, copytree
from typing import Any

import numpy as np
import pyarrow as pa

from quorum.agents.common.frame import EVERY_INSTRUMENT, Published
from quorum.archive.importers.series import with_ids
from quorum.archive.importers.settings import check_key
from quorum.archive.importers.symbols import SYMBOL
from quorum.archive.layout import encoded_rows, source_digest
from quorum.research.books import BookLike
from quorum.research.frames.alignment import Timeline
from quorum.research.frames.bars import folder_for, imported, new_archive
from quorum.research.frames.cells import UNTRADED, Reader
from quorum.research.frames.tables import bar_table, fields_of
from quorum.schemas.base import MARKET, base_of
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError


class Frames:
    """Frames on their way into an archive. All methods raise QuorumError."""

    def __init__(self, bars: Any, book: BookLike | None, build: Callable[[BookLike, Path | None], Book]) -> None:
        """Import the bars under the names that the book gives its instruments. `build` takes a book and an archive."""
        self._given, self._build, (self._table, self._parts) = bars, build, bar_table(bars)
        ids = [""] if book is None else [each.id for each in build(book, None).instruments]
        self._bars = imported(self._table, ids[0].replace(base_of(ids[0]), SYMBOL, len(ids) > 1))
        self.book = self._bars.book if book is None else book
        """The given book, or one that fits the bars."""
        self._series: dict[str, list[Published]] = {}

    @property
    def caveats(self) -> list[str]:
        """What was dropped, left unused or moved."""
        return [*self._bars.losses, *dict.fromkeys(self._timeline.caveats if self._series else ())]

    @property
    def zone(self) -> str | None:
        """The time zone of the bars' labels, if they have one."""
        return next((each.tz for each in self._table.schema.types if pa.types.is_timestamp(each)), None)

    def add_signal(self, given: object, suffix: str = "") -> None:
        """Add what `follow_signal` reads. The suffix tells the alternatives of a sweep apart."""
        name = f"signal{suffix}"
        self._add(name, self._timeline.signal(self._reader.cells(given, name), name))

    def add_weights(self, given: object, suffix: str = "") -> None:
        """Add what `follow_weights` reads."""
        name = f"weights{suffix}"
        weights, counts = self._timeline.weights(self._reader.cells(given, name), name)
        self._add(f"weight{suffix}", weights)
        self._add(f"rebalance{suffix}", counts)

    def add_series(self, series: Mapping[str, object]) -> None:
        """Add numbers that a rule reads by name."""
        for key, given in series.items():
            name = f"The series {key!r}"
            self._add(key, *(self._timeline.series(cells, name) for cells in self._reader.cells(given, name)))

    def saved(self) -> Path:
        """Return the archive's folder, which is named after its contents."""
        if not self._series:
            return self._bars.folder
        keys = pa.array([MARKET, *(each.id for each in self._built.instruments)])
        tables = [_rows(name, each, keys) for name, parts in self._series.items() for each in parts]
        file = encoded_rows("series", with_ids(pa.concat_tables(tables)))
        if not (folder := folder_for(self._bars.folder.name.encode(), file)).exists():
            with new_archive() as root:
                copytree(self._bars.folder, root, copy_function=_share)
                (root / "series").mkdir()
                (root / f"series/series-{source_digest('frames')}.parquet").write_bytes(file)
                root.rename(folder)
        return folder

    def _add(self, name: str, *parts: Published) -> None:
        if check_key(name, "the series") in self._series:
            raise BookError(f"series: the name {name!r} is taken by `signal` or `weights`; choose another")
        self._series[name] = list(parts)

    @cached_property
    def _built(self) -> Book:
        return self._build(self.book, self._bars.folder)

    @cached_property
    def _timeline(self) -> Timeline:
        return Timeline(self._bars, self._built)

    @cached_property
    def _reader(self) -> Reader:
        rows, own, *_ = self._bars.seen_by(self._built)
        places = np.full(len(self._table), EVERY_INSTRUMENT)
        if "symbol" in fields_of(self._table):
            places[:], places[rows] = UNTRADED, own
        return Reader(self._given, self._table, self._parts, self._bars.labels, places, self._timeline.names)


def _rows(name: str, rows: Published, keys: pa.Array) -> pa.Table:
    names = {"key": keys.take(rows.instrument - EVERY_INSTRUMENT), "name": pa.repeat(name, len(rows.value))}
    return pa.table(names | {"occurred_at": rows.occurred_at, "observed_at": rows.observed_at, "reading": rows.value})


def _share(file: str, new: str) -> None:
    """Let a second archive have a file, if possible without taking more room."""
    try:
        os.link(file, new)
    except OSError:
        copyfile(file, new)
