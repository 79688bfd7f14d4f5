"""Builds bars from ticks and from shorter bars. Times are in s.

A bar closes at the event that proves it complete, never earlier. With a calendar, a bar that is shorter than a day
counts from its session's open and ends at the close or the break, as on the market's own charts.
"""

from functools import lru_cache

from quorum.agents.state.ingestion import MarketState
from quorum.market import periods
from quorum.market.bars import LATE_BAR_S, Candle
from quorum.market.calendar import Calendar
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.control import HistoryGiven
from quorum.schemas.zones import DAY_S

NO_SOURCE = 0
FROM_SHORTER_BARS = 1
FROM_QUOTES = 2
FROM_TRADES = 3
FROM_BARS = 4
"""The kinds of market data that an instrument's bars can be built from, worst first. The best that arrives is used."""


@lru_cache(256)
def period_of(calendar: Calendar | None, input_start_s: int, input_length_s: int, bar_s: int) -> tuple[int, int]:
    """Return the start and end, in s, of the bar of `bar_s` seconds that an input, a tick or a shorter bar, belongs to.

    A daily or longer bar starts at its first date, and includes only trading sessions. Both times are 0 for an input
    that belongs to no such bar.
    """
    if calendar is None or bar_s >= DAY_S:
        sessions = periods.periods_of((calendar,), bar_s).sessions
        start, end = periods.period_of(sessions, input_start_s, input_length_s, bar_s)
        return int(start), int(end)

    # This is the session that is under way, or else the next one.
    session = int(calendar.closes.searchsorted(input_start_s * NS_PER_S, "right"))
    session_open_s = calendar.opens.item(session) // NS_PER_S
    session_close_s = calendar.closes.item(session) // NS_PER_S

    # Between two sessions, bars are aligned to the clock, and cut off where they would overlap a session.
    if input_start_s + input_length_s <= session_open_s:
        previous_close_s = calendar.closes.item(session - 1) // NS_PER_S
        start = input_start_s - input_start_s % bar_s
        return max(start, previous_close_s), min(start + bar_s, session_open_s)

    # Within a session, bars count from the open, as on the market's own charts. A shorter bar that straddles the open,
    # such as 9:00 to 10:00 for an open at 9:30, cannot be divided, so they then count from its start.
    first_bar_start_s = session_open_s - (session_open_s - input_start_s) % input_length_s
    start = input_start_s - (input_start_s - first_bar_start_s) % bar_s
    return start, min(start + bar_s, session_close_s)


@lru_cache(256)
def trading_date_of(calendar: Calendar, timestamp_s: int, bar_s: int) -> int:
    """Return the trading date of a daily or longer bar, as midnight in UTC, in s.

    Some feeds stamp such a bar with local midnight, and others with the close. Both give the same date.
    """
    sessions = periods.periods_of((calendar,), bar_s).sessions
    return int(periods.date_of(sessions, timestamp_s, bar_s))


def merge_into_bar(
    forming: Candle | None, tick_or_bar: Candle, calendar: Calendar | None, bar_s: int
) -> tuple[Candle | None, tuple[Candle, ...]]:
    """Merge a tick or a shorter bar into the unfinished bar `forming`, in place, or start a new bar of `bar_s` seconds.

    Return the bar that is unfinished afterwards, if any, and the bars that are now complete.
    """
    input_length_s = (tick_or_bar.end - tick_or_bar.start) or 1  # a tick has no length
    start, end = period_of(calendar, tick_or_bar.start, input_length_s, bar_s)
    if end == 0:  # it belongs to no bar, like a tick outside the sessions of a daily bar
        return forming, ()

    # The first input of a later period completes the bar. A bar of ticks can be completed only in this way.
    completed: tuple[Candle, ...] = ()
    if forming and start > forming.start:
        completed = (forming,)
        forming = None

    if forming:
        forming.high = max(forming.high, tick_or_bar.high)
        forming.low = min(forming.low, tick_or_bar.low)
        forming.close = tick_or_bar.close
        forming.volume = forming.volume + tick_or_bar.volume
    else:
        forming = Candle(
            start, end, tick_or_bar.open, tick_or_bar.high, tick_or_bar.low, tick_or_bar.close, tick_or_bar.volume
        )

    # A shorter bar that reaches the bar's end completes it.
    if tick_or_bar.end >= forming.end:
        return None, (*completed, forming)
    return forming, completed


def build_bars(
    market: MarketState, tick_or_bar: Candle, source: int, calendar: Calendar | None, bar_s: int
) -> list[Candle]:
    """Add a tick or a shorter bar to an instrument's forming bar of `bar_s` seconds. Return the bars that it completes.

    `source` ranks the input: `FROM_SHORTER_BARS` < `FROM_QUOTES` < `FROM_TRADES`. A feed may deliver several kinds for
    the same period. Only the best is used, so that a bar neither mixes them nor counts volume twice.
    """
    if source == FROM_SHORTER_BARS:
        # A shorter bar must divide the book's bars evenly, and must not overlap the previous shorter bar, whose end
        # is kept in `parts_until`.
        divides_evenly = bar_s % (tick_or_bar.end - tick_or_bar.start) == 0
        if not divides_evenly or tick_or_bar.start < market.parts_until:
            return []
        market.parts_until = tick_or_bar.end

    # A worse source takes over only once the better one has been silent for two bars, plus the time that a bar may be
    # late. Quotes never take over: a market without trades or bars then simply gets no bars.
    if source < market.source:
        covered_until_s = market.forming.end if market.forming else market.closed_until
        is_better_source_silent = tick_or_bar.start >= covered_until_s + 2 * bar_s + LATE_BAR_S
        if source == FROM_QUOTES or not is_better_source_silent:
            return []

    # A new source starts a new bar.
    if source != market.source:
        market.source = source
        market.forming = None

    market.forming, completed = merge_into_bar(market.forming, tick_or_bar, calendar, bar_s)
    # The previous source may have closed the same period already.
    return [bar for bar in completed if bar.end > market.closed_until]


def candles_in(history: HistoryGiven) -> list[Candle]:
    """Return the bars of a warm-up history as candles, with times in s. A missing open or volume becomes 0."""
    bar_s = history.interval_ns // NS_PER_S
    candles = []
    for bar in history.bars:
        start_s = bar.opened_at // NS_PER_S
        open_price = bar.open or 0.0
        volume = bar.volume or 0.0
        candles.append(Candle(start_s, start_s + bar_s, open_price, bar.high, bar.low, bar.close, volume))
    return candles


def is_valid_revision(market: MarketState, history: HistoryGiven) -> bool:
    """Return whether a history of corrected bars may replace the bars that the book has received for an instrument.

    Its bars must be daily or longer, all have an open, and end where the book's last closed bar ends.
    """
    is_daily_or_longer = history.interval_ns >= DAY_S * NS_PER_S
    if not (history.revises and history.bars and is_daily_or_longer):
        return False
    ends_at = history.bars[-1].opened_at + history.interval_ns
    return ends_at == market.closed_until * NS_PER_S and all(bar.open for bar in history.bars)
