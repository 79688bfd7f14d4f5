"""The result of one setting in a sweep."""

from __future__ import annotations

import msgspec

from quorum.reports.measures.standstill import Stop
from quorum.schemas.book.parse import Scalar
from quorum.storage.trials import Trial

Setting = dict[str, Scalar]
"""Changed values, by their path in the book, such as `risk.order_pct`."""


class Outcome(msgspec.Struct, frozen=True, kw_only=True):
    """Result of one setting. `metrics` are those of docs/metrics.md; None if a metric has no value."""

    setting: Setting
    orders: int = 0
    fills: int = 0
    breakers: int = 0
    """Number of times that a breaker tripped."""
    fees: float = 0.0
    end_equity: float = 0.0
    metrics: dict[str, float | None] = {}
    stopped: Stop | None = None
    """When and why trading stopped; None if the book could trade to the end or never traded."""
    unused: dict[str, str] = {}
    """Settings that had no effect on the run, by path, with the reason."""
    unfunded: tuple[str, ...] = ()
    """Perpetuals that were held at a funding time without a rate."""
    unmodeled: dict[str, str] = {}
    """Caveats on what the run does not model or count, by kind."""
    trades: int = 0
    """Number of closed round trips."""
    ends_open: bool = False
    """Whether a position was open at the end."""
    days: tuple[int, ...] = ()
    """Days since 1970, to the end of the data even if trading stopped before."""
    returns: tuple[float, ...] = ()
    """The book's return on each of the days, as a fraction."""
    market: tuple[float, ...] = ()
    """The return of buy and hold on each of the days."""
    warmed: bool | None = None
    """Whether earlier data sufficed to warm the indicators; None if no warm-up was asked for."""
    trial: Trial | None = None
    """The run's entry for `record_trials`."""
    failure: str = ""
    """Why the run failed. The other results are then invalid."""

    @property
    def traded_to_the_end(self) -> bool:
        """Whether the book traded and could do so to the end of its run."""
        return self.fills > 0 and self.stopped is None
