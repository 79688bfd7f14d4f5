"""A round trip in the terms that all engines share, and the helpers that their readers share."""

from __future__ import annotations

import csv
import re
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from math import fsum, isfinite
from pathlib import Path
from typing import NamedTuple, TypeVar

import msgspec

from quorum.schemas.errors import ArchiveError

T = TypeVar("T")
Row = dict[str, str]
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_YEARS = range(1971, 2262)
"""Years whose times are positive and fit 64 bits of ns."""


class Trade(msgspec.Struct, frozen=True, kw_only=True):
    """A position from flat to flat. Times are in ns, prices are averages, and `net` is the result after fees."""

    instrument: str
    side: str
    opened_at: int
    closed_at: int | None
    """None if the position was open at the end. Its `net` and `fees` then count for nothing."""
    quantity: float
    """Largest quantity held."""
    entry_price: float
    exit_price: float | None
    fees: float
    net: float


class Backtest(NamedTuple):
    """The trades of another engine."""

    engine: str
    currency: str
    trades: list[Trade]
    caveats: list[str]
    span: tuple[int, int] | None = None
    """Its period, if the file states it."""


def symbol_of(instrument: str) -> str:
    """Return `BTCUSDT` for `BTC/USDT:USDT@binance`, `BTC/USDT` and `BTCUSDT-PERP`. A future keeps its date."""
    return re.sub(r"@.*|:[A-Z]+|-(PERP|SPOT|LINEAR|SWAP)\b|[\W_]", "", instrument.upper())


def average_price(fills: Sequence[tuple[float, float]]) -> float:
    """Return the average price of (quantity, price) pairs."""
    return fsum(quantity * price for quantity, price in fills) / fsum(quantity for quantity, _ in fills)


def time_ns(text: str) -> int:
    """Read an ISO time, to the microsecond. It is UTC unless it has a time zone."""
    at = datetime.fromisoformat(text)
    if at.year not in _YEARS:
        raise ValueError(f"{text!r} is not between {_YEARS[0]} and {_YEARS[-1]}")
    return (at.replace(tzinfo=at.tzinfo or UTC) - _EPOCH) // timedelta(microseconds=1) * 1000


def finite(text: str | float) -> float:
    """Read a number. Raises ValueError for NaN and infinity too."""
    if not isfinite(value := float(text)):
        raise ValueError(f"{text!r} is not a number")
    return value


def read_csv(path: Path, parse: Callable[[Row], T], advice: str) -> Iterator[T]:
    """Yield the parsed rows of a file. Raises ArchiveError with the line and the advice if one is unusable."""
    with path.open(encoding="utf-8-sig", newline="") as file:
        rows = csv.DictReader(file, restval="")
        try:
            yield from map(parse, rows)
        except KeyError as error:
            raise ArchiveError(f"{path}: has no column {error}; {advice}") from None
        except (ValueError, csv.Error) as error:
            raise ArchiveError(f"{path}: line {rows.line_num}: {error}; {advice}") from None
