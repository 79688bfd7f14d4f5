"""Finds likely mistakes in a run: settings in the wrong unit."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from math import inf, sqrt

from quorum.reports.measures.caveat import Caveat
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.weights import WeightsWanted
from quorum.schemas.zones import DAY_S

NEAR_PCT = 0.3
FAR_PCT = 90.0
"""Distances of a level that suggest a wrong unit. The first is for daily bars, and shrinks with shorter ones."""
TINY_BPS = 0.1


class Surprises:
    """Watches a run's entries for likely mistakes, such as a stop in the wrong unit."""

    def __init__(self) -> None:
        self._widest_pct: dict[str, float] = {}
        self._nearest_stop_pct = inf
        self.largest_side = 0.0
        """The largest sum of the long weights, or of the short ones, that a portfolio has wanted."""

    def want(self, wanted: WeightsWanted) -> None:
        """Record how far a portfolio's weights add up."""
        longs = sum(each for each in wanted.weights.values() if each > 0)
        shorts = longs - sum(wanted.weights.values())
        self.largest_side = max(self.largest_side, longs, shorts)

    def approve(self, entry: TradeApproved) -> None:
        """Record the distances of an approved entry's stop and take-profit, if they were given as numbers."""
        for name, distance_pct in ("stop", entry.stop_pct), ("take-profit", entry.take_profit_pct):
            if distance_pct:
                self._widest_pct[name] = max(self._widest_pct.get(name, 0.0), float(distance_pct))
        if entry.stop_price:
            distance = abs(float(entry.stop_price) / float(entry.price) - 1)
            self._nearest_stop_pct = min(self._nearest_stop_pct, 100 * distance)

    def caveats(self, book: Book) -> Iterator[Caveat]:
        """Yield a refusal for each likely mistake: costs or stops in the wrong unit."""
        yield from _of_costs(book)
        yield from _of_levels(book, self._widest_pct)
        if FAR_PCT < self._nearest_stop_pct < inf:
            remedy = "`stop` is a price, so for 3 % write stop_pct=3"
            yield Caveat.of("units", "Every stop began over {pct:g} % from its entry", remedy, pct=FAR_PCT)


def of_settings(book: Book) -> Iterator[Caveat]:
    """Yield the likely mistakes that a book's settings show without a run."""
    yield from _of_costs(book)
    yield from _of_levels(book, {"stop": book.exits.stop_pct, "take-profit": book.exits.take_profit_pct})


def _of_costs(book: Book) -> Iterator[Caveat]:
    costs = {name: getattr(book.venue, name) for name in ("taker_bps", "maker_bps", "slippage_bps", "spread_bps")}
    if tiny := [f"venue.{name} is {bps:g}" for name, bps in costs.items() if 0 < bps <= TINY_BPS]:
        remedy = "the unit is basis points, so for 0.1 percent write 10"
        yield Caveat.of("units", "{costs}, which is next to nothing", remedy, costs=" and ".join(tiny))


def _of_levels(book: Book, widest_pct: Mapping[str, float | None]) -> Iterator[Caveat]:
    for name, distance_pct in widest_pct.items():
        if distance_pct and distance_pct < NEAR_PCT * sqrt(book.features.bar_s / DAY_S):
            yield Caveat.of(
                "units",
                "Every {level} began within {widest_pct:.2g} % of its entry",
                "the unit of stop_pct, trail_pct and take_profit_pct is percent, so for 3 % write 3",
                level=name,
                widest_pct=distance_pct,
            )
