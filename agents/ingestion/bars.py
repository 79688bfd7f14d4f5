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

FROM_SHORTER_BARS = 1
FROM_QUOTES = 2
FROM_TRADES = 3
FROM_BARS = 4
"""What an instrument's bars can be built from, worst first. The best source counts until it falls silent."""


@lru_cache(256)
def period_of(calendar: Calendar | None, at: int, part_s: int, length_s: int) -> tuple[int, int]:
    """Return the start and end of the bar that a tick or a shorter bar belongs to, or zeros if it belongs to none.

    The input begins at `at` and lasts `part_s` seconds. A daily or longer bar starts at its first date, and includes
    only trading sessions. Intraday bars outside the sessions are aligned to the clock.
    """
    if calendar is None or length_s >= DAY_S:
        start, end = periods.period_of(periods.periods_of((calendar,), length_s).sessions, at, part_s, length_s)
        return int(start), int(end)

    # This is the session that is under way, or else the next one.
    session = int(calendar.closes.searchsorted(at * NS_PER_S, "right"))
    opens = calendar.opens.item(session) // NS_PER_S
    closes = calendar.closes.item(session) // NS_PER_S
    if at + part_s <= opens:  # between two sessions
        start = at - at % length_s
        return max(start, calendar.closes.item(session - 1) // NS_PER_S), min(start + length_s, opens)

    opens -= (opens - at) % part_s  # parts that straddle the open cannot be divided
    start = at - (at - opens) % length_s
    return start, min(start + length_s, closes)


@lru_cache(256)
def trading_date_of(calendar: Calendar, at: int, length_s: int) -> int:
    """Return the trading date of a daily or longer bar, whether its feed stamped it with local midnight or with the
    close.
    """
    return int(periods.date_of(periods.periods_of((calendar,), length_s).sessions, at, length_s))


def extend(
    forming: Candle | None, part: Candle, calendar: Calendar | None, length_s: int, closed: list[Candle]
) -> Candle | None:
    """Merge a tick or a shorter bar into the bar being built, and return the bar that is unfinished afterwards.

    Completed bars are appended to `closed`. A bar built from ticks is completed only by the next bar's first tick.
    """
    start, end = period_of(calendar, part.start, part.end - part.start or 1, length_s)
    if not end:
        return forming

    # The first part of a later bar completes the one before it.
    if forming and start > forming.start:
        closed.append(forming)
        forming = None
    if forming:
        forming.high = max(forming.high, part.high)
        forming.low = min(forming.low, part.low)
        forming.close = part.close
        forming.volume = forming.volume + part.volume
    else:
        forming = Candle(start, end, part.open, part.high, part.low, part.close, part.volume)

    # A part that reaches the bar's end completes it.
    if part.end < forming.end:
        return forming
    closed.append(forming)
    return None


def add_part(market: MarketState, part: Candle, source: int, calendar: Calendar | None, bar_s: int) -> list[Candle]:
    """Aggregate a tick or a shorter bar (`part`) into bars of `bar_s` seconds, and return those that it completes.

    `source` says whether it is a shorter bar, a quote or a trade. Only the best source that is delivering data is used.
    """
    # A shorter bar must divide the book's bars evenly, and must not overlap one that was counted.
    if source == FROM_SHORTER_BARS:
        if bar_s % (part.end - part.start) or part.start < market.parts_until:
            return []
        market.parts_until = part.end

    # A worse source takes over only once the better one has been silent for two bars. Quotes never do.
    if source < market.source:
        heard_at = market.forming.end if market.forming else market.closed_until
        if source == FROM_QUOTES or part.start < heard_at + 2 * bar_s + LATE_BAR_S:
            return []
    if source != market.source:
        market.source = source
        market.forming = None

    closed: list[Candle] = []
    market.forming = extend(market.forming, part, calendar, bar_s, closed)
    return [bar for bar in closed if bar.end > market.closed_until]


def candles_in(history: HistoryGiven) -> list[Candle]:
    """Return the bars of a warm-up history as candles. An open or a volume that it lacks is 0."""
    length_s = history.interval_ns // NS_PER_S
    candles = []
    for bar in history.bars:
        start = bar.opened_at // NS_PER_S
        candles.append(
            Candle(start, start + length_s, bar.open or 0.0, bar.high, bar.low, bar.close, bar.volume or 0.0)
        )
    return candles


def is_valid_revision(market: MarketState, history: HistoryGiven) -> bool:
    """Return whether a history can take the place of the bars that a book has seen."""
    if not (history.revises and history.bars and history.interval_ns >= DAY_S * NS_PER_S):
        return False
    ends_at = history.bars[-1].opened_at + history.interval_ns
    return ends_at == market.closed_until * NS_PER_S and all(bar.open for bar in history.bars)
