"""Fills with their reasons, and the round trips that they form: from flat to flat in one instrument.

Built from `PositionChanged` (the book's own accounting) and the `OrderFilled` that caused it. Money is exact decimals.
The core's `OpenTrade` decides where a round trip ends, so breakers, similar trades and reports count the same ones.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from decimal import Decimal
from functools import reduce
from heapq import merge, nlargest
from operator import attrgetter
from typing import Literal, NamedTuple

import msgspec
import numpy as np

from quorum.agents.state.snapshot import NEVER
from quorum.ledger.corporate_actions import DELISTED, in_new_shares, per_new_share, restated
from quorum.ledger.money import ONE, ZERO, divide, exact
from quorum.ledger.position import OpenTrade
from quorum.ledger.rates import Rates, currency_gain, unrealised_pnl
from quorum.ledger.triggers import level_of
from quorum.market.frame import Floats, Ints
from quorum.projection.wording.evidence import OrderReason
from quorum.reports.measures.slippage import Slippage
from quorum.reports.spool import Column, Spool
from quorum.runs.rundir import Prices
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import PARTIAL_EXITS, Booking, FundingPaid, OrderFilled, OrderRequested

EQUITY_STEP = Decimal("0.00000001")
TRADES_EXPLAINED = 75
"""Number of first, of last and of largest round trips whose votes and orders a report contains."""
NO_VOTE = "no vote"
NOT_LOGGED = "not logged"
_BY_OPENING = attrgetter("opened_at", "instrument", "rank")


class PositionChange(msgspec.Struct, array_like=True, gc=False):
    """A change of a position: a short form of `Booked` that is enough for charts and faster to read.

    Times are in ns.
    """

    at: int
    """When it occurred, but not before the position's previous change."""
    number: int
    id: str
    instrument: str
    observed_at: int
    quantity: Decimal | None
    """Of the position; None for a payment, which leaves it as it is."""
    order: str
    side: str
    """Like `order`, set on fills only."""


class Booked(PositionChange):
    """A fill, payment, adjustment or corporate action, with the position after it."""

    occurred_at: int
    reason: str | None
    fee: Decimal
    pnl: Decimal
    rate: Decimal | None
    cash: dict[str, Decimal]
    """Changes by currency."""
    price: Decimal
    is_priced: bool = False
    """Whether `price` is the market's, and not the position's average."""
    bought: Decimal = ZERO
    """Signed change of the position by a fill, or by what a delisting or a split pays out."""
    reasoning: str = ""
    verdict_ids: str = ""


class Fill(msgspec.Struct, frozen=True, gc=False):
    """One fill, or shares paid out in cash at a split or a delisting, with the book's equity just after it."""

    booked: Booked
    equity: Decimal
    """Cash and positions after the fill: this instrument at the fill's price, others at their last mark or fill."""


class Bookings(Spool[Booked]):
    """A run's fills, payments, adjustments and corporate actions, sorted by when they occurred.

    The log may have another order, because a book learns of a fill only when its bar closes. The changes of one
    position always keep their order.
    """

    def __init__(self, book: Book) -> None:
        super().__init__(Booked, attrgetter("at", "number"))
        self._home = Rates(book).home
        self._count = 0
        self._cash = {self._home: book.cash}
        self._reached = defaultdict[str, int](int)

    def add(self, event: Booking | CorporateActionApplied, position: PositionChanged, reason: OrderReason) -> Booked:
        """Add the log's next fill, payment, adjustment or corporate action, and return its record.

        `position` is the position after it, and `reason` has the decisions that led to its order.
        """
        name = position.instrument
        at = event.occurred_at
        after = position.balances or {self._home: position.cash}
        cash = after.copy()
        for currency, before in self._cash.items():
            cash[currency] = after.get(currency, ZERO) - before
        self._cash = after
        self._count = self._count + 1
        reached = max(at, self._reached[name])
        quantity = None
        if type(event) is not FundingPaid:
            self._reached[name] = reached
            quantity = position.quantity
        elif event.reason == "interest":  # it is the account's, whichever instrument it names
            reached = max(at, *self._reached.values())
        change = reached, self._count, event.id, name, position.observed_at, quantity, "", ""
        amounts = position.fee, position.realised_pnl, position.rate, cash, position.average_price
        booked = Booked(*change, at, position.reason, *amounts)
        if isinstance(event, OrderFilled):
            booked.price = event.price
            booked.is_priced = True
            booked.occurred_at = event.shown_at
            booked.order = event.order
            booked.side = event.side
            booked.bought = event.quantity if event.side == "buy" else event.quantity.copy_negate()
            booked.reasoning = reason.why_and_who()
            if reason.votes:
                booked.verdict_ids = " ".join(vote.verdict for vote, _ in reason.votes if vote.verdict)
        elif isinstance(event, CorporateActionApplied):
            booked.price = event.price
            booked.is_priced = True
            booked.bought = event.quantity - in_new_shares(event.held, event)
            booked.reasoning = DELISTED if event.action == "delisting" else "a split paid cash in lieu of a fraction"
        self.append(booked)
        return booked


