"""The rule that decides the next move of an entry that is sent as a series of child orders."""

from __future__ import annotations

from decimal import Decimal
from typing import NamedTuple

from msgspec.structs import replace

from quorum.agents.common.money import (
    ZERO,
    divide,
    floor_to_step,
    level_on_tick,
    moved_by_bps,
    multiply,
    plain,
    subtract,
)
from quorum.agents.common.order import SIGN
from quorum.agents.common.sizing import passed_level
from quorum.agents.state.orders import Schedule
from quorum.schemas.book.book import Instrument
from quorum.schemas.book.execution import ExecutionSettings


class Child(NamedTuple):
    """Send this order; without a limit, at the market."""

    quantity: Decimal
    limit: Decimal | None


class End(NamedTuple):
    """Send nothing more."""

    reason: str


def next_move(
    schedule: Schedule, settings: ExecutionSettings, instrument: Instrument, price: Decimal
) -> Child | End | None:
    """Return what a schedule without a working child does at the market's last price, or None to wait."""
    if schedule.has_crossed:
        return End("the rest did not fill at the market")
    if schedule.sent_in == schedule.step:
        return None
    side = SIGN[schedule.terms.side]
    limit = level_on_tick(moved_by_bps(price, -side * settings.offset_bps), instrument.tick_size, -side)
    is_late = schedule.step >= settings.steps
    is_far = limit and _is_worse(limit, moved_by_bps(schedule.terms.price, side * settings.max_chase_bps), side)
    if not is_late and not is_far:
        return _child(schedule, instrument, price, limit)
    if settings.then == "cross":
        return _child(schedule, instrument, price, None)
    return End("its time is up" if is_late else "the price has moved beyond max_chase_bps")


def _is_worse(price: Decimal, other: Decimal, side: int) -> bool:
    return price > other if side > 0 else price < other


def _child(schedule: Schedule, instrument: Instrument, market: Decimal, limit: Decimal | None) -> Child | End:
    """Return an order for as much of the rest as the approval allows, or the reason why none can be sent."""
    terms, lot, price = schedule.terms, instrument.lot_size, limit or market
    if market <= ZERO:
        return End("price below one tick")
    if denial := passed_level(replace(terms, limit_price=limit), float(market), SIGN[terms.side]):
        return End(denial.reason)
    if terms.collar_price and _is_worse(price, terms.collar_price, SIGN[terms.side]):
        return End("outside the price collar")
    rest = schedule.left
    if terms.max_notional is not None:
        used = max(schedule.paid, multiply(schedule.filled, price))
        room = max(subtract(divide(terms.max_notional, instrument.multiplier), used), ZERO)
        rest = min(rest, floor_to_step(divide(room, price), lot))
    lowest = limit or min(market, terms.collar_price or market)  # a venue values an order at its limit
    least = level_on_tick(divide(instrument.min_notional, multiply(lowest, instrument.multiplier)), lot, 1) or lot
    if rest < least:
        return End("max_notional is reached" if rest < schedule.left else "the rest is below min_notional")
    return Child(plain(rest), limit)
