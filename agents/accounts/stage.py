"""The accounts stage keeps cash, positions at average cost, realized PnL and fees. All amounts are exact decimals.

Receives:  fills, funding payments, adjustments of a position, and corporate actions.
Owns:      `state/accounts.py`, and each instrument's position.
Emits:     `PositionChanged` and `EquityMarked`.

In each currency, cash equals starting cash + realized PnL - fees - the cost of the open positions, to the last digit.
A position that was bought with exchanged cash has its cost in the book's currency; see docs/markets.md.
"""

from decimal import Context, Decimal
from typing import Any

from quorum.agents import agenda, valuation
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.accounts import Balance, Purchase
from quorum.agents.state.recent_ids import REMEMBERED_FILLS
from quorum.ledger.corporate_actions import book_action
from quorum.ledger.money import CONTEXT, ZERO, plain
from quorum.ledger.position import change_position
from quorum.ledger.rates import converted
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import checksum_of
from quorum.schemas.events.accounting import Booked, EquityMarked, PositionChanged
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import Booking, FundingPaid, OrderFilled

AVERAGE = Context(prec=20, rounding=CONTEXT.rounding)
"""For average prices: with 20 digits, the average times the quantity gives the cost to the cent."""


def is_repeated(desk: Desk, event: Booking) -> bool:
    """Return whether a fill or a payment has been seen before, and remember it."""
    seen = desk.accounts.fills if type(event) is OrderFilled else desk.accounts.payments
    if event.id in seen.booked:
        return True
    seen.add(event)

    # The simulated exchange never gives two fills one id.
    if not desk.is_simulated:
        checksums = desk.accounts.checksums
        checksums[event.id] = checksum_of(event)
        if len(checksums) > 2 * REMEMBERED_FILLS:
            del checksums[next(iter(checksums))]
    return False


def book(desk: Desk, instrument: InstrumentState, event: Booking) -> Decimal | None:
    """Book a fill, a payment or an adjustment. If that ends a round trip, return its PnL after fees."""
    if isinstance(event, FundingPaid):
        paid = event.amount
        return _settle(desk, instrument, event, event.id, paid, -paid, ZERO, event.reason or "funding")

    if isinstance(event, OrderFilled):
        change = event.quantity if event.side == "buy" else -event.quantity
        fee = event.fee
        reason = None
        instrument.filled_at = max(instrument.filled_at, event.occurred_at)
    else:  # an adjustment, whose quantity has a sign
        change = event.quantity
        fee = ZERO
        reason = event.reason

    paid = change * event.price * instrument.spec.multiplier
    realised = change_position(instrument.position, change, paid)
    return _settle(desk, instrument, event, event.order or event.id, paid, realised, fee, reason)


def book_corporate_action(desk: Desk, instrument: InstrumentState, action: CorporateActionApplied) -> Decimal | None:
    """Book a split, a dividend or a delisting. If that ends a round trip, return its PnL after fees.

    A dividend counts as realized PnL. Shares that are cashed out count as sold without a fee.
    """
    if not action.held:
        return None
    realised = book_action(instrument.position, action)
    return _settle(desk, instrument, action, action.id, -action.cash, realised, ZERO, action.action)


def _settle(
    desk: Desk,
    instrument: InstrumentState,
    event: Event,
    order: str,
    paid: Decimal,
    realised: Decimal,
    fee: Decimal,
    reason: Booked | None,
) -> Decimal | None:
    """Book cash, PnL and fee, and emit `PositionChanged`. If that ends a round trip, return its PnL after fees.

    `paid`, `realised` and `fee` are in the instrument's quote currency, unless a payment names its own.
    """
    accounts = desk.accounts
    if type(event) is FundingPaid and event.currency:
        currency = event.currency
    else:
        currency = desk.rates.foreign.get(instrument.index, "")

    # Only foreign currencies have a balance. The totals are in the book's own currency.
    rate = None
    if currency in accounts.balances:
        stated = event.rate if type(event) is OrderFilled else None  # the book may learn of a fill a bar later
        rate = plain(stated or desk.rates.of(currency, valuation.pair_prices(desk)))
        realised, fee = _pay_abroad(desk, instrument, currency, rate, paid, realised, fee)
    else:
        accounts.cash -= paid + fee
    accounts.realised += realised
    accounts.fees += fee

    # Equity counts only active instruments, and must be marked anew after any booking.
    agenda.activate(desk, instrument)
    request_mark(desk)

    position = instrument.position
    units = position.quantity * instrument.spec.multiplier
    changed = desk.emit(
        PositionChanged,
        instrument.name,
        event.id,
        instrument=instrument.name,
        order=order,
        quantity=plain(position.quantity),
        average_price=plain(AVERAGE.divide(position.cost, units)) if units else ZERO,
        realised_pnl=plain(realised),
        fee=plain(fee),
        cash=plain(valuation.cash(desk)),
        total_realised_pnl=plain(accounts.realised),
        total_fees=plain(accounts.fees),
        reason=reason,
        **(_currencies(desk, instrument, rate) if accounts.balances else {}),
    )
    return instrument.round_trip.book(changed)


