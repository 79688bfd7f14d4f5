"""Applies market data that can cause no decision, cheaply. The state is the same as if `step` had processed each row.

A tick or a bar is *quiet* if it lies within the prices and times that its last decision has left unwatched.
`skip_ticks` finds the first tick that is not, and applies those before it with numpy. A rule must see every bar, so
`RegularBars` prepares bars in bulk and then applies them one by one, in few steps. `skip_bars` applies the bars for
which the strategy's answer is known in advance.

Rows are given as the range [lo, hi) of a `Frame`, which holds a batch of market events as columns.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from itertools import repeat
from math import inf
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from quorum.agents.breakers import losses, markets
from quorum.agents.consensus import scoring
from quorum.agents.desk import Desk
from quorum.agents.ingestion.bars import FROM_BARS, FROM_QUOTES, FROM_TRADES, trading_date_of
from quorum.agents.ingestion.prices import record_bars, record_regular_bar, record_ticks
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.consensus import InstrumentCalls, Voting
from quorum.agents.state.snapshot import NEVER
from quorum.agents.step import pass_price_to_stages, stop_error
from quorum.market.bar_block import BarBlock
from quorum.market.frame import BAR, QUOTE, TRADE, Floats, Frame, Ints, Row
from quorum.schemas.base import NS_PER_S
from quorum.schemas.zones import DAY_S
from quorum.series.dates import bars_of, candle_of
from quorum.series.define import Bar
from quorum.series.streaming import Bars

MAX_BULK_ROWS = 16_384
"""Maximum number of rows that are examined at once."""
MAX_WATCHED_ROWS = 2_048
"""Number of bars that are prepared at once while a breaker may stop at any of them."""
_BAR_LENGTH_COLUMN = 5
"""The column of `Frame.values` with a bar's length in ns. Open, high, low, close and volume come before it."""

OrderBounds = Sequence[tuple[int, int, float, float]]
"""By instrument, when market data may affect an order at the simulated venue: a tick after the first time, a bar after
the second, and any price at or below the first price or at or above the second."""


class QuietRange(NamedTuple):
    """The prices and times within which an instrument's ticks trigger nothing. The default range is empty."""

    low: float = inf
    high: float = -inf
    since: int = 0
    until: int = 0


# Ticks


def quiet_range(desk: Desk, instrument: InstrumentState) -> QuietRange:
    """Return the prices and times within which an instrument's next ticks can be applied in bulk."""
    market = instrument.market

    # An exchange rate revalues other positions at each tick, and a roll compares the prices of two contracts.
    is_exchange_rate = instrument.index in desk.rates.converted_by
    is_in_roll_chain = instrument.spec.roll_to or instrument.name in desk.predecessors
    # The next tick also ends the valuation of a new position at its fill price.
    is_valued_at_fill = instrument.fill_markup.multiple != 1.0
    # The last decision may have asked for the next one after a given count of bars, whatever the price.
    has_watched_bar_closed = market.bars >= instrument.decide_at_bar_count
    needs_every_tick = is_exchange_rate or is_in_roll_chain or is_valued_at_fill or has_watched_bar_closed
    if needs_every_tick:
        return QuietRange()  # an empty range

    since = market.priced_at
    if market.source == FROM_BARS:
        # If the feed of bars stays silent for two bars, a tick takes over from it.
        until = (market.closed_until + 2 * desk.bar_s) * NS_PER_S
    elif market.source in (FROM_QUOTES, FROM_TRADES) and market.forming:
        # Bars are built from ticks, so the first tick after the bar's or the session's end closes one.
        session_end = instrument.calendar.closes_at(since) if instrument.calendar else NEVER
        until = min(market.forming.end * NS_PER_S, session_end)
    else:
        return QuietRange()

    # The range also ends where a tick could start or end the scoring of a voter's call.
    open_calls = _calls_scored_by_ticks(desk.voting, instrument, desk.bar_s)
    if open_calls:
        since = max(since, open_calls.last_started_at)
        until = min(until, open_calls.skip_checks_until)

    # The last decision has set the prices between which it needs no review.
    return QuietRange(instrument.min_quiet_price, instrument.max_quiet_price, since, until)


def _calls_scored_by_ticks(voting: Voting, instrument: InstrumentState, bar_s: int) -> InstrumentCalls | None:
    """Return an instrument's open calls, unless they are scored on daily bars."""
    return voting.outcomes.calls.get(instrument.name) if bar_s < DAY_S else None


