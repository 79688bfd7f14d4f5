"""Converts amounts into the book's currency, at the last prices of the pairs among its instruments.

A rate is therefore never newer than the journal record that uses it. docs/markets.md describes the
accounts.
"""

from collections.abc import Mapping, Sequence
from decimal import ROUND_DOWN, Context, Decimal

from quorum.ledger.money import COST_STEP, ONE, ZERO, add, divide, exact, multiply, subtract, to_step, total
from quorum.ledger.position import BookedPosition
from quorum.market.frame import Floats
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.book import Book
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.currencies import NATIONAL, money_of, pair_of
from quorum.schemas.events.accounting import PositionChanged

MAX_RATE_AGE_NS = 5 * NS_PER_DAY
"""Age, beyond one bar, from which a rate counts as missing. Daily fixings pause for five days over Easter."""
LastPrices = Sequence[float] | Mapping[int, float] | Floats
"""By the instrument's index; 0 if none is known."""
_RATE = Context(prec=12, rounding=ROUND_DOWN)
"""Rounding down keeps a unit of USD/JPY from being worth more than a dollar, which would cost a round order a lot."""


class Rates:
    """Converts foreign currencies to a book's currency. The caller supplies the prices of the currency pairs."""

    def __init__(self, book: Book) -> None:
        """Find the pairs."""
        self.home = book.currency
        self.legs = {currency: legs for currency, legs in book.conversions.items() if legs}
        """The one or two pairs that convert each foreign currency."""
        quoted = enumerate(each.quoted_in for each in book.instruments) if self.legs else ()
        self.foreign = {k: currency for k, currency in quoted if currency in self.legs}
        """The currency of each instrument that is not quoted in the book's, by its index."""
        self.converted_by: dict[int, list[int]] = {}
        """The instruments whose worth follows each pair."""
        for k, currency in self.foreign.items():
            for index, _ in self.legs[currency]:
                self.converted_by.setdefault(index, []).append(k)
        self.exchanges = book.foreign_cash == "exchange"
        """Whether foreign profits, fees and payments are exchanged when they are booked."""
        self.bought_outright = {k for k in self.foreign if is_bought_outright(book.instruments[k], book)}
        """The foreign instruments whose long positions are paid for with exchanged cash."""

    def financed(self, index: int, position: BookedPosition) -> Decimal:
        """Return the part of a foreign position's cost that was borrowed in its currency, and not converted."""
        return ZERO if index in self.bought_outright and position.quantity > ZERO else position.cost

    def currency(self, index: int) -> str:
        """Return the currency in which an instrument is paid."""
        return self.foreign.get(index, self.home)

    def of(self, currency: str, prices: LastPrices) -> Decimal:
        """Return the value of one unit of `currency` in the book's currency; 0 if a needed pair has no price yet."""
        rate = ONE
        for index, is_inverse in self.legs.get(currency, ()):
            if (price := float(prices[index])) <= 0.0:
                return ZERO
            rate = (divide if is_inverse else multiply)(rate, exact(price))
        return _RATE.plus(rate)

    def at(self, index: int, prices: LastPrices) -> Decimal:
        """Return the exchange rate from the currency of instrument number `index` to the book's; 0 if not yet known."""
        return self.of(self.foreign[index], prices) if index in self.foreign else ONE

    def worth(self, balances: Mapping[str, Decimal], prices: LastPrices) -> Decimal:
        """Return the total value, in the book's currency, of `balances`, which maps currencies to amounts."""
        return total(converted(amount, self.of(currency, prices)) for currency, amount in balances.items())


def is_bought_outright(instrument: Instrument, book: Book) -> bool:
    """Return whether buying an instrument in a foreign currency first converts cash into that currency.

    That is not so for derivatives and swap-financed positions, whose full price is never paid. Nor is it so for a
    currency pair, where converting first would cancel the very exposure that is wanted.
    """
    base, _ = pair_of(instrument.id)
    is_pair = base in NATIONAL or base == money_of(book.currency)
    is_on_margin = instrument.kind != "spot" or book.venue.at(instrument.id).has_swaps
    return book.foreign_cash == "exchange" and not (is_pair or is_on_margin)


def unrealised_pnl(held: PositionChanged, multiplier: Decimal, price: Decimal, rate: Decimal) -> Decimal:
    """Return a position's unrealized PnL at `price`, in the book's currency, including exchange-rate gains.

    `rate` is the current exchange rate from the instrument's currency to the book's.
    """
    units = multiply(held.quantity, multiplier)
    gain = converted(multiply(units, subtract(price, held.average_price)), rate)
    return add(gain, currency_gain(held, multiplier, rate))


def currency_gain(held: PositionChanged, multiplier: Decimal, rate: Decimal) -> Decimal:
    """Return the gain on an open foreign position's cost that is due to the exchange rate moving since the entry."""
    if held.entry_rate is None:
        return ZERO
    return converted(multiply(multiply(held.quantity, multiplier), held.average_price), subtract(rate, held.entry_rate))


def converted(amount: Decimal, rate: Decimal) -> Decimal:
    """Return `amount` times an exchange rate. Unless the rate is 1, it is rounded to 1e-10, so that sums are exact."""
    return amount if rate == ONE else to_step(multiply(amount, rate), COST_STEP)
