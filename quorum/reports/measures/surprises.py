"""Warns of likely mistakes in a run: settings in the wrong unit, and positions far from their intended size."""

from __future__ import annotations

from collections.abc import Iterator
from math import inf, sqrt

from quorum.reports.measures.routine import OFF_SIZE
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.zones import DAY_S

NEAR_PCT, FAR_PCT = 0.3, 90.0
"""Distances of a level that suggest a wrong unit. The first is for daily bars, and shrinks with shorter ones."""
TINY_BPS = 0.1
DRIFT_PCT = 2.0
"""A position that is further from its intended value is reported."""


class Surprises:
    """Watches a run's entries for likely mistakes, such as a stop in the wrong unit or a size far from the intended
    one.
    """

    def __init__(self) -> None:
        self.unfilled: dict[str, TradeApproved] = {}
        """The entry at the market that waits for its first fill, by instrument."""
        self._widest_pct: dict[str, float] = {}
        self._nearest_stop_pct = inf
        self._drifted, self._most_drift_pct = 0, 0.0

    def approve(self, entry: TradeApproved) -> None:
        """Record an approved entry's stop and take-profit distances, and the price at which it was sized."""
        price = float(entry.price)
        self.unfilled[entry.instrument] = entry
        if entry.limit_price or entry.trigger_price:
            del self.unfilled[entry.instrument]
        for name, distance in ("stop", entry.stop_distance), ("take-profit", entry.target_distance):
            if distance:
                self._widest_pct[name] = max(self._widest_pct.get(name, 0.0), 100 * float(distance) / price)
        if entry.stop_price:
            self._nearest_stop_pct = min(self._nearest_stop_pct, 100 * abs(float(entry.stop_price) / price - 1))

    def fill(self, fill: OrderFilled) -> None:
        """Compare the price of an entry's first fill with the price at which the entry was sized."""
        if (entry := self.unfilled.get(fill.key)) and entry.side == fill.side:
            del self.unfilled[fill.key]
            drift_pct = 100 * abs(float(fill.price) / float(entry.price) - 1)
            self._drifted += drift_pct > DRIFT_PCT
            self._most_drift_pct = max(self._most_drift_pct, drift_pct)

    def caveats(self, book: Book) -> Iterator[str]:
        """Yield a warning for each likely mistake: costs or stops in the wrong unit, or entries far from their size."""
        costs = {name: getattr(book.venue, name) for name in ("taker_bps", "maker_bps", "slippage_bps", "spread_bps")}
        if tiny := [f"venue.{name} is {bps:g}" for name, bps in costs.items() if 0 < bps <= TINY_BPS]:
            yield f"{' and '.join(tiny)}, which is next to nothing. The unit is basis points: for 0.1 %, write 10."
        for name, widest_pct in self._widest_pct.items():
            if widest_pct < NEAR_PCT * sqrt(book.features.bar_s / DAY_S):
                yield (
                    f"Every {name} began within {widest_pct:.2g} % of its entry. The unit of stop_pct, trail_pct and"
                    " take_profit_pct is percent: for 3 %, write 3."
                )
        if FAR_PCT < self._nearest_stop_pct < inf:
            yield f"Every stop began over {FAR_PCT:g} % from its entry. `stop` is a price: for 3 %, write stop_pct=3."
        if self._drifted and book.risk.order_quantity is None:
            yield (
                f"Entries that were over {DRIFT_PCT:g} % {OFF_SIZE}: {self._drifted:,}, by up to"
                f" {self._most_drift_pct:.1f} %. An order is sized before its price is known: on bars at the previous"
                " close, also for an auction. A calculation that sizes at the fill gets another result."
            )
