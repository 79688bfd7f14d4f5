"""The accounts stage keeps cash, positions at average cost, realized PnL and fees. All amounts are exact decimals.

Receives:  fills, funding payments, adjustments of a position, and corporate actions.
Owns:      `state/accounts.py`, and each instrument's position.
Emits:     `PositionChanged` and `EquityMarked`. A *mark* values the book at the last prices.

In each currency, cash equals starting cash + realized PnL - fees - the cost of the open positions, to the last digit.
A position that was bought with exchanged cash has its cost in the book's currency; see docs/markets.md.
"""

from decimal import Context, Decimal
from typing import Any

from quorum.agents import agenda, valuation
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.accounts import Accounts, Balance, Purchase
from quorum.agents.state.recent_ids import REMEMBERED_FILLS
from quorum.ledger.corporate_actions import book_action
from quorum.ledger.money import CONTEXT, ZERO, plain
from quorum.ledger.position import change_position
from quorum.ledger.rates import Rates, converted
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import checksum_of
from quorum.schemas.events.accounting import Booked, EquityMarked, PositionChanged
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import Booking, FundingPaid, OrderFilled

AVERAGE = Context(prec=20, rounding=CONTEXT.rounding)
"""The precision of average prices. With 20 digits, the average times the quantity gives the cost to the cent."""


def remember_if_new(desk: Desk, event: Booking) -> bool:
    """Remember the id of a fill or a payment, so that it is booked only once. Return whether it is new."""
    recent = desk.accounts.fills if type(event) is OrderFilled else desk.accounts.payments
    if event.id in recent.booked:
        return False
    recent.add(event)

    # Unlike the simulated exchange, a real executor might give two different fills one id. Checksums reveal that.
    if not desk.is_simulated:
        checksums = desk.accounts.checksums
        checksums[event.id] = checksum_of(event)
        if len(checksums) > 2 * REMEMBERED_FILLS:  # room for as many payments as fills
            oldest_id = next(iter(checksums))
            del checksums[oldest_id]
    return True


def book(desk: Desk, instrument: InstrumentState, event: Booking) -> Decimal | None:
    """Book a fill, a payment or an adjustment. If that ends a round trip, return its PnL after fees."""
    # A payment changes no position, and is a realized loss.
    if isinstance(event, FundingPaid):
        reason = event.reason or "funding"
        return _book_cash_and_emit(
            desk, instrument, event, event.id, event.amount, realised=-event.amount, reason=reason
        )

    if isinstance(event, OrderFilled):
        signed_quantity = event.quantity if event.side == "buy" else -event.quantity
        fee = event.fee
        adjustment_reason = None
        instrument.filled_at = max(instrument.filled_at, event.occurred_at)
    else:  # an adjustment, such as a write-off
        signed_quantity = event.quantity
        fee = ZERO
        adjustment_reason = event.reason

    cash_paid = signed_quantity * event.price * instrument.spec.multiplier
    realised = change_position(instrument.position, signed_quantity, cash_paid)
    order_id = event.order or event.id
    return _book_cash_and_emit(
        desk, instrument, event, order_id, cash_paid, realised=realised, fee=fee, reason=adjustment_reason
    )


def book_corporate_action(desk: Desk, instrument: InstrumentState, action: CorporateActionApplied) -> Decimal | None:
    """Book a split, a dividend or a delisting. If that ends a round trip, return its PnL after fees.

    A dividend counts as realized PnL. Shares that are cashed out count as sold without a fee.
    """
    had_position = action.held != 0
    if not had_position:
        return None

    # The action changes the position first. Its cash is received, so it counts as a negative payment.
    realised = book_action(instrument.position, action)
    cash_paid = -action.cash
    return _book_cash_and_emit(desk, instrument, action, action.id, cash_paid, realised=realised, reason=action.action)


