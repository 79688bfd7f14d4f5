"""Arrow tables that convert to pandas and polars, and how results are displayed in a terminal or a notebook."""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from html import escape
from importlib import import_module
from types import ModuleType
from typing import Any, NamedTuple, Protocol

import numpy as np
import pyarrow as pa

from quorum.connectors.extras import not_installed
from quorum.display.formats import NOTHING, price
from quorum.display.output import visible
from quorum.market.frame import Ints
from quorum.projection.wording.evidence import shorten
from quorum.reports.measures.trading_days import TradingDays
from quorum.reports.pages.tables import AMOUNT, TEXT, TIME, Columns, arrow_table

SHOWN_ROWS = 30
CELL_CHARS = 48
_MICROS = pa.timestamp("us", tz="UTC")


class Table:
    """A table of results that converts to pandas, Polars or Arrow.

    It wraps a `pyarrow.Table` and has all its methods, such as `select`, `filter` and `to_pylist`. `table["name"]` is a
    column, and `len(table)` is the number of rows. Times are in UTC, to the microsecond.
    """

    def __init__(self, arrow: pa.Table) -> None:
        """Cut times to microseconds: without pandas, pyarrow refuses to convert finer ones to `datetime`."""
        fields = [field.with_type(_MICROS) if field.type == TIME else field for field in arrow.schema]
        self._arrow = arrow.cast(pa.schema(fields), safe=False)

    @classmethod
    def of[T](cls, columns: Columns[T], items: Iterable[T]) -> Table:
        """Return a table with a row for each item."""
        return cls(arrow_table(columns, items))

    def to_arrow(self) -> pa.Table:
        """Unwrap the table without copying it.

        Returns:
            A `pyarrow.Table`.
        """
        return self._arrow

    def to_pandas(self, **options: Any) -> Any:
        """Convert the table to pandas.

        Args:
            **options: Passed on to `pyarrow.Table.to_pandas`.

        Returns:
            A DataFrame with the same columns.

        Raises:
            ModuleNotFoundError: pandas is not installed.
        """
        optional_module("pandas")
        return self._arrow.to_pandas(**options)

    def to_polars(self) -> Any:
        """Convert the table to Polars.

        Returns:
            A DataFrame with the same columns.

        Raises:
            ModuleNotFoundError: Polars is not installed.
        """
        return optional_module("polars").DataFrame(self._arrow)

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        return self._arrow.__arrow_c_stream__(requested_schema)

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):  # pickle asks before `_arrow` is set
            raise AttributeError(name)
        attribute = getattr(self._arrow, name)
        return (lambda *args, **options: _wrapped(attribute(*args, **options))) if callable(attribute) else attribute

    def __getitem__(self, key: str | slice) -> Any:
        return _wrapped(self._arrow[key])

    def __len__(self) -> int:
        return len(self._arrow)

    def __repr__(self) -> str:
        columns = [[cell.rjust(max(map(len, column))) for cell in column] for column in self._cells()]
        return "\n".join([*map("  ".join, zip(*columns, strict=True)), *self._omitted()])

    def _repr_html_(self) -> str:
        head, *rows = zip(*self._cells(), strict=True)
        body = "".join(f"<tr>{_tagged('td', row)}</tr>" for row in rows)
        table = f'<table style="white-space: nowrap"><thead><tr>{_tagged("th", head)}</tr></thead>{body}</table>'
        return table + _tagged("p", self._omitted())

    def _cells(self) -> list[list[str]]:
        """Return the name and the first values of each column, as text."""
        first = self._arrow.slice(0, SHOWN_ROWS)
        return [[name, *map(_cell, first[name])] for name in first.column_names]

    def _omitted(self) -> list[str]:
        return [f"first {SHOWN_ROWS} of {len(self):,} rows"] if len(self) > SHOWN_ROWS else []


