"""Keeps each instrument's last price. All of this stays in floats."""

from collections.abc import Sequence

import numpy as np

from quorum.agents.desk import Desk
from quorum.agents.ingestion.bars import (
    FROM_BARS,
    FROM_QUOTES,
    FROM_SHORTER_BARS,
    FROM_TRADES,
    add_part,
    period_of,
    trading_date_of,
)
from quorum.agents.ingestion.indicators import update_indicators
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.rejections import MAX_LAG_NS
from quorum.agents.state.ingestion import LiveBar, MarketState
from quorum.market.bar_block import BarBlock
from quorum.market.bars import Candle
from quorum.market.frame import BAR, QUOTE, TRADE, Floats, Frame, Ints, Row
from quorum.schemas.base import NS_PER_S
from quorum.schemas.zones import DAY_S
from quorum.series.define import Bar


def on_market_data(desk: Desk, instrument: InstrumentState, row: Row) -> Sequence[Candle]:
    """Update an instrument's price, bars and built-in indicators with a bar, a trade or a quote.

    Return the bars of the book's own length that it completes. A bar for a period that has already closed is not used.
    """
    kind, _, number, occurred_at, observed_at, values, _ = row
    market = instrument.market
    bar_s = desk.bar_s
    closed: Sequence[Candle]

    if kind == BAR:
        first, high, low, price, volume, length_ns = values
        start = number // NS_PER_S

        # Only a live bar is observed after its end.
        delay = observed_at - occurred_at
        if delay and occurred_at > desk.live_bar.ended_at:
            desk.live_bar = LiveBar(occurred_at, observed_at)
            desk.has_late_bars = True

        # A bar of the book's own length is used as it is. Any other can only be a part of one.
        if length_ns == bar_s * NS_PER_S:
            if bar_s >= DAY_S and start % DAY_S and instrument.calendar:  # it is not stamped with midnight in UTC
                start = trading_date_of(instrument.calendar, start, bar_s)
            if start + bar_s >= market.closed_until:  # a feed that lags must not interrupt the bars of ticks
                market.source = FROM_BARS
                market.forming = None
            if start + bar_s // 2 < market.closed_until:  # it is repeated, or ticks have already built it
                market.priced_at = min(market.priced_at, occurred_at)  # no entry until the feed is in order again
                return ()
            closed = (Candle(start, start + bar_s, first, high, low, price, volume),)
        else:
            part = Candle(start, start + int(length_ns) // NS_PER_S, first, high, low, price, volume)
            closed = add_part(market, part, FROM_SHORTER_BARS, instrument.calendar, bar_s)
    else:
        if kind == TRADE:
            price, volume = values[:2]
            source = FROM_TRADES
        else:
            price = 0.5 * (values[0] + values[1])  # midway between bid and ask
            volume = 0.0
            source = FROM_QUOTES
            market.quote = row

        # A tick counts as a bar without length.
        at = occurred_at // NS_PER_S
        delay = 0
        part = Candle(at, at, price, price, price, price, volume)
        closed = add_part(market, part, source, instrument.calendar, bar_s)

    market.price_before = market.price
    market.seen_at = observed_at
    market.row = row
    market.price = price
    market.priced_at = occurred_at
    market.bar_delay = delay
    if desk.predecessors:
        _note_spreads(desk, instrument)

    for bar in closed:
        market.closed_until = bar.end
        market.closed_at = min(occurred_at, bar.end * NS_PER_S)
        update_indicators(desk, market, bar)
    return closed


def is_late_tick(desk: Desk, instrument: InstrumentState, occurred_at: int) -> bool:
    """Return whether a trade or a quote belongs to a bar before the current one. Feeds send such after a reconnect."""
    market = instrument.market
    if occurred_at < market.closed_at:
        return True

    # Between the last closed bar and the one that is forming, there may be bars without any tick.
    at = occurred_at // NS_PER_S
    if market.forming is None or at >= market.forming.start:
        return False
    _, end = period_of(instrument.calendar, at, 1, desk.bar_s)
    return 0 < end <= market.forming.start


def record_regular_bar(
    desk: Desk, market: MarketState, row: Row, bar: Bar | Candle, start: int, closed_at: int
) -> None:
    """Do what `on_market_data` does, in fewer steps, for a bar of the book's length that arrives exactly at its end.

    `start` is the bar's start in s, and `closed_at` is the time of its close in ns.
    """
    observed_at = row[4]
    market.price_before = market.price
    market.price = bar.close
    market.row = row
    market.priced_at = observed_at
    market.seen_at = observed_at

    market.closed_until = start + desk.bar_s
    market.closed_at = closed_at
    update_indicators(desk, market, bar)


def record_bars(desk: Desk, stretch: BarBlock) -> None:
    """Do what `record_regular_bar` does for each bar of two or more moments."""
    # Without the book's own indicators, a bar leaves no trace once it is older than the last two swings.
    unseen = 0 if desk.measures_bars else max(len(stretch.starts) - 2 * desk.bars_per_day - 1, 0)
    starts = stretch.starts[unseen:].tolist()
    ends = [start + desk.bar_s for start in starts]
    columns = stretch.prices[unseen:].transpose(1, 2, 0).tolist()
    rows = stretch.frame.rows(stretch.hi - len(stretch.indexes), stretch.hi)
    now = stretch.times.item(-1)

    # Only the last bar sets the prices. `record_regular_bar` takes the close before it from `market.price`.
    for index, prices, row in zip(stretch.indexes, columns, rows, strict=True):
        market = desk.instrument_list[index].market
        market.bars += unseen
        *earlier, last = map(Candle, starts, ends, *prices)
        for bar in earlier:
            update_indicators(desk, market, bar)
        market.price = market.close
        record_regular_bar(desk, market, row, last, last.start, min(now, last.end * NS_PER_S))


def record_ticks(market: MarketState, frame: Frame, rows: Ints, prices: Floats) -> None:
    """Do what `on_market_data` does for many ticks of one instrument, none of which closes a bar.

    `rows` are their indices in the frame, and `prices` are the trades' prices and the quotes' mid prices.
    """
    market.price_before = prices.item(-2) if len(rows) > 1 else market.price
    market.price = prices.item(-1)
    market.row = frame.row(rows.item(-1))
    _, _, _, market.priced_at, market.seen_at, _, _ = market.row
    market.bar_delay = 0

    is_quote = frame.kind[rows] == QUOTE
    if is_quote.any():
        market.quote = frame.row(rows[is_quote].item(-1))

    # Quotes build a bar only while there are no trades.
    bar = market.forming
    in_bar = prices[~is_quote] if market.source == FROM_TRADES else prices
    if bar and len(in_bar):
        bar.high = max(bar.high, float(in_bar.max()))
        bar.low = min(bar.low, float(in_bar.min()))
        bar.close = in_bar.item(-1)
        volumes = frame.values[rows[~is_quote], 1]
        bar.volume = np.concatenate(([bar.volume], volumes)).cumsum().item(-1)  # in order, as `sum` would not


def _note_spreads(desk: Desk, instrument: InstrumentState) -> None:
    """Note a future's spreads to the contracts before and after it, if their prices are of nearly the same time."""
    for old in instrument, desk.predecessors.get(instrument.name):
        if old and old.spec.roll_to and desk.now <= old.spec.closes_at:
            new = desk.instruments[old.spec.roll_to]
            if abs(new.market.priced_at - old.market.priced_at) <= MAX_LAG_NS:
                old.market.spread = new.market.price - old.market.price