class _Leg(msgspec.Struct, array_like=True, gc=False):
    """The fills that increased a position, or those that reduced it."""

    quantity: Decimal = ZERO
    value: Decimal = ZERO
    orders: tuple[str, ...] = ()
    intended: Decimal = ZERO
    """The price that the first entry, or the last exit, aimed at."""

    def add(self, fill: OrderFilled, quantity: Decimal) -> bool:
        """Add a part of a fill, and return whether its order is new."""
        self.quantity += quantity
        self.value += quantity * fill.price
        if is_new := fill.order not in self.orders:
            self.orders += (fill.order,)
        return is_new


class RoundTrip(msgspec.Struct, array_like=True, gc=False):
    """A position from its first fill to the one that closed it; `closed_at` is None while it is open."""

    instrument: str
    side: Literal["long", "short"]
    opened_at: int
    multiplier: Decimal
    """Value of one unit of quantity per unit of price, in the book's currency at the rate of the first fill."""
    closed_at: int | None = None
    quantity: Decimal = ZERO
    """Largest quantity held."""
    gross: Decimal = ZERO
    """Realized result of prices, exchange rates and dividends, before fees and funding."""
    fees: Decimal = ZERO
    funding: Decimal = ZERO
    """Funding, swaps and fees for borrowing; negative if more was received."""
    shares: Decimal = ONE
    """What splits have made of one share since the first fill. Quantities and prices are those of the last shares."""
    dividends: Decimal = ZERO
    """Per share of the first fill."""
    notional: Decimal = ZERO
    """Of the entries, in the book's currency at the rate of each."""
    is_delisted: bool = False
    fills: int = 0
    entries: _Leg = msgspec.field(default_factory=_Leg)
    exits: _Leg = msgspec.field(default_factory=_Leg)
    rank: int = NEVER
    """Number of round trips that were closed before it."""
    why_entered: str = ""
    why_reduced: tuple[str, ...] = ()
    """The kinds of its partial exits before the first full one."""
    why_closed: str | None = None
    proposed: tuple[str, str, int] | None = None
    """Id, instrument and time of the first entry's proposal."""
    backers: tuple[str, ...] = (NO_VOTE,)
    """The models whose votes for that entry's side were counted."""

    def explain_entry(self, reason: OrderReason) -> None:
        """Record why the round trip was opened, and which models voted for it."""
        self.why_entered = reason.why()
        if proposal := reason.proposal:
            self.proposed = proposal.id, proposal.instrument, proposal.observed_at
            if reason.votes is not None:
                action, side = ("BUY", 1) if self.side == "long" else ("SELL", -1)
                key = proposal.instrument
                votes = (x for x, _ in reason.votes if x.action == action or side * (x.weights or {}).get(key, 0) > 0)
                self.backers = tuple(vote.model for vote in votes) or (NO_VOTE,)
            elif proposal.consensus:
                self.backers = (NOT_LOGGED,)

    def explain_exit(self, reason: OrderReason) -> None:
        """Record why the position was reduced or closed. Reasons after the first full exit are ignored."""
        if self.why_closed is not None:
            return
        if reason.order is None or reason.order.exit_kind not in PARTIAL_EXITS:
            self.why_closed = reason.why()
        elif reason.order.purpose not in self.why_reduced:
            self.why_reduced += (reason.order.purpose,)

    @property
    def why_exited(self) -> str:
        """The reasons for the exits, as text: those of any partial exits, and then that of the first full exit."""
        last = () if self.why_closed is None or self.why_closed in self.why_reduced else (self.why_closed,)
        return DELISTED if self.is_delisted else ", then ".join(self.why_reduced + last)

    def follow(self, action: CorporateActionApplied, multiplier: Decimal) -> None:
        """Adjust the round trip for a split. Cash paid for shares at a split or a delisting counts as an exit."""
        self.shares = in_new_shares(self.shares, action)
        for counted in (self, self.entries, self.exits):
            counted.quantity = in_new_shares(counted.quantity, action)
        if action.action == "dividend":
            self.dividends += action.cash / action.held / multiplier * self.shares
        else:
            self.is_delisted = action.action == "delisting"
            self.exits.quantity += abs(in_new_shares(action.held, action) - action.quantity)
            self.exits.value += abs(action.cash) / multiplier

    @property
    def entry_price(self) -> Decimal:
        """Average price of the fills that increased the position."""
        return divide(self.entries.value, self.entries.quantity)

    @property
    def exit_price(self) -> Decimal | None:
        """Average price of the fills that reduced the position; None if there are none."""
        return divide(self.exits.value, self.exits.quantity) if self.exits.quantity else None

    @property
    def net(self) -> Decimal:
        """Realized result after fees and funding."""
        return self.gross - self.fees - self.funding

    @property
    def return_pct(self) -> Decimal | None:
        """`net` in percent of the notional of the entries; None if they had none."""
        return self.net / self.notional * 100 if self.notional else None


