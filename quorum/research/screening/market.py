"""The market data that all settings of a sweep share, as tables with a row per bar and a column per instrument."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from decimal import localcontext
from functools import cached_property
from math import nan
from typing import NamedTuple

import numpy as np

from quorum.agents.desk import Desk
from quorum.agents.ingestion.corporate_actions import on_corporate_action
from quorum.agents.ingestion.indicators import scale_indicators, update_indicators
from quorum.agents.skipping import are_regular_bars, bar_starts_s
from quorum.ledger.money import CONTEXT
from quorum.market.bars import Candle
from quorum.market.calendar import strategy_calendars
from quorum.market.frame import Floats, Frame, Ints
from quorum.replay.exchange.bar_path import may_have_closed
from quorum.replay.exchange.matching import LONGEST_OPENING_NS, OPENING_SHARE
from quorum.replay.foresight.history import on_local_clock
from quorum.research.screening.allow_list import NeedsEngineError
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.corporate_actions import CorporateActionApplied, CorporateActionTaken
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.series.dates import bars_of
from quorum.series.define import Bar
from quorum.strategies.host.published import has_revisions, newest_at

BARS_AT_ONCE = 16_384
"""Number of a rule's `Bar` objects that are in memory. Each takes about 400 bytes."""


class Action(NamedTuple):
    """A split, a dividend or a delisting of the instrument with the index `k`."""

    k: int
    taken: CorporateActionTaken
    applied: CorporateActionApplied
    """As it applies to a book without a position."""