def _book_cash_and_emit(
    desk: Desk,
    instrument: InstrumentState,
    event: Event,
    order_id: str,
    cash_paid: Decimal,
    *,
    realised: Decimal,
    fee: Decimal = ZERO,
    reason: Booked | None,
) -> Decimal | None:
    """Book cash, realized PnL and a fee, and emit `PositionChanged`. If that ends a round trip, return its net PnL.

    The caller has already updated the position. The amounts are in the instrument's quote currency, unless a funding
    payment names another. `cash_paid` is negative for a sale, and excludes the fee. `reason` is None for a fill.
    """
    accounts = desk.accounts

    # Find the currency of the amounts. For an instrument that is quoted in the book's currency, it is empty.
    if type(event) is FundingPaid and event.currency:
        currency = event.currency
    else:
        currency = desk.rates.foreign.get(instrument.index, "")

    # Only foreign currencies have a balance. The totals are in the book's currency.
    rate = None
    if currency in accounts.balances:
        # A fill's rate is preferred to the present one, because the book may learn of the fill a bar later.
        fill_rate = event.rate if type(event) is OrderFilled else None
        rate = plain(fill_rate or desk.rates.of(currency, valuation.pair_prices(desk)))
        realised, fee = _book_foreign_cash(desk, instrument, currency, rate, cash_paid, realised, fee)
    else:
        accounts.cash -= cash_paid + fee
    accounts.realised += realised
    accounts.fees += fee

    # Equity counts only active instruments, and must be marked anew after any booking.
    agenda.activate(desk, instrument)
    request_mark(desk)

    # Report the position and the totals. The round trip adds up these events, and returns its PnL if this one ends it.
    position = instrument.position
    underlying_quantity = position.quantity * instrument.spec.multiplier
    average_price = plain(AVERAGE.divide(position.cost, underlying_quantity)) if underlying_quantity != 0 else ZERO
    currency_fields = _currency_fields(accounts, desk.rates.home, instrument.name, rate) if accounts.balances else {}
    position_changed = desk.emit(
        PositionChanged,
        instrument.name,
        event.id,
        instrument=instrument.name,
        order=order_id,
        quantity=plain(position.quantity),
        average_price=average_price,
        realised_pnl=plain(realised),
        fee=plain(fee),
        cash=plain(valuation.cash(desk)),
        total_realised_pnl=plain(accounts.realised),
        total_fees=plain(accounts.fees),
        reason=reason,
        **currency_fields,
    )
    return instrument.round_trip.book(position_changed)


def _book_foreign_cash(
    desk: Desk,
    instrument: InstrumentState,
    currency: str,
    rate: Decimal,
    cash_paid: Decimal,
    foreign_realised: Decimal,
    foreign_fee: Decimal,
) -> tuple[Decimal, Decimal]:
    """Book a payment in a foreign currency. Return its realized PnL and its fee in the book's currency, at `rate`."""
    accounts = desk.accounts
    old_balance = accounts.balances[currency]

    # A position that no foreign loan finances is paid for by buying its currency. When the position shrinks, that
    # currency is sold again, which realizes the change in the exchange rate.
    foreign_cash_bought, realised_fx_gain = _book_currency_trade_for_position(accounts, desk.rates, instrument, rate)
    foreign_cash = old_balance.cash + foreign_cash_bought - cash_paid - foreign_fee
    foreign_net_pnl = foreign_realised - foreign_fee

    realised = converted(foreign_realised, rate) + realised_fx_gain
    fee = converted(foreign_fee, rate)

    # With `foreign_cash: exchange`, the net PnL moves to the book's currency at once. Otherwise it stays abroad.
    if desk.rates.exchanges:
        accounts.cash += realised - fee
        accounts.balances[currency] = Balance(foreign_cash - foreign_net_pnl)
    else:
        accounts.balances[currency] = Balance(
            cash=foreign_cash,
            net_pnl=old_balance.net_pnl + foreign_net_pnl,
            net_pnl_in_book_currency=old_balance.net_pnl_in_book_currency + realised - fee,
        )
    return realised, fee


def _book_currency_trade_for_position(
    accounts: Accounts, rates: Rates, instrument: InstrumentState, rate: Decimal
) -> tuple[Decimal, Decimal]:
    """Buy or sell foreign cash to match the change in a foreign position's cost, unless a foreign loan finances it.

    Return the foreign amount bought (negative if sold), and the realized gain on the rate in the book's currency.
    """
    if instrument.index not in rates.bought_outright:
        return ZERO, ZERO
    old = accounts.purchases.pop(instrument.name, Purchase())
    unfinanced_cost = instrument.position.cost - rates.financed(instrument.index, instrument.position)
    new, realised_fx_gain = old.resized(unfinanced_cost, rate)
    if new.foreign_cost != 0:
        accounts.purchases[instrument.name] = new

    accounts.cash -= new.cost_in_book_currency - old.cost_in_book_currency
    return new.foreign_cost - old.foreign_cost, realised_fx_gain


