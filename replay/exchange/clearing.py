"""What the simulated exchange does to perpetuals and futures on its own: funding, liquidation and settlement.

The last price stands in for the mark price. docs/orders.md lists the assumptions.
"""

from __future__ import annotations

from decimal import Decimal

from quorum.agents.common.margin import Holding, cushion, liquidation_price, price_after
from quorum.agents.common.money import (
    ZERO,
    add,
    divide,
    exact,
    magnitude,
    multiply,
    negative,
    plain,
    quantize,
    subtract,
)
from quorum.agents.common.position import Position, change_position
from quorum.agents.common.snapshot import NEVER
from quorum.agents.frame import BAR
from quorum.agents.scan.layout import UNBOUNDED, Bounds
from quorum.replay.exchange.costs import FEE_STEP, Costs
from quorum.replay.exchange.holdings import Carried, ExchangeState
from quorum.replay.exchange.path import Leg, Moment, prices_for
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, Event, derived_id
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import LIQUIDATION, SETTLEMENT, FundingPaid, OrderFilled
from quorum.schemas.events.market import FundingSettled

REMEMBERED_FILLS = 256
"""Number of a perpetual's latest fills that are kept, to find the position at the time of a rate that arrives late."""
SAME_RATE_NS = NS_PER_MIN
"""Rates that are closer than this are one rate from two sources, whose times differ by milliseconds."""


