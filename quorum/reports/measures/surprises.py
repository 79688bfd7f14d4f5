"""Warns of likely mistakes in a run: settings in the wrong unit."""

from __future__ import annotations

from collections.abc import Iterator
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
        """Record an approved entry's stop and take-profit distances."""
        price = float(entry.price)
        for name, distance in ("stop", entry.stop_distance), ("take-profit", entry.take_profit_distance):
            if distance:
                self._widest_pct[name] = max(self._widest_pct.get(name, 0.0), 100 * float(distance) / price)
        if entry.stop_price:
            self._nearest_stop_pct = min(self._nearest_stop_pct, 100 * abs(float(entry.stop_price) / price - 1))

    def caveats(self, book: Book) -> Iterator[Caveat]:
        """Yield a warning for each likely mistake: costs or stops in the wrong unit."""
        costs = {name: getattr(book.venue, name) for name in ("taker_bps", "maker_bps", "slippage_bps", "spread_bps")}
        if tiny := [f"venue.{name} is {bps:g}" for name, bps in costs.items() if 0 < bps <= TINY_BPS]:
            remedy = "The unit is basis points: for 0.1 %, write 10"
            yield Caveat.of("odd_units", "{costs}, which is next to nothing", remedy, costs=" and ".join(tiny))
        for name, widest_pct in self._widest_pct.items():
            if widest_pct < NEAR_PCT * sqrt(book.features.bar_s / DAY_S):
                yield Caveat.of(
                    "odd_units",
                    "Every {level} began within {widest_pct:.2g} % of its entry",
                    "The unit of stop_pct, trail_pct and take_profit_pct is percent: for 3 %, write 3",
                    level=name,
                    widest_pct=widest_pct,
                )
        if FAR_PCT < self._nearest_stop_pct < inf:
            remedy = "`stop` is a price: for 3 %, write stop_pct=3"
            yield Caveat.of("odd_units", "Every stop began over {pct:g} % from its entry", remedy, pct=FAR_PCT)
