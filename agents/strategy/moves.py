"""What may be done with an open position, and from which price on.

Prices here are signed: multiplied by the position's side. A higher price is then always better, and a higher stop is
always tighter. The arithmetic needs `money.CONTEXT`.
"""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Decimal
from typing import NamedTuple

from quorum.agents.common.money import ZERO, exact, floor_to_step, to_tick
from quorum.agents.common.sizing import level_on_tick
from quorum.agents.series.graph import Wanted
from quorum.agents.state.strategy import Managed
from quorum.schemas.book.book import Instrument
from quorum.schemas.book.exits import ExitSettings
from quorum.schemas.events.execution import ExitKind

ANY_PRICE = Decimal("-Infinity")
NO_PRICE = Decimal("Infinity")
LEAST_FRACTION = Decimal("0.0001")
UNMEASURED_STEP = Decimal("0.001")
"""Least move of a stop while there is no ATR, as a share of the first price."""


class Open(NamedTuple):
    """A position as it is now."""

    position: Managed
    instrument: Instrument
    quantity: Decimal
    price: Decimal
    break_even: Decimal
    wanted: Wanted | None
    """What the rule wants, if it is followed and is on the position's side."""

    def atrs(self, count: float) -> Decimal:
        """Return a distance in whole ticks, at least one."""
        return to_tick(exact(count) * self.position.atr, self.instrument.tick_size)

    def after_gain(self, count: float) -> Decimal:
        """Return the price at which the position has gained this many ATRs."""
        return self.position.first_price + self.atrs(count) if self.position.atr else NO_PRICE

    def on_tick(self, stop: Decimal) -> Decimal:
        """Round a stop to a tick, away from the market."""
        side = self.position.side
        return side * (level_on_tick(side * stop, self.instrument.tick_size, -side) or ZERO)

    def part(self, quantity: Decimal) -> Decimal:
        """Return a quantity to close, cut so that the stop can still trade the rest; 0 if it is too small itself."""
        lot, least = self.instrument.lot_size, self.instrument.min_notional / self.instrument.multiplier
        price = abs(self.price)
        rest = max(lot, least / min(price, abs(self.position.stop) or price))
        part = floor_to_step(max(min(quantity, self.quantity - rest), ZERO), lot)
        return part if part * price >= least else ZERO

    def in_proportion(self, fraction: Decimal) -> Decimal:
        """Return the quantity that a fraction of a full entry has in this position, in whole lots."""
        return to_tick(self.quantity * fraction / max(self.position.fraction, LEAST_FRACTION), self.instrument.lot_size)


class Tighten(NamedTuple):
    """Move the stop once the price is `at`."""

    at: Decimal
    kind: ExitKind
    stop: Decimal


class Reduce(NamedTuple):
    """Close a quantity once the price is `at`."""

    at: Decimal
    kind: ExitKind
    quantity: Decimal
    reached: float
    """The gain in ATRs for a take-profit, the rule's new fraction for a scale-out."""


class Add(NamedTuple):
    """Add a fraction of a full entry once the price is `at`."""

    at: Decimal
    fraction: Decimal


def stop_moves(now: Open, settings: ExitSettings) -> Iterator[Tighten]:
    """Yield the ways in which the stop may tighten next."""
    position, step = now.position, now.atrs(settings.min_step_atr)
    if not position.atr:
        step = max(step, abs(position.first_price) * UNMEASURED_STEP)
    least = position.stop + step
    start = now.after_gain(settings.trail_after_atr) if settings.trail_after_atr else ANY_PRICE
    if settings.trail_atr and position.atr:
        distance = now.atrs(settings.trail_atr)
        yield Tighten(max(start, least + distance), "trailing_stop", now.on_tick(now.price - distance))
    if settings.trail_pct:
        factor = 1 - position.side * exact(settings.trail_pct) / 100
        yield Tighten(max(start, least / factor), "trailing_stop", now.on_tick(now.price * factor))
    if settings.break_even_atr and (stop := now.on_tick(now.break_even)) > position.stop:
        yield Tighten(max(now.after_gain(settings.break_even_atr), stop + step), "break_even_stop", stop)
    if now.wanted and now.wanted.stop and (stop := now.on_tick(position.side * exact(now.wanted.stop))) >= least:
        yield Tighten(ANY_PRICE, "rule_stop", stop)


def reductions(now: Open, settings: ExitSettings) -> Iterator[Reduce]:
    """Yield the parts that may be closed. A take-profit includes the earlier ones that the price has jumped over."""
    position, percent = now.position, ZERO
    if "part" in position.pauses:
        return
    if position.untaken and settings.take_profits and (quantity := now.part(position.untaken)):
        yield Reduce(now.after_gain(position.taken_atr), "partial_take_profit", quantity, position.taken_atr)
    for level in settings.take_profits:
        if level.at_atr > position.taken_atr:
            percent += exact(level.close_pct)
            quantity = now.part(position.untaken + position.largest * percent / 100)
            yield Reduce(now.after_gain(level.at_atr), "partial_take_profit", quantity, level.at_atr)
    change = resize(now, settings)
    if change < ZERO and (quantity := now.part(now.quantity * -change / position.fraction)):
        yield Reduce(ANY_PRICE, "scale_out", quantity, float(position.fraction + change))


def additions(now: Open, settings: ExitSettings) -> Iterator[Add]:
    """Yield the next add, if the position may still grow."""
    position = now.position
    if not position.may_add or position.adds >= settings.max_adds:
        return
    if settings.add_every_atr:
        at = position.added_at + now.atrs(settings.add_every_atr) if position.atr else NO_PRICE
        yield Add(at, exact(settings.add_pct) / 100)
    elif "add" not in position.pauses and (change := resize(now, settings)) > ZERO:
        yield Add(ANY_PRICE, change)


def resize(now: Open, settings: ExitSettings) -> Decimal:
    """Return the fraction of a full entry by which the rule wants the position changed; 0 if that is too little."""
    change = round(abs(exact(now.wanted.position)) - now.position.fraction, 12) if now.wanted else ZERO
    return change if abs(change) * 100 >= exact(settings.min_resize_pct) else ZERO
