"""Adjusts closes for dividends. Prices after a dividend are scaled up, so that past values never change."""

from typing import Any, NamedTuple

from quorum.series.define import Bar, Series, built_in, close


class Reinvested(NamedTuple):
    """The number of shares that one share has grown to by reinvesting its dividends.

    The code that runs the strategy sets all fields except `shares` when a dividend arrives.
    """

    shares: float = 1.0
    due: float = 1.0
    """The shares from the next price on."""
    close: float = 0.0
    """The last price before the latest dividend. `volume` is that of the bar that was forming then, or 0."""
    volume: float = 0.0


@built_in(stored_as="quorum.series.dividends.reinvested")
def reinvested(bar: Bar, last: Reinvested = Reinvested()) -> Reinvested:
    """Apply a pending dividend to the number of shares, on the first bar that has a price from after the dividend.

    A bar that only repeats the last price before the dividend does not count.
    """
    if last.shares == last.due or (bar.close == last.close and bar.volume in (0.0, last.volume)):
        return last
    return last._replace(shares=last.due)


adjusted_close: Any = close * Series("every", (reinvested(), 0)).shares  # counted on the book's own bars
"""The series of closes with dividends reinvested. Prices after a dividend are scaled up; past values never change."""
