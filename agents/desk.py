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

from quorum.agents.policy.authority import Authority
from quorum.agents.policy.rejections import EXPIRING, NO_MEMBER
from quorum.agents.policy.setting_changes import limits_with, permitted
from quorum.agents.state.accounts import Accounts, Balance
from quorum.agents.state.breakers import AwaitedAnswers, Breakers, Markup, Peaks, Restriction
from quorum.agents.state.consensus import Voting
from quorum.agents.state.goals import Goal, LatestSignals, ReceivedTargets, SignalEnd, StatedTarget, Trade
from quorum.agents.state.ingestion import LiveBar, MarketState, Texts
from quorum.agents.state.memory import Memory
from quorum.agents.state.orders import Orders
from quorum.agents.state.risk import ApprovalCounts, HeldBack, PendingApprovals
from quorum.agents.state.rollout import RolloutState
from quorum.agents.state.seen import SeenEntries
from quorum.agents.state.snapshot import NEVER, pack, unpack
from quorum.ledger.corporate_actions import DELISTED
from quorum.ledger.money import CONTEXT, ONE, ZERO, exact
from quorum.ledger.position import BookedPosition, OpenTrade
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


class InstrumentState:
    """The trading state of one instrument: its prices, position, wanted position and orders.

    The annotated attributes are saved in snapshots. The others are derived from the settings.

    Attributes:
        index: Its position among the book's instruments.
        name: Its id, such as `BTC/USD@kraken`.
        spec: Its definition, with its tick size, lot size and multiplier.
        signal: The newest target and vote. All listings of a routed symbol share them.
        listings: The instruments among which its symbol's orders are routed; only itself if they are not.
        lead: The first of the listings, whose bars and votes count.
    """

    # Written by `ingestion`
    market: MarketState

    # Written by `accounts`
    position: BookedPosition
    round_trip: OpenTrade
    filled_at: int

    # Written by `breakers`
    restrictions: dict[str, Restriction]
    breaches: dict[str, float]
    """The breakers that trip at the end of this moment, each with its worst value."""
    markup: Markup
    highs: Peaks
    """Of the window in which fast moves are measured. `lows` are negated."""
    lows: Peaks
    doubted_fills: list[tuple[int, float]]
    """The times and prices of fills that were far from the market. Their bar may yet explain them."""

    # Written by `goals`
    goal: Goal
    trade: Trade | None
    ending: SignalEnd
    routed_to: int
    """Which of its `listings` has the goal."""

    # Written by `risk`
    held_back: HeldBack | None
    pending: PendingApprovals

    # Written by `orders`
    orders: Orders

    # Written by `desk`, through the methods that begin with `watch`, and `Desk.set_timer`
    quiet_from: float
    """A price from here to `quiet_to` calls for no decision, unless it closes the bar with the number `watched_bar`."""
    quiet_to: float
    watched_bar: int
    timer_at: int
    """Time of its next deadline."""

    def __init__(
        self, index: int, spec: Instrument, calendar: Calendar | None, hours: Calendar | None, clock: Clock
    ) -> None:
        self.index = index
        self.name = spec.id
        self.spec = spec
        self.calendar = calendar
        self.entry_hours = hours
        self.clock = clock

        # `Desk` sets these, since they depend on the rest of the book.
        self.signal = LatestSignals()
        self.lead = self
        self.listings = [self]
        self.is_routed = False
        self.has_timetable = False

        self.market = MarketState()
        self.position = BookedPosition()
        self.round_trip = OpenTrade()
        self.filled_at = 0

        self.restrictions = {}
        self.breaches = {}
        self.markup = Markup()
        self.highs = []
        self.lows = []
        self.doubted_fills = []

        self.goal = Goal()
        self.trade = None
        self.ending = SignalEnd()
        self.routed_to = 0
        self.held_back = None
        self.pending = PendingApprovals()
        self.orders = Orders()

        self.timer_at = NEVER
        self.stop_watching()

    @property
    def trading(self) -> InstrumentState:
        """The venue listing to which this symbol's orders are currently routed."""
        return self.listings[self.lead.routed_to]

    @property
    def is_shortable(self) -> bool:
        """Whether any listing can be sold short."""
        return self.spec.shortable or any(each.spec.shortable for each in self.listings)

    @property
    def is_gone(self) -> bool:
        """Whether it can no longer be held: it has left the universe, was delisted, or expires without a roll."""
        named = self.restrictions
        return NO_MEMBER in named or DELISTED in named or (EXPIRING in named and not self.spec.roll_to)

    def held(self, side: int) -> Decimal:
        """Return the unsigned quantity that is held long (`side` 1) or short (-1); 0 if there is no such position."""
        quantity = self.position.quantity * side
        return quantity if quantity > ZERO else ZERO  # noqa: FURB136 - `max` takes twice as long

    def held_or_ordered(self, side: int) -> Decimal:
        """Return the unsigned long (`side` 1) or short (-1) quantity if all open entries filled and no exit did."""
        quantity = self.held(side)
        for order in self.orders.working.values():
            if order.terms.side == side and order.terms.role == "entry":
                quantity += order.open
        return quantity

    def entry_price(self) -> Decimal:
        """Return the open position's average entry price. For a rolled future, it allows for the earlier contracts."""
        average = self.position.cost / (self.position.quantity * self.spec.multiplier)
        return average + self.trade.entry_offset if self.trade else average

    # The prices that call for a decision. All others are quiet, and a backtest skips them.

    def stop_watching(self) -> None:
        """Make all prices and bars quiet. Each decision begins with this, and then watches what it needs."""
        self.quiet_from = -inf
        self.quiet_to = inf
        self.watched_bar = NEVER

    def watch_above(self, level: float) -> None:
        """Ask for a decision when the price rises above `level`."""
        self.quiet_to = min(self.quiet_to, level)

    def watch_below(self, level: float) -> None:
        """Ask for a decision when the price falls below `level`."""
        self.quiet_from = max(self.quiet_from, level)

    def watch_next_price(self) -> None:
        """Ask for a decision at the next price, whatever it is."""
        self.quiet_from = inf

    def watch_close(self, bars: int) -> None:
        """Ask for a decision once this number of bars has closed, counted from the book's first bar."""
        self.watched_bar = min(self.watched_bar, bars)

    def watch_next_close(self) -> None:
        """Ask for a decision when the next bar closes."""
        self.watch_close(self.market.bars + 1)