class Naming(NamedTuple):
    """The time zone, symbols and dates of a user's bars. Daily results use the same, so that pandas aligns the two."""

    zone: str | None = None
    symbols: Mapping[str, str] = {}
    """By instrument id."""
    periods: tuple[Ints, Ints] | None = None
    """For bars longer than a day: when each closes, in ns, and the date of its label, in days since 1970."""

    def dates(self, days: TradingDays) -> Ints:
        """Return the date under which each trading day is shown, in days since 1970.

        With bars longer than a day, it is the date that the user's bar has, unless two days would then share a date.
        """
        if self.periods is None:
            return days.dates
        closes, labels = self.periods
        dates: Ints = labels.take(closes.searchsorted(days.closes), mode="clip")
        return dates if np.diff(dates).all() else days.dates


class Daily(Table):
    """A `Table` with one row per trading day, whose first column is `date`.

    `to_pandas()` makes the dates a DatetimeIndex of midnights, in the time zone of your bars if they have one.
    """

    def __init__(self, dates: Ints, columns: Mapping[str, object], zone: str | None) -> None:
        """`dates` are days since 1970, and `zone` is the time zone that the index gets."""
        super().__init__(pa.table({"date": dates.astype("datetime64[D]"), **columns}))
        self._zone = zone

    def to_pandas(self, **options: Any) -> Any:
        """Return a pandas DataFrame with a DatetimeIndex of midnights."""
        frame = super().to_pandas(**{"date_as_object": False, "coerce_temporal_nanoseconds": True} | options)
        return frame.set_index("date").tz_localize(self._zone, nonexistent="shift_forward")


class Returns(Daily):
    """A table of daily returns, with the columns `date` and `return` (0.01 is 1 %).

    `to_pandas()` returns a Series with a DatetimeIndex, which is what quantstats takes.
    """

    def to_pandas(self, **options: Any) -> Any:
        """Return a pandas Series with a DatetimeIndex, as quantstats takes it."""
        return super().to_pandas(**options)["return"]


class Metrics(Table):
    """A `Table` with one row per performance metric, and a column each for the book and its benchmark.

    `metrics["sharpe"]` is the book's value, or None if it cannot be computed. An unknown name raises KeyError.
    """

    @classmethod
    def beside(cls, names: Iterable[str], **columns: Mapping[str, float | None]) -> Metrics:
        """Build a table of the named metrics, with one column for each keyword's dict of values."""
        return cls(arrow_table({"metric": (TEXT, str)} | {key: (AMOUNT, x.get) for key, x in columns.items()}, names))

    def __getitem__(self, key: str | slice) -> Any:
        names = self._arrow["metric"].to_pylist()
        if key in names:
            return self._arrow["book"][names.index(key)].as_py()
        if isinstance(key, str) and key not in self._arrow.column_names:
            raise KeyError(f"{key} is not a metric; use one of {', '.join(names)}")
        return super().__getitem__(key)


class Html(Protocol):
    """An object that a notebook can display as HTML."""

    def _repr_html_(self) -> str: ...


class Displayed(ABC):
    """A result that is displayed as sentences and tables, and in a notebook with its charts."""

    @abstractmethod
    def _parts(self) -> Sequence[str | Html]: ...

    def __repr__(self) -> str:
        return "\n\n".join(visible(str(part)) for part in self._parts() if isinstance(part, str | Table))

    def _repr_html_(self) -> str:
        return "".join(_tagged("p", [part]) if isinstance(part, str) else part._repr_html_() for part in self._parts())


def _wrapped(result: object) -> object:
    return Table(result) if isinstance(result, pa.Table) else result


def optional_module(name: str) -> ModuleType:
    """Import an optional library, or raise ModuleNotFoundError with instructions to install it."""
    try:
        return import_module(name)
    except ModuleNotFoundError as error:
        if error.name != name:
            raise
        raise ModuleNotFoundError(not_installed(name), name=name) from None


def _cell(value: pa.Scalar) -> str:
    if not value.is_valid:
        return NOTHING
    if pa.types.is_timestamp(value.type):
        return f"{value.as_py():%Y-%m-%d %H:%M:%S}"
    if pa.types.is_floating(value.type):
        return price(value.as_py())
    return visible(shorten(str(value.as_py()), CELL_CHARS))


def _tagged(tag: str, texts: Sequence[str]) -> str:
    """Return each text as an HTML element. Reasons quote models and news, so all text is escaped."""
    return "".join(f"<{tag}>{escape(text)}</{tag}>" for text in texts)
