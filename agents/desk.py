"""The `Desk`: all settings and state of one book (a trading account), with the queries that the trading core shares."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from decimal import Context, Decimal
from functools import cache
from heapq import heappop, heappush
from math import inf
from typing import Any, TypeVar, get_type_hints

import msgspec
from msgspec.structs import replace

from quorum.agents.policy.setting_changes import limits_with, permitted
from quorum.agents.state.memory import Memory
from quorum.agents.state.rollout import RolloutState
from quorum.agents.state.seen import SeenEntries
from quorum.agents.state.snapshot import NEVER, pack, unpack
from quorum.agents.state.texts import Texts
from quorum.agents.state.trading import (
    Accounts,
    Answers,
    Approvals,
    Balance,
    Breakers,
    Constraint,
    Ending,
    Goal,
    Market,
    Orders,
    Peaks,
    Permits,
    Signal,
    Statement,
    Trade,
    Wait,
)
from quorum.agents.state.voting import Voting
from quorum.ledger.money import CONTEXT, ONE, ZERO, exact
from quorum.ledger.position import OpenTrade, Position
from quorum.ledger.rates import Rates, converted
from quorum.market.bars import Candle
from quorum.market.calendar import Calendar, Clock, calendars, clocks, entry_hours
from quorum.market.frame import Published
from quorum.schemas.base import NS_PER_DAY, Event, derived_id
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.book.risk import NUMERIC_LIMITS
from quorum.schemas.events.notices import NoticeKind
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.fields import MAX_NOTE_CHARS
from quorum.schemas.zones import DAY_S

E = TypeVar("E", bound=Event)
T = TypeVar("T")
_UNIT = Context(prec=20, rounding=CONTEXT.rounding)
"""Leaves 14 digits for a quantity, so that its notional divided by the unit is that quantity again."""


class Holding:
    """The trading state of one instrument: its prices, position, wanted position and orders.

    The annotated attributes are saved in snapshots. The others are derived from the settings.
    """

    market: Market
    position: Position
    round_trip: OpenTrade
    filled_at: int
    units: float
    """What equity gains if the price rises by 1."""
    entered: tuple[int, float]
    """If the position has grown since the price of this time: what it counts as, as a multiple of that price."""
    highs: Peaks
    """Of the window in which fast moves are measured. `lows` are negated."""
    lows: Peaks
    breaches: dict[str, float]
    """The breakers that trip at the end of this moment, each with its worst value."""
    doubted_fills: list[tuple[int, float]]
    """The times and prices of fills that were far from the market. Their bar may yet explain them."""
    constraints: dict[str, Constraint]
    signal: Signal
    routed_to: int
    """Which of its `listings` has the goal."""
    goal: Goal
    trade: Trade | None
    ending: Ending
    wait: Wait | None
    permits: Permits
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
        self.signal, self.permits, self.routed_to, self.filled_at, self.units = Signal(), Permits(), 0, 0, 0.0
        self.entered = 0, 1.0
        self.lead, self.listings = self, [self]
        """The venues of a routed symbol. The first is the `lead`, whose bars and votes count."""
        self.highs, self.lows, self.breaches, self.doubted_fills = [], [], {}, []
        self.quiet_from, self.quiet_to, self.wake_bar, self.wake_at = -inf, inf, NEVER, NEVER

    @property
    def trading(self) -> Holding:
        """The venue listing to which this symbol's orders are currently routed."""
        return self.listings[self.lead.routed_to]

    @property
    def is_shortable(self) -> bool:
        """Whether any listing can be sold short."""
        return self.instrument.shortable or any(each.instrument.shortable for each in self.listings)

    def held(self, side: int) -> Decimal:
        """Return the unsigned quantity that is held long (`side` 1) or short (-1); 0 if there is no such position."""
        quantity = self.position.quantity * side
        return quantity if quantity > ZERO else ZERO  # noqa: FURB136 - `max` takes twice as long

    def reach(self, side: int) -> Decimal:
        """Return the unsigned long (`side` 1) or short (-1) quantity if all open entries filled and no exit did."""
        quantity = self.held(side)
        for order in self.orders.working.values():
            if order.terms.side == side and order.terms.role == "entry":
                quantity += order.open
        return quantity

    def entry_price(self) -> Decimal:
        """Return the open position's average entry price. For a rolled future, it allows for the earlier contracts."""
        average = self.position.cost / (self.position.quantity * self.instrument.multiplier)
        return average + self.trade.entry_offset if self.trade else average


