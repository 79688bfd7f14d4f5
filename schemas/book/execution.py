"""How a book's entries are executed, and what each venue charges for them."""

from __future__ import annotations

from typing import Annotated, Literal

from quorum.schemas.book.settings import Costs, Seconds, Section, within

Style = Literal["market", "limit", "post_only"]


class ExecutionSettings(Section, frozen=True, kw_only=True):
    """When a strategy's trades at the market are made, and how its entries are sent. Stops are not affected."""

    at: Literal["now", "open", "close", "same_close"] = "now"
    """When a new position or weight is traded, unless the strategy says so itself. `now` is the next price, which on
    bars is the next bar's open. `open` and `close` are the trading day's next auctions. `same_close` is the very close
    that gave the signal: that is optimistic, and only a backtest can do it."""
    style: Style = "market"
    """Kind of order that enters a position. `post_only` is a limit order that never takes liquidity."""
    steps: Annotated[int, within(1, 50)] = 5
    """Number of intervals that a limit entry may take. A rejected post-only order is priced again in the next."""
    interval_s: Seconds | None = None
    """Length of each of the `steps`, in seconds; null is one bar."""
    offset_bps: Costs = 1.0
    """Distance of a limit from the last price, in basis points: below it to buy, above it to sell."""
    max_chase_bps: Costs = 20.0
    """How much worse than the approved price a limit may be when it is priced again, in basis points."""
    then: Literal["give_up", "cross"] = "give_up"
    """What happens to the unfilled part of an entry once time or distance is used up. `cross` sends it as a market
    order."""
    route: bool = False
    """Treat a symbol that is listed on several venues as one, and enter where it is cheapest after fees."""

    @property
    def rests(self) -> bool:
        """Return whether entries wait in the venue's order book."""
        return self.style != "market"
