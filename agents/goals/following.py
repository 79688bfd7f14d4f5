"""Chooses the prices that trailing stops and the book's other `exits` follow: closes, or every tick.

A backtest on bars and a live book see the same closes, so by default they make the same moves. A live book also gets
quotes between them, and these count only with `exits.follow: ticks`.
"""

from decimal import Decimal

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.goals import Trade
from quorum.ledger.money import exact, plain, to_tick
from quorum.market.frame import BAR
from quorum.schemas.events.execution import Trail


def follows_ticks(desk: Desk) -> bool:
    """Return whether trailing stops and other exit rules react to every tick, and not only to the closes of bars."""
    return desk.book.exits.follow == "ticks"


def last_price(desk: Desk, instrument: InstrumentState, trade: Trade) -> float | None:
    """Return the latest price for exit rules: the last close, or the last tick with `exits.follow: ticks`.

    Return None if there has been no such price since the position opened, or since a split.
    """
    market = instrument.market
    price, at = (market.price, market.priced_at) if follows_ticks(desk) else (market.close, market.closed_at)
    return price if at >= trade.opened_at and at > market.actions.get("split", 0) else None


def best_price(desk: Desk, instrument: InstrumentState, trade: Trade) -> float | None:
    """Return the most favorable price since the trailing stop was last updated, or None if there has been none."""
    return _better(trade.side, trade.best_price, last_price(desk, instrument, trade))


def on_market_data(desk: Desk, instrument: InstrumentState, trade: Trade) -> None:
    """Record the most favorable price of the latest market event, so that the trailing stop's next update cannot miss
    it.
    """
    trade.best_price = best_price(desk, instrument, trade)
    row = instrument.market.row

    # A bar's high or low stands in for its ticks, if the position was held for at least nine tenths of the bar.
    if follows_ticks(desk) and row and row[0] == BAR:
        _, _, _, ended_at, _, (_, high, low, _, _, length_ns), _ = row
        held_ns = instrument.clock.age(trade.opened_at, ended_at)
        if 10 * held_ns >= 9 * instrument.clock.age(ended_at - int(length_ns), ended_at) > 0:  # held from its open
            trade.best_price = _better(trade.side, trade.best_price, high if trade.side > 0 else low)


def _better(side: int, one: float | None, other: float | None) -> float | None:
    return other if one is None or (other is not None and side * other > side * one) else one


def watch_gain(desk: Desk, instrument: InstrumentState, side: int, level: float) -> None:
    """Arrange for the exit rules to run again when the price passes `level` in the position's favor."""
    market = instrument.market
    if not follows_ticks(desk) and side * market.price > side * level:
        instrument.watch_next_close()  # only a tick is beyond it, and so will be many more
    elif follows_ticks(desk) and market.row and market.row[0] == BAR:
        instrument.watch_next_price()  # the next bar may pass it and close below
    elif side > 0:
        instrument.watch_above(level)
    else:
        instrument.watch_below(level)


def trailing_distances(
    desk: Desk, instrument: InstrumentState, rules_pct: float | None, atr: Decimal
) -> tuple[Trail, ...]:
    """Return the trailing distances of a stop that follows ticks, from the rule's `trail_pct` and the
    `exits` settings.
    """
    settings = desk.book.exits
    tick = instrument.spec.at(desk.now).tick_size

    # Both are converted from ATRs to price distances, and are None while there is no ATR.
    distance, gain = (
        plain(to_tick(exact(atrs) * atr, tick)) if atrs and atr else None
        for atrs in (settings.trail_atr, settings.trail_after_atr)
    )
    trails = [Trail(distance=plain(exact(rules_pct)), in_percent=True)] if rules_pct else []
    if distance:
        trails.append(Trail(distance=distance, after_gain=gain))

    # A trail that must first wait for a gain in ATRs is left out until that gain is known.
    if settings.trail_pct and (gain or not settings.trail_after_atr):
        trails.append(Trail(distance=plain(exact(settings.trail_pct)), in_percent=True, after_gain=gain))
    return tuple(trails)
