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

import numpy as np
from numpy.typing import NDArray

from quorum.agents import agenda
from quorum.agents.breakers import losses, market_time, markets
from quorum.agents.consensus import questions, scoring
from quorum.agents.desk import Desk
from quorum.agents.goals import following
from quorum.agents.ingestion.bars import FROM_BARS, trading_date_of
from quorum.agents.ingestion.prices import record_bars, record_regular_bar, record_ticks, times_within_bar
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.consensus import InstrumentCalls
from quorum.agents.state.snapshot import NEVER
from quorum.agents.step import pass_price_to_stages, stop_error
from quorum.market.bar_block import BarBlock
from quorum.market.frame import BAR, Floats, Frame, Ints, Row
from quorum.market.tick_block import TickBlock
from quorum.schemas.base import NS_PER_S
from quorum.schemas.zones import DAY_S
from quorum.series.dates import bars_of, candle_of
from quorum.series.define import Bar
from quorum.series.streaming import Bars

MAX_BULK_ROWS = 16_384
"""Maximum number of rows that are examined at once."""
FEWEST_SKIPPED = 16
"""Number of one instrument's ticks from which it is cheaper to skip them together than to take each."""
MAX_ROWS_BETWEEN_SEARCHES = 1_024
"""Number of rows after which quiet ticks are searched for again, however little the last searches have found."""
MAX_WATCHED_ROWS = 2_048
"""Number of bars that are prepared at once while a breaker may stop at any of them."""
_BAR_LENGTH_COLUMN = 5
"""The column of `Frame.values` with a bar's length in ns. Open, high, low, close and volume come before it."""

OrderBounds = Sequence[tuple[int, int, float, float]]
"""By instrument, when market data may affect an order at the simulated venue: a tick after the first time, a bar after
the second, and any price at or below the first price or at or above the second."""


QuietRange = tuple[float, float, int, int, int]
"""What an instrument's ticks must keep to in bulk: the lowest and the highest price, the earliest time, and the times
before which a trade and a quote must have occurred. It is a plain tuple, because each search builds many."""
_NO_TICKS: QuietRange = inf, -inf, 0, 0, 0


# Ticks


