"""Tables, defined by their columns, as CSV files and as Arrow; and the columns of fills and round trips."""

from __future__ import annotations

import csv
from collections.abc import Callable, Collection, Iterable, Mapping
from decimal import Context, Decimal, localcontext
from itertools import islice
from operator import attrgetter
from pathlib import Path
from typing import Any, NamedTuple, TextIO, TypeVar

import pyarrow as pa

from quorum.agents.common.actions import DELISTED
from quorum.agents.common.money import CONTEXT, plain
from quorum.reports.explain.describe import one_line
from quorum.reports.explain.evidence import Reasons
from quorum.reports.measures.trades import Fill, RoundTrip, Trading, iso
from quorum.schemas.base import NS_PER_S


class Listed(NamedTuple):
    """A round trip in the report, with its number and its reasons in words."""

    number: int
    trip: RoundTrip
    why_entered: str
    why_exited: str


def numbered_trades(trading: Trading, reasons: Reasons) -> list[Listed]:
    """Return all round trips in order of opening, numbered from 1, with their reasons."""
    trips = sorted([*trading.closed, *trading.open()], key=lambda t: (t.opened_at, t.instrument))
    why = reasons.why
    return [
        Listed(
            n,
            trip,
            why(trip.entries.orders[0]),
            DELISTED if trip.is_delisted else reasons.why_closed(trip.exits.orders),
        )
        for n, trip in enumerate(trips, start=1)
    ]


BATCH_ROWS = 256
"""Number of rows that are formatted at once, column by column."""
_SPREADSHEET = Context(prec=15, rounding=CONTEXT.rounding)
T = TypeVar("T")
Columns = Mapping[str, tuple[pa.DataType, Callable[[T], Any]]]
"""The type of each column, and how to get its value from an item: a time in ns, a number, a text, or None."""
TIME, TEXT, AMOUNT, COUNT = pa.timestamp("ns", tz="UTC"), pa.string(), pa.float64(), pa.int64()
ROUND_TRIPS: Columns[Listed] = {
    "number": (COUNT, lambda x: x.number),
    "instrument": (TEXT, lambda x: x.trip.instrument),
    "side": (TEXT, lambda x: x.trip.side),
    "opened_at": (TIME, lambda x: x.trip.opened_at),
    "closed_at": (TIME, lambda x: x.trip.closed_at),
    "holding_s": (AMOUNT, lambda x: x.trip.closed_at and Decimal(x.trip.closed_at - x.trip.opened_at) / NS_PER_S),
    "quantity": (AMOUNT, lambda x: x.trip.quantity),
    "entry_price": (AMOUNT, lambda x: _rounded(x.trip.entry_price)),
    "exit_price": (AMOUNT, lambda x: _rounded(x.trip.exit_price)),
    "gross_pnl": (AMOUNT, lambda x: x.trip.gross),
    "fees": (AMOUNT, lambda x: _rounded(x.trip.fees)),
    "funding": (AMOUNT, lambda x: x.trip.funding),
    "net_pnl": (AMOUNT, lambda x: x.trip.closed_at and _rounded(x.trip.net)),
    "return_pct": (AMOUNT, lambda x: x.trip.closed_at and _rounded(x.trip.return_pct)),
    "entry_reason": (TEXT, lambda x: inert(x.why_entered)),
    "exit_reason": (TEXT, lambda x: inert(x.why_exited)),
    "entry_order_ids": (TEXT, lambda x: " ".join(x.trip.entries.orders)),
    "exit_order_ids": (TEXT, lambda x: " ".join(x.trip.exits.orders)),
}
"""An open round trip has no net result, so it is no win or loss."""


def fill_columns(reasons: Reasons) -> Columns[Fill]:
    """Return the columns of a run's fills. `pnl` is the realized result before the fee."""
    return {
        "timestamp": (TIME, lambda x: x.event.occurred_at),
        "instrument": (TEXT, lambda x: x.position.instrument),
        "action": (TEXT, lambda x: "BUY" if x.bought > 0 else "SELL"),
        "quantity": (AMOUNT, lambda x: x.bought.copy_abs()),
        "price": (AMOUNT, lambda x: x.event.price),
        "fee": (AMOUNT, lambda x: x.position.fee),
        "pnl": (AMOUNT, lambda x: x.position.realised_pnl),
        "equity": (AMOUNT, lambda x: x.equity),
        "reasoning": (TEXT, lambda x: reasons.why_and_who(x.order) if x.order else DELISTED),
        "verdict_ids": (TEXT, lambda x: " ".join([v.verdict for v in reasons.votes(x.order) if v.verdict])),
        "order_id": (TEXT, lambda x: x.order),
    }


def attributes(**types: pa.DataType) -> Columns[Any]:
    """Return columns that are the attributes of the same names."""
    return {name: (kind, attrgetter(name)) for name, kind in types.items()}


def _rounded(quotient: Decimal | None) -> Decimal | None:
    """Round to the 15 significant digits that a spreadsheet keeps."""
    return quotient and _SPREADSHEET.plus(quotient)


def inert(text: str) -> str:
    """Return a text on one line, quoted if a spreadsheet would run it as a formula."""
    line = one_line(text)
    return f"'{line}" if line.startswith(("=", "+", "-", "@")) else line


def write_csv(path: Path, columns: Columns[T], items: Iterable[T]) -> None:
    """Write a file of `write_rows`."""
    with path.open("w", encoding="utf-8", newline="") as file:
        write_rows(file, columns, items)


def write_rows(file: TextIO, columns: Columns[T], items: Iterable[T]) -> None:
    """Write a row per item, with ISO times and plain decimals. A missing value is an empty cell."""

    def cells(kind: pa.DataType, values: Iterable[Any]) -> Iterable[object]:
        if kind is TIME:
            return [each and iso(each) for each in values]
        return values if kind is TEXT else [plain(each) if type(each) is Decimal else each for each in values]

    writer, remaining = csv.writer(file, lineterminator="\n"), iter(items)
    writer.writerow(columns)
    while batch := list(islice(remaining, BATCH_ROWS)):
        writer.writerows(zip(*(cells(kind, map(get, batch)) for kind, get in columns.values()), strict=True))


def arrow_table(columns: Columns[T], items: Collection[T]) -> pa.Table:
    """Return a row per item, with amounts as float64."""
    with localcontext(CONTEXT):  # the caller may have changed the precision of decimals
        floats = ([float(x) if isinstance(x, Decimal) else x for x in map(get, items)] for _, get in columns.values())
        return pa.table(list(floats), schema=pa.schema({name: kind for name, (kind, _) in columns.items()}))
