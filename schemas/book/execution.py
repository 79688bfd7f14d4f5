"""How a book's entries are executed, and what each venue charges for them."""

from typing import Literal

from quorum.schemas.book.settings import Costs, Seconds, Section

Style = Literal["market", "limit", "post_only"]


class ExecutionSettings(Section, frozen=True, kw_only=True):
    """When a strategy's signals are traded, and which order type its entries use. Stops are not affected."""

    at: Literal["now", "open", "close", "same_close"] = "now"
    """When a signal is traded, unless the strategy names a time itself. `now` trades at the next price, which on bars
    is the next bar's open. `open` and `close` wait for the next opening or closing auction. `same_close` trades at the
    very close that produced the signal, which is optimistic and possible only in a backtest."""
    style: Style = "market"
    """Order type of entries. `post_only` is a limit order that the venue rejects if it would take liquidity."""
    offset_bps: Costs = 1.0
    """Distance of an entry's limit price from the last price, in basis points. A buy is placed below the last price,
    and a sale above it."""
    lifetime_s: Seconds | None = None
    """How long a `limit` or `post_only` entry rests, in seconds of trading time. Null means five bars. If it expires
    partly filled, the position stays smaller. If nothing has filled, the next bar places a new order."""
    route: bool = False
    """Send each entry to the venue with the best price after fees. Instruments with the same symbol, such as
    `BTC/USDT@binance` and `BTC/USDT@kraken`, then count as one position."""

    @property
    def entries_rest(self) -> bool:
        """Return whether entries wait in the venue's order book."""
        return self.style != "market"
