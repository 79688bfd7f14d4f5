"""Fills with their reasons, and the round trips that they form: from flat to flat in one instrument.

Built from `PositionChanged` (the book's own accounting) and the `OrderFilled` that caused it. Money is exact decimals.
The core's `OpenTrade` decides where a round trip ends, so breakers, similar trades and reports count the same ones.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from decimal import Decimal
from functools import lru_cache, reduce
from operator import attrgetter
from sys import intern
from typing import Literal, NamedTuple, get_args

import numpy as np
from msgspec.structs import replace

from quorum.agents.common.actions import in_new_shares, per_new_share, restated
from quorum.agents.common.money import ONE, ZERO, divide, exact
from quorum.agents.common.position import OpenTrade
from quorum.agents.common.rates import Rates
from quorum.agents.common.snapshot import NEVER
from quorum.agents.common.triggers import level_of
from quorum.agents.frame import Floats
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.actions import ActionApplied
from quorum.schemas.events.execution import Booking, FundingPaid, OrderFilled, OrderRequested
from quorum.storage.log import JOURNAL
from quorum.storage.rundir import Prices, RunDir

EQUITY_STEP = Decimal("0.00000001")


class Fill(NamedTuple):
    """One fill or delisting, the position after it, and the book's equity at that moment."""

    event: OrderFilled | ActionApplied
    position: PositionChanged
    equity: Decimal
    """Cash and positions after the fill: this instrument at the fill's price, others at their last mark or fill."""

    @property
    def bought(self) -> Decimal:
        """Signed change of the position."""
        if isinstance(self.event, ActionApplied):
            return self.event.held.copy_negate()
        return self.event.quantity if self.event.side == "buy" else self.event.quantity.copy_negate()

    @property
    def order(self) -> str:
        """Id of the order; empty for a delisting."""
        return self.event.order if isinstance(self.event, OrderFilled) else ""


@dataclass(slots=True)
class _Leg:
    """The fills that increased a position, or those that reduced it."""

    quantity: Decimal = ZERO
    value: Decimal = ZERO
    orders: tuple[str, ...] = ()

    def add(self, fill: OrderFilled, quantity: Decimal) -> None:
        self.quantity = self.quantity + quantity if self.quantity else quantity  # a new Decimal takes 100 bytes
        self.value += quantity * fill.price
        self.orders += () if fill.order in self.orders else (fill.order,)


@dataclass(slots=True)
class RoundTrip:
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
    """Realized result of the prices and the dividends, before fees and funding."""
    fees: Decimal = ZERO
    funding: Decimal = ZERO
    """Funding, swaps and fees for borrowing; negative if more was received."""
    shares: Decimal = ONE
    """What splits have made of one share since the first fill. Quantities and prices are those of the last shares."""
    dividends: Decimal = ZERO
    """Per share of the first fill."""
    is_delisted: bool = False
    fills: int = 0
    entries: _Leg = field(default_factory=_Leg)
    exits: _Leg = field(default_factory=_Leg)

    def follow(self, action: ActionApplied, multiplier: Decimal) -> None:
        """Count in new shares after a split, and take a delisting as an exit."""
        self.shares = in_new_shares(self.shares, action)
        for counted in (self, self.entries, self.exits):
            counted.quantity = in_new_shares(counted.quantity, action)
        if action.action == "dividend":
            self.dividends += action.cash / action.held / multiplier * self.shares
        elif not action.quantity:
            self.is_delisted = action.action == "delisting"
            self.exits.quantity += abs(in_new_shares(action.held, action))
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
        return self.net / (self.entries.value * self.multiplier) * 100 if self.entries.value else None


class Activity(NamedTuple):
    """Trading totals that the measures are computed from."""

    nets: tuple[float, ...]
    """Result of each closed round trip after fees and funding, by time of closing and then by instrument."""
    holding_ns: tuple[int, ...]
    """Holding time of each closed round trip."""
    fees: float
    traded_notional: float = 0.0
    equity: Floats = np.empty(0)
    gross_exposure: Floats = np.empty(0)
    """Gross exposure at the same marks as `equity`."""
    in_market_ns: int = 0
    span_ns: int = 0
    orders: int = 0
    fills: int = 0
    stop_cost: float = 0.0
    stop_slippage: float = 0.0