class SearchPace:
    """Says how far to search for quiet ticks, and how often. That changes only the speed, so it is not saved.

    Attributes:
        fewest_skipped: Number of ticks from which a search pays off.
        rows_to_search: Number of rows that the next search may examine.
        rows_to_step: Number of rows to apply one by one before the next search.
    """

    def __init__(self, instrument_count: int) -> None:
        """Start with the shortest search, for a book with this number of instruments."""
        self.instrument_count = instrument_count
        # An instrument's first tick in a search costs almost as much as a step.
        self.fewest_skipped = FEWEST_SKIPPED + min(instrument_count - 1, 3 * FEWEST_SKIPPED)
        # The cost of a search grows with the instruments that it meets, and hardly with its rows.
        self._fewest_searched = max(2 * self.fewest_skipped, MAX_BULK_ROWS // (instrument_count * instrument_count))
        self.rows_to_search = self._fewest_searched
        self.rows_to_step = 1

    def adapt(self, skipped: int, searched: int) -> None:
        """Take note of a search. The less it has found, the shorter the next one is, and the later it comes."""
        has_paid_off = skipped >= self.fewest_skipped
        self.rows_to_step = 2 if has_paid_off else min(2 * self.rows_to_step, MAX_ROWS_BETWEEN_SEARCHES)
        if skipped < searched:
            self.rows_to_search = max(self._fewest_searched, self.rows_to_search // 4, skipped)
        else:
            self.rows_to_search = max(self.rows_to_search, min(4 * skipped, MAX_BULK_ROWS))


def end_of_bulk(desk: Desk, frame: Frame, lo: int, until: int, max_rows: int) -> int:
    """Return the index of the first row from `lo` on that is too late to be applied in bulk with those before it.

    That is the first that is observed at or after `until`, or once the desk's present bar or period of losses is over.
    """
    if desk.watches_losses and desk.is_backtest_without_late_bars:
        until = min(until, desk.breakers.day_end + 1)  # its daily loss restarts after the day's last tick

    if watermark := desk.breakers.watermark:
        until = min(until, watermark.until)

    bar_ns = desk.bar_s * NS_PER_S
    bar_end = (desk.now // bar_ns + 1) * bar_ns
    # The rolling loss keeps one peak of equity for each slot of time.
    loss_slot_end = (desk.now // losses.SLOT_NS + 1) * losses.SLOT_NS
    until = min(until, bar_end, loss_slot_end)
    return lo + int(frame.observed_at[lo : lo + max_rows].searchsorted(until))


def skip_ticks(desk: Desk, frame: Frame, lo: int, hi: int, first_seq: int) -> int:
    """Apply the quiet ticks from row `lo` on, which is the journal's record `first_seq`.

    Return the index of the first row that needs a step, or else `hi`.
    """
    # Skip up to the first tick that matters to its instrument, or that may trip a breaker on the book's equity.
    ticks = TickBlock.of_rows(frame, lo, hi)
    rows_needing_step = ticks.rows[_needs_step(desk, ticks)]
    end = int(rows_needing_step.min()) if len(rows_needing_step) > 0 else hi
    market_times = _market_times(desk, frame, lo, end)
    if end > lo and desk.watches_losses:
        equity_changes = np.empty(hi - lo)
        equity_changes[ticks.rows - lo] = _equity_changes(desk, ticks)
        end = lo + losses.apply_ticks(desk, equity_changes[: end - lo], market_times)
    if end == lo:
        return lo

    _apply_ticks(desk, ticks if end == hi else ticks.where(ticks.rows < end))

    # Each tick is a journal record, and counts as if `step` had seen it.
    desk.seq = first_seq + (end - lo) - 1
    desk.equity_changed_seq = desk.seq
    desk.now = max(desk.now, frame.observed_at.item(end - 1))
    if watermark := desk.breakers.watermark:
        market_time.skip_to(watermark, market_times.item(end - lo - 1))
    return end


def _market_times(desk: Desk, frame: Frame, lo: int, hi: int) -> Ints:
    """Return the market's time with each of the rows [lo, hi)."""
    observed_at = frame.observed_at[lo:hi]
    watermark = desk.breakers.watermark
    if watermark is None:
        return observed_at
    return np.maximum.accumulate(np.clip(frame.occurred_at[lo:hi], watermark.at, observed_at))


def _end_of_quiet_market_time(desk: Desk) -> int:
    """Return the time from which a live price needs a step: it begins a day or a slot, or reaches an early fill."""
    state = desk.breakers
    until = state.day_end + 1 if desk.watches_losses and state.day_end else NEVER
    if watermark := state.watermark:
        loss_slot_end = (watermark.at // losses.SLOT_NS + 1) * losses.SLOT_NS
        until = min(until, loss_slot_end, market_time.next_deferred_at(watermark))
    return until


def _needs_step(desk: Desk, ticks: TickBlock) -> NDArray[np.bool_]:
    """Return for each row whether it is a bar, is outside its instrument's quiet range, or may trip a breaker."""
    instruments = desk.instrument_list
    ranges = [quiet_range(desk, instruments[index]) for index in ticks.indexes]
    low, high, since, trades_until, quotes_until = map(ticks.for_each_tick, zip(*ranges, strict=True))
    times = ticks.frame.occurred_at[ticks.rows]

    needs_step: NDArray[np.bool_] = ticks.frame.kind[ticks.rows] == BAR
    needs_step |= (ticks.prices < low) | (ticks.prices > high)
    until = np.where(ticks.is_quote, quotes_until, trades_until) if ticks.has_quotes else trades_until
    needs_step |= (times < since) | (times >= until)
    if not desk.is_backtest_without_late_bars:
        needs_step |= times >= _end_of_quiet_market_time(desk)

    settings = desk.book.breakers
    if settings.max_spread_bps and ticks.has_quotes:
        # 10,001 instead of 10,000 basis points errs towards a step, so that rounding cannot hide a breach.
        spreads = ticks.column(1) - ticks.column(0)
        needs_step |= ticks.is_quote & (10_001.0 * spreads > settings.max_spread_bps * abs(ticks.prices))
    if settings.max_move_pct:
        needs_step |= markets.may_be_fast(desk, ticks, settings.max_move_pct)
    return needs_step


def quiet_range(desk: Desk, instrument: InstrumentState) -> QuietRange:
    """Return the prices and times within which an instrument's next ticks can be applied in bulk."""
    # A roll compares the prices of two contracts at each tick.
    if instrument.spec.roll_to or instrument.name in desk.predecessors:
        return _NO_TICKS
    # An exchange rate revalues other positions, and the next tick ends the valuation of a position at its fill price.
    has_markup = instrument.fill_markup != losses.NO_MARKUP
    if desk.watches_losses and (instrument.index in desk.rates.converted_by or has_markup):
        return _NO_TICKS

    since, trades_until, quotes_until = times_within_bar(instrument, desk.bar_s)
    if desk.has_voters:
        if desk.has_late_bars and questions.would_price_wake_question(desk, instrument):
            return _NO_TICKS

        # The range also ends where a tick could start or end the scoring of a voter's call.
        if open_calls := _calls_scored_by_ticks(desk, instrument):
            since = max(since, open_calls.last_started_at)
            trades_until = min(trades_until, open_calls.skip_checks_until)
            quotes_until = min(quotes_until, open_calls.skip_checks_until)

    low, high = _quiet_prices(desk, instrument) if instrument.name in desk.dirty else _unwatched_prices(instrument)
    return low, high, since, trades_until, quotes_until


def _unwatched_prices(instrument: InstrumentState) -> tuple[float, float]:
    """Return the lowest and highest price at which the last decision needs no review. There may be none."""
    # It may have asked for the next one after a given count of bars, whatever the price.
    if instrument.market.bars >= instrument.decide_at_bar_count:
        return inf, -inf
    return instrument.min_quiet_price, instrument.max_quiet_price


def _quiet_prices(desk: Desk, dirty: InstrumentState) -> tuple[float, float]:
    """Return the lowest and highest price of a quiet tick in a dirty instrument, which may await a clock event long.

    A watched price only asks for that decision again, unless it would make another listing of the symbol dirty too.
    """
    low, high = (-inf, inf) if dirty.routed_listing.name in desk.dirty else _unwatched_prices(dirty)
    if dirty.trade:
        lowest, highest = following.prices_within_best(desk.book.exits, dirty, dirty.trade)
        return max(low, lowest), min(high, highest)
    return low, high


def _calls_scored_by_ticks(desk: Desk, instrument: InstrumentState) -> InstrumentCalls | None:
    """Return an instrument's open calls, unless they are scored on daily bars."""
    return desk.voting.outcomes.calls.get(instrument.name) if desk.bar_s < DAY_S else None


def _equity_changes(desk: Desk, ticks: TickBlock) -> Floats:
    """Return by how much each tick changes the book's equity: the price's change times the position."""
    instruments = [desk.instrument_list[index] for index in ticks.indexes]
    state = desk.breakers
    held_names = state.equity_per_point if state.watermark else desk.active_instruments
    equity_per_point = [
        state.equity_per_point.get(instrument.name, 0.0) if instrument.name in held_names else 0.0
        for instrument in instruments
    ]
    previous_prices = np.empty_like(ticks.prices)
    previous_prices[1:] = ticks.prices[:-1]
    previous_prices[ticks.starts] = [instrument.market.price for instrument in instruments]
    changes: Floats = ticks.for_each_tick(equity_per_point) * (ticks.prices - previous_prices)
    return changes


def _apply_ticks(desk: Desk, ticks: TickBlock) -> None:
    """Apply quiet ticks to the last prices and forming bars, the open calls, and the fast-move breaker's windows."""
    record_ticks(desk, ticks)

    if desk.has_voters:
        for index, high, low in zip(ticks.indexes, ticks.highs(), ticks.lows(), strict=True):
            if open_calls := _calls_scored_by_ticks(desk, desk.instrument_list[index]):
                scoring.buffer_high_low(open_calls, high, low)

    if desk.book.breakers.max_move_pct:
        markets.record_ticks(desk, ticks)

    # Each watched price of a dirty instrument asks for a decision at its own time, so the last one counts.
    if desk.dirty:
        bounds = [_unwatched_prices(desk.instrument_list[index]) for index in ticks.indexes]
        min_prices, max_prices = map(ticks.for_each_tick, zip(*bounds, strict=True))
        watched_rows = ticks.rows[(ticks.prices < min_prices) | (ticks.prices > max_prices)]
        if len(watched_rows) > 0:
            agenda.decide_at(desk, max(desk.now, ticks.frame.observed_at.item(watched_rows.max())))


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

    rows_off_midnight = np.flatnonzero((starts_s % DAY_S != 0) & (bars.kind == BAR)).tolist()
    for row in rows_off_midnight:
        calendar = instrument_list[bars.instrument.item(row)].calendar
        if calendar:
            starts_s[row] = trading_date_of(calendar, starts_s.item(row), bar_s)
    return starts_s
