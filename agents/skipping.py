"""Applies market data that can cause no decision, cheaply. The state is the same as if `step` had processed each row.

An instrument is quiet within the prices and until the time that its last decision and its orders have stated.
`skip_ticks` finds the first tick outside those bounds, and adds up the others with numpy. A rule must see every bar, so
`RegularBars` prepares bars in bulk and then takes them one by one, in few steps. `skip_bars` applies those for which a
strategy's answer is known in advance.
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
from quorum.agents.ingestion.bars import FROM_BARS, FROM_QUOTES, date_of
from quorum.agents.ingestion.prices import record_bars, record_regular_bar, record_ticks
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.consensus import Predictions
from quorum.agents.state.snapshot import NEVER
from quorum.agents.step import review_price, stopped
from quorum.market.frame import BAR, QUOTE, TRADE, Floats, Frame, Ints, Row
from quorum.market.stretch import Stretch
from quorum.schemas.base import NS_PER_S
from quorum.schemas.zones import DAY_S
from quorum.series.dates import bars_of, candle_of
from quorum.series.define import Bar
from quorum.series.streaming import Bars

MOST_ROWS = 16_384
MOST_WATCHED_ROWS = 2_048
"""Number of bars that are prepared at once while a breaker may stop at any of them."""


class Quiet(NamedTuple):
    """The range of prices and times within which an instrument's ticks trigger nothing, and can be
    processed in bulk.
    """

    low: float = inf
    high: float = -inf
    since: int = 0
    until: int = 0


def quiet_of(desk: Desk, instrument: InstrumentState) -> Quiet:
    """Return the prices and times within which an instrument's next ticks can be processed in bulk.

    The range is empty if each tick must be seen, as for an exchange rate or a future that is rolled.
    """
    market = instrument.market
    since = instrument.market.priced_at
    is_read_by_others = (
        instrument.index in desk.rates.converted_by or instrument.spec.roll_to or instrument.name in desk.predecessors
    )
    # Each tick also counts while a fill is valued at its own price, or once the awaited bar has closed.
    if is_read_by_others or instrument.markup.multiple != 1.0 or market.bars >= instrument.watched_bar:
        return Quiet()
    # The range ends when a tick could take over from a silent feed of bars, or complete the forming bar.
    if market.source == FROM_BARS:
        until = (market.closed_until + 2 * desk.bar_s) * NS_PER_S
    elif market.source >= FROM_QUOTES and market.forming:
        until = min(
            market.forming.end * NS_PER_S, instrument.calendar.closes_at(since) if instrument.calendar else NEVER
        )
    else:
        return Quiet()
    # It also ends when a tick could start or end the scoring of a voter's call.
    if predictions := _scored_by_ticks(desk, instrument):
        since = max(since, predictions.last_start)
        until = min(until, predictions.next_end)
    return Quiet(instrument.quiet_from, instrument.quiet_to, since, until)


def _scored_by_ticks(desk: Desk, instrument: InstrumentState) -> Predictions | None:
    """Return an instrument's open calls, unless they are scored on daily bars."""
    return desk.voting.outcomes.of.get(instrument.name) if desk.bar_s < DAY_S else None


