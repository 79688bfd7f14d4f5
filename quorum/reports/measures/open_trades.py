"""Says which trades are open at the end of a run. They count in its return, but not in its win rate."""

from collections.abc import Sequence
from math import fsum
from typing import NamedTuple

from quorum.display import formats
from quorum.reports.measures.trades import RoundTripBuilder
from quorum.runs.caveat import Caveat
from quorum.runs.rundir import Prices
from quorum.schemas.book.book import Book

SHARE_OF_CLOSED = 0.1
"""Share of the closed trades' wins and losses from which open trades would change the measures of trades."""
SHARE_OF_CASH = 0.01
"""Share of the starting cash below which open trades explain little of a return."""


class OpenTrades(NamedTuple):
    """A sentence on a run's open trades, if any: a caveat if the measures of trades mislead, or else a note."""

    caveats: tuple[Caveat, ...] = ()
    notes: tuple[str, ...] = ()

    @classmethod
    def of(cls, book: Book, trading: RoundTripBuilder, prices: Prices, closed: Sequence[float]) -> OpenTrades:
        """Describe the open trades. `closed` has the result of each closed one."""
        trips = trading.open()
        if not trips:
            return cls()

        pnls = {trip.instrument: float(trading.open_pnl(trip, prices)) for trip in trips}
        largest = max(trips, key=lambda trip: abs(pnls[trip.instrument]))
        named = f"{largest.instrument}, {largest.side} since {formats.day(largest.opened_at)}"
        profit = f"{formats.signed(fsum(pnls.values()))} {book.currency}"
        which = f"One trade is still open ({named})"
        if len(trips) > 1:
            which = f"{len(trips):,} trades are still open (the largest result: {named})"
        finding = (
            f"{which}, with {profit} so far. That counts in the return, but not in the win rate or the other measures"
            " of trades"
        )
        caveat = Caveat("open_trades", finding, {"count": len(trips), "profit": fsum(pnls.values())})

        # Without a closed trade, there is no win rate that could mislead.
        at_stake = fsum(map(abs, pnls.values()))
        least = max(SHARE_OF_CLOSED * fsum(map(abs, closed)), SHARE_OF_CASH * float(book.cash))
        if closed and at_stake >= least:
            return cls(caveats=(caveat,))
        return cls(notes=(str(caveat),))