class Desk:
    """The settings and the whole trading state of one book, which is one account with its strategy and limits.

    The annotated attributes and the holdings are saved in snapshots.
    """

    now: int
    seq: int
    cause: str
    """Id of the last journal record other than market data."""
    emitted: int
    """Number of events so far. It keeps their ids apart."""
    began_at: int
    """When a live book began; 0 in a backtest."""
    seen: SeenEntries
    live_bar: tuple[int, int]
    """When the newest bar from a live feed ended, and when it was observed; zeros if there has been none."""
    bars_due_at: int
    """While some bars of this moment are missing: when to look for them again. The timers wait until then."""
    priced_seq: int
    """The last journal record that has changed a price or the accounts."""
    accounts: Accounts
    breakers: Breakers
    approvals: Approvals
    answers: Answers
    texts: Texts
    voting: Voting
    rollout: RolloutState
    memory: Memory
    changed: dict[str, None]
    """The instruments to decide on at the end of this moment."""
    active: dict[str, None]
    """The instruments that have a position or an entry."""
    open_entries: dict[str, None]
    """The ids of the working entries of all instruments."""
    waiting: dict[str, None]
    """The instruments whose entries need room that others may free."""
    postponed: dict[str, None]
    """The instruments that wait for bars or for an answer from outside. Each decision takes them up again."""
    scheduled: dict[str, list[Statement]]
    """By instrument, the parts of its newest target that wait for an auction, earliest first."""
    timers: list[tuple[int, str]]
    """A heap of times, each with an instrument, or with an empty name for the whole book."""
    due: int
    """Time of the next clock event that the desk needs. It is `now` while something is undecided."""

    def __init__(self, book: Book, began_at: int = 0) -> None:
        self.book, self.rates, self.bar_s = book, Rates(book), book.features.bar_s
        self.bars_per_day = max(1, DAY_S // self.bar_s)
        parts = zip(book.instruments, calendars(book), entry_hours(book), clocks(book).values(), strict=True)
        self.listed = [Holding(index, *each) for index, each in enumerate(parts)]
        """The holdings in the book's order. Decisions follow the order of their names instead."""
        self.holdings = {each.name: each for each in self.listed}
        self.instruments = tuple(self.holdings)
        for holding, listings in zip(self.listed, book.listings, strict=True):
            holding.lead, holding.listings = self.listed[listings[0]], [self.listed[k] for k in listings]
        self.predecessors = {each.instrument.roll_to: each for each in self.listed if each.instrument.roll_to}
        """By future, the contract that is rolled into it."""
        traded = list(dict.fromkeys(each.calendar for each in self.listed if each.instrument.traded))
        self._day_calendar = traded[0] if len(traded) == 1 else None
        self.uses_atr = bool(book.strategy.stop_atr or book.strategy.take_profit_atr)
        self.has_voters, self.keeps_trades, self.exits = bool(book.asked), book.keeps_trades, book.exits.in_use
        reads_indicators = self.uses_atr or self.has_voters or self.keeps_trades or self.exits
        self.measures_bars = bool(began_at or reads_indicators or book.risk.sizing != "fixed_fraction")
        """A live book always does, because its settings may change."""
        self.awaits_answers = bool(began_at) and book.strategy.is_hosted
        """Whether the strategy answers every bar. A backtest leaves out the answers that change nothing."""
        self.watches_losses = book.breakers.uses(["drawdown", "daily_loss", "rolling_loss"])
        self.watches_prices = book.breakers.uses(["flash_move", "fast_move", "spread"])
        self.events: list[Event] = []
        """What the journal record that is being applied has led to so far."""
        self.closed: Sequence[Candle] = ()
        """The bars that it has closed, if it came through `step`."""
        self.series: Mapping[str, Published] = {}
        """An archive's series. Like its market data, a backtest reads them without writing them into the log."""
        self._equity = 0, ZERO
        """The journal record at which equity was last added up, and the sum."""
        self._equal_share = -1, 0.0
        """The time at which the symbols were last counted, and the share of each."""
        self._derived: dict[object, Any] = {}
        self._author = f"{book.name}/desk"

        cash = float(book.cash)
        self.accounts = Accounts(book.cash, balances=dict.fromkeys(self.rates.foreign.values(), Balance()))
        self.breakers, self.approvals = Breakers(cash, cash, cash), Approvals()
        self.now = self.seq = self.emitted = self.priced_seq = self.bars_due_at = 0
        self.began_at, self.seen, self.live_bar, self.answers = began_at, SeenEntries(), (0, 0), Answers()
        self.texts, self.voting, self.rollout, self.memory = Texts(), Voting(), RolloutState(), Memory()
        self.cause, self.timers, self.due = "", [(0, "")], NEVER
        self.changed, self.active, self.waiting, self.postponed = dict.fromkeys(self.holdings), {}, {}, {}
        self.open_entries, self.scheduled = {}, {}
        self.use_limits({})

    def use_limits(self, changes: dict[str, float]) -> None:
        """Set the risk limits to the book's own, overridden by `changes`, which maps names of limits to values.

        Raises ValidationError, and changes nothing, if an override is not allowed.
        """
        self.limits = limits = limits_with(self.book.risk, changes) if changes else self.book.risk
        self.exact = {name: exact(value) for name in NUMERIC_LIMITS if (value := getattr(limits, name)) is not None}
        """Those of them that are numbers and are set, as decimals."""
        self._derived.clear()

    def order_pct(self) -> float:
        """Return the size of a full position, in percent of equity.

        By default it is an equal share per instrument, which an operator may lower but not raise.
        """
        if self.book.risk.order_pct and self.limits.order_pct:
            return self.limits.order_pct
        if self._equal_share[0] != self.now:
            self._equal_share = self.now, self.book.equal_share_pct(self.now)
        return min(self._equal_share[1], self.limits.order_pct or 100.0)

    def derived(self, build: Callable[[Desk], T]) -> T:
        """Return `build(self)`, cached until the risk limits change. It is for values computed from the settings."""
        if build not in self._derived:
            self._derived[build] = build(self)
        found: T = self._derived[build]
        return found

    # Events and time

    def emit(self, kind: type[E], /, key: str, cause: str, **fields: Any) -> E:  # noqa: ANN401
        """Create an event of the class `kind` at the current time, append it to the output `events`, and return it.

        `key` is its instrument or book, and `cause` is the id of the event that led to it.
        """
        self.emitted += 1
        fields["id"] = derived_id(cause, self._author, self.emitted)
        fields["key"] = key
        fields["occurred_at"] = self.now
        fields["observed_at"] = self.now
        fields["book"] = self.book.name
        fields["seq"] = self.seq
        fields["cause"] = cause
        event = kind(**fields)
        self.events.append(event)
        return event

    def publish(self, draft: E, id: str = "") -> E:
        """Copy `draft` with an id and the current time and cause, append it to the output `events`, and return it."""
        self.emitted += 1
        id, now, name = id or derived_id(self.cause, self._author, self.emitted), self.now, self.book.name
        event = replace(draft, id=id, occurred_at=now, observed_at=now, book=name, seq=self.seq, cause=self.cause)
        self.events.append(event)
        return event

    def refuse(self, text: str, severity: str = "warning") -> None:
        """Emit an alert that the input being processed, such as a command, is refused."""
        text = text[:MAX_NOTE_CHARS]
        self.emit(AlertRaised, self.book.name, self.cause, severity=severity, text=text, refuses=self.cause)

    def alert(self, severity: str, text: str, key: str = "", kind: NoticeKind | None = None) -> None:
        """Emit an alert about an instrument, or about the book."""
        key, text = key or self.book.name, text[:MAX_NOTE_CHARS]
        self.emit(AlertRaised, key, self.cause, severity=severity, text=text, kind=kind)

    def touch(self, holding: Holding) -> None:
        """Mark an instrument as changed, so that its orders are reviewed at the next clock event."""
        self.changed[holding.name], self.due = None, self.now

    def touch_all(self) -> None:
        """Mark all instruments as changed, so that their orders are reviewed at the next clock event."""
        self.changed, self.due = dict.fromkeys(self.holdings), self.now

    def touch_waiting(self) -> None:
        """Have the entries that wait for capacity under the risk limits reviewed at the next clock event."""
        if self.waiting:
            self.changed, self.waiting, self.due = self.changed | self.waiting, {}, self.now

    def touch_postponed(self) -> None:
        """Have the instruments that wait for the strategy's response reviewed at the next clock event."""
        if self.postponed:
            self.changed, self.postponed, self.due = self.changed | self.postponed, {}, self.now

    def wake(self, at: int, holding: Holding | None = None) -> None:
        """Set a timer, so that the book, or one instrument, is evaluated again at the time `at`, in ns.

        An instrument's timers must be set again each time that it is evaluated.
        """
        if at < (holding.wake_at if holding else NEVER):
            heappush(self.timers, (at, holding.name if holding else ""))
            self.due = min(self.due, at)
            if holding:
                holding.wake_at = at

    def ring_timers(self) -> None:
        """Mark the instruments whose timers have expired, so that their orders are reviewed."""
        while self.timers and self.timers[0][0] <= self.now:
            if holding := self.holdings.get(heappop(self.timers)[1]):
                holding.wake_at = NEVER
                self.touch(holding)

    @property
    def is_punctual(self) -> bool:
        """Whether this is a backtest in which every bar so far has arrived exactly at its end."""
        return not (self.began_at or self.live_bar[0])

    @property
    def needs_regular_ticks(self) -> bool:
        """Whether the book must decide at every equity mark, and after every fill, even if it seems to be at rest."""
        is_supervised = self.has_voters or self.book.risk.code or not self.is_punctual
        return bool(is_supervised or self.postponed or self.texts.unpriced)

    def day_end(self, after: int = 0) -> int:
        """Return when the day of the daily limits ends: at the close if all markets share it, else at midnight UTC.

        That is the first such time after now, or after `after`, in ns.
        """
        calendar = self._day_calendar
        after = after or self.now
        return calendar.next_close(after) if calendar else (after // NS_PER_DAY + 1) * NS_PER_DAY

    def constrained(self, holding: Holding, *actions: str) -> str:
        """Return the name of a restriction on an instrument whose action is one of `actions`, or an empty string.

        Restrictions come from breakers, operators and the calendar. Their actions are `stop` (block entries), `close`,
        `ask` (for confirmation) and `alert`. A breaker that closes or asks covers a symbol at all its venues, so that
        routing is no way around it.
        """
        if self.breakers.constraints or holding.constraints:
            for name, constraint in (self.breakers.constraints | holding.constraints).items():
                if constraint.response in actions:
                    return name
        for other in holding.listings:
            if other is not holding:
                for name, constraint in other.constraints.items():
                    if (
                        constraint.source == "breaker"
                        and constraint.response != "stop"
                        and constraint.response in actions
                    ):
                        return name
        return ""

    # Values, in the book's currency and at the last prices

    def pair_prices(self) -> dict[int, float]:
        """Return the last prices of the pairs that convert currencies, by their index."""
        return {index: self.listed[index].market.price for index in self.rates.converted_by}

    def rate(self, holding: Holding) -> Decimal:
        """Return the exchange rate from an instrument's currency to the book's; 0 if it is not known yet."""
        return self.rates.at(holding.index, self.pair_prices()) if holding.index in self.rates.foreign else ONE

    def unit(self, holding: Holding, price: Decimal) -> Decimal:
        """Return the notional of one share, coin or contract at `price`, in the book's currency."""
        unit = price * holding.instrument.multiplier
        return _UNIT.multiply(unit, self.rate(holding)) if holding.index in self.rates.foreign else unit

    def value(self, holding: Holding) -> Decimal:
        """Return the signed notional of a position."""
        value = holding.position.quantity * holding.instrument.multiplier * exact(holding.market.price)
        return converted(value, self.rate(holding)) if holding.index in self.rates.foreign else value

    def cash(self) -> Decimal:
        """Return the total cash in the book's currency, with foreign balances converted at the latest rates."""
        if not self.accounts.balances:
            return self.accounts.cash
        foreign = {currency: balance.cash for currency, balance in self.accounts.balances.items()}
        return self.accounts.cash + self.rates.worth(foreign, self.pair_prices())

    def equity(self) -> Decimal:
        """Return cash plus the value of all positions, in the book's currency."""
        if self._equity[0] == self.seq != self.priced_seq:
            return self._equity[1]
        equity = self.cash()
        for name in self.active:
            equity += self.value(self.holdings[name])
        self._equity = self.seq, equity
        return equity

    def fee(self, holding: Holding, side: int) -> Decimal:
        """Return the expected cost of a market buy (`side` 1) or sell (-1), as a fraction of its notional.

        It includes fees, tax and half the spread.
        """
        return exact(self.book.venue.at(holding.name).in_bps(holding.instrument, holding.market.price, side)) / 10_000

    # Snapshots

    def snapshot(self) -> bytes:
        """Encode the whole state. Equal states encode to equal bytes."""
        parts = {"": self, **self.holdings}
        return pack(
            {key: {name: getattr(part, name) for name in type(part).__annotations__} for key, part in parts.items()}
        )

    def restore(self, data: bytes) -> None:
        """Load the trading state from the output of `snapshot`.

        This does not adapt the state to changed settings; `settings.continued` does that.
        """
        for key, saved in unpack(data, dict[str, dict[str, msgspec.Raw]]).items():
            if part := self.holdings.get(key) if key else self:
                for name, raw in saved.items():
                    setattr(part, name, unpack(raw, _state_types()[name]))
        self._equity = 0, ZERO
        changes = permitted(self.book.risk, self.breakers.changed_limits)
        self.use_limits(changes)


@cache
def _state_types() -> dict[str, Any]:
    return get_type_hints(Desk) | get_type_hints(Holding)
