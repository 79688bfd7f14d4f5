"""Independent accounts of a book, computed only from fills and prices, and the violations that a checker reports."""

from collections.abc import Callable, Mapping
from decimal import Decimal
from itertools import product
from typing import NamedTuple

from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import FundingPaid, OrderFilled
from quorum.schemas.events.market import BarClosed, QuoteTicked, TradeTicked

ZERO = Decimal(0)
MARKET = (BarClosed, TradeTicked, QuoteTicked)
PAIRS = {"EUR/USD@x": 1.1, "USD/CHF@x": 0.9, "EUR/GBP@x": 0.8}
RATES: dict[str, Callable[[Mapping[str, Decimal]], Decimal]] = {
    "EUR": lambda price: price["EUR/USD@x"],
    "CHF": lambda price: 1 / price["USD/CHF@x"],
    "GBP": lambda price: price["EUR/USD@x"] / price["EUR/GBP@x"],
}
"""The currencies of `money.with_currencies`."""


class Violation(NamedTuple):
    """A broken invariant."""

    kind: str
    at: int
    """Time in ns."""
    instrument: str
    """Empty if the whole book is concerned."""
    text: str


def price_of(event: Event) -> Decimal | None:
    """Return the price of a market event: a bar's close, a trade's price or a quote's midpoint; None for others."""
    if isinstance(event, BarClosed):
        return Decimal(repr(event.close))
    if isinstance(event, TradeTicked):
        return Decimal(repr(event.price))
    return Decimal(repr((event.bid + event.ask) / 2)) if isinstance(event, QuoteTicked) else None


