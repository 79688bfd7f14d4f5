"""The test venue as a US stock broker with Alpaca's rules: opening hours, buying power, splits and dividends.

The caller gives the clock, the sessions and unadjusted prices. Nothing trades or triggers outside a session, or before
a stock's first price in it. That price is the opening auction's, and the last one is the closing auction's.

The broker queues orders outside sessions, and reserves buying power and shares. It refuses wash trades, reversals in
one order, fractions of a cent, and `ioc`, `fok`, `opg` and `cls` orders. Fractional shares need day orders and cannot
be sold short. Stocks that are hard to borrow need day orders too, and other orders are canceled after 90 days. A split
adjusts buy limits and sell stops, a reverse split cancels open orders, and dividends arrive on their pay date. It has
no extended hours, margin calls, fees or day-trade count, and lowers no order for a dividend.
"""

import time
from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import date, datetime
from decimal import ROUND_DOWN, Decimal
from functools import partial
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

from msgspec.structs import replace

from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.venue import Market, Placement
from quorum.testkit.venue.account import ZERO, AcceptedOrder
from quorum.testkit.venue.engine import MatchingEngine, RejectedError

NEW_YORK = ZoneInfo("America/New_York")
CENT = Decimal("0.01")
SHORT_MARKUP = Decimal("1.03")
"""A short sale needs buying power at this multiple of the ask."""
GTC_NS = 90 * NS_PER_DAY
"""A good-till-canceled order is canceled after this time."""
ACTIONS_HOUR = 4
"""Hour in New York at which the day's splits and dividends are booked."""


class TradingDay(NamedTuple):
    """The regular trading hours of one day at the simulated broker."""

    opens: int
    """Time of the open, in nanoseconds since 1970."""
    closes: int
    """Time of the close, in nanoseconds since 1970."""


class StockSplit(NamedTuple):
    """A stock split at the simulated broker: on `ex_date`, every `old` shares become `new` shares."""

    instrument: str
    ex_date: date
    new: int
    old: int


class BrokerDividend(NamedTuple):
    """A cash dividend at the simulated broker: `amount` dollars for each share held at the start of `ex_date`."""

    instrument: str
    ex_date: date
    amount: Decimal
    payable: date


class Booking(NamedTuple):
    """What a corporate action did to the account: the shares that it applied to, those it left, and the cash paid."""

    at: int
    action: StockSplit | BrokerDividend
    before: Decimal
    after: Decimal
    cash: Decimal


def stock(ticker: str, lot_size: Decimal = Decimal(1)) -> Market:
    """Describe a US stock for the simulated broker, with a tick of one cent and no fees.

    Args:
        ticker: The stock's symbol, such as `"SPY"`.
        lot_size: The step of order sizes, in shares. Below 1, fractional shares can be traded.

    Returns:
        The market with the id `TICKER@alpaca`.
    """
    return Market(
        instrument=f"{ticker}@alpaca", kind="margin", base=ticker, quote="USD", lot_size=lot_size, tick_size=CENT
    )