def _currency_fields(
    accounts: Accounts, book_currency: str, instrument_name: str, rate: Decimal | None
) -> dict[str, Any]:
    """Return the fields of `PositionChanged` that only a book with several currencies has."""
    cash_by_currency = {book_currency: accounts.cash}
    cash_by_currency |= {currency: balance.cash for currency, balance in accounts.balances.items()}

    # This is the average exchange rate at which the position was paid for.
    purchase = accounts.purchases.get(instrument_name)
    entry_rate = plain(AVERAGE.divide(purchase.cost_in_book_currency, purchase.foreign_cost)) if purchase else None
    return {
        "rate": rate,
        "balances": {currency: plain(cash_by_currency[currency]) for currency in sorted(cash_by_currency)},
        "entry_rate": entry_rate,
    }


def on_settings(desk: Desk, old: Book) -> None:
    """Apply new settings: deposit or withdraw the difference in `cash`, and add a balance for each new currency."""
    accounts = desk.accounts
    accounts.cash += desk.book.cash - old.cash
    accounts.balances = dict.fromkeys(desk.rates.foreign.values(), Balance()) | accounts.balances

    # With another interval, the next clock event schedules the equity marks anew. Until then there is no valid time to
    # set a timer for, so the mark counts as scheduled, as it does in a new book.
    if old.mark_every_min != desk.book.mark_every_min:
        accounts.mark_at = 0
        accounts.is_mark_scheduled = True


# Marking equity to market


def next_mark_at(desk: Desk) -> int:
    """Return the time from which a clock event marks equity to market: the next multiple of `mark_every_min`."""
    accounts = desk.accounts
    if accounts.is_mark_scheduled:  # its timer is already set
        return accounts.mark_at
    interval_ns = desk.book.mark_every_min * NS_PER_MIN
    now_rounded_up = -(-desk.now // interval_ns) * interval_ns
    return max(accounts.mark_at, now_rounded_up)


def request_mark(desk: Desk) -> None:
    """Set a timer for the next time at which equity is marked to market, unless one is set.

    Marks are made only on request, as after a fill. A backtest needs no more, because between two bookings its reports
    can derive the equity from the prices.
    """
    accounts = desk.accounts
    if not accounts.is_mark_scheduled:
        accounts.mark_at = next_mark_at(desk)
        accounts.is_mark_scheduled = True
        agenda.set_timer(desk, accounts.mark_at)


def on_timer(desk: Desk) -> bool:
    """Mark equity to market if that is due, and schedule the next mark. Return whether it was due."""
    accounts = desk.accounts
    if desk.now < next_mark_at(desk):
        return False

    # The first clock event, and the first after a change of the interval, only begins the schedule.
    if accounts.mark_at > 0:
        _emit_equity(desk)
    interval_ns = desk.book.mark_every_min * NS_PER_MIN
    accounts.mark_at = (desk.now // interval_ns + 1) * interval_ns
    accounts.is_mark_scheduled = False
    return True


def _emit_equity(desk: Desk) -> None:
    """Emit the book's equity at the last prices, with its cash, PnL, fees and exposure."""
    accounts = desk.accounts
    cash = valuation.cash(desk)
    position_values = [valuation.position_value(desk, desk.instruments[name]) for name in desk.active_instruments]
    equity = sum(position_values, cash)

    # Whatever the starting cash, the realized PnL and the fees do not explain is unrealized.
    unrealised = equity - desk.book.cash - accounts.realised + accounts.fees
    desk.emit(
        EquityMarked,
        desk.book.name,
        desk.cause,
        equity=plain(equity),
        cash=plain(cash),
        unrealised_pnl=plain(unrealised),
        realised_pnl=plain(accounts.realised),
        fees=plain(accounts.fees),
        gross_exposure=plain(sum(map(abs, position_values), ZERO)),
    )
