"""Splits a profit into market, timing, sizing and costs.

Three imagined books without costs lead to the real one. The first makes its round trips at random times, all at the
average size (market). The second makes them at the real times (timing). The third has the real sizes (sizing).
"""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from math import ceil, floor

import numpy as np

from quorum.agents.common.money import ZERO, exact, total
from quorum.agents.frame import Floats, Ints
from quorum.reports.measures.trades import RoundTrip
from quorum.reports.pages.results import Results
from quorum.schemas.events.execution import OrderFilled


def sources(results: Results, trips: Sequence[RoundTrip], profit: Decimal) -> dict[str, Decimal]:
    """Return the parts of `profit`, the result of `trips`. A cost is negative."""
    intended: dict[str, Decimal] = {}
    shortfall = slippage = ZERO
    for fill, position, _ in results.fills:
        price = _intended_price(results, fill)
        intended.setdefault(fill.order, price)
        bought = fill.quantity if fill.side == "buy" else -fill.quantity
        shortfall += bought * (price - fill.price) * results.trading.multiplier[position.instrument]
        slippage += (
            bought * (_market_price(results, fill) - fill.price) * results.trading.multiplier[position.instrument]
        )
    costs = {
        "fees": -results.trading.fees,
        "slippage": slippage,
        "delay": shortfall - slippage,
        "funding": -results.trading.funding,
    }

    drift = {name: _Drift(*sampled) for name, sampled in results.prices.items()}
    sizes = expected = returned = ZERO
    for trip in trips:
        first = intended[trip.entries.orders[0]] if trip.entries.orders else trip.entry_price
        if trip.closed_at is None:
            last, until = last_price(results, trip), int(results.marks.times[-1])
        else:
            last, until = intended[trip.exits.orders[-1]] if trip.exits.orders else first, trip.closed_at
        sign = 1 if trip.side == "long" else -1
        sizes += trip.quantity * first * trip.multiplier
        expected += sign * drift[trip.instrument].over(until - trip.opened_at) if trip.instrument in drift else ZERO
        returned += sign * (last / first - 1) if first else ZERO
    size = sizes / len(trips) if trips else ZERO
    return {
        "market": size * expected,
        "timing": size * (returned - expected),
        "sizing": profit - total(costs.values()) - size * returned,
        **costs,
    }


def last_price(results: Results, trip: RoundTrip) -> Decimal:
    """Return the price at which an open round trip is valued: the last one, or its cost if there is none."""
    sampled = results.prices.get(trip.instrument)
    return exact(float(sampled[1][-1])) if sampled else results.trading.positions[trip.instrument].average_price


def _intended_price(results: Results, fill: OrderFilled) -> Decimal:
    """Return the price that a fill aimed at: its trigger, or the price at its approval. A maker gets its own price."""
    order = results.reasons.orders.get(fill.order)
    if order is None or fill.liquidity == "maker":
        return fill.price
    if trigger := results.trading.trigger(order):
        return trigger
    approval = results.reasons.approvals.get(order.approval)
    if approval and (approval.instrument, approval.side) == (order.instrument, order.side):
        return approval.price or fill.price
    return fill.price


def _market_price(results: Results, fill: OrderFilled) -> Decimal:
    """Return a fill's price without `venue.slippage_bps`. Limit orders have no slippage."""
    order = results.reasons.orders.get(fill.order)
    if order is None or order.order_type == "limit" or fill.liquidity == "maker":
        return fill.price
    slip = exact(results.book.venue.slippage_bps) / 10_000
    return fill.price / (1 + slip if fill.side == "buy" else 1 - slip)


class _Drift:
    """What an instrument returns over a holding time that starts at a random moment.

    A holding that passes the end of the run goes on at its start, so every move counts equally, and a holding as long
    as the run earns exactly the run's return.
    """

    def __init__(self, times: Ints, prices: Floats) -> None:
        self._span_ns, self._steps = int(times[-1] - times[0]), len(prices) - 1
        self._twice = np.append(prices, prices[1:] * (prices[-1] / prices[0]))
        self._means = {0: 0.0}

    def over(self, held_ns: int) -> Decimal:
        """Return the mean return, interpolated between whole numbers of price samples."""
        if not self._span_ns or held_ns <= 0:
            return ZERO
        steps = min(held_ns / self._span_ns, 1) * self._steps
        shorter, longer = self._mean(floor(steps)), self._mean(ceil(steps))
        return exact(shorter + (longer - shorter) * (steps % 1))

    def _mean(self, steps: int) -> float:
        if steps not in self._means:
            starts, ends = self._twice[: self._steps], self._twice[steps : steps + self._steps]
            self._means[steps] = float(np.mean(ends / starts - 1))
        return self._means[steps]
