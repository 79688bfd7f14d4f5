"""Tells whether all bars that end at the same time have arrived.

In a backtest, a bar arrives exactly at its end. A live bar arrives a little later. To decide as its backtest does, a
live book waits for the bar: for a tenth of its length, and at most a minute.
"""

from collections.abc import Iterable

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.market.bars import grace_ns
from quorum.market.frame import BAR
from quorum.schemas.base import NS_PER_S


def is_bar_due(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether an instrument's bar has just ended but not yet arrived.

    A bar built from ticks needs one more tick.
    """
    market = instrument.market
    if not market.row:
        return False
    is_punctual = market.row[0] == BAR and not market.bar_delay  # as in a backtest
    if is_punctual:
        return False

    # Find the latest end of a bar. That bar is due if it is still missing, and the market was open during it.
    now = desk.now
    bar_ns = desk.bar_s * NS_PER_S
    grace = grace_ns(desk.bar_s)
    missing_from = (market.forming.start if market.forming else market.closed_until) * NS_PER_S
    end = now - (now - missing_from) % bar_ns
    has_just_ended = missing_from < end and now - end < grace
    if has_just_ended and instrument.clock.age(end - bar_ns, end) > 0:
        return True

    # The close of a trading day ends a bar too, even before its full length.
    calendar = instrument.calendar
    return bool(market.bar_delay and calendar and market.priced_at < calendar.next_close(now - grace) <= now)


def are_bars_due(desk: Desk, instruments: Iterable[str]) -> bool:
    """Return whether to wait for a live bar of any of these instruments, because it has ended or its peers have
    arrived.

    There is no wait for a feed that also missed the previous bar, or whose last bar has only just ended. Right after a
    downtime, though, every feed gets time to catch up.
    """
    # This is the newest live bar of any instrument. A book that has had none never waits.
    ended_at, observed_at = desk.live_bar
    if not ended_at:
        return False

    bar_ns = desk.bar_s * NS_PER_S
    has_peer_just_come = desk.now - observed_at < grace_ns(desk.bar_s)
    caught_up_at = desk.breakers.catching_up_until
    is_just_back = 0 <= desk.now - caught_up_at < grace_ns(desk.bar_s)

    for name in instruments:
        instrument = desk.instruments[name]
        market = instrument.market
        age = instrument.clock.age

        # The feed has yet to deliver a bar that ended during the downtime.
        if is_just_back and market.closed_until and age(market.closed_until * NS_PER_S, caught_up_at) >= bar_ns:
            return True

        # A feed is alive if its last price came with a live bar, less than two bars of trading time ago.
        is_alive = market.bar_delay and age(market.priced_at, desk.now) < 2 * bar_ns
        if not is_alive:
            continue
        has_delivered = desk.now - market.priced_at < grace_ns(_length_ns(instrument) // NS_PER_S)
        if has_delivered:
            continue

        # Its own bar has just ended, or it lags behind a bar that has just come for another instrument.
        if is_bar_due(desk, instrument) or (has_peer_just_come and age(market.priced_at, ended_at) > 0):
            return True
    return False


def are_fills_due(desk: Desk) -> bool:
    """Return whether a paper fill is about to follow the latest live bar, in a book with several positions.

    Until that fill arrives, equity may include only one leg of a new hedge, and should not be checked for losses.
    """
    ended_at, observed_at = desk.live_bar
    if not ended_at or len(desk.active) <= 1:
        return False

    # That bar fills the market orders that were placed during it.
    for name in desk.active:
        instrument = desk.instruments[name]
        length_ns = _length_ns(instrument)
        has_order_to_fill = any(
            0 < instrument.clock.age(order.placed_at, ended_at) <= length_ns
            for order in instrument.orders.working.values()
            if not (order.params.limit or order.params.trigger)
        )
        if has_order_to_fill and desk.now - observed_at < grace_ns(length_ns // NS_PER_S):
            return True
    return False


def _length_ns(instrument: InstrumentState) -> int:
    """Return the length of the bar that gave an instrument's last price; 0 if that was a tick."""
    row = instrument.market.row
    if not row:
        return 0
    kind, _, _, _, _, values, _ = row
    return int(values[-1]) if kind == BAR else 0
