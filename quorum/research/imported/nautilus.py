"""Builds round trips from NautilusTrader's fills report.

Its positions report is not read: in version 1.221, that omits each position that an order reversed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from decimal import Decimal
from itertools import accumulate, groupby
from math import fsum
from pathlib import Path
from typing import NamedTuple

from quorum.research.imported.trades import Backtest, Row, Trade, average_price, finite, read_csv, time_ns
from quorum.schemas.errors import ArchiveError

ADVICE = "write NautilusTrader's fills with engine.trader.generate_fills_report().to_csv(PATH)"


class _Fill(NamedTuple):
    instrument: str
    at: int
    order: str
    change: Decimal
    """Signed quantity. It is exact, so that a closed position is zero."""
    price: float
    fee: float
    currencies: tuple[str, str]


def read_nautilus(path: Path, multiplier_of: Callable[[str], float]) -> Backtest:
    """Return the round trips of the net position in each instrument. Raises ArchiveError if the file is unusable."""
    # The report is sorted by order id as text, in which order 10 precedes order 9.
    fills = sorted(read_csv(path, _fill, ADVICE), key=lambda f: (f.instrument, f.at, len(f.order), f.order))
    if not fills:
        raise ArchiveError(f"{path}: has no fills; {ADVICE}")
    currencies = sorted({currency for fill in fills for currency in fill.currencies})
    if len(currencies) > 1:
        raise ArchiveError(f"{path}: has prices or fees in {' and '.join(currencies)}; use a backtest in one currency")
    trades: list[Trade] = []
    caveats = ["NautilusTrader's fills do not state its period or any funding; check that the periods are the same."]
    for instrument, own in groupby(fills, lambda fill: fill.instrument):
        name = instrument.rsplit(".", 1)[0]
        if (multiplier := multiplier_of(name)) != 1:
            caveats.append(f"The fills of {name} are valued with the book's multiplier, {multiplier:g}.")
        trades += (_trade(name, trip, multiplier) for trip in _round_trips(own))
    return Backtest("NautilusTrader", currencies[0], trades, caveats)


def _fill(row: Row) -> _Fill:
    quantity, side = finite(row["last_qty"]), row["order_side"]
    if quantity <= 0 or side not in ("BUY", "SELL"):
        raise ValueError(f"{side!r} of {quantity:g} is no fill")
    fee, _, paid_in = row["commission"].partition(" ")
    return _Fill(
        instrument=row["instrument_id"],
        at=time_ns(row["ts_event"]),
        order=row.get("client_order_id", ""),
        change=Decimal(row["last_qty"]) * (1 if side == "BUY" else -1),
        price=finite(row["last_px"]),
        fee=finite(fee),
        currencies=(row["currency"], paid_in),
    )


def _round_trips(fills: Iterable[_Fill]) -> Iterator[list[_Fill]]:
    """Yield the fills from flat to flat. As in a run, a reversal is split, and the trip that it ends pays the fee."""
    trip: list[_Fill] = []
    held = Decimal(0)
    for fill in fills:
        before, held = held, held + fill.change
        if before and before * held <= 0:
            yield [*trip, fill._replace(change=-before)]
            trip = [fill._replace(change=held, fee=0.0)] if held else []
        else:
            trip.append(fill)
    if trip:
        yield trip


def _trade(name: str, fills: Sequence[_Fill], multiplier: float) -> Trade:
    held = list(accumulate(fill.change for fill in fills))
    entries = [(float(fill.change), fill.price) for fill in fills if fill.change * held[0] > 0]
    exits = [(float(fill.change), fill.price) for fill in fills if fill.change * held[0] < 0]
    fees = fsum(fill.fee for fill in fills)
    return Trade(
        instrument=name,
        side="long" if held[0] > 0 else "short",
        opened_at=fills[0].at,
        closed_at=None if held[-1] else fills[-1].at,
        quantity=max(abs(float(each)) for each in held),
        entry_price=average_price(entries),
        exit_price=average_price(exits) if exits else None,
        fees=fees,
        net=0.0 if held[-1] else -fsum(change * price for change, price in entries + exits) * multiplier - fees,
    )
