"""How a book's entries are executed, and what each venue charges for them."""

from __future__ import annotations

from typing import Annotated, Literal

from quorum.schemas.book.settings import Costs, Seconds, Section, within

Style = Literal["market", "limit", "post_only"]


class ExecutionSettings(Section, frozen=True, kw_only=True):
    """When a strategy's signals are traded, and which order type its entries use. Stops are not affected."""

    at: Literal["now", "open", "close", "same_close"] = "now"
    """When a signal is traded, unless the strategy names a time itself. `now` trades at the next price, which on bars
    is the next bar's open. `open` and `close` wait for the next opening or closing auction. `same_close` trades at the
    very close that produced the signal, which is optimistic and possible only in a backtest."""
    style: Style = "market"
    """Order type of entries. `post_only` is a limit order that the venue rejects if it would take liquidity."""
    steps: Annotated[int, within(1, 50)] = 5
    """How long a limit entry may try to fill, in steps of `interval_s`. A rejected post-only order is repriced and sent
    again at the next step."""
    interval_s: Seconds | None = None
    """Length of each of the `steps` of a limit entry, in seconds. Null means one bar."""
    offset_bps: Costs = 1.0
    """Distance of an entry's limit price from the last price, in basis points. A buy is placed below the last price,
    and a sale above it."""
    max_chase_bps: Costs = 20.0
    """How far a repriced limit entry may chase the market, in basis points. The distance counts from the price at which
    the entry was approved."""
    then: Literal["give_up", "cross"] = "give_up"
    """What happens to the unfilled part of a limit entry after its last step, or beyond `max_chase_bps`. `give_up`
    leaves the position smaller, and `cross` sends the rest as a market order."""
    route: bool = False
    """Send each entry to the venue with the best price after fees. Instruments with the same symbol, such as
    `BTC/USDT@binance` and `BTC/USDT@kraken`, then count as one position."""

    @property
    def rests(self) -> bool:
        """Return whether entries wait in the venue's order book."""
        return self.style != "market"