class Desk:
    """The settings and the whole trading state of one book, which is one account with its strategy and limits.

    The annotated attributes and the instruments are saved in snapshots. Any stage may read them, but each has one
    writer.
    """

    # Written by `step`
    now: int
    seq: int
    cause: str
    """Id of the last journal record other than market data."""
    seen: SeenEntries
    bars_due_at: int
    """While some bars of this moment are missing: when to look for them again. The timers wait until then."""
    priced_seq: int
    """The last journal record that has changed a price or the accounts."""

    # Written by `ingestion`
    texts: Texts
    live_bar: LiveBar

    # Written by `consensus`
    voting: Voting

    # Written by `rollout`
    rollout: RolloutState

    # Written by `memory`
    memory: Memory

    # Written by `accounts`
    accounts: Accounts

    # Written by `breakers`
    breakers: Breakers
    awaited: AwaitedAnswers

    # Written by `goals`
    received: ReceivedTargets
    scheduled: dict[str, list[StatedTarget]]
    """By instrument, the parts of its newest target that wait for an auction, earliest first."""

    # Written by `risk`
    approval_counts: ApprovalCounts

    # Written by `orders`
    open_entries: dict[str, None]
    """The ids of the working entries of all instruments."""

    # Written by `commands`
    authority: Authority

    # Written by `desk`, through the methods below
    began_at: int
    """When a live book began; 0 in a backtest."""
    emitted: int
    """Number of events so far. It keeps their ids apart."""
    changed_limits: dict[str, float]
    """The limits that operators have changed, by name."""
    signals: dict[str, LatestSignals]
    """By lead listing. Each instrument's `signal` is one of these."""
    active: dict[str, None]
    """The instruments that have a position or an entry."""
    dirty: dict[str, None]
    """The instruments to decide on at the end of this moment."""
    waiting: dict[str, None]
    """The instruments whose entries need headroom that others may free."""
    postponed: dict[str, None]
    """The instruments that wait for bars or for an answer from outside. Each decision takes them up again."""
    timers: list[tuple[int, str]]
    """A heap of times, each with an instrument, or with an empty name for the whole book."""
    due: int
    """Time of the next clock event that the desk needs. It is `now` while something is undecided."""

    def __init__(self, book: Book, began_at: int = 0) -> None:
        self.book = book
        self.began_at = began_at
        self.rates = Rates(book)
        self.bar_s = book.features.bar_s
        self.bars_per_day = max(1, DAY_S // self.bar_s)

        self.listed = _instruments_of(book)
        """The instruments in the book's order. Decisions follow the order of their names instead."""
        self.instruments = {each.name: each for each in self.listed}
        self.instrument_ids = tuple(self.instruments)
        self.predecessors = {each.spec.roll_to: each for each in self.listed if each.spec.roll_to}
        """By future, the contract that is rolled into it."""
        traded = list(dict.fromkeys(each.calendar for each in self.listed if each.spec.traded))
        self._day_calendar = traded[0] if len(traded) == 1 else None

        # The features that the book uses. Most books use few, and the step passes the others by.
        self.has_voters = bool(book.asked)
        self.keeps_trades = book.keeps_trades
        self.exits = book.exits.in_use
        self.uses_atr = bool(book.strategy.stop_atr or book.strategy.take_profit_atr)
        reads_indicators = self.uses_atr or self.has_voters or self.keeps_trades or self.exits
        self.measures_bars = bool(began_at or reads_indicators or book.risk.sizing != "fixed_fraction")
        """A live book always does, because its settings may change."""
        self.awaits_answers = bool(began_at) and book.strategy.is_hosted
        """Whether the strategy answers every bar. A backtest leaves out the answers that change nothing."""
        self.watches_losses = book.breakers.measure("equity")
        self.watches_prices = book.breakers.measure("prices")

        self.events: list[Event] = []
        """What the journal record that is being applied has led to so far."""
        self.closed_bars: Sequence[Candle] = ()
        """The bars that it has closed, if it came through `step`."""
        self.series: Mapping[str, Published] = {}
        """An archive's series. Like its market data, a backtest reads them without writing them into the log."""

        # Caches
        self._equity = 0, ZERO
        """The journal record at which equity was last added up, and the sum."""
        self._equal_share = -1, 0.0
        """The time at which the symbols were last counted, and the share of each."""
        self._derived: dict[object, Any] = {}
        self._author = f"{book.name}/desk"

        self._start_state()

    def _start_state(self) -> None:
        """Set the saved attributes to those of a new book."""
        book = self.book
        self.now = 0
        self.seq = 0
        self.cause = ""
        self.seen = SeenEntries()
        self.bars_due_at = 0
        self.priced_seq = 0
        self.emitted = 0

        cash = float(book.cash)
        self.texts = Texts()
        self.live_bar = LiveBar()
        self.voting = Voting()
        self.rollout = RolloutState()
        self.memory = Memory()
        self.accounts = Accounts(book.cash, balances=dict.fromkeys(self.rates.foreign.values(), Balance()))
        self.breakers = Breakers(equity=cash, peak=cash, day_start=cash)
        self.awaited = AwaitedAnswers()
        self.received = ReceivedTargets()
        self.scheduled = {}
        self.approval_counts = ApprovalCounts()
        self.open_entries = {}
        self.authority = Authority()

        self.signals = {}
        self._share_signals()
        self.change_limits({})
        self.active = {}
        self.waiting = {}
        self.postponed = {}

        # The first clock event decides on every instrument.
        self.dirty = dict.fromkeys(self.instruments)
        self.timers = [(0, "")]
        self.due = NEVER

    def _share_signals(self) -> None:
        """Give all listings of a symbol the same signals, and drop those of the symbols that have left the book."""
        self.signals = {each.lead.name: self.signals.get(each.lead.name, each.lead.signal) for each in self.listed}
        for each in self.listed:
            each.signal = self.signals[each.lead.name]

    # Settings

    def change_limits(self, changes: dict[str, float]) -> None:
        """Set the risk limits to the book's own, overridden by `changes`, which maps names of limits to values.

        Raises ValidationError, and changes nothing, if an override is not allowed.
        """
        self._use_limits(changes)
        self.changed_limits = changes

    def _use_limits(self, changes: dict[str, float]) -> None:
        self.limits = limits_with(self.book.risk, changes) if changes else self.book.risk
        numbers = {name: getattr(self.limits, name) for name in NUMERIC_LIMITS}
        self.exact = {name: exact(value) for name, value in numbers.items() if value is not None}
        """Those of the limits that are numbers and are set, as decimals."""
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

    # Events

    def clear_output(self) -> None:
        """Forget the events and the closed bars of the last journal record, before the next one is applied."""
        self.events = []
        self.closed_bars = ()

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
        id = id or derived_id(self.cause, self._author, self.emitted)
        now = self.now
        name = self.book.name
        event = replace(draft, id=id, occurred_at=now, observed_at=now, book=name, seq=self.seq, cause=self.cause)
        self.events.append(event)
        return event

    def refuse(self, text: str, severity: str = "warning") -> None:
        """Emit an alert that the input being processed, such as a command, is refused."""
        text = text[:MAX_NOTE_CHARS]
        self.emit(AlertRaised, self.book.name, self.cause, severity=severity, text=text, refuses=self.cause)

    def alert(self, severity: str, text: str, key: str = "", kind: NoticeKind | None = None) -> None:
        """Emit an alert about an instrument, or about the book."""
        key = key or self.book.name
        text = text[:MAX_NOTE_CHARS]
        self.emit(AlertRaised, key, self.cause, severity=severity, text=text, kind=kind)

    # What to decide on, and when

    def mark_dirty(self, instrument: InstrumentState) -> None:
        """Mark an instrument as dirty, so that its orders are reviewed at the next clock event."""
        self.dirty[instrument.name] = None
        self.due = self.now

    def mark_symbol_dirty(self, instrument: InstrumentState) -> None:
        """Mark an instrument as dirty, and also the listing to which its symbol's orders are routed."""
        self.mark_dirty(instrument)
        if instrument.is_routed:
            self.mark_dirty(instrument.trading)

    def mark_all_dirty(self) -> None:
        """Mark all instruments as dirty, so that their orders are reviewed at the next clock event."""
        self.dirty = dict.fromkeys(self.instruments)
        self.due = self.now

    def mark_clean(self, instrument: InstrumentState) -> None:
        """Note that an instrument's goal is up to date with all its changes."""
        del self.dirty[instrument.name]

    def wait_for_headroom(self, instrument: InstrumentState) -> None:
        """Have an instrument decided again once another one's position or orders have changed."""
        self.waiting[instrument.name] = None

    def retry_waiting(self) -> None:
        """Have the entries that wait for headroom under the risk limits reviewed at the next clock event."""
        if self.waiting:
            self.dirty |= self.waiting
            self.waiting = {}
            self.due = self.now

    def postpone(self, instrument: InstrumentState) -> None:
        """Have an instrument decided again at the next decision, whatever causes that."""
        self.postponed[instrument.name] = None

    def retry_postponed(self) -> None:
        """Mark the postponed instruments as dirty, because what they await may have come."""
        if self.postponed:
            self.dirty |= self.postponed
            self.postponed = {}
            self.due = self.now

    def activate(self, instrument: InstrumentState) -> None:
        """Note that an instrument has a position or an entry. Equity and the limits look only at such instruments."""
        self.active[instrument.name] = None

    def deactivate(self, instrument: InstrumentState) -> None:
        """Note that an instrument has neither a position nor an entry."""
        self.active.pop(instrument.name, None)

    def forget(self, name: str) -> None:
        """Stop tracking an instrument that new settings have removed from the book."""
        for names in self.active, self.waiting, self.postponed:
            names.pop(name, None)

    def decide_at(self, at: int) -> None:
        """Ask for the next clock event at a time in ns, instead of any that was asked for before."""
        self.due = at

    def decide_by(self, at: int) -> None:
        """Ask for a clock event at a time in ns, unless an earlier one is due."""
        self.due = min(self.due, at)

    def set_timer(self, at: int, instrument: InstrumentState | None = None) -> None:
        """Set a timer, so that the book, or one instrument, is evaluated again at the time `at`, in ns.

        An instrument's timers must be set again each time that it is evaluated.
        """
        earliest = instrument.timer_at if instrument else NEVER
        if at >= earliest:
            return
        heappush(self.timers, (at, instrument.name if instrument else ""))
        self.due = min(self.due, at)
        if instrument:
            instrument.timer_at = at

    def ring_timers(self) -> None:
        """Mark the instruments whose timers have expired, so that their orders are reviewed."""
        while self.timers and self.timers[0][0] <= self.now:
            _, name = heappop(self.timers)
            if instrument := self.instruments.get(name):
                instrument.timer_at = NEVER
                self.mark_dirty(instrument)

    # Queries

    @property
    def is_punctual(self) -> bool:
        """Whether this is a backtest in which every bar so far has arrived exactly at its end."""
        return not (self.began_at or self.live_bar.ended_at)

    @property
    def needs_regular_decisions(self) -> bool:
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

    def restriction_on(self, instrument: InstrumentState, *responses: str) -> str:
        """Return the name of a restriction on an instrument that has one of these responses, or an empty string.

        Restrictions come from breakers, operators and the calendar. Their responses are `stop` (block entries),
        `close`, `ask` (for confirmation) and `alert`.
        """
        if self.breakers.restrictions or instrument.restrictions:
            for name, restriction in (self.breakers.restrictions | instrument.restrictions).items():
                if restriction.response in responses:
                    return name
        return _restriction_elsewhere(instrument, responses) if instrument.is_routed else ""

    # Values, in the book's currency and at the last prices

    def pair_prices(self) -> dict[int, float]:
        """Return the last prices of the pairs that convert currencies, by their index."""
        return {index: self.listed[index].market.price for index in self.rates.converted_by}

    def rate(self, instrument: InstrumentState) -> Decimal:
        """Return the exchange rate from an instrument's currency to the book's; 0 if it is not known yet."""
        return self.rates.at(instrument.index, self.pair_prices()) if instrument.index in self.rates.foreign else ONE

    def unit(self, instrument: InstrumentState, price: Decimal) -> Decimal:
        """Return the notional of one share, coin or contract at `price`, in the book's currency."""
        unit = price * instrument.spec.multiplier
        return _UNIT.multiply(unit, self.rate(instrument)) if instrument.index in self.rates.foreign else unit

    def value(self, instrument: InstrumentState) -> Decimal:
        """Return the signed notional of a position."""
        value = instrument.position.quantity * instrument.spec.multiplier * exact(instrument.market.price)
        return converted(value, self.rate(instrument)) if instrument.index in self.rates.foreign else value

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
            equity += self.value(self.instruments[name])
        self._equity = self.seq, equity
        return equity

    def fee(self, instrument: InstrumentState, side: int) -> Decimal:
        """Return the expected cost of a market buy (`side` 1) or sell (-1), as a fraction of its notional.

        It includes fees, tax and half the spread.
        """
        return (
            exact(self.book.venue.at(instrument.name).in_bps(instrument.spec, instrument.market.price, side)) / 10_000
        )

    # Snapshots

    def snapshot(self) -> bytes:
        """Encode the whole state. Equal states encode to equal bytes."""
        parts = {"": self, **self.instruments}
        return pack(
            {key: {name: getattr(part, name) for name in type(part).__annotations__} for key, part in parts.items()}
        )

    def restore(self, data: bytes) -> None:
        """Load the trading state from the output of `snapshot`.

        This does not adapt the state to changed settings; `settings.continued` does that.
        """
        for key, saved in unpack(data, dict[str, dict[str, msgspec.Raw]]).items():
            if part := self.instruments.get(key) if key else self:
                for name, raw in saved.items():
                    setattr(part, name, unpack(raw, _state_types()[name]))
        self._equity = 0, ZERO
        self._share_signals()
        self._use_limits(permitted(self.book.risk, self.changed_limits))


def _instruments_of(book: Book) -> list[InstrumentState]:
    """Return the state of each instrument of a new book, in the book's order."""
    parts = zip(book.instruments, calendars(book), entry_hours(book), clocks(book).values(), strict=True)
    listed = [InstrumentState(index, *each) for index, each in enumerate(parts)]
    for instrument, listings in zip(listed, book.listings, strict=True):
        instrument.listings = [listed[index] for index in listings]
        instrument.lead = instrument.listings[0]
        instrument.is_routed = len(listings) > 1

        spec = instrument.spec
        is_ever_barred = spec.kept_flat or spec.member or spec.expiry
        instrument.has_timetable = bool(is_ever_barred or book.strategy.flat_before_close_min)
    return listed


def _restriction_elsewhere(instrument: InstrumentState, responses: tuple[str, ...]) -> str:
    """Return the name of a breaker at another venue of a routed symbol that has one of these responses, or "".

    A breaker that closes or asks covers a symbol at all its venues, so that routing is no way around it.
    """
    others = (each for each in instrument.listings if each is not instrument)
    for other in others:
        for name, restriction in other.restrictions.items():
            covers_symbol = restriction.source == "breaker" and restriction.response != "stop"
            if covers_symbol and restriction.response in responses:
                return name
    return ""


@cache
def _state_types() -> dict[str, Any]:
    return get_type_hints(Desk) | get_type_hints(InstrumentState)
