"""What the simulated exchange charges or pays for a night: fees for borrowing, swaps, and interest on cash.

Each midnight UTC counts as 1/365 of a year, on weekends too. It is booked just after the bars that close then.
"""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Decimal
from typing import get_args

from quorum.agents.common.money import ZERO, add, divide, exact, magnitude, percent_of, plain, to_step
from quorum.agents.common.snapshot import NEVER
from quorum.replay.exchange.clearing import Clearing
from quorum.replay.exchange.costs import FEE_STEP
from quorum.schemas.base import NS_PER_DAY, Event, derived_id
from quorum.schemas.currencies import money_of
from quorum.schemas.events.execution import FundingPaid, Overnight


def is_night_after(event: Event, end: int) -> bool:
    """Return whether an event pays for a night after `end`, in ns. A replay's clock runs on, but its period is over."""
    return type(event) is FundingPaid and event.reason in get_args(Overnight) and event.observed_at > end


class Carry:
    """The nightly payments of one account."""

    def __init__(self, clearing: Clearing) -> None:
        """Continue from the state of `clearing`."""
        self._clearing, self._state, self._book = clearing, clearing.state, clearing.book
        self._fees = [each.fees for each in clearing.costs]
        self._interest = {money_of(name): rates for name, rates in self._book.venue.interest.items()}
        self.is_on = bool(self._interest) or any(each.borrow_pct or each.has_swaps for each in self._fees)
        if not self.is_on:
            self._state.carry_at = NEVER
        self.awaits_row = self.is_on and self._state.carry_at == NEVER
        """Whether the exchange has yet to learn from a market row which day it is."""

    def begin_day(self, now: int) -> None:
        """Schedule the next night."""
        self._state.carry_at, self.awaits_row = (now // NS_PER_DAY + 1) * NS_PER_DAY + 1, False

    def charge(self) -> list[Event]:
        """Book the night that is due, and return its payments."""
        at, book, owed, payments = self._state.carry_at, self._book, list(self._owed()), list[Event]()
        for number, (reason, k, currency, value, yearly_pct) in enumerate(owed):
            if amount := plain(to_step(divide(percent_of(value, exact(yearly_pct)), 365), FEE_STEP)):
                self._clearing.pay(currency, amount)
                key, is_interest = book.instruments[k].id, reason == "interest"
                paid = FundingPaid(
                    id=derived_id(f"{reason}/{currency if is_interest else key}", f"{book.name}/exchange", at),
                    key=key,
                    occurred_at=at - len(owed) + number,  # a book tells old payments from new ones by their time
                    observed_at=at,
                    book=book.name,
                    amount=amount,
                    reason=reason,
                    currency=currency if is_interest else "",
                )
                payments.append(paid)
        self.begin_day(at)
        return payments

    def _owed(self) -> Iterator[tuple[Overnight, int, str, Decimal, float]]:
        """Yield the reason, the instrument, the currency, the amount and the yearly percentage of each payment."""
        clearing, rates = self._clearing, self._clearing.rates
        cash = {currency: clearing.balance(currency) for currency in (rates.home, *rates.legs)}
        for k in (k for k, own in enumerate(self._state.held) if own.quantity):
            held, fees, currency = clearing.holding(k), self._fees[k], rates.currency(k)
            is_short, is_spot, value = held.quantity < ZERO, held.instrument.kind == "spot", magnitude(held.value)
            yield "swap", k, currency, value, -(fees.swap_short_pct if is_short else fees.swap_long_pct)
            if is_short and is_spot:
                yield "borrowing", k, currency, value, fees.borrow_pct
            if is_short or fees.has_swaps or not is_spot:  # no cash has moved, or it is the lender's collateral
                cash[currency] = add(cash[currency], held.cost)
        for currency, balance in cash.items():
            if interest := self._interest.get(money_of(currency)):
                yield "interest", 0, currency, balance, -(interest.credit_pct if balance > ZERO else interest.debit_pct)
