"""Closes that do not fall by dividends. Later ones are raised, so that no value changes in hindsight."""

from __future__ import annotations

from typing import Any, NamedTuple

from quorum.agents.series.define import Bar, Series, close, indicator


class Reinvested(NamedTuple):
    """What one share has become by its dividends. A strategy's host writes all fields but the first."""

    shares: float = 1.0
    due: float = 1.0
    """The shares from the next price on."""
    close: float = 0.0
    """The last price before the latest dividend. `volume` is that of the bar that was forming then, or 0."""
    volume: float = 0.0


@indicator
def reinvested(bar: Bar, last: Reinvested = Reinvested()) -> Reinvested:
    """Count a dividend from the first bar with a later price: not one that closes late, or repeats the last close."""
    if last.shares == last.due or (bar.close == last.close and bar.volume in (0.0, last.volume)):
        return last
    return last._replace(shares=last.due)


adjusted_close: Any = close * Series("every", (reinvested(), 0)).shares  # counted on the book's own bars
