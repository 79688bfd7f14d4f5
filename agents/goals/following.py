"""Chooses the prices that trailing stops and the book's other `exits` follow: closes, or every tick.

A backtest on bars and a live book see the same closes, so by default they make the same moves. A live book also gets
quotes between them, and these count only with `exits.follow: ticks`.
"""

from decimal import Decimal
from math import inf

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.goals import Trade
from quorum.ledger.money import exact, plain, to_tick
from quorum.market.frame import BAR
from quorum.schemas.book.book import Book
from quorum.schemas.book.exits import ExitSettings
from quorum.schemas.events.execution import Trail


def follows_ticks(settings: ExitSettings) -> bool:
    """Return whether trailing stops and other exit rules react to every tick, and not only to the closes of bars."""
    return settings.follow == "ticks"


def last_price(settings: ExitSettings, instrument: InstrumentState, trade: Trade) -> float | None:
    """Return the latest price for exit rules: the last close, or the last tick with `exits.follow: ticks`.

    Return None if there has been no such price since the position opened, or since a split.
    """
    market = instrument.market
    if follows_ticks(settings):
        price = market.price
        priced_at = market.priced_at
    else:
        price = market.close
        priced_at = market.closed_at
    split_at = market.actions.get("split", 0)
    return price if priced_at >= trade.opened_at and priced_at > split_at else None


def best_price_since_trailing(settings: ExitSettings, instrument: InstrumentState, trade: Trade) -> float | None:
    """Return the most favorable price since the trailing stop was last updated, or None if there has been none."""
    return _better_price(trade.side, trade.best_price, last_price(settings, instrument, trade))


def on_market_data(desk: Desk, instrument: InstrumentState, trade: Trade) -> None:
    """Update `trade.best_price` from the latest market event, so that a trailing stop cannot miss a favorable price."""
    trade.best_price = best_price_since_trailing(desk.book.exits, instrument, trade)

    # If the exits follow ticks but the feed sends a bar, the best tick was the bar's high, or its low for a short.
    latest_event = instrument.market.row
    if not (follows_ticks(desk.book.exits) and latest_event):
        return
    kind, _, _, ended_at, _, values, _ = latest_event
    if kind != BAR:
        return

    # That extreme counts only if the position was open for at least nine tenths of the bar, in trading time. Otherwise
    # it may well be from before the entry.
    _, high, low, _, _, length_ns = values
    position_age_ns = instrument.clock.age(trade.opened_at, ended_at)
    bar_trading_ns = instrument.clock.age(ended_at - int(length_ns), ended_at)
    if bar_trading_ns > 0 and 10 * position_age_ns >= 9 * bar_trading_ns:
        trade.best_price = _better_price(trade.side, trade.best_price, high if trade.side > 0 else low)


def prices_within_best(settings: ExitSettings, instrument: InstrumentState, trade: Trade) -> tuple[float, float]:
    """Return the lowest and highest price of a tick that leaves `trade.best_price` as it is. There may be none."""
    if not follows_ticks(settings):
        is_up_to_date = best_price_since_trailing(settings, instrument, trade) == trade.best_price
        return (-inf, inf) if is_up_to_date else (inf, -inf)
    if trade.best_price is None:
        return inf, -inf
    return (-inf, trade.best_price) if trade.side > 0 else (trade.best_price, inf)


def _better_price(side: int, one: float | None, other: float | None) -> float | None:
    """Return the higher of two prices for a long position, and the lower for a short. None is ignored."""
    if one is None:
        return other
    return other if other is not None and side * other > side * one else one


def decide_when_price_passes(settings: ExitSettings, instrument: InstrumentState, side: int, level: float) -> None:
    """Ask for a decision, which runs the exit rules, when the price passes `level` in the position's favor."""
    market = instrument.market
    if not follows_ticks(settings) and side * market.price > side * level:
        # A tick is already beyond the level, but only closes count. Watching the level would decide on every tick.
        instrument.watch_next_close()
    elif follows_ticks(settings) and market.row and market.row[0] == BAR:
        # The prices come as bars, and the next one may pass the level with its high or low, yet close short of it.
        instrument.watch_next_price()
    elif side > 0:
        instrument.watch_above(level)
    else:
        instrument.watch_below(level)


def trailing_distances(
    book: Book, instrument: InstrumentState, strategy_pct: float | None, atr: Decimal, now: int
) -> tuple[Trail, ...]:
    """Return each distance at which a stop trails ticks: the strategy's percentage, and those in the book's `exits`."""
    settings = book.exits
    tick = instrument.spec.at(now).tick_size

    # Two settings count in ATRs: the distance, and the gain after which trailing begins. Both wait for a measured ATR.
    distance = plain(to_tick(exact(settings.trail_atr) * atr, tick)) if settings.trail_atr and atr else None
    gain = plain(to_tick(exact(settings.trail_after_atr) * atr, tick)) if settings.trail_after_atr and atr else None

    trails = []
    if strategy_pct:
        trails.append(Trail(distance=plain(exact(strategy_pct)), in_percent=True))
    if distance:
        trails.append(Trail(distance=distance, after_gain=gain))

    # A trail that must first wait for a gain in ATRs is left out until that gain is known.
    if settings.trail_pct and (gain or not settings.trail_after_atr):
        trails.append(Trail(distance=plain(exact(settings.trail_pct)), in_percent=True, after_gain=gain))
    return tuple(trails)
