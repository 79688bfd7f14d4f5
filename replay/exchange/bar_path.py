"""The path of a market row: the order in which its prices occurred.

A bar opens, runs to one of its extremes, then to the other, and then to its close. It passes every price on the way,
but none between the last close and its open. A trade or a quote is a single price.
"""

from functools import lru_cache
from itertools import pairwise
from typing import Literal

import msgspec

from quorum.market.bars import LATE_BAR_S
from quorum.market.calendar import Calendar
from quorum.market.frame import BAR, TRADE, Frame
from quorum.replay.exchange.state import CLOSE, INTERVAL_NS, OPEN, Moment, Seen
from quorum.replay.exchange.tape import is_covered, is_quoted
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.book.book import Instrument
from quorum.schemas.currencies import currency_of, is_coin
from quorum.schemas.fields import MAX_INSTRUMENTS

MOST_SHORTFALL = 0.1
"""Share of its interval by which a bar may be shorter. A row later than that belongs to another series."""
Phase = Literal["open", "inside", "close"]
"""Part of a row. A trade or a quote has only an open. The close is all that an order sees if it arrives in a bar."""


class Stretch(msgspec.Struct, frozen=True, gc=False):
    """One stretch of the assumed price path inside a bar, such as from the open to the low."""

    phase: Phase
    """An event at the open carries the row's start, any other its end: a bar does not time its extremes."""
    start: float
    end: float
    extreme: float | None = None
    """The bar's extreme that lies beyond `end`, if a guessed path turns before it. Stops overrun towards that."""


Way = tuple[Stretch, ...]
"""An assumed price path from a bar's open to its close."""


def moment_of(frame: Frame, row: int, seen: Seen, calendar: Calendar | None, instrument: Instrument) -> Moment | None:
    """Work out the time span of a bar, trade or quote, for matching orders. `seen` sums up the earlier data.

    Returns None if orders do not meet the row: it lies in no session, or is a bar that finer rows cover.
    """
    kind = frame.kind.item(row)
    occurred_at = frame.occurred_at.item(row)
    observed_at = frame.observed_at.item(row)
    values: list[float] = frame.values[row].tolist()
    interval_ns = values[INTERVAL_NS]
    if kind == BAR and is_covered(seen, frame.number.item(row), int(interval_ns)):
        return None
    if calendar and kind != BAR and calendar.opens_at(occurred_at) > occurred_at:
        return None

    previous_at = seen.last_at
    if calendar and kind == BAR:
        # With a calendar, a bar lasts as long as its sessions do.
        stated_start = frame.number.item(row)
        starts_at, closes_at = calendar.span_of_bar(stated_start, occurred_at, int(interval_ns))
        occurred_at = min(closes_at, occurred_at)
        last_at = occurred_at - 1
        if starts_at > last_at:
            return None
        continues_intraday = interval_ns < NS_PER_DAY and previous_at == stated_start
        if continues_intraday and not calendar.is_open(previous_at - 1):
            starts_at = previous_at  # the data includes the time before the session, and so may this bar's open
    elif kind == BAR:
        # A bar starts one interval before it closes, and its last trade came before the close. One that is a little
        # shorter, such as February or the day on which clocks go forward, starts when the one before it closed. So
        # does one that says so, as bars of uneven length do.
        starts_at = occurred_at - int(interval_ns)
        last_at = occurred_at - 1
        if previous_at == frame.number.item(row) or 0 < previous_at - starts_at <= MOST_SHORTFALL * interval_ns:
            starts_at = previous_at
    else:
        starts_at = occurred_at
        last_at = occurred_at

    if kind == BAR:
        may_gap = may_have_closed(instrument, calendar, previous_at, starts_at, interval_ns)
    else:
        may_gap = calendar is not None and calendar.closes_at(previous_at) <= occurred_at
    is_coarse = kind == TRADE and is_quoted(seen, occurred_at)
    spreads = () if frame.spreads is None else frame.spreads_of(row)
    return Moment(
        kind, values, starts_at, last_at, occurred_at, observed_at, is_coarse, may_gap, seen.last_price, spreads
    )


def may_have_closed(
    instrument: Instrument, calendar: Calendar | None, ended_at: int, starts_at: int, bar_ns: float
) -> bool:
    """Return whether a market can have been closed between the end of one bar and the start of the next.

    Only then can it open beyond a resting order. Otherwise it has traded through the order's price, even if the data
    does not show that.
    """
    if calendar:
        return calendar.closes_at(ended_at - 1) <= starts_at  # that is 0 if it was closed already
    has_no_break = bar_ns < NS_PER_DAY and ended_at == starts_at
    return not (has_no_break or _never_closes(instrument.id, instrument.kind))


@lru_cache(MAX_INSTRUMENTS)
def _never_closes(instrument: str, kind: str) -> bool:
    """Return whether an instrument is a perpetual or a pair of a coin. A bare `LTC` may be a stock."""
    return kind == "perpetual" or bool(currency_of(instrument) and is_coin(instrument))


def next_bar(seen: Seen, calendar: Calendar | None) -> tuple[int, int]:
    """Return when an instrument's next bar starts and ends, unless one is missing."""
    starts_at = seen.last_at
    ends_at = seen.next_at
    if calendar is None:
        return starts_at, ends_at

    # A bar of at most a day ends with its trading day at the latest.
    opens_at = calendar.opens_at(starts_at)
    length = ends_at - starts_at
    if length <= NS_PER_DAY:
        ends_at = min(opens_at + length, calendar.next_close(opens_at))
    return opens_at, ends_at


def patience_ns(row: Moment, ends_at: int) -> int:
    """Return how long after a row the other rows that end at the same time are waited for.

    If it has come on time, the wait ends with its instant. After a late bar, it lasts half a bar at most.
    """
    is_late_bar = row.kind == BAR and row.observed_at > ends_at
    return min(LATE_BAR_S * NS_PER_S, int(row.values[INTERVAL_NS]) // 2) if is_late_bar else 1


def way_through(*prices: float) -> Way:
    """Return the path inside a bar that runs straight from each price to the next."""
    return tuple(Stretch("inside", start, end) for start, end in pairwise(prices))


def ways(bar: Moment) -> tuple[Way, Way]:
    """Return a bar's two simplest price paths: open, low, high, close; and open, high, low, close."""
    first, high, low, last = bar.values[:4]
    return way_through(first, low, high, last), way_through(first, high, low, last)


def shorter_way(bar: Moment) -> Way:
    """Return the likelier price path through a bar: open, low, high, close if it rose, and otherwise the high first."""
    low_first, high_first = ways(bar)
    return high_first if bar.values[CLOSE] < bar.values[OPEN] else low_first


def beyond(bar: Moment, limit: float) -> Stretch:
    """Return the worst path after the fill of a limit order that arrived inside a bar: on to the bar's extreme."""
    _, high, low, last = bar.values[:4]
    return Stretch("close", limit, low if last < limit else high)