class Activity(NamedTuple):
    """Trading totals that the measures are computed from."""

    nets: Sequence[float]
    """Result of each closed round trip after fees and funding, by time of closing and then by instrument."""
    holding_ns: Sequence[int]
    """Holding time of each closed round trip."""
    fees: float
    traded_notional: float
    equity: Sequence[float]
    exposure: float
    """Mean over time of the positions' absolute notional / equity."""
    in_market_ns: int
    span_ns: int
    orders: int
    fills: int
    stop_cost: float
    stop_slippage: float
    slippage: float
    slippage_bps: float


def covered_ns(since: Ints, until: Ints) -> int:
    """Return how long at least one of these periods lasts."""
    order = since.argsort()
    reached = np.maximum.accumulate(np.append(0, until[order]))[:-1]
    return int((until[order] - np.maximum(since[order], reached)).clip(min=0).sum())


def _largest(trips: Iterable[RoundTrip]) -> list[RoundTrip]:
    """Return the `TRADES_EXPLAINED` round trips with the largest profit or loss."""
    return nlargest(TRADES_EXPLAINED, trips, key=lambda trip: abs(trip.net))


def _sample(prices: Prices, instrument: str, at: int) -> float | None:
    """Return an instrument's last sampled price up to a time, if there is one."""
    index = int(prices[instrument][0].searchsorted(at, "right")) if instrument in prices else 0
    return float(prices[instrument][1][index - 1]) if index else None