@lru_cache
def iso(ns: int) -> str:
    """Format a time as ISO 8601 in UTC, with milliseconds, or with nanoseconds if it needs them."""
    return f"{np.datetime64(ns, 'ns')!s}Z".replace("000000Z", "Z")


def parse_iso(text: str) -> int:
    """Return the time, in ns, that `iso` has formatted."""
    return int(np.datetime64(text.removesuffix("Z"), "ns").astype(np.int64))


def _covered_ns(spans: list[tuple[int, int]]) -> int:
    """Return how long at least one of these periods lasts."""
    covered = reached = 0
    for since, until in sorted(spans):
        covered += max(0, until - max(since, reached))
        reached = max(reached, until)
    return covered


def _sample(prices: Prices, instrument: str, at: int) -> float | None:
    """Return an instrument's last sampled price up to a time, if there is one."""
    index = int(prices[instrument][0].searchsorted(at, "right")) if instrument in prices else 0
    return float(prices[instrument][1][index - 1]) if index else None


class Trading:
    """Builds round trips and totals from a run's bookings, one at a time."""

    def __init__(self, book: Book, orders: Mapping[str, OrderRequested]) -> None:
        """Start flat. `orders` are those that were filled, as far as the log has them."""
        self.closed: list[RoundTrip] = []
        self.positions: dict[str, PositionChanged] = {}
        """The latest position, by instrument."""
        self.multiplier = {instrument.id: instrument.multiplier for instrument in book.instruments}
        self._instruments = {instrument.id: instrument for instrument in book.instruments}
        self._rates, self._names = Rates(book), list(self.multiplier)
        self._currency = {self._names[k]: currency for k, currency in self._rates.foreign.items()}
        self._earned: dict[str, Decimal] = defaultdict(Decimal)
        """Realized PnL less fees in each foreign currency, and in the book's the negative of what that counted as."""
        self.traded_notional = self.fees = self.funding = self._interest = ZERO
        self.fills = self.maker_fills = 0
        self.stop_fills: Counter[str] = Counter()
        """Number of fills by the kind of stop."""
        self.stop_cost = self.stop_slippage = ZERO
        """What all stops cost against their triggers, and the part of it that the venue's slippage caused."""
        self._orders, self._slip = orders, exact(book.venue.slippage_bps) / 10_000
        self.actions: dict[str, list[ActionApplied]] = defaultdict(list)
        self._cash = {self._rates.home: book.cash}
        """At the start."""
        self._entered: dict[str, OrderFilled] = {}
        """The first fill of each entry."""
        self._open: dict[str, RoundTrip] = {}
        self._trades: dict[str, OpenTrade] = defaultdict(OpenTrade)

    def read(self, run: RunDir, prices: Prices) -> list[Fill]:
        """Add every fill, payment of funding and adjustment of a run, and return its fills and delistings by time.

        Raises ArchiveError if the log accounts for a fill that its journal does not contain.
        """
        bookings: Iterator[Booking] = run.events(JOURNAL, *get_args(Booking))
        actions = {each.id: each for each in run.events("orders", ActionApplied)}
        for action in actions.values():
            self.actions[action.key].append(action)
        booked: list[tuple[Booking | ActionApplied, PositionChanged]] = []
        for position in run.events("portfolio", PositionChanged):
            event = actions.get(position.cause) or next((each for each in bookings if each.id == position.cause), None)
            if event is None:
                raise ArchiveError(
                    f"{run.root}: the position {position.id} refers to a fill that is missing from the journal"
                )
            self.add(event, position)
            if position.cause is event.id:
                booked.append((event, position))
            else:  # they were decoded, and each would keep its own copies of these
                name, book = intern(position.instrument), intern(position.book)
                shared = replace(position, key=name, instrument=name, book=book, cause=event.id)
                booked.append((replace(event, key=intern(event.key), book=book), shared))
        return list(self._by_time(booked, prices))

    def _by_time(self, booked: list[tuple[Booking | ActionApplied, PositionChanged]], prices: Prices) -> Iterator[Fill]:
        """A book learns of a fill when its bar closes, so with several exchanges the log has another order."""
        times, reached, home = [], dict[str, int](), self._rates.home
        for event, position in booked:  # each instrument keeps its order, on which its positions depend
            reached[position.instrument] = max(event.occurred_at, reached.get(position.instrument, 0))
            times.append(reached[position.instrument])
        cash, held, priced = defaultdict(Decimal, self._cash), dict[str, Decimal](), dict[str, tuple[int, Decimal]]()
        values, worth, valued_at = dict[str, Decimal](), ZERO, 0
        for n in sorted(range(len(booked)), key=times.__getitem__):
            (event, position), (_, last), at = booked[n], booked[n - 1], times[n]
            name, after = position.instrument, position.balances or {home: position.cash}
            before = (last.balances or {home: last.cash}) if n else self._cash
            for currency in before | after:
                cash[currency] += after.get(currency, ZERO) - before.get(currency, ZERO)
            if position.reason != "interest":
                held[name] = position.quantity
                priced.setdefault(name, (0, position.average_price))
            if isinstance(event, (OrderFilled, ActionApplied)):
                priced[name] = at, event.price
            if at == valued_at and name in held:  # a rebalance has thousands of fills at one time
                value = self._value(name, at, held[name], priced[name], prices)
                worth, values[name] = worth - values.get(name, ZERO) + value, value
            if isinstance(event, OrderFilled) or (isinstance(event, ActionApplied) and event.action == "delisting"):
                if at != valued_at:
                    values = {each: self._value(each, at, x, priced[each], prices) for each, x in held.items() if x}
                    worth, valued_at = sum(values.values(), ZERO), at
                money = self._rates.worth(cash, self._pairs_at(prices, at)) if len(cash) > 1 else cash[home]
                yield Fill(event, position, (money + worth).quantize(EQUITY_STEP))

    def add(self, event: Booking | ActionApplied, position: PositionChanged) -> None:
        """Add a booking."""
        if position.rate:
            currency = (isinstance(event, FundingPaid) and event.currency) or self._currency[position.instrument]
            self._earned[currency] += (position.realised_pnl - position.fee) / position.rate
            self._earned[self._rates.home] -= position.realised_pnl - position.fee
        if position.reason == "interest":
            self._interest += position.realised_pnl
        else:
            self._add_to_trip(event, position)

    def _add_to_trip(self, event: Booking | ActionApplied, position: PositionChanged) -> None:
        """The fee of a fill that reverses a position belongs to the round trip that it ends."""
        name, held, at = position.instrument, position.quantity, event.occurred_at
        self.positions[name] = position
        trip, has_ended = self._open.get(name), self._trades[name].book(position) is not None
        if isinstance(event, FundingPaid):
            self.funding -= position.realised_pnl
            if trip is None or at < trip.opened_at:  # funding that arrives late belongs to the round trip before
                trip = next((x for x in reversed(self.closed) if x.instrument == name and x.opened_at <= at), trip)
            if trip:
                trip.funding -= position.realised_pnl
        elif trip:
            trip.gross += position.realised_pnl
            if isinstance(event, ActionApplied):
                trip.follow(event, self.multiplier[name])
        if has_ended:
            self.closed.append(self._open.pop(name))
            self.closed[-1].closed_at = at
        if held and name not in self._open:
            self._open[name] = RoundTrip(name, "long" if held > 0 else "short", at, self.point_value(position))
            if not isinstance(event, OrderFilled):  # an executor's mistake, which has tripped a breaker
                self._open[name].quantity = abs(held)
                self._open[name].entries = _Leg(abs(held), abs(held) * position.average_price)
        if isinstance(event, OrderFilled):
            self._add_fill(event, position, trip or self._open[name])

    def _add_fill(self, fill: OrderFilled, position: PositionChanged, trip: RoundTrip) -> None:
        """Add a fill to `trip`, and what it leaves beyond flat to the next round trip."""
        way, size = 1 if fill.side == "buy" else -1, fill.quantity * self.point_value(position)
        closing = min(fill.quantity, max(ZERO, fill.quantity - way * position.quantity))
        trip.fees += position.fee
        if closing:
            trip.fills += 1
            trip.exits.add(fill, closing)
        if closing < fill.quantity:
            trip = self._open[trip.instrument]
            trip.fills, trip.quantity = trip.fills + 1, max(trip.quantity, abs(position.quantity))
            trip.entries.add(fill, fill.quantity - closing if closing else fill.quantity)
        self.fills += 1
        self.maker_fills += fill.liquidity == "maker"
        self.fees += position.fee
        self.traded_notional += size * abs(fill.price)
        order = self._orders.get(fill.order)
        if order and order.role == "entry":
            self._entered.setdefault(order.id, fill)
        if (
            order
            and order.order_type == "stop"
            and not order.limit_price
            and (trigger := self.trigger(order, fill)) is not None
        ):
            self.stop_fills["stop entry" if order.is_stop_entry else order.purpose] += 1
            self.stop_cost += way * (fill.price - trigger) * size
            self.stop_slippage += abs(fill.price) * self._slip * size

    def trigger(self, order: OrderRequested, fill: OrderFilled) -> Decimal | None:
        """Return the trigger of a stop or target at its fill. A distance counts from the first fill of its entry."""
        if order.trigger_price is None and not order.counts_from_fill:
            return None
        entered = self._entered.get(order.protects)
        for split in self._splits(order.seq, fill):
            order, _ = restated(order, ZERO, split)
        start = self.carried(entered.price, entered.seq, fill) if entered else None
        tick = self._instruments[order.instrument].at((entered or fill).occurred_at).tick_size
        return level_of(order, start, tick) if order.counts_from_fill else order.trigger_price

    def carried(self, price: Decimal, since: int, fill: OrderFilled) -> Decimal:
        """Return a price from the journal entry `since`, per share of a later fill."""
        return reduce(per_new_share, self._splits(since, fill), price) if fill.key in self.actions else price

    def _splits(self, since: int, fill: OrderFilled) -> list[ActionApplied]:
        return [e for e in self.actions.get(fill.key, ()) if e.action == "split" and since < e.seq < fill.seq]

    def point_value(self, position: PositionChanged) -> Decimal:
        """Return what one unit of quantity per unit of price was worth in the book's currency at a booking."""
        return self.multiplier[position.instrument] * (position.rate or 1)

    def rate(self, instrument: str, prices: Prices, at: int) -> Decimal:
        """Return the rate of an instrument's currency at its last sample up to a time."""
        return self._rates.of(self._currency.get(instrument, ""), self._pairs_at(prices, at))

    def cash_results(self, prices: Prices) -> dict[str, Decimal]:
        """Return the results that belong to no round trip, by their source."""
        results = {
            "interest": self._interest,
            "exchange rates": self._rates.worth(self._earned, self._pairs_at(prices, NEVER)),
        }
        return {source: amount for source, amount in results.items() if amount}

    def _pairs_at(self, prices: Prices, at: int) -> dict[int, float]:
        return {k: _sample(prices, self._names[k], at) or 0.0 for k in self._rates.converted_by}

    def _value(self, name: str, at: int, quantity: Decimal, priced: tuple[int, Decimal], prices: Prices) -> Decimal:
        """`priced` is the time and price of the instrument's last booking, which counts until the next sample."""
        since, price = priced
        if since < at and name in prices:
            times, sampled = prices[name]
            if (count := int(times.searchsorted(at, "right"))) and times.item(count - 1) > since:
                price = exact(sampled.item(count - 1))
        return price * quantity * self.multiplier[name] * (self.rate(name, prices, at) if name in self._currency else 1)

    def open(self) -> list[RoundTrip]:
        """Return the round trips that are still open."""
        return [self._open[name] for name in sorted(self._open)]

    def activity(self, equity: Floats, gross_exposure: Floats, orders: int, start: int, end: int) -> Activity:
        """Return the totals from `start` to `end`, in ns. `equity` and `gross_exposure` cover the same time."""
        closed = sorted(self.closed, key=attrgetter("closed_at", "instrument"))
        spans = [(trip.opened_at, trip.closed_at or end) for trip in (*closed, *self._open.values())]
        return Activity(
            nets=tuple(float(trip.net) for trip in closed),
            holding_ns=tuple(until - since for since, until in spans[: len(closed)]),
            fees=float(self.fees),
            traded_notional=float(self.traded_notional),
            equity=equity,
            gross_exposure=gross_exposure,
            in_market_ns=_covered_ns(spans),
            span_ns=end - start,
            orders=orders,
            fills=self.fills,
            stop_cost=float(self.stop_cost),
            stop_slippage=float(self.stop_slippage),
        )
