"""The test venue's public trades, and their candles."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from decimal import Decimal
from itertools import groupby
from typing import NamedTuple

from quorum.schemas.base import NS_PER_S


class Print(NamedTuple):
    """A public trade. Numbers are consecutive within an instrument."""

    number: int
    at: int
    price: Decimal
    quantity: Decimal


class Candle(NamedTuple):
    """The trades of one interval. `prices` are open, high, low and close."""

    start_s: int
    prices: tuple[Decimal, ...]
    volume: Decimal
    turnover: Decimal
    trades: int


def candles(tape: Iterable[Print], length_s: int = 2**53) -> Iterator[Candle]:
    """Yield a candle for each interval with a trade, oldest first; by default one for all trades."""
    for start_s, group in groupby(tape, lambda each: each.at // NS_PER_S // length_s * length_s):
        _, _, prices, sizes = zip(*group, strict=True)
        turnover = sum(map(Decimal.__mul__, prices, sizes), Decimal(0))
        yield Candle(start_s, (prices[0], max(prices), min(prices), prices[-1]), sum(sizes), turnover, len(prices))
