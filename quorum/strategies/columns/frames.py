"""Presents a table in the strategy's library. Each call gets copies, so a function may change its frame."""

from collections.abc import Callable, Mapping
from functools import cache
from importlib import import_module
from typing import Any

import numpy as np

from quorum.connectors.extras import install_command
from quorum.schemas.errors import BookError
from quorum.strategies.columns.definition import MISSING, ColumnsDefinition
from quorum.strategies.columns.labels import on_local_clock
from quorum.strategies.columns.rows import StoredBars


class Arrays(dict[str, np.ndarray]):
    """A dict of NumPy columns that serves as a data frame: `bars.close` is `bars["close"]`.

    `time` is in seconds since 1970.
    """

    def __getattr__(self, name: str) -> np.ndarray:
        if name not in self:
            raise AttributeError(f"the frame has no column `{name}`")
        return self[name]


def library_of(definition: ColumnsDefinition) -> Any:
    """Import the library of a strategy's frames, which is not among Quorum's dependencies. Raises BookError."""
    try:
        return import_module(definition.frame)
    except ImportError:
        raise BookError(
            f"{definition.name} takes a frame of {definition.frame}; run `{install_command(definition.frame)}`, or mark"
            ' it with @columns(frame="numpy")'
        ) from None


class FrameBuilder:
    """Builds the data frames and columns that are passed to one call of a vectorized strategy."""

    def __init__(self, definition: ColumnsDefinition, table: StoredBars) -> None:
        self._definition = definition
        self._table = table
        self._library = library_of(definition)
        self._shown = {name: n for n, (name, since) in enumerate(table.symbols.items()) if since <= table.times[-1]}
        self.symbols = list(self._shown)
        self._index = self._times()
        self.names = {definition.spelling.get(x, x): x for x in table.columns if not x.endswith(MISSING)}
        """The table's columns, by what the frame calls them."""

    def first(self) -> Any:
        """Return the strategy's first argument: the frame of bars, or the one column that its parameter is named after.

        A strategy that returns weights, or takes only closes, gets the column `close`.
        """
        definition = self._definition
        if definition.first in self._table.columns:
            return self.column(definition.first)
        if definition.weights or definition.takes_closes:
            return self.column("close")
        return self._frame({label: self._values(name) for label, name in self.names.items()})

    def column(self, name: str) -> Any:
        """Return one column, such as `close`, as a series, or as a frame if it has values for each instrument."""
        values = self._values(name)
        kind = self._definition.frame
        if values.ndim > 1:
            return self._frame({symbol: values[:, n] for symbol, n in self._shown.items()})
        if kind == "pandas":
            return self._library.Series(values, self._index, name=name)
        return self._library.Series(name, values, nan_to_null=True) if kind == "polars" else values

    def _values(self, name: str) -> np.ndarray:
        columns = self._table.columns
        if name not in columns:
            return self._table.dates[name].astype(bool if name.startswith("is_") else float)
        if name in self._definition.flags:
            return columns[name] > 0
        return np.where(columns.get(name + MISSING, 0) > 0, np.nan, columns[name])

    def _times(self) -> Any:
        table = self._table
        zone = self._definition.tz
        name = self._definition.spelling.get("time", "time")
        if self._definition.frame == "numpy":
            return table.times.copy()
        seconds = table.times
        if table.is_naive:
            seconds = on_local_clock(seconds, table)
            zone = None
        times = (1_000_000 * seconds).view("datetime64[us]")
        given_in = zone if table.has_dates else "UTC"
        if self._definition.frame == "pandas":
            index = self._library.DatetimeIndex(times, name=name)
            return index.tz_localize(given_in, nonexistent="shift_forward").tz_convert(zone) if zone else index
        column = self._library.Series(name, times)
        return column.dt.replace_time_zone(given_in).dt.convert_time_zone(zone) if zone else column

    def _frame(self, columns: Mapping[str, np.ndarray]) -> Any:
        if self._definition.frame == "numpy":
            return Arrays(time=self._index, **columns)
        if self._definition.frame == "polars":
            return self._library.DataFrame({self._index.name: self._index, **columns}, nan_to_null=True)
        frame = _lenient_frame(self._library)(columns, self._index)
        frame.other_column = self._other_column
        return frame

    def _other_column(self, name: str) -> Any:
        found = next((x for label, x in self.names.items() if name.lower() in (label.lower(), x)), None)
        return self.column(found) if found and self._definition.weights else None


@cache
def _lenient_frame(pd: Any) -> Any:
    """Return a class of frames in which `Close` is `close`, as the libraries that people come from disagree on that."""

    class Bars(pd.DataFrame):  # type: ignore[misc]
        other_column: Callable[[str], Any] | None = None
        """Lets a table of closes give other tables, as `prices["Volume"]` does with yfinance."""

        @property
        def _constructor(self) -> type:
            return Bars

        def __getitem__(self, key: Any) -> Any:
            if type(key) is list and all(isinstance(x, str) for x in key) and not {*key} <= {*self.columns}:
                return Bars({each: self[each] for each in key})
            found = self._alias(key) if isinstance(key, str) and key not in self.columns else None
            return super().__getitem__(key) if found is None else found

        def __getattr__(self, name: str) -> Any:
            found = None if name.startswith("_") or name in self.columns else self._alias(name)
            return super().__getattr__(name) if found is None else found

        def _alias(self, name: str) -> Any:
            if self.other_column and (found := self.other_column(name)) is not None:
                return found  # `low` is no other name for the stock LOW
            if labels := [each for each in self.columns if str(each).lower() == name.lower()]:
                return self[labels[0]]
            is_time = name.lower() in ("date", str(self.index.name).lower())
            return self.index.to_series() if is_time else None

    return Bars
