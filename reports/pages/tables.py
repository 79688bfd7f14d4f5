"""A run's fills and round trips as rows, for its CSV files and for the tables of the Python API."""

from __future__ import annotations

import csv
from collections.abc import Iterable, Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any

import pyarrow as pa

from quorum.agents.common.money import plain
from quorum.reports.explain.describe import one_line
from quorum.reports.measures.trades import iso
from quorum.reports.pages.figures import numbered_trades
from quorum.reports.pages.results import Results
from quorum.schemas.base import NS_PER_S

Row = tuple[Any, ...]
"""Times are ns, amounts are Decimal, and a missing value is None."""
TIME, TEXT, AMOUNT, COUNT = pa.timestamp("ns", tz="UTC"), pa.string(), pa.float64(), pa.int64()
FILLS = pa.schema(
    {
        "timestamp": TIME,
        "instrument": TEXT,
        "action": TEXT,
        "quantity": AMOUNT,
        "price": AMOUNT,
        "fee": AMOUNT,
        "pnl": AMOUNT,
        "equity": AMOUNT,
        "reasoning": TEXT,
        "verdict_ids": TEXT,
        "order_id": TEXT,
    }
)
ROUND_TRIPS = pa.schema(
    {
        "number": COUNT,
        "instrument": TEXT,
        "side": TEXT,
        "opened_at": TIME,
        "closed_at": TIME,
        "holding_s": AMOUNT,
        "quantity": AMOUNT,
        "entry_price": AMOUNT,
        "exit_price": AMOUNT,
        "gross_pnl": AMOUNT,
        "fees": AMOUNT,
        "net_pnl": AMOUNT,
        "return_pct": AMOUNT,
        "entry_reason": TEXT,
        "exit_reason": TEXT,
        "entry_order_ids": TEXT,
        "exit_order_ids": TEXT,
    }
)


def fill_rows(results: Results) -> Iterator[Row]:
    """Yield a row of `FILLS` for each fill. `pnl` is its realized result before the fee."""
    for event, position, equity in results.fills:
        reasoning, verdict_ids = results.reasons.explain_order(event.order)
        yield (
            event.occurred_at,
            position.instrument,
            event.side.upper(),
            event.quantity,
            event.price,
            position.fee,
            position.realised_pnl,
            equity,
            reasoning,
            " ".join(verdict_ids),
            event.order,
        )


def round_trip_rows(results: Results) -> Iterator[Row]:
    """Yield a row of `ROUND_TRIPS` for each round trip. An open one has no net result, so it is no win or loss."""
    for number, trip, why_entered, why_exited in numbered_trades(results):
        is_closed = trip.closed_at is not None
        yield (
            number,
            trip.instrument,
            trip.side,
            trip.opened_at,
            trip.closed_at,
            None if trip.closed_at is None else Decimal(trip.closed_at - trip.opened_at) / NS_PER_S,
            trip.quantity,
            _rounded(trip.entry_price),
            None if trip.exit_price is None else _rounded(trip.exit_price),
            trip.gross,
            _rounded(trip.fees),
            _rounded(trip.net) if is_closed else None,
            _rounded(trip.net / trip.entry_notional * 100) if is_closed and trip.entry_notional else None,
            inert(why_entered),
            inert(why_exited),
            " ".join(trip.entries.orders),
            " ".join(trip.exits.orders),
        )


def _rounded(quotient: Decimal) -> Decimal:
    """Round to the 15 significant digits that a spreadsheet keeps."""
    return Decimal(f"{quotient:.15g}")


def inert(text: str) -> str:
    """Return a text on one line, quoted if a spreadsheet would run it as a formula."""
    line = one_line(text)
    return f"'{line}" if line.startswith(("=", "+", "-", "@")) else line


def write_csv(path: Path, schema: pa.Schema, rows: Iterable[Row]) -> None:
    """Write rows with ISO times and plain decimals. A missing value is an empty cell."""
    formats: list[Any] = [{TIME: iso, AMOUNT: plain}.get(kind, str) for kind in schema.types]
    with path.open("w", encoding="utf-8", newline="") as file:
        writer = csv.writer(file, lineterminator="\n")
        writer.writerow(schema.names)
        for row in rows:
            writer.writerow("" if value is None else form(value) for form, value in zip(formats, row, strict=True))


def arrow_table(schema: pa.Schema, rows: Iterable[Row]) -> pa.Table:
    """Return rows as an Arrow table, with amounts as float64."""
    floats = ([float(value) if isinstance(value, Decimal) else value for value in row] for row in rows)
    return pa.table(list(zip(*floats, strict=True)) or [()] * len(schema), schema=schema)
