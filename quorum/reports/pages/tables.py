"""Tables, defined by their columns, as CSV files and as Arrow; and the columns of fills and round trips."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from decimal import Context, Decimal, localcontext
from itertools import count, islice
from operator import attrgetter
from pathlib import Path
from typing import Any, TextIO

import msgspec
import numpy as np
import pyarrow as pa

from quorum.display.csv_writer import BATCH_ROWS, Number, write_rows
from quorum.ledger.money import CONTEXT, plain
from quorum.projection.wording.describe import one_line
from quorum.reports.measures.trades import Fill, RoundTrip, RoundTripBuilder
from quorum.runs.rundir import Prices
from quorum.schemas.base import NS_PER_S


class NumberedTrade(msgspec.Struct, frozen=True, gc=False):
    """A round trip in the report, with its number."""

    number: int
    trip: RoundTrip
    open_pnl: Decimal | None = None
    """Its result so far, if it is open and the last price is known."""


def numbered_trades(trips: Iterable[RoundTrip]) -> Iterator[NumberedTrade]:
    """Number round trips from 1."""
    return map(NumberedTrade, count(1), trips)


def valued_trades(trips: Iterable[RoundTrip], trading: RoundTripBuilder, prices: Prices) -> Iterator[NumberedTrade]:
    """Number round trips from 1, and give the open ones their result so far."""
    for number, trip in enumerate(trips, 1):
        yield NumberedTrade(number, trip, trading.open_pnl(trip, prices) if trip.closed_at is None else None)


_SPREADSHEET = Context(prec=15, rounding=CONTEXT.rounding)
_text_of = CONTEXT.to_sci_string
"""`str` of a decimal, without looking up the thread's context."""
type Columns[T] = Mapping[str, tuple[pa.DataType, Callable[[T], Any]]]
"""The type of each column, and how to get its value from an item: a time in ns, a number, a text, or None."""
TIME = pa.timestamp("ns", tz="UTC")
TEXT = pa.string()
AMOUNT = pa.float64()
COUNT = pa.int64()
ROUND_TRIPS: Columns[NumberedTrade] = {
    "number": (COUNT, attrgetter("number")),
    "instrument": (TEXT, attrgetter("trip.instrument")),
    "side": (TEXT, attrgetter("trip.side")),
    "opened_at": (TIME, attrgetter("trip.opened_at")),
    "closed_at": (TIME, attrgetter("trip.closed_at")),
    "holding_s": (AMOUNT, lambda x: x.trip.closed_at and Decimal(x.trip.closed_at - x.trip.opened_at) / NS_PER_S),
    "quantity": (AMOUNT, attrgetter("trip.quantity")),
    "entry_price": (AMOUNT, lambda x: _rounded(x.trip.entry_price)),
    "exit_price": (AMOUNT, lambda x: _rounded(x.trip.exit_price)),
    "gross_pnl": (AMOUNT, attrgetter("trip.gross")),
    "fees": (AMOUNT, lambda x: _rounded(x.trip.fees)),
    "funding": (AMOUNT, attrgetter("trip.funding")),
    "net_pnl": (AMOUNT, lambda x: x.trip.closed_at and _rounded(x.trip.net)),
    "open_pnl": (AMOUNT, lambda x: _rounded(x.open_pnl)),
    "return_pct": (AMOUNT, lambda x: x.trip.closed_at and _rounded(x.trip.return_pct)),
    "entry_reason": (TEXT, lambda x: one_line(x.trip.why_entered)),
    "exit_reason": (TEXT, lambda x: one_line(x.trip.why_exited)),
    "entry_order_ids": (TEXT, lambda x: " ".join(x.trip.entries.orders)),
    "exit_order_ids": (TEXT, lambda x: " ".join(x.trip.exits.orders)),
}
"""An open round trip has `open_pnl` in place of `net_pnl`, so it is no win or loss."""
FILLS: Columns[Fill] = {
    "timestamp": (TIME, attrgetter("booked.occurred_at")),
    "instrument": (TEXT, attrgetter("booked.instrument")),
    "action": (TEXT, lambda x: "BUY" if x.booked.bought > 0 else "SELL"),
    "quantity": (AMOUNT, lambda x: x.booked.bought.copy_abs()),
    "price": (AMOUNT, attrgetter("booked.price")),
    "fee": (AMOUNT, attrgetter("booked.fee")),
    "pnl": (AMOUNT, attrgetter("booked.pnl")),
    "equity": (AMOUNT, attrgetter("equity")),
    "reasoning": (TEXT, attrgetter("booked.reasoning")),
    "verdict_ids": (TEXT, attrgetter("booked.verdict_ids")),
    "order_id": (TEXT, attrgetter("booked.order")),
}
"""`pnl` is the realized result before the fee."""


def attributes(**types: pa.DataType) -> Columns[Any]:
    """Define table columns, by name and type, that each read the attribute of that name from a row's object."""
    return {name: (kind, attrgetter(name)) for name, kind in types.items()}


def _rounded(quotient: Decimal | None) -> Decimal | None:
    """Round to the 15 significant digits that a spreadsheet keeps."""
    return quotient and _SPREADSHEET.plus(quotient)


def write_csv[T](path: Path, columns: Columns[T], items: Iterable[T]) -> None:
    """Write items to a CSV file, one per row, in the format of `write_items`."""
    with path.open("w", encoding="utf-8", newline="") as file:
        write_items(file, columns, items)


def write_items[T](file: TextIO, columns: Columns[T], items: Iterable[T]) -> None:
    """Write a row per item, with ISO times and plain decimals. A missing value is an empty cell."""
    write_rows(file, list(columns), _rows(columns, iter(items)))


def _rows[T](columns: Columns[T], items: Iterator[T]) -> Iterator[tuple[object, ...]]:
    while batch := list(islice(items, BATCH_ROWS)):
        yield from zip(*(_written(kind, list(map(get, batch))) for kind, get in columns.values()), strict=True)


def _written(kind: pa.DataType, values: list[Any]) -> list[Any]:
    """Return a column's values with its times and decimals as text."""
    if kind is TIME:
        times = np.datetime_as_string(np.array([x or 0 for x in values], np.int64).view("M8[ns]")).tolist()
        return [f"{text.removesuffix('000000')}Z" if at else "" for at, text in zip(values, times, strict=True)]
    return [Number(_text_of(plain(value))) if type(value) is Decimal else value for value in values]


def arrow_table[T](columns: Columns[T], items: Iterable[T]) -> pa.Table:
    """Return a row per item, with amounts as float64."""
    with localcontext(CONTEXT):  # the caller may have changed the precision of decimals
        items = list(items)
        floats = ([float(x) if isinstance(x, Decimal) else x for x in map(get, items)] for _, get in columns.values())
        return pa.table(list(floats), schema=pa.schema({name: kind for name, (kind, _) in columns.items()}))