class ScreenedBars:
    """Regular bars of instruments that share a calendar, with their corporate actions. Times are in ns.

    Attributes:
        times: When the bars of each row close. `starts` has the start of their period, in s.
        has_bar: Whether an instrument has a bar in a row. If not, its `open`, `high`, `low` and `volume` are NaN.
        price: The last price once a row has closed, adjusted for the actions since; 0 before the first bar.
        can_fill: Whether an order can fill in a row, which takes a bar that shows no suspension.
        actions_before: By row, the actions between the previous close and this row's open.
        actions_at_close: By row, the actions at the very time of its close. They follow the strategy's answer.
        marks: The times of the equity curve. `mark_rows` has the newest row at each.
        midnights: The midnights UTC from the first close until the last. `night_prices` has the last prices at each.
    """

    def __init__(self, book: Book, frames: Sequence[Frame], inputs: Iterable[Event]) -> None:
        """Lay out the data for books with these instruments and intervals. Raises NeedsEngineError."""
        desk = Desk(book)
        if not (frames and all(are_regular_bars(desk, frame) for frame in frames)):
            raise NeedsEngineError("the archive has ticks, late bars, or bars of another length than features.bar_s")
        if any(frame.spreads is not None for frame in frames):
            raise NeedsEngineError("the bars have a bid and an ask")
        self.bar_s = desk.bar_s
        self.clock = desk.instrument_list[0].clock
        self._calendar = desk.instrument_list[0].calendar
        self._instrument = book.instruments[0]
        self._strategy_calendar = strategy_calendars(book)[0]
        self._series = frames[0].series
        self._local_starts: dict[str, Ints] = {}
        self._newest_bars: tuple[int, list[Bar]] = -1, []

        self._lay_out(desk, Frame.joined(frames, desk.instrument_ids))
        self._find_opens()
        self._find_suspensions(book)

        every = book.mark_every_min * NS_PER_MIN
        first = self.times.item(0)
        last = self.times.item(-1)
        multiples = np.arange(first // every + 1, -(-last // every)) * every
        self.marks: Ints = np.concatenate(([first], multiples, [last]))
        self.mark_rows = self.times.searchsorted(self.marks, "right") - 1

        # A run goes on until the mark after its last bar.
        self.actions_before: dict[int, list[Action]] = defaultdict(list)
        self.actions_at_close: dict[int, list[Action]] = defaultdict(list)
        self.applied: dict[str, list[CorporateActionApplied]] = {}
        for event in inputs:
            if event.observed_at <= -(-last // every) * every:
                self._add_input(desk, event)
        self.actions_before = dict(self.actions_before)
        self.actions_at_close = dict(self.actions_at_close)
        self._find_nights()

    def __len__(self) -> int:
        """Return the number of rows."""
        return len(self.times)

    @cached_property
    def closes(self) -> Floats:
        """The closes by row and instrument, with NaN where there is no bar."""
        closes: Floats = np.where(self.has_bar, self.price, np.nan)
        return closes

    @cached_property
    def first_range_rows(self) -> Ints:
        """For each instrument, the first row whose high is above its low; the number of rows if it has only closes."""
        has_range = self.high > self.low
        rows: Ints = np.where(has_range.any(axis=0), has_range.argmax(axis=0), len(self))
        return rows

    def local_starts(self, zone: str) -> Ints:
        """Return when each row's period starts, in ns, on the clock of a time zone. Daily bars have only dates."""
        if zone not in self._local_starts:
            starts = self.starts * NS_PER_S
            self._local_starts[zone] = starts if self.bar_s * NS_PER_S >= NS_PER_DAY else on_local_clock(starts, zone)
        return self._local_starts[zone]

    def _lay_out(self, desk: Desk, frame: Frame) -> None:
        self.times, firsts, rows = np.unique(frame.observed_at, return_index=True, return_inverse=True)
        starts = bar_starts_s(desk.instrument_list, frame, desk.bar_s)
        self.starts = starts[firsts]
        self._numbers = frame.number[firsts]
        shape = len(self.times), len(desk.instrument_list)
        self.has_bar = np.zeros(shape, np.bool_)
        self.has_bar[rows, frame.instrument] = True

        is_aligned = (frame.number == self._numbers[rows]).all() and self.has_bar.sum() == len(frame)
        if len(self.times) <= 1 or not is_aligned or (np.diff(self.starts) < self.bar_s).any():
            raise NeedsEngineError("the archive has a single bar, or bars that overlap")
        if (frame.values[:, :4] <= 0).any():
            raise NeedsEngineError("the archive has prices that are not above 0")

        table = np.full((5, *shape), np.nan)
        table[:, rows, frame.instrument] = frame.values[:, :5].T
        self.open, self.high, self.low, self._close, self.volume = table
        self.newest_rows = np.maximum.accumulate(np.where(self.has_bar, np.arange(shape[0])[:, None], 0))
        """The row of each instrument's newest bar; 0 before its first."""
        self.price = np.nan_to_num(np.take_along_axis(self._close, self.newest_rows, axis=0))

    def _find_opens(self) -> None:
        """Work out when trading begins in each row, as the simulated exchange does."""
        length = self.bar_s * NS_PER_S
        opens = self.times - length
        closes = self.times
        if self._calendar:
            opens, closes = self._calendar.trading_span(self._numbers, self.times, np.full(len(self), length))
        is_cut = (length < NS_PER_DAY) & (opens != self._numbers)
        if ((opens >= closes) | (closes < self.times) | is_cut).any() or (opens[1:] < self.times[:-1]).any():
            raise NeedsEngineError("the archive has bars that lie partly outside the sessions of their calendar")

        self.pause: Ints = np.append(0, opens[1:] - self.times[:-1])
        """The time from the previous close to each row's open."""
        self.lengths: Ints = closes - opens
        """For how long each row's bars were traded."""
        self._opening = np.minimum(OPENING_SHARE * self.lengths, LONGEST_OPENING_NS)

    def _find_nights(self) -> None:
        """Work out the prices at which the simulated exchange charges each night."""
        self._first_day = -(-self.times.item(0) // NS_PER_DAY)
        self.midnights: Ints = np.arange(self._first_day * NS_PER_DAY, self.times.item(-1), NS_PER_DAY)
        following = self.times.searchsorted(self.midnights, "right")
        self.has_nights_in_bars = bool((self.times[following] - self.lengths[following] < self.midnights).any())

        # An action changes the price from its own time on, which may lie between two nights.
        self.night_prices: Floats = self.price[following - 1]
        at_closes = [(row + 1, actions) for row, actions in self.actions_at_close.items()]
        for row, actions in (*at_closes, *self.actions_before.items()):
            until = following.searchsorted(row, "right")
            for k, taken, applied in actions:
                self.night_prices[self.nights_before(taken.observed_at) : until, k] = float(applied.price)

    def nights_before(self, at: int) -> int:
        """Return the number of `midnights` before a time."""
        return min(max(-(-at // NS_PER_DAY) - self._first_day, 0), len(self.midnights))

    def _find_suspensions(self, book: Book) -> None:
        had_volume = np.logical_or.accumulate(self.volume > 0)
        before = np.vstack([np.zeros_like(self.price[:1]), self.price[:-1]])
        is_unchanged = (before == 0) | (before == self._close)
        is_suspended = (self.volume == 0) & (self.high == self.low) & (had_volume | is_unchanged)
        self.can_fill = self.has_bar & ~(is_suspended & [each.has_volume for each in book.instruments])

    def _add_input(self, desk: Desk, event: Event) -> None:
        """Apply a corporate action to the prices, and note its row. A text changes nothing in such a book."""
        if isinstance(event, NewsPublished | TweetPosted):
            return
        if not isinstance(event, CorporateActionTaken):
            raise NeedsEngineError(f"the archive has events of the type {type(event).__name__}")
        instrument = desk.instruments.get(event.key)
        if instrument is None:
            return

        k = instrument.index
        row = int(self.times.searchsorted(event.observed_at, "right"))
        newest = self.newest_rows.item(row - 1, k) if row else 0
        if row and self.has_bar[newest, k] and instrument.market.priced_at != self.times[newest]:
            instrument.market.price = self._close.item(newest, k)
            instrument.market.priced_at = self.times.item(newest)
        desk.now = event.observed_at
        with localcontext(CONTEXT):
            applied = on_corporate_action(desk, instrument, event)
        if applied is None:
            return

        self.applied.setdefault(event.key, []).append(applied)
        if row and self.times[row - 1] == event.observed_at:
            self.actions_at_close[row - 1].append(Action(k, event, applied))
        else:
            self.actions_before[row].append(Action(k, event, applied))
        if applied.action != "delisting" and instrument.market.price:
            until = self.newest_rows[:, k].searchsorted(newest, "right")
            self.price[row:until, k] = instrument.market.price

    def gets_open(self, row: int, delay_ns: int) -> bool:
        """Return whether an order that arrives so long after the previous close fills at a row's open."""
        return row >= len(self) or bool(delay_ns <= self.pause[row] or delay_ns < self._opening[row])

    def may_gap(self, row: int) -> bool:
        """Return whether the only market may have been closed before a row, so that a take-profit gains from a gap."""
        ended_at = self.times.item(row - 1)
        starts_at = ended_at + self.pause.item(row)
        return may_have_closed(self._instrument, self._calendar, ended_at, starts_at, self.bar_s * NS_PER_S)

    def series(self, name: str, before: float = 0.0) -> Floats:
        """Return a published series as it is known at each close, with `before` until its first value."""
        rows = self._series.get(name)
        if rows is None or has_revisions(rows):
            raise NeedsEngineError(f"the series {name} is missing, or has revisions")
        values: Floats = np.append(before, rows.value)[newest_at(rows, self.times, self.has_bar.shape[1])]
        return values

    # The only instrument

    @cached_property
    def lists(self) -> list[list[float]]:
        """Open, high, low, close and `can_fill` as lists, which a Python loop reads faster than arrays."""
        return [each[:, 0].tolist() for each in (self.open, self.high, self.low, self._close, self.can_fill)]

    def average_ranges(self, desk: Desk) -> list[float]:
        """Let a warmed-up desk count all bars, and return its ATR at each close; NaN until the period is full."""
        market = desk.instrument_list[0].market
        opens, highs, lows, closes, _ = self.lists
        atrs = []
        for row, prices in enumerate(zip(opens, highs, lows, closes, strict=True)):
            for action in (*self.actions_at_close.get(row - 1, ()), *self.actions_before.get(row, ())):
                scale_indicators(market, action.applied.factor)
            update_indicators(desk, market, Candle(0, 0, *prices, 0.0))
            atrs.append(market.atr if market.bars >= desk.book.features.atr else nan)
        return atrs

    def bars_around(self, row: int) -> tuple[int, list[Bar]]:
        """Return some of the bars that a rule receives, among them that of `row`, and the row of the first."""
        first = row - row % BARS_AT_ONCE
        if self._newest_bars[0] != first:
            rows = slice(first, first + BARS_AT_ONCE)
            prices = np.hstack([each[rows] for each in (self.open, self.high, self.low, self._close, self.volume)])
            places = np.zeros(len(prices), np.int64)
            self._newest_bars = first, bars_of([self._strategy_calendar], self.bar_s, self.starts[rows], places, prices)
        return self._newest_bars
