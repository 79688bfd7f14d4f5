"""Keeps each instrument's last price. All of this stays in floats."""

from __future__ import annotations

from collections.abc import Sequence

from quorum.agents.desk import Desk, Holding
from quorum.agents.ingestion.bars import FROM_BARS, FROM_QUOTES, FROM_SHORTER_BARS, FROM_TRADES, add_part, date_of
from quorum.agents.ingestion.indicators import count_bar
from quorum.agents.policy.rejections import MAX_LAG_NS
from quorum.market.bars import Candle
from quorum.market.frame import BAR, QUOTE, TRADE, Row
from quorum.schemas.base import NS_PER_S
from quorum.schemas.zones import DAY_S


def record_row(desk: Desk, holding: Holding, row: Row) -> Sequence[Candle]:
    """Update an instrument's price, bars and built-in indicators with a bar, a trade or a quote.

    Return the bars of the book's own length that it completes. A bar for a period that has already closed is not used.
    """
    kind, _, number, occurred_at, observed_at, values, _ = row
    market, bar_s = holding.market, desk.bar_s
    closed: Sequence[Candle]
    if kind == BAR:
        first, high, low, price, volume, length_ns = values
        start, delay = number // NS_PER_S, observed_at - occurred_at
        if delay and occurred_at > desk.live_bar[0]:
            desk.live_bar = occurred_at, observed_at
        if length_ns == bar_s * NS_PER_S:
            if bar_s >= DAY_S and start % DAY_S and holding.calendar:
                start = date_of(holding.calendar, start, bar_s)
            if start + bar_s >= market.closed_until:  # a feed that lags must not interrupt the bars of ticks
                market.source, market.forming = FROM_BARS, None
            if start + bar_s // 2 < market.closed_until:  # it is repeated, or ticks have already built it
                market.priced_at = min(market.priced_at, occurred_at)  # no entry until the feed is in order again
                return ()
            closed = (Candle(start, start + bar_s, first, high, low, price, volume),)
        else:
            part = Candle(start, start + int(length_ns) // NS_PER_S, first, high, low, price, volume)
            closed = add_part(market, part, FROM_SHORTER_BARS, holding.calendar, bar_s)
    else:
        price, volume = values[:2] if kind == TRADE else (0.5 * (values[0] + values[1]), 0.0)
        if kind == QUOTE:
            market.quote = row
        at, delay, source = occurred_at // NS_PER_S, 0, FROM_TRADES if kind == TRADE else FROM_QUOTES
        closed = add_part(market, Candle(at, at, price, price, price, price, volume), source, holding.calendar, bar_s)
    market.price_before, market.seen_at, market.row = market.price, observed_at, row
    market.price, market.priced_at, market.bar_delay = price, occurred_at, delay
    if desk.predecessors:
        _note_spreads(desk, holding)
    for bar in closed:
        market.closed_until = bar.end
        market.closed_at = min(occurred_at, bar.end * NS_PER_S)
        count_bar(desk, market, bar)
    return closed


def _note_spreads(desk: Desk, holding: Holding) -> None:
    """Compare a future with the contracts before and after it. Prices of different times would include a move."""
    for old in holding, desk.predecessors.get(holding.name):
        if old and old.instrument.roll_to and desk.now <= old.instrument.closes_at:
            new = desk.holdings[old.instrument.roll_to]
            if abs(new.market.priced_at - old.market.priced_at) <= MAX_LAG_NS:
                old.market.spread = new.market.price - old.market.price