def _pay_abroad(
    desk: Desk,
    instrument: InstrumentState,
    currency: str,
    rate: Decimal,
    paid: Decimal,
    realised: Decimal,
    fee: Decimal,
) -> tuple[Decimal, Decimal]:
    """Book a payment in a foreign currency at `rate`. Return the PnL and the fee in the book's currency."""
    accounts = desk.accounts
    before = desk.accounts.balances[currency]
    exchanged, gain = _exchange(desk, instrument, rate)
    cash = before.cash + exchanged - paid - fee
    earned = realised - fee

    realised = converted(realised, rate) + gain
    fee = converted(fee, rate)

    # With `foreign_cash: exchange`, the net PnL moves to the book's currency at once. Otherwise it stays abroad, and
    # the balance notes it in both currencies: as `earned` in the foreign one, and as `booked` in the book's.
    if desk.rates.exchanges:
        accounts.cash += realised - fee
        accounts.balances[currency] = Balance(cash - earned)
    else:
        accounts.balances[currency] = Balance(
            cash, before.net_pnl + earned, before.net_pnl_in_book_currency + realised - fee
        )
    return realised, fee


def _exchange(desk: Desk, instrument: InstrumentState, rate: Decimal) -> tuple[Decimal, Decimal]:
    """Exchange cash for the change in a foreign position's cost, unless that is financed in its own currency.

    Return the foreign amount bought (negative if sold), and the realized gain on the rate in the book's currency.
    """
    if instrument.index not in desk.rates.bought_outright:
        return ZERO, ZERO
    before = desk.accounts.purchases.pop(instrument.name, Purchase())
    cost = instrument.position.cost - desk.rates.financed(instrument.index, instrument.position)
    after, gain = before.resized(cost, rate)
    if after.foreign_cost:
        desk.accounts.purchases[instrument.name] = after
    desk.accounts.cash -= after.cost_in_book_currency - before.cost_in_book_currency
    return after.foreign_cost - before.foreign_cost, gain


def _currencies(desk: Desk, instrument: InstrumentState, rate: Decimal | None) -> dict[str, Any]:
    """Return the fields of `PositionChanged` that only a book with several currencies has."""
    accounts = desk.accounts
    purchase = desk.accounts.purchases.get(instrument.name)
    cash = {desk.rates.home: accounts.cash} | {currency: each.cash for currency, each in accounts.balances.items()}
    return {
        "rate": rate,
        "balances": {currency: plain(cash[currency]) for currency in sorted(cash)},
        "entry_rate": purchase and plain(AVERAGE.divide(purchase.cost_in_book_currency, purchase.foreign_cost)),
    }


def next_mark_at(desk: Desk) -> int:
    """Return the time, in ns, from which a clock event marks equity: the next multiple of `mark_every_min` minutes."""
    accounts = desk.accounts
    if accounts.wants_mark:
        return accounts.mark_at
    every = desk.book.mark_every_min * NS_PER_MIN
    return max(accounts.mark_at, -(-desk.now // every) * every)


def request_mark(desk: Desk) -> None:
    """Set a timer for the next equity mark.

    A backtest asks for few marks, because its equity follows from the prices until something is booked again.
    """
    accounts = desk.accounts
    if not accounts.wants_mark:
        accounts.mark_at = next_mark_at(desk)
        accounts.wants_mark = True
        agenda.set_timer(desk, accounts.mark_at)


def on_timer(desk: Desk) -> bool:
    """Mark equity if that is due, and return whether it was."""
    is_due = desk.now >= next_mark_at(desk)
    if is_due:
        _mark_equity(desk)
    return is_due


def on_settings(desk: Desk, old: Book) -> None:
    """Deposit or withdraw the difference in the setting `cash`, and mark equity at the new interval."""
    accounts = desk.accounts
    accounts.cash += desk.book.cash - old.cash
    accounts.balances = dict.fromkeys(desk.rates.foreign.values(), Balance()) | accounts.balances
    if old.mark_every_min != desk.book.mark_every_min:
        accounts.mark_at = 0
        accounts.wants_mark = True


def _mark_equity(desk: Desk) -> None:
    """Emit the account's equity, and set the time of the next mark.

    While `mark_at` is 0, as at the first clock event or after a change of the interval, only that time is set.
    """
    accounts = desk.accounts
    if accounts.mark_at:
        cash = valuation.cash(desk)
        values = [valuation.position_value(desk, desk.instruments[name]) for name in desk.active]
        equity = sum(values, cash)
        desk.emit(
            EquityMarked,
            desk.book.name,
            desk.cause,
            equity=plain(equity),
            cash=plain(cash),
            unrealised_pnl=plain(equity - desk.book.cash - accounts.realised + accounts.fees),
            realised_pnl=plain(accounts.realised),
            fees=plain(accounts.fees),
            gross_exposure=plain(sum(map(abs, values), ZERO)),
        )

    every = desk.book.mark_every_min * NS_PER_MIN
    accounts.mark_at = (desk.now // every + 1) * every
    accounts.wants_mark = False
