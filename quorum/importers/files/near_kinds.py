"""Tells the user what a table that fits no kind of rows lacks for each kind that it comes near, as options to add."""

import shlex
from collections.abc import Iterator, Mapping
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from quorum.connectors.external_data import printable
from quorum.importers.files.column_names import OHLC, REQUIRED, SYNONYMS, plain
from quorum.importers.files.column_types import mostly
from quorum.importers.files.headerless import time_column
from quorum.importers.files.numbers import is_blank
from quorum.importers.files.raw_tables import ROW
from quorum.importers.files.written_times import has_dates
from quorum.schemas.errors import ArchiveError

ANY_COLUMN = "COLUMN"
_NAMED_BY_MEANING = (*OHLC, "volume", "price", "bid", "ask")
_AMOUNT = r"^\D{0,4}\d[\d\W]*(for\W\d+|e[+-]?\d+|\D{0,3})$"
"""A number, perhaps with a currency or a unit, or the ratio of a split."""


class _Advice(NamedTuple):
    """The columns with which a table would be read as one kind of rows."""

    rows: str
    """What these are called in the message."""
    mapping: dict[str, str]

    def __str__(self) -> str:
        entries = (shlex.quote(f"{field}={printable(column)}") for field, column in self.mapping.items())
        return f"for {self.rows}, add {' '.join(f'--map {entry}' for entry in entries)}"


def no_kind_fits(
    table: pa.Table, columns_by_kind: Mapping[str, dict[str, str]], *, may_be_series: bool, problem: str = ""
) -> ArchiveError:
    """Return the error for a table that lacks a column for each of the kinds that it may be.

    `columns_by_kind` has the columns that each kind recognizes. The error's fact `mappings` has those that it advises.
    """
    time = time_column(table.drop_columns(ROW))
    numeric = [name for name in table.column_names if name not in (ROW, time) and _has_amounts(table[name])]

    # A column that is called like a price is nothing else. Without a header, it has only been guessed to be one.
    prices = {named.get(field, "") for named in columns_by_kind.values() for field in _NAMED_BY_MEANING}
    unused = [name for name in numeric if name not in prices or name.isdigit()]
    kinds = sorted(columns_by_kind, key=lambda kind: -_nearness(kind, columns_by_kind[kind]))
    advice = [way for kind in kinds for way in _advice_for(kind, columns_by_kind[kind], unused)]

    lacking = _lacking(kinds[0], columns_by_kind[kinds[0]])
    listed = printable(", ".join(name for name in table.column_names if name != ROW)) or "(none)"
    if not problem and may_be_series:
        problem = f"the columns {listed} make no prices, funding rates or corporate actions"
    problem = problem or f"{kinds[0]} need {', '.join(lacking)}, but the columns are {listed}"
    remedies = [
        *map(str, advice),
        *["for other numbers, use `quorum import series`"] * (may_be_series and bool(numeric)),
    ]
    return ArchiveError(
        "; ".join([problem, *(remedies or ["add what is missing to the file"])]),
        code="missing_column",
        problem=problem,
        column=lacking[0],
        mappings=[way.mapping for way in advice],
    )


def _nearness(kind: str, named: Mapping[str, str]) -> int:
    """Return how many of its necessary columns a kind recognizes. A volume is no sign of trades: bars have one too."""
    columns = (named[field] for field in ("ts", *REQUIRED[kind]) if field in named)
    return sum(plain(name) not in SYNONYMS["bars"]["volume"] for name in columns)


def _has_amounts(column: pa.ChunkedArray) -> bool:
    if pa.types.is_nested(column.type) or has_dates(column):
        return False
    return mostly(column.filter(pc.invert(is_blank(column))), _AMOUNT)


def _lacking(kind: str, named: Mapping[str, str]) -> list[str]:
    """Return the fields that a kind still needs. A close is enough for bars without any other price."""
    if kind == "actions":
        return ["dividend"]
    if kind == "bars" and named.keys().isdisjoint(OHLC[:3]):
        return ["close"]
    return [field for field in REQUIRED[kind] if field not in named]


def _advice_for(kind: str, named: Mapping[str, str], numeric: list[str]) -> Iterator[_Advice]:
    """Yield the ways in which the table's unused columns of numbers would complete a kind."""
    lacking = _lacking(kind, named)
    taken = [name for field, name in named.items() if field in SYNONYMS[kind] and field not in (*lacking, "value")]
    unused = [name for name in numeric if name not in taken]
    column = unused[0] if len(unused) == 1 else ANY_COLUMN

    if kind == "bars" and lacking == ["close"] and len(unused) >= len(OHLC):
        yield _Advice("bars", dict.fromkeys(OHLC, ANY_COLUMN))
    if kind == "actions" and unused:
        yield _Advice("dividends", {"dividend": column})
        yield _Advice("splits", {"split": column})
    elif sum(field not in named for field in lacking) <= len(unused):
        rows = "closes" if kind == "bars" and named.keys().isdisjoint(OHLC[:3]) else kind
        yield _Advice(rows, {field: named.get(field, column) for field in lacking})
    if kind == "bars" and "close" in named and (partial := [price for price in OHLC[:3] if price in named]):
        yield _Advice("closes alone", {"close": named["close"]} | dict.fromkeys(partial, ""))