def in_new_york(at: int) -> datetime:
    """Return the date and time in New York of a time in ns."""
    return datetime.fromtimestamp(at // NS_PER_S, NEW_YORK)


def time_on(day: date, hour: int = 0, minute: int = 0) -> int:
    """Convert a local time in New York to a timestamp.

    Args:
        day: The local date.
        hour: The local hour, from 0 to 23.
        minute: The minute, from 0 to 59.

    Returns:
        Nanoseconds since 1970.
    """
    return int(datetime(day.year, day.month, day.day, hour, minute, tzinfo=NEW_YORK).timestamp()) * NS_PER_S


class Broker(MatchingEngine):
    """A simulated US brokerage account in dollars that follows Alpaca's rules, for testing trading code.

    Args:
        markets: The stocks that can be traded, each from `stock`.
        balances: The starting cash, such as `{"USD": Decimal(10_000)}`.
        clock: A function that returns the current time, in nanoseconds since 1970.
        sessions: The trading hours of each day, in order. Without them, the market never closes.
        multiplier: Positions may be worth this multiple of equity. 1 allows no loan and no short sale, and 2 is a
            margin account.
        **more: Options of the underlying `MatchingEngine`, such as `unique_ids`.
    """

    def __init__(
        self,
        markets: Iterable[Market],
        balances: Mapping[str, Decimal],
        clock: Callable[[], int] = time.time_ns,
        *,
        sessions: Sequence[TradingDay] | None = None,
        multiplier: int = 1,
        **more: Any,  # noqa: ANN401 - the engine's
    ) -> None:
        super().__init__([replace(each, is_one_sided=True) for each in markets], balances, clock, **more)
        self.sessions = sessions
        self.multiplier = multiplier
        self.is_elite = False
        """Whether the account may send more than day and good-till-canceled orders."""
        self.unshortable: set[str] = set()
        self.hard_to_borrow: set[str] = set()
        """These stocks take no good-till-canceled orders."""
        self.actions: list[StockSplit | BrokerDividend] = []
        """Those that have been announced, past and future."""
        self.bookings: list[Booking] = []
        self.refusals: Counter[str] = Counter()
        self._open_until: dict[str, int] = {}
        for session in self.upcoming():
            self.later(session.closes - clock(), self._close)

    def upcoming(self) -> Sequence[TradingDay]:
        """Return the sessions that have not closed yet."""
        sessions = self.sessions or ()
        return sessions[bisect_right(sessions, self.now(), key=lambda each: each.closes) :]

    @property
    def is_open(self) -> bool:
        return self.sessions is None or any(each.opens <= self.now() for each in self.upcoming()[:1])

    @property
    def cash(self) -> Decimal:
        """The cash balance in dollars. It is negative while the account borrows."""
        return self.account.balances["USD"] - sum(each.cost for each in self.account.positions.values())

    @property
    def equity(self) -> Decimal:
        """Cash plus the value of all positions at the bid, in dollars."""
        return self.cash + sum(map(self.value, self.quotes))

    @property
    def buying_power(self) -> Decimal:
        """Dollars available for new positions. Open entry orders reduce it, and a sale frees it only when it fills."""
        held = sum(abs(self.value(name)) for name in self.quotes)
        ordered = sum(self._reserve(each.placement, each.left) for each in self.resting.values())
        return max(ZERO, self.equity * self.multiplier - held - ordered)

    def is_trading(self, instrument: str) -> bool:
        """Return whether the market is open, and a stock has had its first price of the session."""
        return self.sessions is None or self.now() < self._open_until.get(instrument, 0)

    def value(self, instrument: str) -> Decimal:
        return self.position(instrument) * self.quotes[instrument].bid

    def available(self, instrument: str) -> Decimal:
        """Return how many shares of the position, long or short, are not yet committed to an open closing order."""
        orders = (each for each in self.resting.values() if each.placement.instrument == instrument)
        return abs(self.position(instrument)) - sum(each.left for each in orders if self._closable(each.placement))

    def set_price(
        self, instrument: str, bid: Decimal, ask: Decimal | None = None, depth: Decimal | None = None
    ) -> None:
        """Set a stock's quote, and fill the orders that it reaches. A session's first quote is its opening auction.

        Args:
            instrument: The stock's id, such as `"SPY@alpaca"`.
            bid: The bid in dollars, not adjusted for splits or dividends.
            ask: The ask in dollars. Default: the bid.
            depth: The most shares that can trade until the next quote. Default: no limit.
        """
        super().set_price(instrument, bid, ask, depth)
        if not self.is_trading(instrument) and self.is_open:
            self._open_until[instrument] = self.upcoming()[0].closes
            self._cross(instrument, "open", bid, depth)
            self._match_resting(instrument, is_maker=False)

    def submit(
        self, placements: Sequence[Placement], *, may_trigger: bool = False, for_the_day: bool = False
    ) -> list[AcceptedOrder]:
        """Accept an order, which waits if the market is closed. One `for_the_day` expires at the next close."""
        try:
            for placement in placements:
                if placement.time_in_force != "gtc" and not self.is_elite:
                    raise RejectedError("time_in_force")  # noqa: TRY301 - counted like the engine's
                if placement.quantity % 1 and (placement.stop_id or not for_the_day):
                    raise RejectedError("fraction")  # noqa: TRY301
                if placement.time_in_force == "gtc" and not for_the_day and placement.instrument in self.hard_to_borrow:
                    raise RejectedError("hard_to_borrow")  # noqa: TRY301
            orders = super().submit(placements, may_trigger=may_trigger)
        except RejectedError as error:
            self.refusals[error.why] += 1
            raise
        for order in orders:
            self._set_expiry(order, for_the_day=for_the_day)
        return orders

    def _accept(self, placement: Placement) -> AcceptedOrder:
        """Accept an order. An attached stop lasts as long as its entry would have."""
        order = super()._accept(placement)
        if entry := self._by_id.get(placement.parent):
            self._set_expiry(order, for_the_day=entry.is_for_the_day)
        return order

    def _set_expiry(self, order: AcceptedOrder, *, for_the_day: bool) -> None:
        order.is_for_the_day = for_the_day
        if for_the_day:
            order.expires_at = next((session.closes for session in self.upcoming()), None)
        elif order.status == "open":
            order.expires_at = self.now() + GTC_NS
            self.later(GTC_NS, partial(self.end, order, "canceled", "aged"))

    def split(self, instrument: str, ex_date: date, new: int, old: int = 1) -> None:
        """Schedule a split in which every `old` shares become `new` shares on `ex_date`.

        If that time has passed, the split appears in the list of corporate actions, but does not change the account.
        """
        action = StockSplit(instrument, ex_date, new, old)
        self._announce(action, partial(self._split, action))

    def dividend(self, instrument: str, ex_date: date, amount: Decimal, payable: date | None = None) -> None:
        """Schedule a dividend of `amount` dollars per share, to be paid on `payable` or else on `ex_date`.

        If the ex-date has passed, the dividend appears in the list of corporate actions, but is not paid.
        """
        action = BrokerDividend(instrument, ex_date, amount, payable or ex_date)
        self._announce(action, partial(self._go_ex_dividend, action))

    def _announce(self, action: StockSplit | BrokerDividend, apply: Callable[[], None]) -> None:
        self.actions.append(action)
        if (delay_ns := time_on(action.ex_date, ACTIONS_HOUR) - self.clock()) >= 0:
            self.later(delay_ns, apply)

    def _go_ex_dividend(self, action: BrokerDividend) -> None:
        if held := self.position(action.instrument):
            self.later(time_on(action.payable, ACTIONS_HOUR) - self.clock(), partial(self._pay, action, held))

    def _pay(self, action: BrokerDividend, held: Decimal) -> None:
        cash = (held * action.amount).quantize(CENT)
        self.account.post(self.now(), "dividend", "USD", cash, action.instrument)
        self.bookings.append(Booking(self.now(), action, held, held, cash))

    def _split(self, split: StockSplit) -> None:
        """Restate the position, its mark and its orders. The tape keeps the old price until the next one."""
        name = split.instrument
        position = self.account.positions[split.instrument]
        if quote := self.quotes.get(name):
            self.quotes[name] = replace(quote, bid=_restated(quote.bid, split), ask=_restated(quote.ask, split))
        if held := position.quantity:
            position.quantity = held * split.new / split.old
            price = self.quotes[name].bid
            fraction = position.quantity % self.markets[name].lot_size
            cash = (fraction * price).quantize(CENT)
            position.quantity = (position.quantity - fraction).quantize(self.markets[name].lot_size)
            position.cost -= cash
            self.bookings.append(Booking(self.now(), split, held, position.quantity, cash))
        for order in [each for each in self.resting.values() if each.placement.instrument == name]:
            placement = order.placement
            if placement.parent or placement.stop_id or order.is_for_the_day:  # a group is "do not reduce or cancel"
                continue
            if split.new < split.old:
                self.end(order, "canceled", "split")
            elif (placement.side, placement.order_type) in (("buy", "limit"), ("sell", "stop")):
                self._replace(order, split)

    def _replace(self, order: AcceptedOrder, split: StockSplit) -> None:
        old = order.placement
        new = replace(
            old,
            id=str(UUID(int=len(self.orders), version=4)),
            quantity=order.left * split.new // split.old,
            limit_price=old.limit_price and _restated(old.limit_price, split),
            trigger_price=old.trigger_price and _restated(old.trigger_price, split),
        )
        self.end(order, "canceled", "split")
        successor = self._accept(new)
        self._set_expiry(successor, for_the_day=False)
        order.replaced_by = successor.number
        successor.replaces = order.number

    def _close(self) -> None:
        for name, quote in self.quotes.items():
            self._cross(name, "close", quote.bid, None)
        for order in [each for each in self.resting.values() if each.is_for_the_day]:
            self.end(order, "expired", "day")

    def _match(self, order: AcceptedOrder, *, is_maker: bool) -> None:
        if self.is_trading(order.placement.instrument):
            super()._match(order, is_maker=is_maker)

    def _check_state(self, placement: Placement, *, may_trigger: bool) -> None:
        super()._check_state(placement, may_trigger=may_trigger)
        name = placement.instrument
        quantity = placement.quantity
        if self._closable(placement):
            if quantity > self.available(name):  # so no order turns a position around
                raise RejectedError("shares")
        elif placement.reduce_only:
            raise RejectedError("reduce_only")
        elif placement.side == "sell" and (self.multiplier == 1 or name in self.unshortable or quantity % 1):
            raise RejectedError("short")
        elif self._reserve(placement, quantity) > self.buying_power:
            raise RejectedError("funds")

    def _affords(self, placement: Placement, quantity: Decimal, price: Decimal, order: AcceptedOrder | None) -> bool:
        """Buying power is checked only when an order arrives, so a gap can leave the account in debt."""
        return order is None or not placement.reduce_only or quantity <= self._closable(placement)

    def _reserve(self, placement: Placement, quantity: Decimal) -> Decimal:
        """Return the buying power that an order needs."""
        if placement.reduce_only or self._closable(placement):
            return ZERO
        least = self.quotes[placement.instrument].ask * SHORT_MARKUP if placement.side == "sell" else ZERO
        return quantity * max(self._price(placement), least)


def _restated(price: Decimal, split: StockSplit) -> Decimal:
    return (price * split.old / split.new).quantize(CENT, ROUND_DOWN)
