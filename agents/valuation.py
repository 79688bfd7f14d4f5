"""What a book's cash and positions are worth, in its currency and at the last prices."""

from decimal import Context, Decimal

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.ledger.money import CONTEXT, ONE, exact
from quorum.ledger.rates import converted
from quorum.schemas.book.book import Book

_UNIT = Context(prec=20, rounding=CONTEXT.rounding)
"""Leaves 14 digits for a quantity, so that its notional divided by the unit is that quantity again."""


def pair_prices(desk: Desk) -> dict[int, float]:
    """Return the last price of each currency pair that gives an exchange rate, by its index among the instruments."""
    return {index: desk.instrument_list[index].market.price for index in desk.rates.converted_by}


def exchange_rate(desk: Desk, instrument: InstrumentState) -> Decimal:
    """Return the exchange rate from an instrument's currency to the book's; 0 if it is not known yet."""
    return desk.rates.at(instrument.index, pair_prices(desk)) if instrument.index in desk.rates.foreign else ONE


def unit_value(desk: Desk, instrument: InstrumentState, price: Decimal) -> Decimal:
    """Return the notional of one share, coin or contract at `price`, in the book's currency."""
    unit = price * instrument.spec.multiplier
    return _UNIT.multiply(unit, exchange_rate(desk, instrument)) if instrument.index in desk.rates.foreign else unit


def position_value(desk: Desk, instrument: InstrumentState) -> Decimal:
    """Return the signed notional of a position."""
    value = instrument.position.quantity * instrument.spec.multiplier * exact(instrument.market.price)
    return converted(value, exchange_rate(desk, instrument)) if instrument.index in desk.rates.foreign else value


def cash(desk: Desk) -> Decimal:
    """Return the total cash in the book's currency, with foreign balances converted at the latest rates."""
    if not desk.accounts.balances:
        return desk.accounts.cash
    foreign = {currency: balance.cash for currency, balance in desk.accounts.balances.items()}
    return desk.accounts.cash + desk.rates.worth(foreign, pair_prices(desk))


def equity(desk: Desk) -> Decimal:
    """Return cash plus the value of all positions, in the book's currency."""
    # Risk asks for this many times in one decision. The sum holds for a whole journal record, unless that record
    # itself changes a price or the accounts.
    is_cached = desk.equity_cached_at_seq == desk.seq
    record_changes_equity = desk.equity_changed_seq == desk.seq
    if is_cached and not record_changes_equity:
        return desk.cached_equity

    total = cash(desk)
    for name in desk.active_instruments:
        total += position_value(desk, desk.instruments[name])
    desk.equity_cached_at_seq = desk.seq
    desk.cached_equity = total
    return total


def fee_rate(book: Book, instrument: InstrumentState, side: int) -> Decimal:
    """Return the expected cost of a market buy (`side` 1) or sell (-1), as a fraction of its notional.

    It includes fees, tax and half the spread.
    """
    fees = book.venue.at(instrument.name)
    return exact(fees.in_bps(instrument.spec, instrument.market.price, side)) / 10_000
