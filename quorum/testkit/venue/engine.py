"""One account trading against a quote that the caller moves. It shares no code with the executor or the backtester.

An order waits for its `trigger_price`, if it has one, and then trades at the quote, up to its `limit_price` if it has
one. A resting limit order fills at its own price once the opposite quote reaches it. An order for the open or the
close waits until the caller holds that auction. Not thread-safe: hold `lock`.
"""

import time
from bisect import insort
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from decimal import Decimal
from threading import RLock
from typing import Literal

from msgspec.structs import replace

from quorum.schemas.events.execution import Auction, Side
from quorum.schemas.venue import FundingReport, Holdings, Market, Placement, Quote, TradeReport
from quorum.testkit.venue.account import UNIT, ZERO, AcceptedOrder, Status, VenueAccount
from quorum.testkit.venue.tape import Print

Why = Literal[
    "symbol",
    "lot",
    "tick",
    "notional",
    "duplicate",
    "would_trigger",
    "would_take",
    "funds",
    "reduce_only",
    "wash",
    "cutoff",
    "time_in_force",
    "fraction",
    "shares",
    "short",
    "hard_to_borrow",
]
TAPE_LENGTH = 100_000


class RejectedError(Exception):
    """The venue refuses an order. Each wire format has its own words for each reason."""

    def __init__(self, why: Why) -> None:
        super().__init__(why)
        self.why = why


