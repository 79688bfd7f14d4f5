"""Market data: trades, quotes, closed bars, funding, series. Prices and sizes are in quote and base units."""

import re
from collections.abc import Sequence
from itertools import zip_longest
from typing import Final, Literal

import msgspec

from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.currencies import may_be_negative
from quorum.schemas.fields import (
    BAR_PRICES,
    PRICE,
    Depth,
    FundingRate,
    MarketPrice,
    Name,
    PositiveInt,
    Size,
    SizeOrZero,
    Spreads,
)

FUNDING = "funding"
BAD_DEPTH = "is not bid, ask, bid size and ask size of each further level, with falling bids and rising asks"
BAD_SPREADS = "is not the ask less the bid at the open, the high, the low and the close"
_UNKNOWN: Final = "unknown"
MAX_OUTSIDE_FACTOR = 2
"""An open or a close above this multiple of its bar's high, or below the low divided by it, is taken for an error."""


def widened_range(open_: float, high: float, low: float, close: float) -> tuple[float, float]:
    """Return a bar's high and low, moved to an open or a close that lies outside them, as a settlement price can.

    The range of an impossible bar is returned as it is, so that the bar still fails its checks.
    """
    top = max(high, open_, close)
    bottom = min(low, open_, close)
    if low > 0:
        is_possible = top <= high * MAX_OUTSIDE_FACTOR and bottom >= low / MAX_OUTSIDE_FACTOR
    else:  # a factor says nothing about prices around zero, so they are measured by the largest
        is_possible = max(top - high, low - bottom) <= max(high, -low) * (MAX_OUTSIDE_FACTOR - 1)
    return (top, bottom) if is_possible and low <= high else (high, low)


def depth_of(bids: Sequence[Sequence[float]], asks: Sequence[Sequence[float]]) -> tuple[float, ...]:
    """Flatten an order book into `QuoteTicked.depth`.

    `bids` and `asks` are (price, size) pairs, best first. The result has bid, ask, bid size and ask size for each level
    after the best, with zeros where one side has no such level.
    """
    levels = zip_longest(bids[1:], asks[1:], fillvalue=(0.0, 0.0))
    return tuple([float(each) for bid, ask in levels for each in (bid[0], ask[0], bid[1], ask[1])])


def sides_of(numbers: Sequence[float]) -> tuple[dict[float, float], dict[float, float]]:
    """Return (bids, asks), each as {price: size}, from a flat list of bid, ask, bid size and ask size per level."""
    bids, asks = (dict(zip(numbers[side::4], numbers[side + 2 :: 4], strict=True)) for side in (0, 1))
    bids.pop(0.0, None)
    asks.pop(0.0, None)
    return bids, asks


def _is_side(best: float, prices: Sequence[float], sizes: Sequence[float], direction: int) -> bool:
    return all(
        before and PRICE.low <= price <= PRICE.high and direction * (price - before) > 0.0 if size else not price
        for before, price, size in zip((best, *prices), prices, sizes, strict=False)
    )


def _below_zero(event: Event, field: str, price: float) -> tuple[str, str] | None:
    return (field, f"{price} {PRICE.refusal}") if price < 0.0 and not may_be_negative(event.key) else None


class TradeTicked(Event, frozen=True, kw_only=True):
    """A public trade on the exchange, in the instrument `key`."""

    price: MarketPrice
    """Price of the trade."""
    size: Size
    """Quantity traded."""
    side: Literal["buy", "sell", "unknown"] = _UNKNOWN
    """Side of the aggressor."""

    def __post_init__(self) -> None:
        """Replace an equal string with the default object: msgspec leaves defaults off the wire by identity."""
        if self.side is not _UNKNOWN and self.side == _UNKNOWN:
            msgspec.structs.force_setattr(self, "side", _UNKNOWN)

    def contradiction(self) -> tuple[str, str] | None:
        """Return the field and the reason if a coin or a currency has a negative price; otherwise None."""
        return _below_zero(self, "price", self.price)


