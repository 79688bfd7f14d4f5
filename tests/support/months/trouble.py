"""The everyday trouble of a month, drawn from its seed."""

from collections.abc import Iterator
from random import Random
from typing import Literal, NamedTuple, get_args

from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from tests.support.months.markets import Market, utc

Kind = Literal["restart", "kill -9", "suspend", "429", "503", "late candle", "revised candle", "missing candle"]
LONGEST_S: dict[Kind, int] = {
    "restart": 72 * 3600,
    "kill -9": 72 * 3600,
    "suspend": 72 * 3600,
    "429": 900,
    "503": 4 * 3600,
    "late candle": 2 * 3600,
    "revised candle": 600,
    "missing candle": 5,
}
EVERY_DAYS = 14
"""Each kind strikes once in so many days."""


class Trouble(NamedTuple):
    """Times are in ns. Trouble with a candle begins at that candle's end, and names its instrument."""

    start: int
    end: int
    kind: Kind
    instrument: str = ""

    def __str__(self) -> str:
        return f"{self.kind} {self.instrument}".strip() + f" from {utc(self.start):%F %T} to {utc(self.end):%F %T}"


def draw(rng: Random, market: Market) -> Iterator[Trouble]:
    """Yield trouble, which may overlap. Half of the outages begin or end right at a candle's end or an open."""
    bars = market.grid[2:-2]
    for kind in get_args(Kind) * max(1, (market.end - market.start) // NS_PER_DAY // EVERY_DAYS):
        bar = rng.choice(bars)
        length = max(5, int(LONGEST_S[kind] * rng.random() ** 3)) * NS_PER_S
        if kind.endswith("candle"):
            yield Trouble(bar.end, bar.end + length, kind, rng.choice(list(market.bars)))
            continue
        start = rng.randrange(bars[0].end, bars[-1].end + 1, NS_PER_S)
        if rng.random() < 0.5:
            start = rng.choice((bar.end, bar.opens)) + rng.randint(-4, 4) * NS_PER_S - rng.choice((0, 0, length))
        yield Trouble(max(start, bars[0].opens), min(max(start, bars[0].opens) + length, market.grid[-1].opens), kind)