class Accounts:
    """Cash, positions and their market value."""

    def __init__(self, book: Book) -> None:
        self.units = {instrument.id: instrument.multiplier for instrument in book.instruments}
        self.quantity = dict.fromkeys(self.units, ZERO)
        self.cost = dict.fromkeys(self.units, ZERO)
        """Average cost of the open quantity; negative for a short position."""
        self.price: dict[str, Decimal] = {}
        self._bar_ns = book.features.bar_s * NS_PER_S
        self._bar_ends = dict[str, tuple[int, int]]()
        self.cash = book.cash
        self.realised = self.fees = ZERO
        is_mixed = "EUR/GBP@x" in self.units
        self.currency = {each.id: each.currency or each.id[-5:-2] for each in book.instruments if is_mixed}
        self.foreign = dict.fromkeys(RATES, ZERO)
        """Cash in other currencies than the dollar."""
        self.converted = ZERO
        """Sum of the sizes of all amounts that were converted."""
        self._exchanges = book.foreign_cash == "exchange"
        spot = (each.id for each in book.instruments if each.kind == "spot" and each.id not in PAIRS)
        self._stocks = [name for name in spot if not book.venue.at(name).has_swaps]
        self._bought: dict[str, tuple[Decimal, Decimal]] = {}
        """Cost and average rate of what was bought with exchanged cash."""
        self._recent: dict[str, list[Decimal]] = {}
        """The last prices of each pair, newest first."""

    def reprice(self, event: Event) -> None:
        """Take a market event's price, unless it is so late that trades have completed its bar or a later one.

        Trades make bars once the feed of bars has been silent for two bars and a minute.
        """
        if event.key in PAIRS:
            self._recent[event.key] = [price_of(event) or ZERO, *self._recent.get(event.key, [])[:15]]
        at = event.occurred_at
        length = self._bar_ns
        complete, forming = self._bar_ends.get(event.key, (0, 0))
        if isinstance(event, BarClosed) and event.interval_ns == length:
            if forming and at <= complete:
                return
            self._bar_ends[event.key] = at, 0
        elif isinstance(event, TradeTicked) and at < forming - length:
            return
        elif isinstance(event, TradeTicked) and at >= (forming or complete + 2 * length + NS_PER_MIN):
            self._bar_ends[event.key] = forming or complete, at - at % length + length
        self.price[event.key] = price_of(event) or ZERO

    def rate(self, name: str, prices: Mapping[str, Decimal] | None = None) -> Decimal:
        """Return the dollars per unit of a currency, or of an instrument's; by default at the last prices."""
        formula = RATES.get(self.currency.get(name, name))
        return formula(prices or self.price) if formula else Decimal(1)

    def all_cash(self) -> Decimal:
        """Return the cash in all currencies, at the last rates."""
        return self.cash + sum(amount * self.rate(name) for name, amount in self.foreign.items() if amount)

    def rounding(self) -> Decimal:
        """Return the error that rates of 12 digits may cause; none in a book with one currency."""
        cash = sum(abs(amount) * self.rate(name) for name, amount in self.foreign.items() if amount)
        return (cash + self.exposure() + self.converted + 1000) * Decimal("1e-11") if self.currency else ZERO

    def _book(self, name: str, paid: Decimal, realised: Decimal, fee: Decimal, rate: Decimal) -> Decimal:
        realised *= rate
        if (currency := self.currency.get(name, name)) in RATES:
            self.foreign[currency] -= paid + fee
            self.converted += abs(realised) + abs(fee) * rate
            if self._exchanges:
                realised += self._exchange(name, currency, rate)
        else:
            self.cash -= paid + fee
        self.realised += realised
        self.fees += fee * rate
        return realised

    def _exchange(self, name: str, currency: str, rate: Decimal) -> Decimal:
        """Exchange all of a balance but what finances positions. Return what the rate has gained on shares sold."""
        owned = {each: self.cost[each] for each in self._stocks if self.quantity[each] > 0}
        kept = -sum(cost for each, cost in self.cost.items() if self.currency[each] == currency and each not in owned)
        dollars = (self.foreign[currency] - kept) * rate
        self.cash = self.cash + dollars
        self.foreign[currency] = Decimal(kept)
        self.converted += abs(dollars) + 100
        before, then = self._bought.get(name, (ZERO, ZERO))
        cost = owned.get(name, ZERO)
        self._bought[name] = cost, (before * then + (cost - before) * rate) / cost if cost > before else then
        return max(before - cost, ZERO) * (rate - then)

    def is_recent_rate(self, fill: OrderFilled) -> bool:
        """Return whether recent prices give the rate that a fill states. A fill in dollars must state none."""
        if self.currency.get(fill.key) not in RATES:
            return fill.rate is None
        recent = {name: [fill.price] if name == fill.key else prices for name, prices in self._recent.items()}
        rates = (self.rate(fill.key, dict(zip(recent, each, strict=True))) for each in product(*recent.values()))
        return any(abs((fill.rate or ZERO) / rate - 1) < Decimal("1e-11") for rate in rates)

    def fill(self, instrument: str, fill: OrderFilled) -> Decimal:
        """Apply a fill and return its realised PnL before the fee."""
        signed = fill.quantity if fill.side == "buy" else -fill.quantity
        return self.trade(instrument, signed, fill.price, fill.fee, fill.rate)

    def fund(self, paid: FundingPaid) -> Decimal:
        """Apply a payment and return its realised PnL."""
        name = paid.currency or paid.key
        return self._book(name, paid.amount, -paid.amount, ZERO, self.rate(name))

    def trade(
        self, instrument: str, signed: Decimal, price: Decimal, fee: Decimal = ZERO, rate: Decimal | None = None
    ) -> Decimal:
        """Apply a fill or an adjustment and return its realised PnL before the fee."""
        held = self.quantity[instrument]
        cost = self.cost[instrument]
        worth = signed * price * self.units[instrument]
        realised = ZERO
        if held * signed < 0:
            closed = min(abs(signed), abs(held))
            released = cost * closed / abs(held)
            realised = -released - worth * closed / abs(signed)
            cost += worth * (1 - closed / abs(signed)) - released
        else:
            cost += worth
        self.quantity[instrument] = held + signed
        self.cost[instrument] = cost if held + signed else ZERO
        return self._book(instrument, worth, realised, fee, rate or self.rate(instrument))

    def worth(self, instrument: str) -> Decimal:
        """Return the market value of a position at the last price; negative for a short position."""
        held = self.quantity[instrument]
        return held * self.price[instrument] * self.units[instrument] * self.rate(instrument) if held else ZERO

    def equity(self) -> Decimal:
        """Return the equity of the book at the last prices."""
        return self.all_cash() + sum(map(self.worth, self.units), ZERO)

    def exposure(self) -> Decimal:
        """Return the gross notional of all positions at the last prices."""
        return sum((abs(self.worth(instrument)) for instrument in self.units), ZERO)
