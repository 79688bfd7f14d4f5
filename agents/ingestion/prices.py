"""Applies bars, trades and quotes to an instrument's last price, bars and built-in indicators, all in floats.

`on_market_data` handles any one event. The `record_` functions are a backtest's shortcuts, and leave the same state.
"""

from collections.abc import Sequence

import numpy as np

from quorum.agents.desk import Desk
from quorum.agents.ingestion.bars import (
    FROM_BARS,
    FROM_QUOTES,
    FROM_SHORTER_BARS,
    FROM_TRADES,
    build_bars,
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

_TRADE_SIZE_COLUMN = 1
"""Where a trade's size is among the values of its row."""


def on_market_data(desk: Desk, instrument: InstrumentState, row: Row) -> Sequence[Candle]:
    """Update an instrument's price, bars and built-in indicators with a bar, a trade or a quote.

    Return the bars of the book's length that it completes. A bar for a period that has already closed is not used:
    `market.closed_until` is the end of the last closed bar, in s. Every tick comes here, so the steps are not split
    into further calls.
    """
    kind, _, bar_opened_at, occurred_at, observed_at, values, _ = row  # for a tick, the third item is its id
    market = instrument.market
    bar_s = desk.bar_s
    closed_bars: Sequence[Candle]

    if kind == BAR:
        open_price, high, low, price, volume, length_ns = values
        start_s = bar_opened_at // NS_PER_S

        # Only a live bar is observed after its end. The book then waits for the other instruments' bars.
        bar_delay = observed_at - occurred_at
        if bar_delay != 0 and occurred_at > desk.live_bar.ended_at:
            desk.live_bar = LiveBar(occurred_at, observed_at)
            desk.has_late_bars = True

        # A bar of the book's length is used as it is. Shorter ones are aggregated.
        if length_ns == bar_s * NS_PER_S:
            # Some feeds stamp a daily bar with local midnight or with the close, and not with midnight in UTC.
            if bar_s >= DAY_S and start_s % DAY_S != 0 and instrument.calendar:
                start_s = trading_date_of(instrument.calendar, start_s, bar_s)
            end_s = start_s + bar_s

            # From now on the book uses the feed's bars and builds none from ticks, unless those are ahead of the feed.
            if end_s >= market.closed_until:
                market.source = FROM_BARS
                market.forming = None

            # A bar that lies mostly in closed time is a repeat, or ticks have already built it. The last price then
            # counts as no newer than this bar, so that an old bar blocks entries until the feed is in order again.
            midpoint_s = start_s + bar_s // 2
            if midpoint_s < market.closed_until:
                market.priced_at = min(market.priced_at, occurred_at)
                return ()
            closed_bars = (Candle(start_s, end_s, open_price, high, low, price, volume),)
        else:
            shorter_bar = Candle(start_s, start_s + int(length_ns) // NS_PER_S, open_price, high, low, price, volume)
            closed_bars = build_bars(market, shorter_bar, FROM_SHORTER_BARS, instrument.calendar, bar_s)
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
        tick_s = occurred_at // NS_PER_S
        bar_delay = 0
        tick = Candle(tick_s, tick_s, price, price, price, price, volume)
        closed_bars = build_bars(market, tick, source, instrument.calendar, bar_s)

    # Whatever its kind, the event gives the last price.
    market.price_before = market.price
    market.seen_at = observed_at
    market.row = row
    market.price = price
    market.priced_at = occurred_at
    market.bar_delay = bar_delay
    if desk.predecessors:  # the book has futures that are rolled
        _update_roll_spreads(desk, instrument)

    for bar in closed_bars:
        market.closed_until = bar.end
        market.closed_at = min(occurred_at, bar.end * NS_PER_S)  # a daily bar closes with its session, before midnight
        update_indicators(desk, market, bar)
    return closed_bars


def is_late_tick(desk: Desk, instrument: InstrumentState, occurred_at: int) -> bool:
    """Return whether a trade or a quote belongs to a bar before the current one. Feeds send such after a reconnect."""
    market = instrument.market
    if occurred_at < market.closed_at:  # the time of the last closed bar's close
        return True

    tick_s = occurred_at // NS_PER_S
    forming_bar = market.forming
    if forming_bar is None or tick_s >= forming_bar.start:
        return False

    # The tick lies between the last closed bar and the forming one, where there may be bars without any tick. An end
    # of 0 means that it belongs to no bar, such as a tick outside the sessions of a daily bar.
    _, its_bar_end_s = period_of(instrument.calendar, tick_s, input_length_s=1, bar_s=desk.bar_s)
    return 0 < its_bar_end_s <= forming_bar.start


def record_regular_bar(
    desk: Desk, market: MarketState, row: Row, bar: Bar | Candle, start_s: int, closed_at: int
) -> None:
    """Update an instrument's price and indicators with a bar of the book's length that arrives exactly at its end.

    This is a backtest's shortcut for `on_market_data`. `row` is the market event that `bar` comes from. `closed_at` is
    when trading in the bar ended, in ns: for a daily bar, the session's close and not midnight.
    """
    _, _, _, _, observed_at, _, _ = row
    market.price_before = market.price
    market.price = bar.close
    market.row = row
    market.priced_at = observed_at
    market.seen_at = observed_at

    market.closed_until = start_s + desk.bar_s
    market.closed_at = closed_at
    update_indicators(desk, market, bar)


def record_bars(desk: Desk, block: BarBlock) -> None:
    """Update prices and indicators with a block of bars: two or more moments, with one bar per instrument in each.

    This is a backtest's shortcut for calling `record_regular_bar` with every bar.
    """
    # Unless the book keeps averages such as the ATR, only the last two days' bars leave a trace, in the daily ranges.
    # Older bars are merely counted.
    needed_count = 2 * desk.bars_per_day + 1  # a range starts from the close of the bar before it
    skipped_count = 0 if desk.computes_indicators else max(len(block.starts) - needed_count, 0)
    starts_s = block.starts[skipped_count:].tolist()
    ends_s = [start_s + desk.bar_s for start_s in starts_s]

    # For every instrument, this has five lists: its opens, highs, lows, closes and volumes.
    ohlcv_by_instrument = block.prices[skipped_count:].transpose(1, 2, 0).tolist()
    end_row = block.hi  # the frame's first row after the block
    instrument_count = len(block.indexes)
    last_moment_rows = block.frame.rows(end_row - instrument_count, end_row)
    last_moment_at = block.times.item(-1)

    for instrument_index, ohlcv, last_row in zip(block.indexes, ohlcv_by_instrument, last_moment_rows, strict=True):
        market = desk.instrument_list[instrument_index].market
        market.bars += skipped_count
        *earlier_bars, last_bar = map(Candle, starts_s, ends_s, *ohlcv)
        for bar in earlier_bars:
            update_indicators(desk, market, bar)

        # `update_indicators` has left the close of the last but one bar in `market.close`. It becomes the last price,
        # so that `record_regular_bar` stores it as the price before the last bar.
        market.price = market.close
        closed_at = min(last_moment_at, last_bar.end * NS_PER_S)
        record_regular_bar(desk, market, last_row, last_bar, last_bar.start, closed_at)


def record_ticks(market: MarketState, frame: Frame, row_indexes: Ints, prices: Floats) -> None:
    """Update an instrument's last price, last quote and forming bar with many ticks, none of which closes a bar.

    This is a backtest's shortcut for calling `on_market_data` with every tick. `row_indexes` says where the ticks are
    in `frame`, and `prices` has the trades' prices and the quotes' mid prices.
    """
    market.price_before = prices.item(-2) if len(row_indexes) > 1 else market.price
    market.price = prices.item(-1)
    market.row = frame.row(row_indexes.item(-1))
    _, _, _, occurred_at, observed_at, _, _ = market.row
    market.priced_at = occurred_at
    market.seen_at = observed_at
    market.bar_delay = 0  # this says how late the bar with the last price arrived, and a tick is no bar

    is_quote = frame.kind[row_indexes] == QUOTE
    if is_quote.any():
        market.quote = frame.row(row_indexes[is_quote].item(-1))

    # Quotes build a bar only while there are no trades.
    are_bars_built_from_trades = market.source == FROM_TRADES
    bar_prices = prices[~is_quote] if are_bars_built_from_trades else prices
    forming_bar = market.forming
    if forming_bar and len(bar_prices) > 0:
        forming_bar.high = max(forming_bar.high, float(bar_prices.max()))
        forming_bar.low = min(forming_bar.low, float(bar_prices.min()))
        forming_bar.close = bar_prices.item(-1)

        # `cumsum` adds in order, so it rounds exactly as adding tick by tick does. `sum` would not.
        trade_volumes = frame.values[row_indexes[~is_quote], _TRADE_SIZE_COLUMN]
        forming_bar.volume = np.concatenate(([forming_bar.volume], trade_volumes)).cumsum().item(-1)


def _update_roll_spreads(desk: Desk, instrument: InstrumentState) -> None:
    """Update the price gaps between a future with a new price and the contracts before and after it, for their rolls.

    A gap is stored with the expiring contract, as the next contract's price minus its own.
    """
    # The future is the expiring contract of one roll, and may be the next contract of another.
    for expiring in instrument, desk.predecessors.get(instrument.name):
        if expiring is None or not expiring.spec.roll_to:
            continue
        is_roll_over = desk.now > expiring.spec.closes_at
        if is_roll_over:
            continue

        # Prices from different times would add the market's move in between to the gap.
        successor = desk.instruments[expiring.spec.roll_to]
        if abs(successor.market.priced_at - expiring.market.priced_at) <= MAX_LAG_NS:
            expiring.market.spread = successor.market.price - expiring.market.price
