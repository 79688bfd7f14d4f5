"""What may be done with an open position, and from which price on.

Prices here are signed: multiplied by the position's side. A higher price is then always better, and a higher stop is
always tighter. The arithmetic needs `money.CONTEXT`.

A way to exit is a function `(position, settings)` that yields moves and changes nothing. `exits.MOVES` lists them all.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from decimal import Decimal
from typing import NamedTuple

from quorum.agents.common.money import ZERO, exact, floor_to_step, level_on_tick, to_tick
from quorum.agents.common.snapshot import NEVER
from quorum.agents.series.graph import Wanted
from quorum.agents.state.strategy import Managed
from quorum.schemas.base import NS_PER_MIN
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

    def step(self, settings: ExitSettings) -> Decimal:
        """Return the least distance by which the stop moves."""
        step = self.atrs(settings.min_step_atr)
        return step if self.position.atr else max(step, abs(self.position.first_price) * UNMEASURED_STEP)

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
    reason: str
    notes: Mapping[str, object]
    """Fields of the `Managed` position that change when it is made."""


class Add(NamedTuple):
    """Add a fraction of a full entry once the price is `at`."""

    at: Decimal
    fraction: Decimal
    reason: str


class Close(NamedTuple):
    """Close the position once the price is `at` or better, or the time is `when`, in ns.

    Its side then waits for a new signal. To close at a worse price, move the stop there with `Tighten`.
    """

    reason: str
    at: Decimal = NO_PRICE
    when: int = NEVER
    kind: ExitKind = "early_exit"


Move = Tighten | Reduce | Add | Close


def trailing_stop(now: Open, settings: ExitSettings) -> Iterator[Move]:
    """Let the stop follow the price."""
    position, least = now.position, now.position.stop + now.step(settings)
    start = now.after_gain(settings.trail_after_atr) if settings.trail_after_atr else ANY_PRICE
    if settings.trail_atr and position.atr:
        distance = now.atrs(settings.trail_atr)
        yield Tighten(max(start, least + distance), "trailing_stop", now.on_tick(now.price - distance))
    if settings.trail_pct:
        factor = 1 - position.side * exact(settings.trail_pct) / 100
        yield Tighten(max(start, least / factor), "trailing_stop", now.on_tick(now.price * factor))


def break_even_stop(now: Open, settings: ExitSettings) -> Iterator[Move]:
    """Move the stop to where the trade loses nothing."""
    if settings.break_even_atr and (stop := now.on_tick(now.break_even)) > now.position.stop:
        yield Tighten(max(now.after_gain(settings.break_even_atr), stop + now.step(settings)), "break_even_stop", stop)


def rule_stop(now: Open, settings: ExitSettings) -> Iterator[Move]:
    """Move the stop to where the rule wants it."""
    if now.wanted and now.wanted.stop:
        stop = now.on_tick(now.position.side * exact(now.wanted.stop))
        if stop >= now.position.stop + now.step(settings):
            yield Tighten(ANY_PRICE, "rule_stop", stop)


def additions(now: Open, settings: ExitSettings) -> Iterator[Move]:
    """Add after each further gain, or when the rule wants more."""
    position = now.position
    if not position.may_add or position.adds >= settings.max_adds:
        return
    if settings.add_every_atr:
        at = position.added_at + now.atrs(settings.add_every_atr) if position.atr else NO_PRICE
        yield Add(at, exact(settings.add_pct) / 100, "the price has moved in its favor")
    elif "add" not in position.pauses and (change := resize(now, settings)) > ZERO:
        yield Add(ANY_PRICE, change, f"the rule wants {position.fraction + change:.0%} of a full position")


def take_profits(now: Open, settings: ExitSettings) -> Iterator[Move]:
    """Close parts at certain gains. A part includes the earlier ones that the price has jumped over."""
    position, percent = now.position, ZERO

    def take(atrs: float, quantity: Decimal) -> Reduce:
        notes = {"taken_atr": atrs, "untaken": ZERO, "may_add": False}
        reason = f"the position has gained {atrs:g} ATRs"
        return Reduce(now.after_gain(atrs), "partial_take_profit", quantity, reason, notes)

    if position.untaken and settings.take_profits and (quantity := now.part(position.untaken)):
        yield take(position.taken_atr, quantity)
    for level in settings.take_profits:
        if level.at_atr > position.taken_atr:
            percent += exact(level.close_pct)
            yield take(level.at_atr, now.part(position.untaken + position.largest * percent / 100))


def scale_out(now: Open, settings: ExitSettings) -> Iterator[Move]:
    """Close a part when the rule wants less."""
    before, change = now.position.fraction, resize(now, settings)
    if change < ZERO and (quantity := now.part(now.quantity * -change / before)):
        after = float(before + change)
        reason = f"the rule wants {after:.0%} of a full position, down from {before:.0%}"
        yield Reduce(ANY_PRICE, "scale_out", quantity, reason, {"fraction": exact(after)})


def time_limit(now: Open, settings: ExitSettings) -> Iterator[Move]:
    """Close a position whose time is up."""
    if minutes := settings.max_hold_min:
        reason = f"the position has been open for {minutes} minutes"
        yield Close(reason, when=now.position.opened_at + minutes * NS_PER_MIN, kind="time_exit")


def resize(now: Open, settings: ExitSettings) -> Decimal:
    """Return the fraction of a full entry by which the rule wants the position changed; 0 if that is too little."""
    change = round(abs(exact(now.wanted.position)) - now.position.fraction, 12) if now.wanted else ZERO
    return change if abs(change) * 100 >= exact(settings.min_resize_pct) else ZERO
