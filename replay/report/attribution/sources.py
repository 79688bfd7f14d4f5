"""Splits a profit into market, timing, sizing and costs.

Three imagined books without costs lead to the real one. The first holds the average position all the time (market).
The second makes the real round trips, all at the average size (timing). The third has the real sizes (sizing).
"""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from math import fsum

import numpy as np

from quorum.agents.rules.money import ZERO, exact, total
from quorum.replay.measures.trades import RoundTrip
from quorum.replay.report.results import Results
from quorum.schemas.events.execution import OrderFilled


def sources(results: Results, trips: Sequence[RoundTrip], profit: Decimal) -> dict[str, Decimal]:
    """Return the parts of `profit`, the result of `trips`. A cost is negative."""
    multiplier = {instrument.id: instrument.multiplier for instrument in results.book.instruments}
    intended: dict[str, Decimal] = {}
    slippage = ZERO
    for fill, position, _ in results.fills:
        price = _intended_price(results, fill)
        intended.setdefault(fill.order, price)
        bought = fill.quantity if fill.side == "buy" else -fill.quantity
        slippage += bought * (price - fill.price) * multiplier[position.instrument]
    costs = {"fees": -results.ledger.fees, "slippage": slippage, "funding": -results.ledger.funding}

    drift = {name: _drift(results, name) for name in results.prices}
    sizes = expected = returned = ZERO
    for trip in trips:
        first = intended[trip.entry_orders[0]] if trip.entry_orders else trip.entry_price
        if trip.closed_at is None:
            last, until = last_price(results, trip), int(results.marks.times[-1])
        else:
            last, until = intended[trip.exit_orders[-1]] if trip.exit_orders else first, trip.closed_at
        sign = 1 if trip.side == "long" else -1
        sizes += trip.quantity * first * multiplier[trip.instrument]
        expected += sign * drift.get(trip.instrument, ZERO) * max(0, until - trip.opened_at)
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
    return exact(float(sampled[1][-1])) if sampled else results.ledger.positions[trip.instrument].average_price


def _intended_price(results: Results, fill: OrderFilled) -> Decimal:
    """Return a fill's price without slippage: its trigger, or the price at its approval. A maker gets its own price."""
    order = results.reasons.orders.get(fill.order)
    if order is None or fill.liquidity == "maker":
        return fill.price
    if trigger := results.ledger.stops.trigger(order):
        return trigger
    approval = results.reasons.approvals.get(order.approval)
    if approval and (approval.instrument, approval.side) == (order.instrument, order.side):
        return approval.price or fill.price
    return fill.price


def _drift(results: Results, instrument: str) -> Decimal:
    """Return the mean return per ns of a constant notional. Compounding would credit a size that was never held."""
    times, prices = results.prices[instrument]
    span = int(times[-1] - times[0])
    return exact(fsum((np.diff(prices) / prices[:-1]).tolist())) / span if span else ZERO
