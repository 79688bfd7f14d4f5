"""A book's settings and state in one place, and the questions that every part asks of them."""

from __future__ import annotations

from decimal import Context, Decimal
from heapq import heappop, heappush
from math import inf
from typing import Any, TypeVar, get_type_hints

import msgspec

from quorum.agents.common.calendar import Calendar, Clock, calendars, clocks, entry_hours
from quorum.agents.common.changes import limits_with
from quorum.agents.common.money import CONTEXT, ONE, ZERO, exact
from quorum.agents.common.position import OpenTrade, Position
from quorum.agents.common.rates import Rates, converted
from quorum.agents.common.snapshot import NEVER
from quorum.agents.core.state import (
    Accounts,
    Approvals,
    Breakers,
    Constraint,
    Ending,
    Goal,
    Market,
    Orders,
    Peaks,
    Trade,
    Wait,
)
from quorum.agents.state.portfolio import Balance
from quorum.schemas.base import NS_PER_DAY, Event, derived_id
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.book.risk import NUMERIC_LIMITS, RiskSettings
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.fields import MAX_NOTE_CHARS

E = TypeVar("E", bound=Event)
_UNIT = Context(prec=20, rounding=CONTEXT.rounding)
"""Leaves 14 digits for a quantity, so that its notional divided by the unit is that quantity again."""


class Holding:
    """Everything about one instrument. The annotated attributes are its state; the others follow from the settings."""

    market: Market
    position: Position
    round_trip: OpenTrade
    filled_at: int
    units: float
    """What equity gains if the price rises by 1."""
    highs: Peaks
    """Of the window in which fast moves are measured. `lows` are negated."""
    lows: Peaks
    breaches: dict[str, float]
    """The breakers that trip at the end of this moment, each with its worst value."""
    doubted_fills: list[float]
    """The prices of this moment's fills that were far from the market. Its bar may yet explain them."""
    constraints: dict[str, Constraint]
    goal: Goal
    trade: Trade | None
    ending: Ending
    wait: Wait | None
    orders: Orders
    quiet_from: float
    """A price from here to `quiet_to` calls for no decision, unless it closes the bar with the number `wake_bar`."""
    quiet_to: float
    wake_bar: int
    wake_at: int
    """Time of its next deadline."""

    def __init__(
        self, index: int, instrument: Instrument, calendar: Calendar | None, hours: Calendar | None, clock: Clock
    ) -> None:
        self.index, self.name, self.instrument = index, instrument.id, instrument
        self.calendar, self.entry_hours, self.clock = calendar, hours, clock
        self.market, self.position, self.round_trip, self.orders = Market(), Position(), OpenTrade(), Orders()
        self.goal, self.trade, self.ending, self.wait, self.constraints = Goal(), None, Ending(), None, {}
        self.filled_at, self.units = 0, 0.0
        self.highs, self.lows, self.breaches, self.doubted_fills = [], [], {}, []
        self.quiet_from, self.quiet_to, self.wake_bar, self.wake_at = -inf, inf, NEVER, NEVER

    def held(self, side: int) -> Decimal:
        """Return the quantity that is held on a side."""
        quantity = self.position.quantity * side
        return quantity if quantity > ZERO else ZERO  # noqa: FURB136 - `max` takes twice as long

    def reach(self, side: int) -> Decimal:
        """Return the position on a side if every working entry fills, and no exit does."""
        quantity = self.held(side)
        for order in self.orders.working.values():
            if order.terms.side == side and order.terms.role == "entry":
                quantity += order.open
        return quantity

    def entry_price(self) -> Decimal:
        """Return the open position's average price. That of a rolled one goes back to its first contract."""
        average = self.position.cost / (self.position.quantity * self.instrument.multiplier)
        return average + self.trade.entry_offset if self.trade else average


