"""Computes the rows that a model receives. Training, replays and live trading all get them from here."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np

from quorum import agents
from quorum.agents.common.calendar import calendars
from quorum.agents.common.frame import Floats, Frame
from quorum.agents.common.members import members_of
from quorum.agents.series import bars as b
from quorum.agents.series.define import Bar, Series
from quorum.agents.series.evaluate import BAR, SHOWN, Evaluate, Interpreter, bar_fields
from quorum.agents.series.graph import table_graph, with_settings
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError
from quorum.strategies.compile import Compiled
from quorum.strategies.model.define import first_line, model_in

FEATURES = slice(b.WIDTH, None)
"""A row has the columns of a closed bar, and then the features."""


class FeatureRows:
    """The features of a book's model. `values` and `forming` are all that it remembers."""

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
        # Nobody has checked that the file's own indicators are pure, which the compiler and its cache rely on.
        files = [Path(node.function.__code__.co_filename) for node in self.graph.nodes if node.function]
        is_pure = all(file.is_relative_to(Path(agents.__file__).parent) for file in files)
        self._evaluate: Evaluate = Compiled(self.graph) if may_compile and is_pure else Interpreter(self.graph)

    def advance(self, frame: Frame) -> Floats:
        """Return a row for each bar that a frame closes. Raises BookError and starts afresh if an indicator fails."""
        graph = self.graph
        bars = graph.closed_bars(frame, 0, len(frame), self.forming)
        if not len(bars):
            return np.empty((0, b.WIDTH + len(self.names)))
        results = self._evaluate(bars, self.values)
        if results.failure:
            self.values = graph.initial()
            raise BookError(results.failure)
        return np.hstack([bars[results.table[:, BAR].astype(np.int64), : b.WIDTH], results.table[:, SHOWN:]])

    def columns(self, rows: Floats) -> tuple[Bar, dict[str, Floats]]:
        """Return a bar whose fields are columns, and the features by name. They are copies, which may be changed."""
        columns: Any = rows.T.copy()
        bar = Bar._make(bar_fields(self.graph, columns.T, with_dates=True))
        return bar, dict(zip(self.names, columns[FEATURES], strict=True))


def complete(rows: Floats) -> Floats:
    """Return the rows in which every feature has a value."""
    found: Floats = rows[~np.isnan(rows[:, FEATURES]).any(axis=1)]
    return found
