"""Computes the rows that a model receives. Training, replays and live trading all get them from here."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np

from quorum import agents
from quorum.agents.common.actions import delisting_times, splits_among, without_splits
from quorum.agents.common.calendar import calendars
from quorum.agents.common.frame import Floats, Frame, Ints
from quorum.agents.common.members import members_of
from quorum.agents.series import bars as b
from quorum.agents.series.define import Bar, Series
from quorum.agents.series.evaluate import BAR, SHOWN, Evaluate, Interpreter, bar_fields
from quorum.agents.series.graph import table_graph, with_settings
from quorum.schemas.base import NS_PER_DAY, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError
from quorum.schemas.events.actions import DELISTINGS, ActionTaken
from quorum.strategies.compile import Compiled
from quorum.strategies.model.define import first_line, model_in

DUE, FEATURES = b.WIDTH, slice(b.WIDTH + 1, None)
"""A row has the columns of a closed bar; the time in s at which its step became overdue, or 0; and the features."""


class FeatureRows:
    """The features of a book's model. `values`, `forming` and `actions` are all that it remembers."""

    def __init__(self, book: Book, code: Code, *, may_compile: bool) -> None:
        """Run the model's file. Raises BookError if that fails, or if the model does not fit the book."""
        definition = model_in(code).definition
        try:
            values = with_settings(definition(), book.strategy.settings).arguments
            named = dict(zip(definition.parameters, values, strict=True))
            self.settings = {name: value for name, value in named.items() if isinstance(value, int | float)}
            series: dict[str, Series] = {name: value for name, value in named.items() if name not in self.settings}
            graph = table_graph(series, [each.id for each in book.instruments], book.features.bar_s)
        except Exception as error:  # noqa: BLE001 - whatever a user's formula raises
            raise BookError(f"{code.file}: {first_line(error)}") from None
        self.graph = replace(graph, calendars=calendars(book), members=members_of(book))
        if self.graph.reads_texts:
            raise BookError(f"{code.file}: a model cannot read `sentiment` or `texts`; let a voter read the texts")
        for name in sorted(series.keys() & Bar._fields):
            raise BookError(f"{code.file}: `{name}` is a field of `bar`; use bar.{name}, or rename the parameter")
        self.names = tuple(series)
        self.values, self.forming = self.graph.initial(), self.graph.nothing_forming()
        self.actions: dict[str, ActionTaken] = {}
        """The splits and delistings, by kind, instrument and day, since a feed may repeat them."""
        self._instruments = tuple(each.id for each in book.instruments)
        # Nobody has checked that the file's own indicators are pure, which the compiler and its cache rely on.
        files = [Path(node.function.__code__.co_filename) for node in self.graph.nodes if node.function]
        is_pure = all(file.is_relative_to(Path(agents.__file__).parent) for file in files)
        self.evaluate: Evaluate = Compiled(self.graph) if may_compile and is_pure else Interpreter(self.graph)

    def expect(self, events: Iterable[Event]) -> None:
        """Note the splits and delistings among any events. Each takes effect only at its time."""
        for each in events:
            if type(each) is ActionTaken and each.action in ("split", *DELISTINGS):
                self.actions.setdefault(f"{each.action} {each.key} {each.occurred_at // NS_PER_DAY}", each)

    def advance(self, frame: Frame) -> Floats:
        """Return a row for each bar that a frame closes. Raises BookError and starts afresh if an indicator fails."""
        frame = without_splits(frame, splits_among(self.actions.values()))
        return self._rows([*self.graph.bars_in_time(frame, self.forming, self._delisted_at)])

    def wait_until(self, now: int) -> Floats:
        """Return the rows of a step that has waited in vain for a bar. Raises as `advance` does."""
        return self._rows(self.graph.bars_overdue_at(now, {}, self.forming, self._delisted_at))

    @property
    def _delisted_at(self) -> Ints:
        return delisting_times(self.actions.values(), self._instruments)

    def _rows(self, parts: list[tuple[Floats, int]]) -> Floats:
        rows = [np.empty((0, FEATURES.start + len(self.names)))]
        for bars, due in parts:
            results = self.evaluate(bars, self.values)
            if results.failure:
                self.values = self.graph.initial()
                raise BookError(results.failure)
            own = bars[results.table[:, BAR].astype(np.int64), : b.WIDTH]
            rows.append(np.column_stack([own, np.full(len(own), due // NS_PER_S), results.table[:, SHOWN:]]))
        return np.concatenate(rows)

    def columns(self, rows: Floats) -> tuple[Bar, dict[str, Floats]]:
        """Return a bar whose fields are columns, and the features by name. They are copies, which may be changed."""
        columns: Any = rows.T.copy()
        bar = Bar._make(bar_fields(self.graph, columns.T, with_dates=True))
        return bar, dict(zip(self.names, columns[FEATURES], strict=True))


def complete(rows: Floats) -> Floats:
    """Return the rows in which every feature has a value."""
    found: Floats = rows[~np.isnan(rows[:, FEATURES]).any(axis=1)]
    return found