class QuoteTicked(Event, frozen=True, kw_only=True):
    """The best bid and ask of the instrument `key`, and optionally the deeper levels of its order book."""

    bid: MarketPrice
    """Best bid price. It must not be above `ask`."""
    ask: MarketPrice
    """Best ask price."""
    bid_size: SizeOrZero
    """Quantity at the best bid."""
    ask_size: SizeOrZero
    """Quantity at the best ask."""
    depth: Depth = ()
    """The deeper levels as a flat list: bid, ask, bid size and ask size of the second level, then of the third, and so
    on. A side with fewer levels is padded with zeros. Each quote is a full snapshot, so a lost quote does not corrupt
    later quotes."""

    def contradiction(self) -> tuple[str, str] | None:
        """Return (field, reason) for a crossed quote, invalid depth or an impossible negative price; else None."""
        if self.bid > self.ask:
            return "bid", f"crossed quote: bid {self.bid} is above ask {self.ask}"
        if (depth := self.depth) and (
            len(depth) % 4
            or not _is_side(self.bid, depth[::4], depth[2::4], -1)
            or not _is_side(self.ask, depth[1::4], depth[3::4], 1)
        ):
            return "depth", BAD_DEPTH
        return _below_zero(self, "bid", self.bid)


class BarClosed(Event, frozen=True, kw_only=True):
    """An OHLCV bar closed. `occurred_at` is the end of the bar."""

    open: MarketPrice
    """First price of the bar."""
    high: MarketPrice
    """Highest price of the bar."""
    low: MarketPrice
    """Lowest price of the bar."""
    close: MarketPrice
    """Last price of the bar."""
    volume: SizeOrZero
    """Volume traded, in base units."""
    interval_ns: PositiveInt
    """Length of the bar, in nanoseconds. It must be a whole number of seconds."""
    spreads: Spreads = ()
    """The ask less the bid at the open, the high, the low and the close, if the source has both sides. The prices are
    then midpoints, and simulated orders fill half a spread away from them."""

    def contradiction(self) -> tuple[str, str] | None:
        """Return (field, reason) if the bar is inconsistent, and otherwise None.

        The open and the close must lie between the low and the high, the length must be whole seconds, and a coin or a
        currency must not have a negative price.
        """
        if self.high < self.low:
            return "high", f"high {self.high} is below low {self.low}"
        for field, price in (("open", self.open), ("close", self.close)):
            if not self.low <= price <= self.high:
                return field, f"{field} {price} lies outside low to high"
        if self.interval_ns % NS_PER_S:
            return "interval_ns", f"{self.interval_ns} ns is not a whole number of seconds"
        if self.spreads and len(self.spreads) != BAR_PRICES:
            return "spreads", BAD_SPREADS
        return _below_zero(self, "low", self.low)


class FundingSettled(Event, frozen=True, kw_only=True):
    """The funding rate that a perpetual settled at `occurred_at`.

    If the book holds a position, the simulated exchange books the payment as a `FundingPaid`.
    """

    rate: FundingRate
    """Share of the notional that longs paid to shorts for this period: 0.0001 is 0.01 %. Negative if shorts paid."""

    @property
    def name(self) -> str:
        """The name of the series under which a strategy reads funding rates."""
        return FUNDING


class SeriesPublished(Event, frozen=True, kw_only=True):
    """A value of a data series, such as inflation or a company's revenue, was published.

    `occurred_at` is the time that the value describes, and `observed_at` is when it became known: March's inflation is
    dated 1 March, and known in April. `key` is an instrument, or `market` for all instruments. A revision has the same
    `occurred_at`, a later `observed_at` and a new id.
    """

    name: Name
    """Name of the series. A strategy reads it as `series(name)`."""
    reading: float
    """The published value. The field is not called `value`, because SQL on a lake uses that name for the whole Kafka
    record."""

    @property
    def published_at(self) -> int:
        """When the value became public, which may be months before a live book has fetched it."""
        stated = re.search(PUBLISHED_IN_ID, self.id)
        return min(int(stated["at"]), self.observed_at) if stated else self.observed_at


PUBLISHED_IN_ID = r"/[0-9]{4}-[0-9]{2}-[0-9]{2}/(?P<at>[1-8][0-9]{17,18})$"
"""How the id of a downloaded value ends: with its date, and the time of its publication in ns."""
MARKET_EVENTS: tuple[type[Event], ...] = (BarClosed, TradeTicked, QuoteTicked)