def end_of_bulk(desk: Desk, frame: Frame, lo: int, until: int) -> int:
    """Return the index of the first row from `lo` on that is too late to be applied in bulk with those before it.

    That is the first at or after `until`, or at any time at which the desk has something to do.
    """
    if desk.watches_losses:
        until = min(until, desk.breakers.day_end + 1)  # the daily loss restarts after the day's last tick

    bar_ns = desk.bar_s * NS_PER_S
    bar_end = (desk.now // bar_ns + 1) * bar_ns
    # The rolling loss keeps one peak of equity for each slot of time.
    loss_slot_end = (desk.now // losses.SLOT_NS + 1) * losses.SLOT_NS
    until = min(until, desk.decision_due_at, bar_end, loss_slot_end)
    return lo + int(frame.observed_at[lo : lo + MAX_BULK_ROWS].searchsorted(until))


def skip_ticks(desk: Desk, frame: Frame, lo: int, hi: int) -> int:
    """Apply the quiet ticks from row `lo` on. Return the index of the first row that needs a decision, or else `hi`."""
    # A book whose bars arrive late must see each row.
    if desk.has_late_bars:
        return lo

    # A quote's price is midway between its bid and its ask. A trade's price is its first value.
    ticks = frame.cut(lo, hi)
    values = ticks.values
    prices = np.where(ticks.kind == QUOTE, 0.5 * (values[:, 0] + values[:, 1]), values[:, 0])
    indices = np.bincount(ticks.instrument).nonzero()[0].tolist()
    rows_by_instrument = {desk.instrument_list[index]: (ticks.instrument == index).nonzero()[0] for index in indices}

    # Skip up to the first tick that matters to its instrument, or that may trip a breaker on the book's equity.
    needs_step = _ticks_that_need_a_step(desk, ticks, prices, rows_by_instrument)
    quiet_count = int(needs_step.argmax()) if needs_step.any() else len(ticks)
    if quiet_count > 0 and desk.watches_losses:
        equity_changes = _equity_changes(desk, prices, rows_by_instrument)
        quiet_count = losses.apply_ticks(desk, equity_changes[:quiet_count], ticks.observed_at[:quiet_count])
    if quiet_count == 0:
        return lo

    for instrument, rows in rows_by_instrument.items():
        quiet_rows = rows[: rows.searchsorted(quiet_count)]
        if len(quiet_rows) > 0:
            _apply_ticks(desk, instrument, ticks, quiet_rows, prices[quiet_rows])

    # Each tick is a journal record, and counts as if `step` had seen it.
    desk.seq += quiet_count
    desk.equity_changed_seq = desk.seq
    desk.now = max(desk.now, ticks.observed_at.item(quiet_count - 1))
    return lo + quiet_count


def _ticks_that_need_a_step(
    desk: Desk, ticks: Frame, prices: Floats, rows_by_instrument: dict[InstrumentState, Ints]
) -> NDArray[np.bool_]:
    """Return for each row whether it is a bar, is outside its instrument's quiet range, or may trip a breaker."""
    breaker_settings = desk.book.breakers
    needs_step: NDArray[np.bool_] = ticks.kind == BAR
    if breaker_settings.max_spread_bps:
        # 10,001 instead of 10,000 basis points errs towards a step, so that rounding cannot hide a breach.
        spreads = ticks.values[:, 1] - ticks.values[:, 0]
        needs_step |= (ticks.kind == QUOTE) & (10_001.0 * spreads > breaker_settings.max_spread_bps * abs(prices))

    for instrument, rows in rows_by_instrument.items():
        quiet = quiet_range(desk, instrument)
        tick_prices = prices[rows]
        tick_times = ticks.occurred_at[rows]
        is_price_watched = (tick_prices < quiet.low) | (tick_prices > quiet.high)
        is_time_watched = (tick_times < quiet.since) | (tick_times >= quiet.until)
        needs_step[rows] |= is_price_watched | is_time_watched

        # Bars that are built from quotes switch to trades with the first trade.
        if instrument.market.source == FROM_QUOTES:
            needs_step[rows] |= ticks.kind[rows] == TRADE
        if breaker_settings.max_move_pct:
            needs_step[rows] |= markets.may_be_fast(instrument, tick_prices, breaker_settings.max_move_pct)
    return needs_step


def _equity_changes(desk: Desk, prices: Floats, rows_by_instrument: dict[InstrumentState, Ints]) -> Floats:
    """Return by how much each tick changes the book's equity: the price's change times the position."""
    changes = np.zeros(len(prices))
    for instrument, rows in rows_by_instrument.items():
        equity_per_point = desk.breakers.equity_per_point.get(instrument.name)
        if equity_per_point and instrument.name in desk.active_instruments:
            tick_prices = prices[rows]
            previous_prices = np.concatenate(([instrument.market.price], tick_prices[:-1]))
            changes[rows] = equity_per_point * (tick_prices - previous_prices)
    return changes


def _apply_ticks(desk: Desk, instrument: InstrumentState, ticks: Frame, rows: Ints, prices: Floats) -> None:
    """Apply in bulk one instrument's ticks that call for no decision.

    They update its last price and forming bar, the scores of open calls, and the fast-move breaker's highs and lows.
    """
    record_ticks(instrument.market, ticks, rows, prices)

    open_calls = _calls_scored_by_ticks(desk.voting, instrument, desk.bar_s)
    if open_calls:
        scoring.buffer_high_low(open_calls, float(prices.max()), float(prices.min()))

    if desk.book.breakers.max_move_pct:
        # A tick cannot have occurred after it was observed, whatever its source's clock says.
        times = np.minimum(ticks.occurred_at, ticks.observed_at)[rows]
        markets.record_ticks(desk.book, instrument, prices, times)


# Bars


def are_regular_bars(desk: Desk, frame: Frame) -> bool:
    """Return whether all rows are bars of the book's length that arrive exactly at their end, as in most backtests."""
    # Whatever this frame has, a live book, or one that has had a late bar before, must see each row in `step`. So must
    # one that rolls futures, because it compares the prices of two contracts at each bar.
    if not desk.is_backtest_without_late_bars or desk.predecessors:
        return False
    has_books_length = (frame.kind == BAR) & (frame.values[:, _BAR_LENGTH_COLUMN] == desk.bar_s * NS_PER_S)
    is_on_time = frame.observed_at == frame.occurred_at
    return bool((has_books_length & is_on_time).all())


class RegularBars:
    """Applies the rows [lo, hi) of a frame, for which `are_regular_bars` holds, faster than `step` would.

    Attributes:
        next_row: The frame's first row that has not been applied.
    """

    def __init__(self, desk: Desk, frame: Frame, lo: int, hi: int) -> None:
        """Convert the rows to Python objects in bulk, which is much cheaper than one by one. Nothing is applied yet."""
        self._desk = desk
        self._frame = frame
        self._lo = lo
        self.next_row = lo

        rows = frame.cut(lo, hi)
        starts_s = bar_starts_s(desk.instrument_list, rows, desk.bar_s)
        calendars = [instrument.calendar for instrument in desk.instrument_list]
        ohlcv = rows.values[:, :_BAR_LENGTH_COLUMN]
        bars = bars_of(calendars, desk.bar_s, starts_s, rows.instrument, ohlcv)
        # A strategy gets each bar with its timeframe, where 0 is the book's, and its instrument's index.
        self._bars: Bars = list(zip(repeat(0), rows.instrument.tolist(), bars))

        # A row ends its moment if the next one is later. The frame's last moment may go on in the next frame.
        next_times = frame.observed_at[lo + 1 : hi + 1]
        ends_moment = np.zeros(hi - lo, np.bool_)
        ends_moment[: len(next_times)] = next_times > rows.observed_at[: len(next_times)]
        self._ends_moment: list[bool] = ends_moment.tolist()

        # A daily bar closes with its session, before its date has ended.
        closed_at = np.minimum(rows.occurred_at, (starts_s + desk.bar_s) * NS_PER_S)
        self._rows = list(zip(rows.rows(), bars, starts_s.tolist(), closed_at.tolist(), self._ends_moment, strict=True))

    def apply_moments(self, lo: int, until: int, order_bounds: OrderBounds) -> Iterator[Bars]:
        """Apply the bars from row `lo` on, and yield the bars of each moment once it is complete.

        This stops before the first bar that arrives at or after the time `until`, that may affect an order by its
        `order_bounds`, or that only `step` can handle. `next_row` is then that bar. Raises StoppedError if the desk
        fails.
        """
        # This loop runs for every bar of a backtest, so attributes are read once.
        desk = self._desk
        instruments = desk.instrument_list
        rows = self._rows
        watches_losses = desk.watches_losses
        stages_need_every_bar = desk.has_price_breakers or desk.has_voters or watches_losses
        moment_start = lo - self._lo
        self.next_row = lo

        for row_number in range(moment_start, len(rows)):
            row, bar, start_s, closed_at, ends_moment = rows[row_number]
            _, index, _, _, now, _, _ = row
            instrument = instruments[index]
            market = instrument.market

            # Stop if the caller or the desk must act first, or if the bar may fill or change an order.
            _, bars_affect_orders_after, order_price_below, order_price_above = order_bounds[index]
            if now >= until or now > desk.decision_due_at or now > bars_affect_orders_after:
                return
            if bar.low <= order_price_below or bar.high >= order_price_above:
                return
            # Stop if the bar overlaps the one before, or if the instrument's bars have been built from ticks so far.
            if start_s < market.closed_until or market.source != FROM_BARS:
                return

            # This is what `step.on_market_data` does with such a bar.
            self.next_row += 1
            desk.seq += 1
            desk.equity_changed_seq = desk.seq
            if now > desk.now:
                if watches_losses:
                    losses.before_time_passes(desk, now)
                desk.now = now
            record_regular_bar(desk, market, row, bar, start_s, closed_at)

            # The last decision has left a range of prices, and a number of bars, within which no order needs a review.
            is_quiet = (
                market.bars < instrument.decide_at_bar_count
                and instrument.min_quiet_price <= bar.close <= instrument.max_quiet_price
            )
            if stages_need_every_bar or desk.dirty or not is_quiet:
                self._pass_bar_to_stages(instrument, row, bar)
            if ends_moment:
                yield self._bars[moment_start : row_number + 1]
                moment_start = row_number + 1

    def _pass_bar_to_stages(self, instrument: InstrumentState, row: Row, bar: Bar) -> None:
        """Show a bar to the stages after ingestion. Raises StoppedError if one fails, as `step` would."""
        desk = self._desk
        market = instrument.market
        try:
            pass_price_to_stages(
                desk, instrument, row, (candle_of(bar, desk.bar_s),), market.price_before, market.close_before
            )
        except Exception as error:
            raise stop_error(self._frame.event(self.next_row - 1, desk.book.name, desk.seq), error) from error

    def applied_since(self, lo: int) -> Bars:
        """Return the bars that have been applied from the frame's row `lo` on."""
        return self._bars[lo - self._lo : self.next_row - self._lo]

    def incomplete_moment(self, lo: int) -> Bars:
        """Return the applied bars, from the frame's row `lo` on, whose moment still lacks other instruments' bars."""
        moment_start = self.next_row
        while moment_start > lo and not self._ends_moment[moment_start - 1 - self._lo]:
            moment_start -= 1
        return self.applied_since(moment_start)


def skip_bars(desk: Desk, block: BarBlock, order_bounds: OrderBounds) -> BarBlock:
    """Apply a backtest's block of bars that concern neither the strategy nor an order. Return the bars applied.

    That is the whole block, unless a circuit breaker or a voter needs a decision sooner. Each bar must arrive exactly
    at its end. `order_bounds` has, by instrument, the times and prices beyond which a bar could affect an order.
    """
    must_see_each_bar = desk.has_price_breakers or desk.watches_losses or desk.has_voters or desk.dirty
    if must_see_each_bar:
        # The bars are applied one by one, and any may be the last. So only a limited number of them is prepared.
        bars_per_moment = len(block.indexes)
        max_moments = MAX_WATCHED_ROWS // bars_per_moment + 2  # at least two, however many instruments there are
        bars = RegularBars(desk, block.frame, block.lo, block.first(max_moments).hi)
        # The generator needs no time limit: it ends by itself once a breaker or a voter has made a decision due.
        moments = bars.apply_moments(block.lo, until=NEVER, order_bounds=order_bounds)
        deque(moments, maxlen=0)  # runs it to its end
        return block.first((bars.next_row - block.lo) // bars_per_moment)

    record_bars(desk, block)
    desk.now = block.times.item(-1)
    desk.seq += block.hi - block.lo
    desk.equity_changed_seq = desk.seq
    return block


def bar_starts_s(instrument_list: list[InstrumentState], bars: Frame, bar_s: int) -> Ints:
    """Return when each bar starts, in s. A daily bar starts at its date, whatever time of day its feed has given it."""
    opened_at = bars.number  # in a bar's row, that column is its opening time
    starts_s = opened_at // NS_PER_S
    if bar_s < DAY_S:
        return starts_s

    rows_off_midnight = np.flatnonzero(starts_s % DAY_S).tolist()
    for row in rows_off_midnight:
        calendar = instrument_list[bars.instrument.item(row)].calendar
        if calendar:
            starts_s[row] = trading_date_of(calendar, starts_s.item(row), bar_s)
    return starts_s
