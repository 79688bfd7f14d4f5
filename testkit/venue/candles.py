"""Candles from the test venue's public trades."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from decimal import Decimal
from itertools import groupby
from typing import NamedTuple

from quorum.schemas.base import NS_PER_S
from quorum.testkit.venue.account import ZERO
from quorum.testkit.venue.engine import Print


class Candle(NamedTuple):
    """The trades of one interval. `prices` are open, high, low and close."""

    start_s: int
    prices: tuple[Decimal, ...]
    volume: Decimal
    turnover: Decimal
    trades: int


def candles(tape: Iterable[Print], length_s: int) -> Iterator[Candle]:
    """Yield a candle for each interval with a trade, oldest first."""
    for start_s, group in groupby(tape, lambda each: each.at // NS_PER_S // length_s * length_s):
        yield candle(start_s, list(group))


def candle(start_s: int, prints: list[Print]) -> Candle:
    """Sum up one or more trades."""
    prices = [each.price for each in prints]
    volume = sum((each.quantity for each in prints), ZERO)
    turnover = sum((each.price * each.quantity for each in prints), ZERO)
    return Candle(start_s, (prices[0], max(prices), min(prices), prices[-1]), volume, turnover, len(prints))