class MatchingEngine:
    """A venue with one account. Markets are keyed by `Market.instrument`, and need `set_price` before they trade.

    `fee_in` is `quote`, `received` (a spot buy pays in the coin), or a third currency that is worth `fee_price`.
    `unique_ids` says among which orders a client id is refused as a duplicate.
    """

    def __init__(
        self,
        markets: Iterable[Market],
        balances: Mapping[str, Decimal],
        clock: Callable[[], int] = time.time_ns,
        *,
        fee_in: str = "quote",
        fee_price: Decimal = Decimal(500),
        unique_ids: Literal["open", "all", "none"] = "open",
    ) -> None:
        self.markets = {market.instrument: market for market in markets}
        self.clock = clock
        self.fee_in = fee_in
        self.fee_price = fee_price
        self.unique_ids = unique_ids
        self.lock = RLock()
        self.account = VenueAccount()
        self.quotes: dict[str, Quote] = {}
        self.stale_quotes: dict[str, Quote] = {}
        """The market data of these instruments is stuck at this price and time, while orders trade at `quotes`."""
        self.tape: dict[str, deque[Print]] = {name: deque(maxlen=TAPE_LENGTH) for name in self.markets}
        self.orders: dict[int, AcceptedOrder] = {}
        """Every order ever accepted, also those that queries do not show."""
        self.resting: dict[int, AcceptedOrder] = {}
        self.fills: list[TradeReport] = []
        self.payments: list[FundingReport] = []
        self.rates: dict[str, list[tuple[int, Decimal]]] = {name: [] for name in self.markets}
        """Times and rates of funding, by instrument."""
        self.can_withdraw = False
        self.skew_ns = 0
        """How far the venue's clock is ahead of `clock`."""
        self.hide_ns = 0
        """How long new orders and their trades are missing from queries."""
        self.cut_off: Auction | None = None
        """The auction that takes no more orders and no cancels."""
        self._depth: dict[str, Decimal | None] = {}
        self._by_id: dict[str, AcceptedOrder] = {}
        self._due: list[tuple[int, Callable[[], object]]] = []
        self._frozen_at: int | None = None
        for currency, amount in balances.items():
            self.account.post(self.now(), "deposit", currency, amount)

    def now(self) -> int:
        return (self.clock() if self._frozen_at is None else self._frozen_at) + self.skew_ns

    def later(self, delay_ns: int, action: Callable[[], object]) -> None:
        insort(self._due, (self.clock() + delay_ns, action), key=lambda due: due[0])

    def catch_up(self) -> None:
        """Run the scheduled actions whose time has come, each with the venue's time set to when it was due."""
        while self._due and self._frozen_at is None and self._due[0][0] <= self.clock():
            self._frozen_at, action = self._due.pop(0)
            try:
                action()
            finally:
                self._frozen_at = None

    def set_price(
        self, instrument: str, bid: Decimal, ask: Decimal | None = None, depth: Decimal | None = None
    ) -> None:
        """Set an instrument's quote, fill the orders that it reaches, and liquidate the position if its margin is gone.

        `ask` defaults to the bid. `depth` limits the quantity that can trade until the next call; market orders wait
        for the rest.
        """
        self.catch_up()
        market = self.markets[instrument]
        tape = self.tape[instrument]
        self.quotes[instrument] = Quote(instrument=instrument, bid=bid, ask=ask or bid)
        self._depth[instrument] = depth
        tape.append(Print(tape[-1].number + 1 if tape else 1, self.now(), bid, depth or market.lot_size * 100))
        self._match_resting(instrument, is_maker=True)
        limit = self.account.liquidation_price(market)
        if limit is not None and (bid - limit) * self.position(instrument) <= 0:
            self.liquidate(instrument)

    def published_quote(self, instrument: str) -> Quote:
        """Return the quote that the venue's market data shows, with its time by the venue's clock."""
        return self.stale_quotes.get(instrument) or replace(self.quotes[instrument], at=self.now())

    def hold_auction(self, instrument: str, auction: Auction, price: Decimal, depth: Decimal | None = None) -> None:
        """Move the quote, fill up to `depth` of each of the auction's orders there, and cancel what is left of them."""
        self.cut_off = None
        self.set_price(instrument, price)
        self._cross(instrument, auction, price, depth)

    def _cross(self, instrument: str, auction: Auction, price: Decimal, depth: Decimal | None) -> None:
        for order in list(self.resting.values()):
            if (order.placement.instrument, order.placement.time_in_force) == (instrument, auction):
                if self._crosses(order.placement):
                    self._execute(order, order.left if depth is None else min(order.left, depth), price, is_maker=False)
                self.end(order, "canceled", "auction")

    def submit(self, placements: Sequence[Placement], *, may_trigger: bool = False) -> list[AcceptedOrder]:
        """Accept one order or a one-cancels-other pair, and fill what can trade now.

        Raises RejectedError. With `may_trigger`, a stop is accepted even if the price has already passed its trigger.
        """
        for placement in placements:
            self._check_filters(placement)
            self._check_state(placement, may_trigger=may_trigger)
        orders = [self._accept(placement) for placement in placements]
        if len(orders) > 1:
            orders[1].sibling, orders[0].sibling = orders
        for order in orders:
            if order.status == "open":
                self._match(order, is_maker=False)
        return orders

    def cancel(self, order: AcceptedOrder) -> bool:
        """Cancel an order and its OCO sibling. Return False if it had already ended, or is past its cut-off."""
        if order.status != "open" or order.placement.time_in_force == self.cut_off:
            return False
        self.end(order, "canceled")
        if order.sibling:
            self.end(order.sibling, "canceled")
        return True

    def amend(self, order: AcceptedOrder | None, quantity: Decimal, trigger: Decimal | None) -> bool:
        """Change a stop in place. Return False if none is waiting. Raises RejectedError."""
        if order is None or order.status != "open" or not order.awaits_trigger:
            return False
        placement = replace(order.placement, quantity=quantity, trigger_price=trigger)
        self._check_filters(placement)
        if self._triggers(placement):
            raise RejectedError("would_trigger")
        if not self._affords(placement, quantity, self._price(placement), order):
            raise RejectedError("funds")
        order.updated_at = self.now()
        order.placement = placement
        return True

    def end(self, order: AcceptedOrder, status: Status, reason: str = "") -> None:
        if self.resting.pop(order.number, None):
            order.updated_at = self.now()
            order.status = status
            order.reason = reason

    def fill(self, order: AcceptedOrder, quantity: Decimal | None = None) -> None:
        """Fill an open order at its own price, as if the market had touched it for a moment."""
        placement = order.placement
        order.triggered = placement.trigger_price is not None
        self._execute(order, quantity or order.left, self._price(placement), is_maker=bool(placement.limit_price))

    def pay_funding(self, instrument: str, rate: Decimal) -> None:
        """Charge a long position `rate` times its value at the bid, or pay that to a short one."""
        market = self.markets[instrument]
        at = self.now()
        self.rates.setdefault(instrument, []).append((at, rate))
        amount = (self.position(instrument) * market.multiplier * self.quotes[instrument].bid * rate).quantize(UNIT)
        if amount and market.kind == "perpetual":
            self.account.post(at, "funding", market.quote, -amount, instrument)
            id = str(len(self.account.ledger))
            self.payments.append(FundingReport(id=id, instrument=instrument, amount=amount, at=at))

    def trade_manually(self, instrument: str, side: Side, quantity: Decimal, prefix: str = "web_") -> AcceptedOrder:
        """Trade at the quote, as the owner might on the venue's website. The order expires if funds are lacking."""
        id = f"{prefix}{len(self.orders) + 1}"
        order = self._accept(
            Placement(id=id, instrument=instrument, side=side, order_type="market", quantity=quantity, send_by=0)
        )
        self.fill(order)
        return order

    def liquidate(self, instrument: str) -> None:
        """Cancel the instrument's orders and close its position at the quote. Spot is never liquidated."""
        held = self.position(instrument)
        if held and self.markets[instrument].kind != "spot":
            self._cancel_all(instrument, "liquidation")
            self.trade_manually(instrument, "sell" if held > 0 else "buy", abs(held), "autoclose-")

    def delist(self, instrument: str) -> Market:
        """Cancel an instrument's orders and remove its market, which is returned. What the account holds stays."""
        self._cancel_all(instrument, "delisted")
        del self.quotes[instrument]
        return self.markets.pop(instrument)

    def _cancel_all(self, instrument: str, reason: str) -> None:
        for order in [each for each in self.resting.values() if each.placement.instrument == instrument]:
            self.end(order, "canceled", reason)

    def forget(self, *, filled: bool = False) -> None:
        """Hide ended orders from queries, as exchanges do after a while.

        Their trades stay visible. Orders that have a fill are hidden only if `filled` is set.
        """
        for order in self.orders.values():
            order.forgotten |= order.status != "open" and (filled or not order.filled)

    def is_visible(self, order: AcceptedOrder) -> bool:
        return not order.forgotten and order.visible_at <= self.clock()

    def find(self, client_id: str) -> AcceptedOrder | None:
        """Return the newest order with a client id, if queries show it."""
        order = self._by_id.get(client_id)
        return order if order and self.is_visible(order) else None

    def order(self, number: int) -> AcceptedOrder | None:
        order = self.orders.get(number)
        return order if order and self.is_visible(order) else None

    def open_orders(self, instrument: str = "") -> list[AcceptedOrder]:
        return self._shown(self.resting, instrument)

    def all_orders(self, instrument: str = "") -> list[AcceptedOrder]:
        return self._shown(self.orders, instrument)

    def _shown(self, orders: dict[int, AcceptedOrder], instrument: str) -> list[AcceptedOrder]:
        return [
            each for each in orders.values() if instrument in ("", each.placement.instrument) and self.is_visible(each)
        ]

    def trades(self, instrument: str = "", since: int = 0) -> list[TradeReport]:
        """Return the account's fills since `since`, in ns, oldest first, in one instrument or all listed ones.

        Fills of orders that a fault still hides from queries are left out.
        """
        names = {instrument} if instrument else self.markets
        now = self.clock()
        recent = (fill for fill in self.fills if fill.at >= since and fill.instrument in names)
        return [fill for fill in recent if self.orders[int(fill.venue_order)].visible_at <= now]

    def position(self, instrument: str) -> Decimal:
        market = self.markets[instrument]
        if market.kind == "spot":
            return self.account.balances[market.base]
        return self.account.positions[instrument].quantity

    def unrealized(self, instrument: str) -> Decimal:
        position = self.account.positions[instrument]
        if not position.quantity:
            return ZERO
        return position.quantity * self.markets[instrument].multiplier * self.quotes[instrument].bid - position.cost

    def holdings(self) -> Holdings:
        limits = {name: self.account.liquidation_price(market) for name, market in self.markets.items()}
        return Holdings(
            positions={name: self.position(name) for name in self.markets},
            balances=dict(self.account.balances),
            locked={name: self.locked(each.base) for name, each in self.markets.items() if each.kind == "spot"},
            liquidation_prices={name: limit for name, limit in limits.items() if limit},
        )

    def locked(self, currency: str, without: AcceptedOrder | None = None) -> Decimal:
        """Return the amount of a currency that open orders and the margin of positions tie up.

        An OCO pair locks the larger of its two amounts. The order `without` and its OCO sibling are not counted.
        """
        locks: dict[int, Decimal] = {}
        for order in self.resting.values():
            needed_in, amount = self._needs(order.placement, order.left, self._price(order.placement))
            if needed_in == currency and (without is None or without not in (order, order.sibling)):
                pair = min(order.number, (order.sibling or order).number)
                locks[pair] = max(amount, locks.get(pair, ZERO))
        margins = (self.account.positions[name].margin for name, each in self.markets.items() if each.quote == currency)
        return sum(locks.values(), ZERO) + sum(margins, ZERO)

    def _check_filters(self, placement: Placement) -> None:
        market = self.markets.get(placement.instrument)
        quantity = placement.quantity
        if market is None or market.status != "trading" or placement.instrument not in self.quotes:
            raise RejectedError("symbol")
        if (
            not 0 < quantity <= (market.max_quantity or quantity)
            or quantity < market.min_quantity
            or quantity % market.lot_size
        ):
            raise RejectedError("lot")
        if placement.time_in_force == self.cut_off:
            raise RejectedError("cutoff")
        prices = (placement.limit_price, placement.trigger_price)
        if any(price is not None and (price <= 0 or price % market.tick_size) for price in prices):
            raise RejectedError("tick")
        if quantity * self._price(placement) * market.multiplier < market.min_notional and not self._reduces(placement):
            raise RejectedError("notional")

    def _check_state(self, placement: Placement, *, may_trigger: bool) -> None:
        twin = self._by_id.get(placement.id) if placement.id else None
        if twin and self.unique_ids in ("all", twin.status):
            raise RejectedError("duplicate")
        opposed = (each.placement.instrument for each in self.resting.values() if each.placement.side != placement.side)
        if self.markets[placement.instrument].is_one_sided and placement.instrument in opposed:
            raise RejectedError("wash")
        if placement.trigger_price is not None:
            if self._triggers(placement) and not may_trigger:
                raise RejectedError("would_trigger")
        elif placement.time_in_force == "post_only" and self._crosses(placement):
            raise RejectedError("would_take")
        elif self._reduces(placement) and not self._closable(placement):
            raise RejectedError("reduce_only")
        if not self._affords(placement, placement.quantity, self._price(placement), None):
            raise RejectedError("funds")

    def _accept(self, placement: Placement) -> AcceptedOrder:
        now = self.now()
        order = AcceptedOrder(
            len(self.orders) + 1, placement, now, now, self.clock() + self.hide_ns if self.hide_ns else 0
        )
        self.orders[order.number] = self.resting[order.number] = self._by_id[placement.id] = order
        return order

    def _touch(self, placement: Placement) -> Decimal:
        quote = self.quotes[placement.instrument]
        return quote.ask if placement.side == "buy" else quote.bid

    def _price(self, placement: Placement) -> Decimal:
        return placement.limit_price or placement.trigger_price or self._touch(placement)

    def _crosses(self, placement: Placement) -> bool:
        limit = placement.limit_price
        return limit is None or (limit - self._touch(placement)) * _sign(placement) >= 0

    def _triggers(self, placement: Placement) -> bool:
        beyond = (self._touch(placement) - (placement.trigger_price or ZERO)) * _sign(placement)
        return beyond <= 0 if placement.order_type == "take_profit" else beyond >= 0

    def _reduces(self, placement: Placement) -> bool:
        return placement.reduce_only and self.markets[placement.instrument].has_reduce_only

    def _closable(self, placement: Placement) -> Decimal:
        return max(ZERO, -self.position(placement.instrument) * _sign(placement))

    def _needs(self, placement: Placement, quantity: Decimal, price: Decimal) -> tuple[str, Decimal]:
        market = self.markets[placement.instrument]
        if market.kind != "spot":
            opens = ZERO if self._reduces(placement) else max(ZERO, quantity - self._closable(placement))
            leverage = self.account.positions[market.instrument].leverage
            return market.quote, (opens * price * market.multiplier / leverage).quantize(UNIT)
        if placement.side == "sell":
            return market.base, quantity
        currency, fee = self._fee(placement, quantity, price, is_maker=False)
        return market.quote, quantity * price + (fee if currency == market.quote else ZERO)

    def _affords(self, placement: Placement, quantity: Decimal, price: Decimal, order: AcceptedOrder | None) -> bool:
        if placement.reduce_only and self.markets[placement.instrument].locks_position:
            others = (o for o in self.resting.values() if o is not order and o.placement.side == placement.side)
            locked = sum(each.left for each in others if each.placement.instrument == placement.instrument)
            return quantity + locked <= self._closable(placement)
        currency, amount = self._needs(placement, quantity, price)
        return not amount or amount <= self.account.balances[currency] - self.locked(currency, order)

    def _fee(self, placement: Placement, quantity: Decimal, price: Decimal, *, is_maker: bool) -> tuple[str, Decimal]:
        market = self.markets[placement.instrument]
        rate = fee_rates(market)["maker" if is_maker else "taker"]
        fee = quantity * price * market.multiplier * rate
        if self.fee_in in self.account.balances and self.account.balances[self.fee_in] * self.fee_price >= fee:
            return self.fee_in, (fee / self.fee_price).quantize(UNIT)
        if self.fee_in != "quote" and market.kind == "spot" and placement.side == "buy":
            return market.base, (quantity * rate).quantize(UNIT)
        return market.quote, fee.quantize(UNIT)

    def _match_resting(self, instrument: str, *, is_maker: bool) -> None:
        market = self.markets[instrument]
        for order in list(self.resting.values()):
            if order.placement.instrument == instrument and order.status == "open" and market.status == "trading":
                self._match(order, is_maker=is_maker)

    def _match(self, order: AcceptedOrder, *, is_maker: bool) -> None:
        placement = order.placement
        if placement.is_for_auction:
            return
        if order.awaits_trigger:
            if not self._triggers(placement):
                return
            order.updated_at = self.now()
            order.triggered = True
            is_maker = False
            if order.sibling:
                self.end(order.sibling, "expired", "oco")
        depth = self._depth[placement.instrument]
        if depth != 0 and self._crosses(placement):
            quantity = min(order.left, depth or order.left)
            own_price = placement.limit_price if is_maker else None
            self._depth[placement.instrument] = None if depth is None else depth - quantity
            self._execute(order, quantity, own_price or self._touch(placement), is_maker=own_price is not None)
        if placement.time_in_force == "ioc" and self.markets[placement.instrument].has_ioc:
            self.end(order, "expired", "ioc")

    def _execute(self, order: AcceptedOrder, quantity: Decimal, price: Decimal, *, is_maker: bool) -> None:
        placement = order.placement
        if self._reduces(placement):
            quantity = min(quantity, self._closable(placement))
        if not self._affords(placement, quantity, price, order):
            self.end(order, "expired", "funds")
        elif quantity:
            self._settle(order, quantity, price, is_maker=is_maker)
            if order.sibling:
                self.end(order.sibling, "expired", "oco")
        if not order.left:
            self.end(order, "filled")
            if placement.stop_id:
                self._match(self._accept(placement.attached), is_maker=False)
        elif self._reduces(placement) and not self._closable(placement):
            self.end(order, "expired", "reduce_only")

    def _settle(self, order: AcceptedOrder, quantity: Decimal, price: Decimal, *, is_maker: bool) -> None:
        placement = order.placement
        at = self.now()
        id = str(len(self.fills) + 1)
        name = placement.instrument
        change = quantity * _sign(placement)
        market = self.markets[name]
        currency, fee = self._fee(placement, quantity, price, is_maker=is_maker)
        if market.kind == "spot":
            self.account.post(at, "trade", market.base, change, name, id)
            self.account.post(at, "trade", market.quote, -change * price, name, id)
        else:
            profit = self.account.positions[name].trade(change, price * market.multiplier)
            self.account.post(at, "pnl", market.quote, profit, name, id)
        self.account.post(at, "fee", currency, -fee, name, id)
        order.filled = order.filled + quantity
        order.cost = order.cost + quantity * price
        order.updated_at = at
        self.fills.append(
            TradeReport(
                id=id,
                venue_order=str(order.number),
                instrument=name,
                side=placement.side,
                quantity=quantity,
                price=price,
                fee=fee,
                fee_currency=currency,
                fee_price=None if currency in (market.base, market.quote) else self.fee_price,
                is_maker=is_maker,
                at=at,
            )
        )


def fee_rates(market: Market) -> dict[str, Decimal]:
    """Return the fees of `maker` and `taker`, as shares of a trade's value."""
    return {"maker": (market.maker_bps or ZERO) / 10_000, "taker": (market.taker_bps or ZERO) / 10_000}


def _sign(placement: Placement) -> int:
    return 1 if placement.side == "buy" else -1