class Desk:
    """A book. The annotated attributes and the holdings are its state."""

    now: int
    seq: int
    cause: str
    """Id of the last journal entry other than market data."""
    emitted: int
    """Number of events so far. It keeps their ids apart."""
    saw: int
    """The journal entry that the strategy's newest answer has seen."""
    priced_seq: int
    """The last journal entry that has changed a price or the accounts."""
    accounts: Accounts
    breakers: Breakers
    approvals: Approvals
    changed: dict[str, None]
    """The instruments to decide on at the end of this moment."""
    active: dict[str, None]
    """The instruments that have a position or an entry."""
    waiting: dict[str, None]
    """The instruments whose entries need room that others may free."""
    timers: list[tuple[int, str]]
    """A heap of times, each with an instrument, or with an empty name for the whole book."""
    due: int
    """Time of the next clock tick that the desk needs. It is `now` while something is undecided."""

    def __init__(self, book: Book) -> None:
        self.book, self.rates, self.bar_s = book, Rates(book), book.features.bar_s
        parts = zip(book.instruments, calendars(book), entry_hours(book), clocks(book).values(), strict=True)
        self.listed = [Holding(index, *each) for index, each in enumerate(parts)]
        """The holdings in the book's order. Decisions follow the order of their names instead."""
        self.holdings = {each.name: each for each in self.listed}
        self.predecessors = {each.instrument.roll_to: each for each in self.listed if each.instrument.roll_to}
        """By future, the contract that is rolled into it."""
        traded = list(dict.fromkeys(each.calendar for each in self.listed if each.instrument.traded))
        self._day_calendar = traded[0] if len(traded) == 1 else None
        self.uses_atr = bool(book.strategy.stop_atr or book.strategy.target_atr)
        self.measures_bars = self.uses_atr or book.risk.sizing != "fixed_fraction" or book.breakers.uses(["flash_move"])
        self.watches_losses = book.breakers.uses(["drawdown", "daily_loss", "rolling_loss"])
        self.watches_prices = book.breakers.uses(["flash_move", "fast_move", "spread"])
        self.events: list[Event] = []
        """What the journal entry that is being applied has led to so far."""
        self.derived: dict[object, Any] = {}
        """Tables that parts have built from the limits in force."""
        self._author = f"{book.name}/desk"

        cash = float(book.cash)
        self.accounts = Accounts(book.cash, balances=dict.fromkeys(self.rates.foreign.values(), Balance()))
        self.breakers, self.approvals = Breakers(cash, cash, cash), Approvals()
        self.now = self.seq = self.emitted = self.saw = self.priced_seq = 0
        self.cause, self.timers, self.due = "", [(0, "")], NEVER
        self.changed, self.active, self.waiting = dict.fromkeys(self.holdings), {}, {}
        self.use_limits(book.risk)

    def use_limits(self, limits: RiskSettings) -> None:
        """Put these limits in force."""
        self.limits = limits
        self.exact = {name: exact(value) for name in NUMERIC_LIMITS if (value := getattr(limits, name)) is not None}
        """Those of them that are numbers and are set, as decimals."""
        self.derived.clear()

    # Events and time

    def emit(self, kind: type[E], key: str, cause: str, **fields: Any) -> E:  # noqa: ANN401
        """Build an event that follows from the present journal entry, and add it to `events`."""
        self.emitted += 1
        id, now = derived_id(cause, self._author, self.emitted), self.now
        event = kind(
            id=id, key=key, occurred_at=now, observed_at=now, book=self.book.name, seq=self.seq, cause=cause, **fields
        )
        self.events.append(event)
        return event

    def alert(self, severity: str, text: str, key: str = "") -> None:
        """Emit an alert about an instrument, or about the book."""
        self.emit(AlertRaised, key or self.book.name, self.cause, severity=severity, text=text[:MAX_NOTE_CHARS])

    def touch(self, holding: Holding) -> None:
        """Decide on an instrument again at the end of this moment."""
        self.changed[holding.name], self.due = None, self.now

    def touch_all(self) -> None:
        """Decide on every instrument again at the end of this moment."""
        self.changed, self.due = dict.fromkeys(self.holdings), self.now

    def touch_waiting(self) -> None:
        """Decide again on the instruments that wait for room."""
        if self.waiting:
            self.changed, self.waiting, self.due = self.changed | self.waiting, {}, self.now

    def wake(self, at: int, holding: Holding | None = None) -> None:
        """Ask for a clock tick at a later time. Every decision on an instrument states its deadlines again."""
        if at < (holding.wake_at if holding else NEVER):
            heappush(self.timers, (at, holding.name if holding else ""))
            self.due = min(self.due, at)
            if holding:
                holding.wake_at = at

    def ring_timers(self) -> None:
        """Decide again on the instruments whose deadlines have come."""
        while self.timers and self.timers[0][0] <= self.now:
            if holding := self.holdings.get(heappop(self.timers)[1]):
                holding.wake_at = NEVER
                self.touch(holding)

    def day_end(self) -> int:
        """Return when the day of the daily limits ends: at the close if all markets share it, else at midnight UTC."""
        calendar = self._day_calendar
        return calendar.next_close(self.now) if calendar else (self.now // NS_PER_DAY + 1) * NS_PER_DAY

    def constrained(self, holding: Holding, *actions: str) -> str:
        """Return the name of a constraint that has one of these actions on an instrument, or an empty string."""
        if self.breakers.constraints or holding.constraints:
            for name, constraint in (self.breakers.constraints | holding.constraints).items():
                if constraint.action in actions:
                    return name
        return ""

    # Values, in the book's currency and at the last prices

    def pair_prices(self) -> dict[int, float]:
        """Return the last prices of the pairs that convert currencies, by their index."""
        return {index: self.listed[index].market.price for index in self.rates.converted_by}

    def rate(self, holding: Holding) -> Decimal:
        """Return what a unit of an instrument's currency is worth; 0 if that is not known yet."""
        return self.rates.at(holding.index, self.pair_prices()) if holding.index in self.rates.foreign else ONE

    def unit(self, holding: Holding, price: Decimal) -> Decimal:
        """Return the notional of one unit at a price."""
        unit = price * holding.instrument.multiplier
        return _UNIT.multiply(unit, self.rate(holding)) if holding.index in self.rates.foreign else unit

    def value(self, holding: Holding) -> Decimal:
        """Return the signed notional of a position."""
        value = holding.position.quantity * holding.instrument.multiplier * exact(holding.market.price)
        return converted(value, self.rate(holding)) if holding.index in self.rates.foreign else value

    def cash(self) -> Decimal:
        """Return the cash in all currencies."""
        if not self.accounts.balances:
            return self.accounts.cash
        foreign = {currency: balance.cash for currency, balance in self.accounts.balances.items()}
        return self.accounts.cash + self.rates.worth(foreign, self.pair_prices())

    def equity(self) -> Decimal:
        """Return cash plus all positions."""
        equity = self.cash()
        for name in self.active:
            equity += self.value(self.holdings[name])
        return equity

    def fee(self, holding: Holding, side: int) -> Decimal:
        """Return what a purchase (1) or a sale (-1) at the market is expected to pay per unit of notional."""
        return exact(self.book.venue.at(holding.name).in_bps(holding.instrument, holding.market.price, side)) / 10_000

    # Snapshots

    def snapshot(self) -> bytes:
        """Encode the whole state. Equal states encode to equal bytes."""
        parts = {"": self, **self.holdings}
        return msgspec.msgpack.encode(
            {key: {name: getattr(part, name) for name in type(part).__annotations__} for key, part in parts.items()}
        )

    def restore(self, data: bytes) -> None:
        """Continue from a snapshot of a desk with the same settings."""
        types = get_type_hints(Desk) | get_type_hints(Holding)
        for key, saved in msgspec.msgpack.decode(data, type=dict[str, dict[str, msgspec.Raw]]).items():
            for name, raw in saved.items():
                setattr(self.holdings[key] if key else self, name, msgspec.msgpack.decode(raw, type=types[name]))
        changes = self.breakers.changed_limits
        self.use_limits(limits_with(self.book.risk, changes) if changes else self.book.risk)