def horizon(desk: Desk, frame: Frame, lo: int, until: int) -> int:
    """Return the end index (exclusive) of the ticks from row `lo` on that are candidates for processing in bulk.

    They end before the time `until` in ns, the next timer, the end of the bar and the rolling loss's next time slot,
    and at the latest with the day of the daily loss.
    """
    if desk.watches_losses:
        until = min(until, desk.breakers.day_end + 1)
    ends = ((desk.now // step + 1) * step for step in (desk.bar_s * NS_PER_S, losses.SLOT_NS))
    return lo + int(frame.observed_at[lo : lo + MOST_ROWS].searchsorted(min(until, desk.due, *ends)))


def skip_ticks(desk: Desk, frame: Frame, lo: int, hi: int) -> int:
    """Apply the quiet ticks from row `lo` on. Return the index of the first row that needs a decision, or else `hi`."""
    # A book whose bars arrive late must see each row.
    if desk.has_late_bars:
        return lo
    ticks = frame.cut(lo, hi)
    values = ticks.values
    # A quote's price is midway between its bid and its ask.
    prices = np.where(ticks.kind == QUOTE, 0.5 * (values[:, 0] + values[:, 1]), values[:, 0])
    indices = np.bincount(ticks.instrument).nonzero()[0].tolist()
    rows_of = {desk.instrument_list[index]: (ticks.instrument == index).nonzero()[0] for index in indices}

    # Skip up to the first tick that matters to its own instrument, or to the book's equity.
    is_loud = _loud_ticks(desk, ticks, prices, rows_of)
    count = int(is_loud.argmax()) if is_loud.any() else len(ticks)
    if count and desk.watches_losses:
        gains = _gains(desk, prices, rows_of)
        count = losses.follow_ticks(desk, gains[:count], ticks.observed_at[:count])
    if not count:
        return lo

    for instrument, rows in rows_of.items():
        skipped = rows[: rows.searchsorted(count)]
        if len(skipped):
            _apply_ticks(desk, instrument, ticks, skipped, prices[skipped])
    desk.seq += count
    desk.priced_seq = desk.seq
    desk.now = max(desk.now, ticks.observed_at.item(count - 1))
    return lo + count


def _loud_ticks(desk: Desk, ticks: Frame, prices: Floats, rows_of: dict[InstrumentState, Ints]) -> NDArray[np.bool_]:
    """Return for each row whether it is outside its instrument's quiet range, is a bar, or may trip a breaker."""
    is_loud: NDArray[np.bool_] = ticks.kind == BAR
    if most_bps := desk.book.breakers.max_spread_bps:
        spreads = ticks.values[:, 1] - ticks.values[:, 0]
        is_loud |= (ticks.kind == QUOTE) & (10_001.0 * spreads > most_bps * abs(prices))  # with a margin for rounding

    for instrument, rows in rows_of.items():
        quiet = quiet_of(desk, instrument)
        own_prices = prices[rows]
        times = ticks.occurred_at[rows]
        is_loud[rows] |= (
            (own_prices < quiet.low) | (own_prices > quiet.high) | (times < quiet.since) | (times >= quiet.until)
        )
        if instrument.market.source == FROM_QUOTES:  # trades take over
            is_loud[rows] |= ticks.kind[rows] == TRADE
        if most_pct := desk.book.breakers.max_move_pct:
            is_loud[rows] |= markets.may_be_fast(instrument, own_prices, most_pct)
    return is_loud


def _gains(desk: Desk, prices: Floats, rows_of: dict[InstrumentState, Ints]) -> Floats:
    """Return the change of the book's equity with each tick."""
    gains = np.zeros(len(prices))
    for instrument, rows in rows_of.items():
        # `units` is what equity gains if the instrument's price rises by 1.
        units = desk.breakers.units.get(instrument.name)
        if units and instrument.name in desk.active:
            own_prices = prices[rows]
            gains[rows] = units * (own_prices - np.concatenate(([instrument.market.price], own_prices[:-1])))
    return gains


def _apply_ticks(desk: Desk, instrument: InstrumentState, ticks: Frame, rows: Ints, prices: Floats) -> None:
    """Show the quiet ticks of one instrument to each stage that follows prices."""
    record_ticks(instrument.market, ticks, rows, prices)
    if predictions := _scored_by_ticks(desk, instrument):
        scoring.follow_range(predictions, float(prices.max()), float(prices.min()))
    if desk.book.breakers.max_move_pct:
        markets.follow_ticks(desk, instrument, prices, np.minimum(ticks.occurred_at, ticks.observed_at)[rows])


# Bars


def are_regular_bars(desk: Desk, frame: Frame) -> bool:
    """Return whether a book can take these rows as `RegularBars`: all have its length, and arrive at their end."""
    # A book that rolls futures (`predecessors`) must compare their prices at each bar.
    if not desk.is_punctual or desk.predecessors:
        return False
    has_length = (frame.kind == BAR) & (frame.values[:, 5] == desk.bar_s * NS_PER_S)
    return bool((has_length & (frame.observed_at == frame.occurred_at)).all())


class RegularBars:
    """The rows [lo, hi) of a frame, for which `are_regular_bars` holds.

    Attributes:
        next_row: The frame's first row that `take` has not applied.
    """

    def __init__(self, desk: Desk, frame: Frame, lo: int, hi: int) -> None:
        """Prepare the bars. Nothing is applied yet."""
        self._desk = desk
        self._frame = frame
        self._lo = lo
        self.next_row = lo
        part = frame.cut(lo, hi)
        starts = starts_of(desk, part)
        calendars = [each.calendar for each in desk.instrument_list]
        bars = bars_of(calendars, desk.bar_s, starts, part.instrument, part.values[:, :5])
        self._bars: Bars = list(zip(repeat(0), part.instrument.tolist(), bars))

        # A moment has the rows of one time. The frame's last one may go on in the next frame.
        following = frame.observed_at[lo + 1 : hi + 1]
        ends_moment = np.zeros(hi - lo, np.bool_)
        ends_moment[: len(following)] = following > part.observed_at[: len(following)]
        closed_at = np.minimum(part.occurred_at, (starts + desk.bar_s) * NS_PER_S)
        columns = starts.tolist(), closed_at.tolist(), ends_moment.tolist()
        self._rows = list(zip(part.rows(), bars, *columns, strict=True))

    def take(self, lo: int, until: int, limits: Sequence[tuple[int, int, float, float]]) -> Iterator[Bars]:
        """Apply the bars from row `lo` on, and yield those of each moment once it is complete.

        This ends with the moment after which the desk must decide. It also ends before a bar that is observed at or
        after `until`, that overlaps the one before, or that is beyond the `limits` of its instrument's orders. Raises
        StoppedError if the desk fails.
        """
        desk = self._desk
        listed = desk.instrument_list
        rows = self._rows
        is_watched = desk.watches_prices or desk.has_voters
        watches_losses = desk.watches_losses
        first = lo - self._lo
        self.next_row = lo

        for n in range(first, len(rows)):
            row, bar, start, closed_at, ends_moment = rows[n]
            _, index, _, _, now, _, _ = row
            instrument = listed[index]
            market = instrument.market
            # A bar may affect an order at the simulated venue after this time, or if it reaches one of these prices.
            _, bars_matter_after, below, above = limits[index]
            if now >= until or now > desk.due or now > bars_matter_after or bar.low <= below or bar.high >= above:
                return
            if start < market.closed_until or market.source != FROM_BARS:
                return

            # This is what `on_market_data` does with such a bar.
            self.next_row += 1
            desk.seq += 1
            desk.priced_seq = desk.seq
            if now > desk.now:
                if watches_losses:
                    losses.before_time_passes(desk, now)
                desk.now = now
            record_regular_bar(desk, market, row, bar, start, closed_at)

            is_quiet = (
                market.bars < instrument.watched_bar and instrument.quiet_from <= bar.close <= instrument.quiet_to
            )
            if is_watched or watches_losses or desk.dirty or not is_quiet:
                self._review(instrument, row, bar)
            if ends_moment:
                yield self._bars[first : n + 1]
                first = n + 1

    def _review(self, instrument: InstrumentState, row: Row, bar: Bar) -> None:
        """Show a bar that is not quiet to the other stages. Raises StoppedError if one fails, as `step` would."""
        desk = self._desk
        market = instrument.market
        try:
            review_price(desk, instrument, row, (candle_of(bar, desk.bar_s),), market.price_before, market.close_before)
        except Exception as error:
            raise stopped(self._frame.event(self.next_row - 1, desk.book.name, desk.seq), error) from error

    def taken_since(self, lo: int) -> Bars:
        """Return the bars that `take` has applied from the frame's row `lo` on."""
        return self._bars[lo - self._lo : self.next_row - self._lo]

    def unfinished_since(self, lo: int) -> Bars:
        """Return those of them whose moment is not complete."""
        first = self.next_row
        # The last item of a prepared row says whether it ends its moment.
        while first > lo and not self._rows[first - 1 - self._lo][-1]:
            first -= 1
        return self.taken_since(first)


def skip_bars(desk: Desk, stretch: Stretch, limits: Sequence[tuple[int, int, float, float]]) -> Stretch:
    """Apply regular bars that are quiet and within `limits`, until a breaker asks for a decision. Return those."""
    # If a stage must see each bar, they are taken one by one. Otherwise they are recorded in bulk.
    if desk.watches_prices or desk.watches_losses or desk.has_voters or desk.dirty:
        width = len(stretch.indexes)
        bars = RegularBars(desk, stretch.frame, stretch.lo, stretch.first(MOST_WATCHED_ROWS // width + 2).hi)
        deque(bars.take(stretch.lo, NEVER, limits), 0)  # runs the generator to its end
        return stretch.first((bars.next_row - stretch.lo) // width)

    record_bars(desk, stretch)
    desk.now = stretch.times.item(-1)
    desk.seq += stretch.hi - stretch.lo
    desk.priced_seq = desk.seq
    return stretch


def starts_of(desk: Desk, bars: Frame) -> Ints:
    """Return when each bar starts, in s. A daily bar starts at its date, whatever time of day its feed has given it."""
    starts = bars.number // NS_PER_S
    if desk.bar_s >= DAY_S:
        for n in np.flatnonzero(starts % DAY_S).tolist():
            if calendar := desk.instrument_list[bars.instrument.item(n)].calendar:
                starts[n] = date_of(calendar, starts.item(n), desk.bar_s)
    return starts
