"""The costs and the fills of the simulated exchange."""

from typing import Annotated

from quorum.schemas.base import venue_of
from quorum.schemas.book.costs import Fees, Interest, Yearly
from quorum.schemas.book.settings import (
    MANY,
    Costs,
    Delay,
    PercentOfAll,
    within,
)


class VenueSettings(Fees, frozen=True, kw_only=True):
    """Costs and behavior of the simulated exchange, which fills orders in backtests and paper trading."""

    slippage_bps: Costs = 1.0
    """Slippage of market, stop and take-profit fills, in basis points. With 1, a buy that meets a price of 100 fills at
    100.01."""
    latency_ms: Delay = 100
    """One-way delay between the book and the venue, in milliseconds. It applies to the order, and again to the report
    of its fill. A market order that is decided at a bar's close fills at the next bar's open. If it takes a tenth of a
    bar or a minute to arrive, whichever is shorter, it fills at that bar's close instead."""
    max_volume_pct: Annotated[float, within(0.0001, 100)] | None = None
    """Maximum share of a bar's or a trade's volume that the book can fill, in percent. The rest of the order stays
    open. Null sets no limit."""
    stop_overrun_pct: PercentOfAll | None = None
    """How far beyond its trigger a stop fills, in percent of the way to the bar's worst price. With 15, a sell stop at
    95 fills at 94.40 if the bar's low is 91. Null means 15 divided by the square root of the bar's length in minutes,
    or 0 if `slippage_bps` is 0."""
    fees: Annotated[dict[str, Fees], MANY] = {}
    """Costs of particular venues or instruments, as in `{kraken: {taker_bps: 26}}`. A key is an instrument's id, or the
    venue's name after the `@`. An instrument inherits the costs that it leaves out from its venue, and a venue inherits
    them from the section `venue`. Risk checks and `execution.route` use these costs with real money too."""
    debit_pct: Yearly = 5.0
    """Interest on a loan, which is a negative cash balance in any currency, in percent per year."""
    interest: dict[str, Interest] = {}
    """Interest rates on the cash in particular currencies, as in `{USD: {credit_pct: 4, debit_pct: 6}}`. Other
    currencies earn nothing, and pay `debit_pct`."""

    def at(self, instrument: str) -> Fees:
        """Return an instrument's trading costs: its own entry in `fees`, or else its venue's, or else the defaults."""
        return self.fees.get(instrument) or self.fees.get(venue_of(instrument)) or self