class Clearing:
    """The book's margin account at the simulated exchange. It shares the exchange's state."""

    def __init__(self, book: Book, state: ExchangeState) -> None:
        """Continue from `state`, whose last prices must be up to date at every call."""
        self._book, self._state = book, state
        self._latency_ns = book.venue.latency_ms * NS_PER_MS
        self._carried = [state.carried.setdefault(each.id, Carried()) for each in book.instruments]
        self._expires_at = [each.expires_at for each in book.instruments]
        self.contracts = [k for k, each in enumerate(book.instruments) if each.kind != "spot"]
        """Indices of the perpetuals and futures."""
        self.watched: dict[int, tuple[int, Bounds]] = {}
        """For each of them that is held: when it is settled, and the prices from which it may be liquidated."""
        self.review()

    def _cash(self) -> Decimal:
        return subtract(self._book.cash, self._state.spent)

    def _holding(self, k: int) -> Holding:
        price = exact(self._state.seen.last_price.item(k))
        return Holding(self._book.instruments[k], self._state.positions[k], self._carried[k].cost, price)

    def _holdings(self) -> list[Holding]:
        return [self._holding(k) for k, quantity in enumerate(self._state.positions) if quantity]

    def review(self) -> None:
        """Update `watched`. Each position may use an equal share of its cushion, since cross positions share one."""
        indices = [k for k in self.contracts if self._state.positions[k]]
        self.watched, cash, holdings = {}, self._cash(), self._holdings()
        for k in indices:
            held = self._holding(k)
            left = cushion(held, cash, holdings)
            share = divide(left, len(indices)) if held.is_cross and left > ZERO else left
            level, tick = float(price_after(held, share)), 2 * float(held.instrument.tick_size)  # for the rounding
            bound = {"sell_below": level + tick} if held.quantity > ZERO else {"buy_above": level - tick}
            due = max(self._expires_at[k], self._carried[k].known_at) + 1 if self._expires_at[k] else NEVER
            self.watched[k] = due, UNBOUNDED._replace(**bound)

    def record(self, k: int, fill: OrderFilled) -> None:
        """Book a fill that has already changed the position in the `k`-th instrument."""
        state, carried, instrument = self._state, self._carried[k], self._book.instruments[k]
        change = fill.quantity if fill.side == "buy" else negative(fill.quantity)
        notional = multiply(multiply(change, fill.price), instrument.multiplier)
        position = Position(quantity=subtract(state.positions[k], change), cost=carried.cost)
        change_position(position, change, notional)
        carried.cost, state.spent = position.cost, add(state.spent, add(notional, fill.fee))
        if instrument.kind != "spot":
            carried.fills = [*carried.fills[1 - REMEMBERED_FILLS :], (fill.occurred_at, change)]
            carried.last_fill, carried.known_at = fill.id, fill.observed_at
            if fill.liquidity == "taker" and (change > ZERO) == (position.quantity > ZERO):
                carried.entered_at = fill.occurred_at

    def fund(self, k: int | None, rate: FundingSettled) -> list[Event]:
        """Charge a rate on the position that was held at its time. A rate that is repeated is ignored."""
        if k is None or self._book.instruments[k].kind != "perpetual":
            return []
        carried, held = self._carried[k], self._holding(k)
        if rate.occurred_at < carried.funded_at + SAME_RATE_NS:
            return []
        carried.funded_at = rate.occurred_at
        for at, change in carried.fills:
            if at > rate.occurred_at:
                held = held._replace(quantity=subtract(held.quantity, change))
        if not held.quantity:
            return []
        paid = FundingPaid(
            id=derived_id(rate.id, f"{self._book.name}/exchange", 0),
            key=rate.key,
            occurred_at=rate.occurred_at,
            observed_at=rate.observed_at + self._latency_ns,
            book=self._book.name,
            cause=rate.id,
            amount=plain(quantize(multiply(held.value, exact(rate.rate)), FEE_STEP)),
        )
        self._state.spent = add(self._state.spent, paid.amount)
        return [paid]

    def liquidate(self, k: int, moment: Moment, leg: Leg, *, is_last: bool = False) -> list[Event]:
        """Liquidate a position if a leg reaches its liquidation price. `is_last` says that nothing follows in a bar."""
        if k not in self.contracts or not self._state.positions[k]:
            return []
        held = self._holding(k)
        hedges_at = self._hedges_priced_at(held) if moment.kind == BAR else []
        is_newer = moment.kind == BAR and self._carried[k].entered_at > moment.starts_at
        at_close = bool(hedges_at) or is_newer  # a low says nothing of a hedged account, or of a later position
        if (at_close and not is_last) or moment.starts_at in hedges_at:
            return []  # a hedged account is judged once all its instruments have closed this bar
        level, side = liquidation_price(held, self._cash(), self._holdings()), 1 if held.quantity > ZERO else -1
        first, last = prices_for(leg, moment, buys=side < 0)
        first = last if at_close else first
        if level is None or min(side * first, side * last) > side * float(level):
            return []
        has_gapped = side * first <= side * float(level)
        held = held._replace(price=exact(first) if has_gapped and held.is_cross else level)
        at = moment.time_of(leg.phase)
        return [self._close(k, held, LIQUIDATION, self._penalty(held), at, moment.observed_at)]

    def _hedges_priced_at(self, held: Holding) -> list[int]:
        """Return the times of the last prices of the positions on the other side that share this one's margin."""
        opposite = (k for k in self.contracts if held.is_cross and self._state.positions[k] * held.quantity < ZERO)
        return [self._state.seen.last_at.item(k) for k in opposite if self._holding(k).is_cross]

    def _penalty(self, held: Holding) -> Decimal:
        """Return the fee of a liquidation. An exchange keeps the margin that is left; a futures broker does not."""
        if not held.is_cross:
            return add(held.margin, subtract(held.value, held.cost))
        return held.maintenance if held.instrument.kind == "perpetual" else self._taker_fee(held)

    def _taker_fee(self, held: Holding) -> Decimal:
        costs = Costs(self._book.venue.at(held.instrument.id))
        return costs.fee(held.price, magnitude(held.quantity), held.instrument.multiplier, "taker")

    def settle(self, now: int) -> dict[int, Event]:
        """Close the futures that are known by `now` to have expired, at their last price. Return the fills by index."""
        fills = {}
        for k, (due, _) in self.watched.items():
            if due + self._latency_ns <= now:
                held = self._holding(k)
                fills[k] = self._close(k, held, SETTLEMENT, self._taker_fee(held), due - 1, due + self._latency_ns)
        return fills

    def _close(self, k: int, held: Holding, why: str, fee: Decimal, at: int, known_at: int) -> Event:
        carried = self._carried[k]
        id = derived_id(carried.last_fill, "clearing", 0)
        fill = OrderFilled(
            id=id,
            key=held.instrument.id,
            occurred_at=at,
            observed_at=max(at, known_at, carried.known_at),  # no latency: a mark in between would miss the loss
            book=self._book.name,
            order=f"{why}/{id}",
            side="sell" if held.quantity > ZERO else "buy",
            quantity=plain(magnitude(held.quantity)),
            price=plain(held.price),
            fee=plain(quantize(fee, FEE_STEP)),
            leaves_quantity=ZERO,
        )
        self._state.positions[k] = ZERO
        self.record(k, fill)
        return fill
