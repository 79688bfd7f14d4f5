"""The built-in exits, and the moves that an exit may yield.

Prices here are signed: multiplied by the position's side. A higher price is then always better, and a higher stop is
always tighter. The arithmetic needs `money.CONTEXT`.

An exit is a function of the position and of its setting's value. It yields moves, and changes only what it remembers of
the position. The setting's `ExitRow` in `schemas.book.exits` names it. While that setting is on, it is called
several times at every close of an open position, unless the row says that it `plans_ahead`.

A move is made when the price is `at_or_above` its level: at once, if the price is there already. To act on a loss,
move the stop there, or compare `price` and then yield a move at ANY_PRICE.
"""

from collections.abc import Iterator
from decimal import Decimal
from typing import NamedTuple

from quorum.agents.state.goals import ExitMemory, ExitState
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import ZERO, exact, level_on_tick, to_tick
from quorum.market.calendar import Clock
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import Instrument
from quorum.schemas.book.exits import EXITS, ExitSettings
from quorum.schemas.events.execution import ExitKind

ANY_PRICE = Decimal("-Infinity")
NO_PRICE = Decimal("Infinity")
UNMEASURED_STEP = Decimal("0.001")
"""While there is no ATR, a stop moves by at least this share of the first price."""


class OpenPosition(NamedTuple):
    """What an exit rule receives: an open position with its current price, stop and settings."""

    position: ExitState
    instrument: Instrument
    price: Decimal
    """This is the last close, or with `follow: ticks` the last price. Like all prices, it is negative for a short."""
    break_even: Decimal
    stop: Decimal
    """This is ANY_PRICE if the position has no stop."""
    settings: ExitSettings
    now: int
    """This is the book's time, in ns."""
    clock: Clock
    """This measures the instrument's trading time."""

    def memory(self, setting: str) -> ExitMemory:
        """Return the stored values of the exit rule that this setting controls. Raises KeyError if there is none."""
        if setting not in EXITS:
            raise KeyError(f"{setting} is not the setting of an exit")
        return self.position.memories.setdefault(setting, ExitMemory())

    def atrs(self, count: float) -> Decimal:
        """Convert `count` average true ranges to a signed price distance of at least one whole tick."""
        distance = to_tick(exact(abs(count)) * self.position.atr, self.instrument.tick_size)
        return -distance if count < 0 else distance

    def after_gain(self, count: float) -> Decimal:
        """Return the signed price at which the position has gained `count` ATRs, or lost them if that is negative."""
        if self.position.atr:
            return self.position.first_price + self.atrs(count)

        # Until the ATR is measured, that price is out of reach: +infinity for a gain, and -infinity for a loss.
        return NO_PRICE.copy_sign(exact(count))

    def on_tick(self, stop: Decimal) -> Decimal:
        """Round a stop to a tick, away from the market. It comes and goes as a signed price: negative for a short."""
        side = self.position.side
        venue_price = side * stop
        rounded = level_on_tick(venue_price, self.instrument.tick_size, -side) or ZERO
        return side * rounded

    def min_stop_move(self) -> Decimal:
        """Return the smallest price distance by which an exit rule may move the stop, from `exits.min_step_atr`."""
        step = self.atrs(self.settings.min_step_atr)
        return step if self.position.atr else max(step, abs(self.position.first_price) * UNMEASURED_STEP)


class Tighten(NamedTuple):
    """An exit rule's request to move the stop once a price is reached. It is ignored if the stop is already tighter."""

    at_or_above: Decimal
    stop: Decimal
    kind: ExitKind = "trailing_stop"


class Close(NamedTuple):
    """An exit rule's request to close the position at a price, or at the time `due_at` in ns.

    Re-entry needs a new signal.
    """

    at_or_above: Decimal
    """ANY_PRICE closes at once; with NO_PRICE, only the time counts."""
    reason: str
    due_at: int = NEVER
    kind: ExitKind = "early_exit"


Move = Tighten | Close


def trail_by_atr(current: OpenPosition, atrs: float) -> Iterator[Move]:
    """Yield a request to let the stop trail the price at a distance in ATRs, once the ATR is measured.

    Prices are negated for a short, so the same formulas serve both sides.
    """
    if current.position.atr:
        distance = current.atrs(atrs)
        # The stop moves once the price has risen far enough to tighten it by at least one step.
        next_move_price = current.stop + current.min_stop_move() + distance
        yield _trail(current, at_price=next_move_price, stop=current.price - distance)


def trail_by_percent(current: OpenPosition, percent: float) -> Iterator[Move]:
    """Yield a request to let the stop trail the price at a distance in percent."""
    stop_ratio = 1 - current.position.side * exact(percent) / 100  # a price times this is its stop
    # The stop moves once the price has risen far enough to tighten it by at least one step.
    next_move_price = (current.stop + current.min_stop_move()) / stop_ratio
    yield _trail(current, at_price=next_move_price, stop=current.price * stop_ratio)


def _trail(current: OpenPosition, at_price: Decimal, stop: Decimal) -> Tighten:
    """Return a request to move the stop to `stop` once the price reaches `at_price`.

    The setting `trail_after_atr` delays it until the position has gained that many ATRs. Prices are negative for a
    short, so the higher of two is always reached later.
    """
    gain_atrs = current.settings.trail_after_atr
    if gain_atrs:
        at_price = max(current.after_gain(gain_atrs), at_price)
    return Tighten(at_price, current.on_tick(stop))


def break_even_stop(current: OpenPosition, gain_atrs: float) -> Iterator[Move]:
    """Yield a request to move the stop to the break-even price after fees, once the position has gained enough."""
    stop = current.on_tick(current.break_even)
    if stop > current.stop:
        # The price must also be at least one step beyond the new stop, or that would trigger at once.
        yield Tighten(max(current.after_gain(gain_atrs), stop + current.min_stop_move()), stop, "break_even_stop")


def time_limit(current: OpenPosition, minutes: int) -> Iterator[Move]:
    """Yield a request to close the position once it has been open for `minutes` of trading time."""
    close_at = current.clock.after(current.position.opened_at, minutes * NS_PER_MIN)
    yield Close(NO_PRICE, f"the position has been open for {minutes} minutes", close_at, "time_exit")