class RoundTripBuilder:
    """Builds round trips and totals from a run's bookings, one at a time."""

    def __init__(self, book: Book) -> None:
        """Start flat."""
        self.closed: list[RoundTrip] = []
        """The latest ones. `trips` has all."""
        self._notable: list[RoundTrip] = []
        """The first and the largest of the earlier ones."""
        self._earlier = Spool(RoundTrip, _BY_OPENING)
        self._nets = Column[float]("d")
        self._spans = Column[int]("q")
        """Of each closed round trip: its result once it is final; its opening, closing and instrument."""
        self._places = {name: k for k, name in enumerate(sorted(each.id for each in book.instruments))}
        self.positions: dict[str, PositionChanged] = {}
        """The latest position, by instrument."""
        self.multiplier = {instrument.id: instrument.multiplier for instrument in book.instruments}
        self._instruments = {instrument.id: instrument for instrument in book.instruments}
        self._rates = Rates(book)
        self._names = list(self.multiplier)
        self._currency = {self._names[k]: currency for k, currency in self._rates.foreign.items()}
        self._earned: dict[str, Decimal] = defaultdict(Decimal)
        """Realized PnL less fees in each foreign currency, and in the book's the negative of what that counted as."""
        self.currency_gains = ZERO
        """The part of the realized PnL that rates have added to the cash that was exchanged for positions."""
        self.traded_notional = self.fees = self.funding = self._interest = ZERO
        self.fills = self.maker_fills = 0
        self.stop_fills: Counter[str] = Counter()
        """Number of fills by the kind of stop."""
        self.stop_cost = self.stop_slippage = ZERO
        """What all stops cost against their triggers, and the part of it that the venue's slippage caused."""
        self.slippage = Slippage(book)
        self.shortfall = ZERO
        """What all fills gained against the prices they aimed at."""
        self._intended: dict[str, Decimal] = {}
        """The price that the first fill of each order aimed at."""
        self.actions: dict[str, list[CorporateActionApplied]] = defaultdict(list)
        self._cash = {self._rates.home: book.cash}
        """At the start."""
        self._entered: dict[str, tuple[Decimal, int, int]] = {}
        """Price, journal record and time of the first fill of each entry."""
        self._open: dict[str, RoundTrip] = {}
        self._trades: dict[str, OpenTrade] = defaultdict(OpenTrade)

    def forget(self, orders: Iterable[OrderRequested], count: int) -> None:
        """Free memory: move older closed round trips to disk, and drop data on orders that no longer matter.

        `orders` are those that still do. The last `count` round trips stay in memory, because funding may arrive late.
        """
        needed = {id for order in orders for id in (order.id, order.protects)}
        self._intended = {id: price for id, price in self._intended.items() if id in needed}
        needed.update(*(trip.entries.orders for trip in self._open.values()))
        self._entered = {id: fill for id, fill in self._entered.items() if id in needed}
        earlier = self.closed[:-count]
        self.closed = self.closed[-count:]
        for trip in earlier:
            self._earlier.append(trip)
            self._nets.append(float(trip.net))
        self._notable += earlier
        self._notable[TRADES_EXPLAINED:] = _largest(self._notable[TRADES_EXPLAINED:])

    def trips(self) -> Iterable[RoundTrip]:
        """Return all round trips in order of opening, for one pass."""
        return merge(self._earlier, sorted((*self.closed, *self._open.values()), key=_BY_OPENING), key=_BY_OPENING)

    def explained(self) -> list[RoundTrip]:
        """Return the round trips that the report explains: the first, the last and the largest, or all if few."""
        trips = [*self._notable, *self.closed, *self.open()]
        if len(self._nets) + len(self.closed) + len(self._open) <= 3 * TRADES_EXPLAINED:
            return trips
        return [*trips[:TRADES_EXPLAINED], *trips[-TRADES_EXPLAINED:], *_largest(trips)]

    def valued(self, bookings: Bookings, prices: Prices) -> Iterator[Fill]:
        """Yield each fill, and each cash payout for shares at a split or a delisting, with the equity after it."""
        cash = defaultdict(Decimal, self._cash)
        held = dict[str, Decimal]()
        priced = dict[str, Booked]()
        values = dict[str, Decimal]()
        worth = ZERO
        valued_at = 0
        home = self._rates.home
        for booked in bookings:
            name = booked.instrument
            at = booked.at
            for currency, change in booked.cash.items():
                cash[currency] += change
            if booked.quantity is not None:
                held[name] = booked.quantity
                if booked.is_priced or name not in priced:
                    priced[name] = booked
            if at == valued_at and name in held:  # a rebalance has thousands of fills at one time
                value = self._value(name, at, held[name], priced[name], prices)
                worth = worth - values.get(name, ZERO) + value
                values[name] = value
            if booked.bought:
                if at != valued_at:
                    values = {each: self._value(each, at, x, priced[each], prices) for each, x in held.items() if x}
                    worth = sum(values.values(), ZERO)
                    valued_at = at
                money = self._rates.worth(cash, self._pairs_at(prices, at)) if len(cash) > 1 else cash[home]
                yield Fill(booked, (money + worth).quantize(EQUITY_STEP))

    def add(self, event: Booking | CorporateActionApplied, position: PositionChanged, reason: OrderReason) -> None:
        """Add a fill, payment, adjustment or corporate action to the round trips and the totals.

        `position` is the position after it, and `reason` has the decisions that led to its order.
        """
        if position.rate and not self._rates.exchanges:
            currency = (isinstance(event, FundingPaid) and event.currency) or self._currency[position.instrument]
            self._earned[currency] += (position.realised_pnl - position.fee) / position.rate
            self._earned[self._rates.home] -= position.realised_pnl - position.fee
        if position.reason == "interest":
            self._interest += position.realised_pnl
            return
        name = position.instrument
        if position.rate and (before := self.positions.get(name)):
            then, now = (currency_gain(each, self.multiplier[name], position.rate) for each in (before, position))
            self.currency_gains += then - now
        self._add_to_trip(event, position, reason)

    def _add_to_trip(
        self, event: Booking | CorporateActionApplied, position: PositionChanged, reason: OrderReason
    ) -> None:
        """The fee of a fill that reverses a position belongs to the round trip that it ends."""
        name = position.instrument
        held = position.quantity
        at = event.shown_at if type(event) is OrderFilled else event.occurred_at
        self.positions[name] = position
        trip = self._open.get(name)
        has_ended = self._trades[name].book(position) is not None
        if type(event) is FundingPaid:
            self.funding -= position.realised_pnl
            is_tonight = event.reason and event.observed_at - at < NS_PER_MS  # a night's payments are nanoseconds apart
            if trip is None or (at < trip.opened_at and not is_tonight):  # a late payment is the earlier round trip's
                trip = next((x for x in reversed(self.closed) if x.instrument == name and x.opened_at <= at), trip)
            if trip:
                trip.funding -= position.realised_pnl
        elif trip:
            trip.gross += position.realised_pnl
            if type(event) is CorporateActionApplied:
                trip.follow(event, self.multiplier[name])
        if has_ended:
            ended = self._open.pop(name)
            ended.closed_at = at
            ended.rank = len(self._nets) + len(self.closed)
            self.closed.append(ended)
            self._spans.extend((ended.opened_at, at, self._places[name]))
        if held and name not in self._open:
            self._open[name] = RoundTrip(name, "long" if held > 0 else "short", at, self.point_value(position))
            if not isinstance(event, OrderFilled):  # an executor's mistake, which has tripped a breaker
                self._open[name].quantity = abs(held)
                self._open[name].entries = _Leg(abs(held), abs(held) * position.average_price)
                self._open[name].notional = self._open[name].entries.value * self.point_value(position)
        if isinstance(event, OrderFilled):
            self._add_fill(event, position, reason, trip or self._open[name])

    def _add_fill(self, fill: OrderFilled, position: PositionChanged, reason: OrderReason, trip: RoundTrip) -> None:
        """Add a fill to `trip`, and what it leaves beyond flat to the next round trip."""
        intended = self._intended.setdefault(fill.order, self._add_costs(fill, position, reason))
        closing = fill.quantity - position.quantity if fill.side == "buy" else fill.quantity + position.quantity
        trip.fees += position.fee
        if closing > ZERO:
            trip.fills += 1
            if trip.exits.add(fill, min(closing, fill.quantity)):
                trip.exits.intended = intended
                trip.explain_exit(reason)
        if closing < fill.quantity:
            trip = self._open[trip.instrument]
            trip.fills = trip.fills + 1
            trip.quantity = max(trip.quantity, abs(position.quantity))
            if not trip.entries.orders:
                trip.entries.intended = intended
                trip.explain_entry(reason)
            entered = fill.quantity - closing if closing > ZERO else fill.quantity
            trip.entries.add(fill, entered)
            trip.notional += entered * fill.price * self.point_value(position)

    def _add_costs(self, fill: OrderFilled, position: PositionChanged, reason: OrderReason) -> Decimal:
        """Add a fill to the totals. Return the price that it aimed at: its trigger, or the price at its approval.

        A maker gets its own price.
        """
        order = reason.order
        approval = reason.approval
        price = fill.price
        is_buy = fill.side == "buy"
        size = fill.quantity * self.point_value(position)
        bought = size if is_buy else -size
        self.fills += 1
        self.maker_fills += fill.liquidity == "maker"
        self.fees += position.fee
        self.traded_notional += size * abs(price)
        if order is None:
            return price
        if order.role == "entry":
            self._entered.setdefault(order.id, (price, fill.seq, fill.occurred_at))
        trigger = self._trigger(order, fill)
        if fill.liquidity == "maker":
            intended = fill.market_price or price
        elif not trigger and approval and approval.instrument == order.instrument and approval.side == order.side:
            intended = self._carried(approval.price, approval.seq, fill) or price
        else:
            intended = trigger or fill.market_price or price
        slipped = self.slippage.add(fill, order, intended, size)
        self.shortfall += bought * (intended - price)
        if order.order_type == "stop" and not order.limit_price and trigger is not None:
            self.stop_fills["stop entry" if order.is_stop_entry else order.purpose] += 1
            self.stop_cost += (price - trigger) * bought
            self.stop_slippage += slipped
        return intended

    def _trigger(self, order: OrderRequested, fill: OrderFilled) -> Decimal | None:
        """Return the trigger of a stop or take-profit at its fill.

        A distance counts from the first fill of its entry.
        """
        if order.trigger_price is None and not order.counts_from_fill:
            return None
        for split in self._splits(order.seq, fill):
            order, _ = restated(order, ZERO, split)
        if not order.counts_from_fill:
            return order.trigger_price
        price, seq, at = self._entered.get(order.protects, (None, 0, fill.occurred_at))
        start = None if price is None else self._carried(price, seq, fill)
        return level_of(order, start, self._instruments[order.instrument].at(at).tick_size)

    def _carried(self, price: Decimal, since: int, fill: OrderFilled) -> Decimal:
        """Return a price from the journal record `since`, per share of a later fill."""
        return reduce(per_new_share, self._splits(since, fill), price) if fill.key in self.actions else price

    def _splits(self, since: int, fill: OrderFilled) -> list[CorporateActionApplied]:
        return [e for e in self.actions.get(fill.key, ()) if e.action == "split" and since < e.seq < fill.seq]

    def point_value(self, position: PositionChanged) -> Decimal:
        """Return the value of a price move of 1 per unit held, in the book's currency: multiplier times FX rate."""
        return self.multiplier[position.instrument] * (position.rate or ONE)

    def last_price(self, instrument: str, prices: Prices) -> Decimal:
        """Return the price at which an open position is valued: the last one, or its cost if there is none."""
        sampled = prices.get(instrument)
        return exact(float(sampled[1][-1])) if sampled else self.positions[instrument].average_price

    def unrealised(self, instrument: str, prices: Prices) -> Decimal:
        """Return the result of an open position at the last price, in the book's currency."""
        price = self.last_price(instrument, prices)
        rate = self.rate(instrument, prices, NEVER)
        return unrealised_pnl(self.positions[instrument], self.multiplier[instrument], price, rate)

    def open_pnl(self, trip: RoundTrip, prices: Prices) -> Decimal:
        """Return an open round trip's result so far: at the last price, and after fees and funding."""
        return trip.net + self.unrealised(trip.instrument, prices)

    def rate(self, instrument: str, prices: Prices, at: int) -> Decimal:
        """Return the exchange rate from an instrument's currency to the book's, as last sampled by the time `at`."""
        return self._rates.of(self._currency.get(instrument, ""), self._pairs_at(prices, at))

    def cash_results(self, prices: Prices) -> dict[str, Decimal]:
        """Return the profit that belongs to no round trip, as "interest" and "exchange rates", unless it is 0."""
        results = {
            "interest": self._interest,
            "exchange rates": self._rates.worth(self._earned, self._pairs_at(prices, NEVER)),
        }
        return {source: amount for source, amount in results.items() if amount}

    def _pairs_at(self, prices: Prices, at: int) -> dict[int, float]:
        return {k: _sample(prices, self._names[k], at) or 0.0 for k in self._rates.converted_by}

    def _value(self, name: str, at: int, quantity: Decimal, priced: Booked, prices: Prices) -> Decimal:
        """`priced` is the instrument's last booking with a price, which counts until the next sample."""
        since = priced.at if priced.is_priced else 0
        price = priced.price
        if since < at and name in prices:
            times, sampled = prices[name]
            since -= bool(priced.order) and priced.observed_at == since  # a fill inside a bar has the time of its close
            if (count := int(times.searchsorted(at, "right"))) and times.item(count - 1) > since:
                price = exact(sampled.item(count - 1))
        value = price * quantity * self.multiplier[name]
        return value * self.rate(name, prices, at) if name in self._currency else value

    def open(self) -> list[RoundTrip]:
        """Return the round trips that are still open."""
        return [self._open[name] for name in sorted(self._open)]

    def activity(self, equity: Floats, exposure: float, orders: int, start: int, end: int) -> Activity:
        """Return the totals from `start` to `end`, in ns. `equity` and `exposure` cover the same time."""
        since, until, places = np.asarray(self._spans.whole()).reshape(-1, 3).T
        nets = np.append(self._nets.whole(), [float(trip.net) for trip in self.closed])
        opened = np.array([trip.opened_at for trip in self._open.values()], np.int64)
        return Activity(
            nets=nets[np.lexsort((places, until))].data,
            holding_ns=(until - since).data,
            fees=float(self.fees),
            traded_notional=float(self.traded_notional),
            equity=equity.data,
            exposure=exposure,
            in_market_ns=covered_ns(np.append(since, opened), np.append(until, np.full_like(opened, end))),
            span_ns=end - start,
            orders=orders,
            fills=self.fills,
            slippage=float(self.slippage.paid),
            slippage_bps=self.slippage.bps,
            stop_cost=float(self.stop_cost),
            stop_slippage=float(self.stop_slippage),
        )
