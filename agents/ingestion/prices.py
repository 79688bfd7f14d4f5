"""Applies bars, trades and quotes to an instrument's last price, bars and built-in indicators, all in floats.

`on_market_data` handles any one event. The `record_` functions are shortcuts for many, and leave the same state.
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
from quorum.agents.state.snapshot import NEVER
from quorum.market.bar_block import BarBlock
from quorum.market.bars import Candle
from quorum.market.frame import BAR, QUOTE, TRADE, Row
from quorum.market.tick_block import TickBlock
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


def times_within_bar(instrument: InstrumentState, bar_s: int) -> tuple[int, int, int]:
    """Return when an instrument's next ticks must have occurred, in any order, so that none is late or closes a bar.

    That is from the first time on, and before the second for a trade or the third for a quote. All are in ns.
    """
    market = instrument.market
    if market.source == FROM_BARS:
        # If the feed of bars stays silent for two bars, a trade takes over from it. A quote never does.
        return market.closed_at, (market.closed_until + 2 * bar_s) * NS_PER_S, NEVER
    forming_bar = market.forming
    if market.source not in (FROM_QUOTES, FROM_TRADES) or forming_bar is None:
        return 0, 0, 0

    since = forming_bar.start * NS_PER_S
    until = forming_bar.end * NS_PER_S
    if calendar := instrument.calendar:
        # A daily bar is dated in UTC and has only the ticks of its sessions. So the present session sets the times.
        if bar_s >= DAY_S:
            since = market.priced_at
            until = min(until, calendar.closes_at(since), calendar.next_close(since))
        if until <= since or period_of(calendar, until // NS_PER_S - 1, 1, bar_s)[0] != forming_bar.start:
            return 0, 0, 0

    # Bars that are built from quotes switch to trades with the first trade. Quotes then no longer build any.
    since = max(since, market.closed_at)
    return (since, until, NEVER) if market.source == FROM_TRADES else (since, 0, until)


def record_ticks(desk: Desk, ticks: TickBlock) -> None:
    """Update the last prices, last quotes and forming bars with many ticks, all of them at `times_within_bar`.

    This is a shortcut for calling `on_market_data` with every tick.
    """
    instruments = desk.instrument_list
    markets = [instruments[index].market for index in ticks.indexes]
    last = ticks.ends - 1
    rows = ticks.rows[last].tolist()
    prices = ticks.prices[last].tolist()
    earlier_prices = ticks.prices[last - 1].tolist()
    last_ticks = zip(markets, ticks.counts.tolist(), rows, prices, earlier_prices, strict=True)
    for market, count, row, price, earlier_price in last_ticks:
        market.price_before = earlier_price if count > 1 else market.price
        market.price = price
        market.row = ticks.frame.row(row)
        _, _, _, market.priced_at, market.seen_at, _, _ = market.row
        market.bar_delay = 0  # this says how late the bar with the last price arrived, and a tick is no bar

    # Quotes build a bar only while there are no trades.
    if ticks.has_quotes:
        _record_last_quotes(desk, ticks.where(ticks.is_quote))
        is_built_from_quotes = ticks.for_each_tick([market.source == FROM_QUOTES for market in markets])
        ticks = ticks.where(ticks.is_quote == is_built_from_quotes)
    if len(ticks.rows) > 0:
        _extend_forming_bars(desk, ticks)


def _record_last_quotes(desk: Desk, quotes: TickBlock) -> None:
    """Store each instrument's last quote. Its last market event must be up to date."""
    for index, row in zip(quotes.indexes, quotes.rows[quotes.ends - 1].tolist(), strict=True):
        market = desk.instrument_list[index].market
        is_last_event = market.row and market.row[0] == QUOTE
        market.quote = market.row if is_last_event else quotes.frame.row(row)


def _extend_forming_bars(desk: Desk, ticks: TickBlock) -> None:
    """Add ticks to their instruments' forming bars. An instrument whose feed sends bars has none."""
    bars = [desk.instrument_list[index].market.forming for index in ticks.indexes]

    # `add.at` adds in order, so it rounds exactly as adding tick by tick does. `sum` would not.
    volumes = np.array([bar.volume if bar else 0.0 for bar in bars], np.float64)
    sizes = ticks.column(_TRADE_SIZE_COLUMN)
    if ticks.has_quotes:
        sizes[ticks.is_quote] = 0.0
    np.add.at(volumes, np.arange(len(bars)).repeat(ticks.counts), sizes)

    closes = ticks.prices[ticks.ends - 1].tolist()
    for bar, high, low, close, volume in zip(bars, ticks.highs(), ticks.lows(), closes, volumes.tolist(), strict=True):
        if bar:
            bar.high = max(bar.high, high)
            bar.low = min(bar.low, low)
            bar.close = close
            bar.volume = volume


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
