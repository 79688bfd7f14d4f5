"""Works out whether the market and the account allow an entry, and how large it may be. Keeps no state."""

from __future__ import annotations

from decimal import Decimal

from quorum.agents import features as f
from quorum.agents.breakers import Breakers
from quorum.agents.features import Features
from quorum.agents.orders import Orders
from quorum.agents.own_risk.agent import OwnRisk
from quorum.agents.portfolio import Portfolio
from quorum.agents.rules.margin import Holding, available, largest_entry
from quorum.agents.rules.money import (
    COST_STEP,
    ZERO,
    add,
    divide,
    exact,
    floor_to_step,
    magnitude,
    multiply,
    percent_of,
    subtract,
    to_tick,
)
from quorum.agents.rules.sizing import (
    NUMERIC_LIMITS,
    SIDE_OF,
    Bound,
    Denial,
    Sizing,
    cut_to_limits,
    levels_on_tick,
)
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.events.decisions import TradeProposed
from quorum.schemas.events.execution import Side


class Sizer:
    """Sizes trades for the risk agent."""

    def __init__(
        self,
        book: Book,
        features: Features,
        portfolio: Portfolio,
        breakers: Breakers,
        orders: Orders,
        own: OwnRisk | None,
    ) -> None:
        """Keep the other agents, whose state is read but never changed."""
        self.book, self._features, self._portfolio, self._breakers = book, features, portfolio, breakers
        self._orders, self._own = orders, own
        self._has_margin = book.has_derivatives
        self.use(book.risk)

    def use(self, limits: RiskSettings) -> None:
        """Use these limits, both as they are and as exact decimals."""
        self.limits = limits
        numbers = {name: getattr(limits, name) for name in NUMERIC_LIMITS}
        self.exact = {name: exact(number) for name, number in numbers.items() if number is not None}

    def price(self, index: int, proposed: float | None = None) -> Decimal:
        """Return a proposal's price, or else the instrument's last, as a decimal."""
        return self._portfolio.exact_price(index, proposed or self._features.state.rows.item(index, f.PRICE))

    def entry(self, event: TradeProposed, index: int, price: Decimal, *, is_trial: bool = False) -> Sizing | Denial:
        """Return the size of the new position, or why it is denied. A trial leaves out the book's own risk rules."""
        instrument, side, equity = self.book.instruments[index], SIDE_OF[event.target], self._equity()
        unit, tick = multiply(price, instrument.multiplier), instrument.tick_size
        wanted = self._wanted_notional(event, unit, equity)
        if event.fraction is not None:
            wanted = multiply(wanted, exact(event.fraction))
        if event.max_quantity is not None:
            wanted = min(wanted, multiply(event.max_quantity, unit))
        sizing = Sizing(
            proposal=event.id,
            index=index,
            side="buy" if side > 0 else "sell",
            quantity=ZERO,
            price=to_tick(price, tick),
            clamps=[],
            max_notional=ZERO,
            wanted=wanted,
            **levels_on_tick(event, tick, side),
        )
        own = None if is_trial or event.needs_confirmation else self._own  # a rule that fails would halt the book
        return self._cut(event.observed_at, sizing, wanted, unit, equity, own) or sizing

    def exit(self, event: TradeProposed, index: int, price: Decimal) -> Sizing:
        """Return the size of the exit that a proposal to go flat leads to."""
        long, short = self._orders.at_stake(index, 1), self._orders.at_stake(index, -1)
        side: Side = "sell" if long > short else "buy"
        return Sizing(
            proposal=event.id,
            index=index,
            side=side,
            quantity=max(long, short),
            price=price,
            clamps=[],
            max_notional=ZERO,
        )

    def resize(self, now: int, sizing: Sizing) -> Denial | None:
        """Cut an entry that has waited to the current price and limits, or return why it is denied."""
        index, unit = sizing.index, self._portfolio.unit(sizing.index)
        sizing.price = to_tick(self.price(index), self.book.instruments[index].tick_size)
        return self._cut(now, sizing, multiply(sizing.quantity, unit), unit, self._equity(), self._own)

    def _cut(
        self, now: int, sizing: Sizing, notional: Decimal, unit: Decimal, equity: Decimal, own: OwnRisk | None
    ) -> Denial | None:
        """Set an entry's size to what all limits leave of `notional`, or return why it is denied."""
        bounds = self._bounds(sizing.index, equity)
        if own:
            allowed = min(sizing.wanted, *(bound.most for bound in bounds))
            caps = own.bounds(now, sizing, allowed) if allowed > ZERO else []
            if isinstance(caps, Denial):
                return caps
            bounds += caps
        cut = cut_to_limits(notional, unit, self.book.instruments[sizing.index], bounds, sizing.clamps)
        if isinstance(cut, Denial):
            return cut
        sizing.quantity, sizing.max_notional = cut
        return None

    def _equity(self) -> Decimal:
        """Return the equity that percentage limits are based on: the portfolio's, but at least zero."""
        return max(self._portfolio.equity(), ZERO)

    def _wanted_notional(self, event: TradeProposed, unit: Decimal, equity: Decimal) -> Decimal:
        limits = self.limits
        if limits.order_quantity is not None:
            return multiply(limits.order_quantity, unit)
        full = percent_of(equity, self.exact["order_pct"])
        return multiply(full, exact(event.conviction)) if limits.scale_by_conviction else full

    def _bounds(self, index: int, equity: Decimal) -> list[Bound]:
        """Return the largest notional that each limit allows for the new position."""
        limits, others = self.exact, ZERO
        for other in range(len(self.book.instruments)):
            if other not in self._orders.listings[index]:  # those must be flat, see `obstacle_elsewhere`
                others = add(others, multiply(self._orders.most(other), self._portfolio.unit(other)))
        position, exposure = limits["max_position_pct"], limits["max_exposure_pct"]
        bounds = [
            Bound("max_position_pct", position, percent_of(equity, position)),
            Bound("max_exposure_pct", exposure, subtract(percent_of(equity, exposure), others)),
        ]
        if self._has_margin:
            bounds.append(self._margin_bound(index))
        notional = limits.get("max_order_notional")
        return bounds if notional is None else [*bounds, Bound("max_order_notional", notional, notional)]

    def _margin_bound(self, index: int) -> Bound:
        """Return what the margin allows once this instrument's position is closed and all other entries have filled."""
        portfolio, instrument = self._portfolio, self.book.instruments[index]
        cash, holdings = add(portfolio.state.cash, multiply(portfolio.quantity(index), portfolio.unit(index))), []
        for k, (other, position) in enumerate(zip(self.book.instruments, portfolio.state.positions, strict=True)):
            if k != index:
                holdings.append(Holding(other, position.quantity, position.cost, self.price(k)))
                unfilled = subtract(self._orders.most(k), magnitude(position.quantity))
                cash = subtract(cash, divide(multiply(unfilled, portfolio.unit(k)), other.leverage))
        most = largest_entry(instrument, available(cash, holdings), self.book.venue.at(instrument.id).taker_bps)
        return Bound("leverage", Decimal(instrument.leverage), floor_to_step(most, COST_STEP))

    def obstacle(self, now: int, index: int, side: int, price: Decimal) -> Denial | None:
        """Return why no position may be opened on this side now, or None if it may."""
        instrument, rule = self.book.instruments[index], self._breakers.halts(index)
        if rule:
            return Denial("breaker", rule)
        if instrument.expiry and not self.book.is_current(instrument, now):
            return Denial("not the current contract", "expiry", instrument.expiry)
        if side < 0 and not instrument.shortable:
            return Denial("not shortable")
        if self._orders.open_on(index, side):
            return Denial("the old position is still closing")
        if price < instrument.tick_size:
            return Denial("price below one tick", "tick_size", str(instrument.tick_size), str(price))
        return self._staleness(now, index)

    def _staleness(self, now: int, index: int) -> Denial | None:
        limits, age_ns = self.limits, now - self.priced_at(index)
        if age_ns > limits.max_price_age_s * NS_PER_S:
            return Denial("stale price", "max_price_age_s", str(limits.max_price_age_s), str(-(-age_ns // NS_PER_S)))
        return None

    def obstacle_elsewhere(self, index: int) -> Denial | None:
        """Return a denial while a routed symbol is halted or held at another venue."""
        for other in self._orders.listings[index]:
            if other != index and (rule := self._breakers.halts(other)):
                return Denial("breaker", rule)
            if other != index and self._orders.most(other):
                return Denial("the old position is still closing")
        return None

    def backlog(self) -> Denial | None:
        """Return a denial while the book catches up after an outage. Commands are then as old as the prices."""
        return Denial("breaker", "backlog") if "backlog" in self._breakers.state.tripped else None

    def priced_at(self, index: int) -> int:
        """Return when the instrument's last price occurred at its source, however late it was delivered."""
        at: int = self._features.state.seen.item(index, f.SEEN_OCCURRED_AT)
        return at
