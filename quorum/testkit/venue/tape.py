"""The test venue's public trades, and their candles."""

from collections.abc import Iterator, Reversible
from decimal import Decimal
from itertools import groupby, takewhile
from typing import NamedTuple

from quorum.schemas.base import NS_PER_S


class Print(NamedTuple):
    """A public trade. Numbers are consecutive within an instrument."""

    number: int
    at: int
    price: Decimal
    quantity: Decimal


class TapeCandle(NamedTuple):
    """The trades of one interval. `prices` are open, high, low and close."""

    start_s: int
    prices: tuple[Decimal, ...]
    volume: Decimal
    turnover: Decimal
    trades: int


def candles(tape: Reversible[Print], length_s: int = 2**53, since_s: int = 0) -> Iterator[TapeCandle]:
    """Aggregate trades into candles of `length_s` seconds that open at or after `since_s`, oldest first.

    Intervals without trades have no candle. By default, one candle covers all trades.
    """
    since = -(-since_s // length_s) * length_s * NS_PER_S
    recent = list(takewhile(lambda each: each.at >= since, reversed(tape)))
    for start_s, group in groupby(reversed(recent), lambda each: each.at // NS_PER_S // length_s * length_s):
        _, _, prices, sizes = zip(*group, strict=True)
        turnover = sum(map(Decimal.__mul__, prices, sizes), Decimal(0))
        volume = sum(sizes, Decimal(0))
        yield TapeCandle(start_s, (prices[0], max(prices), min(prices), prices[-1]), volume, turnover, len(prices))
