"""What the strategy of a book with one instrument wants, bar by bar, given what has become of its trades."""

from abc import ABC, abstractmethod
from bisect import bisect_right
from math import inf, isnan
from typing import Any, Self

import numpy as np

from quorum.agents.goals.sizer import max_target_size
from quorum.research.screening.allow_list import NeedsEngineError
from quorum.research.screening.market import Action, ScreenedBars
from quorum.research.screening.targets import first_stated
from quorum.schemas.book.book import Book
from quorum.series.define import FLAT, REMOVE, Want
from quorum.series.streaming import Bars
from quorum.strategies.columns.answers import Answer
from quorum.strategies.columns.names import FLAGS, SIGNALS
from quorum.strategies.host.columns import after_flags
from quorum.strategies.host.rules import NUMBERS
from quorum.strategies.host.strategy import StrategyHost
from quorum.strategies.host.wants import checked

LEVELS = "stop", "take_profit", "stop_pct", "take_profit_pct"
_OTHER_TERMS = tuple(name for name in Want._fields if name not in ("position", "reason", *LEVELS))


class ScreenedAnswers(ABC):
    """Keeps `last` and the lock after a trade's end, as `strategies.host.rules.RuleCaller` does for market orders."""

    def __init__(self, book: Book, market: ScreenedBars, *, reenters: bool) -> None:
        """Start flat."""
        self._market = market
        self._reenters = reenters
        self._is_shortable = book.instruments[0].shortable
        self._largest = max_target_size(book.risk)
        self._standing: Want | None = None
        self._last = 0.0
        self._locked = 0
        self._carried: Want | None = None
        """What stands from a lead-in, until the first answer."""
        self.first_row: int | None = None
        """The row at which the strategy had warmed up or gave its first signal."""
        self.shares = 1.0
        """How many shares one has become. A strategy names its prices per share of the start."""

    @abstractmethod
    def next_change(self, row: int, until: int, below: float, above: float) -> tuple[int, Want | None]:
        """Answer the bar of `row`, and then the following ones before `until`, up to the first new answer.

        It also ends before a bar that reaches the price `below` or `above`. Return the last row that was answered, and
        its answer if that is new. Raises NeedsEngineError, or what the strategy raises.
        """

    def follow(self, action: Action) -> None:
        """Take note of a split or a dividend."""
        self.shares *= action.applied.new_shares / action.applied.old_shares if action.applied.action == "split" else 1

    def end_trade(self, side: int) -> None:
        """Take note that a stop or a take-profit has ended a trade, or has kept it from opening."""
        self._standing = None
        self._last = 0.0
        self._locked = 0 if self._reenters else side

    def follow_lead_in(self, earlier: Self, entry: Want | None) -> None:
        """Go on from the end of a lead-in. `entry` opens the trade that was open then, if there was one."""
        self._standing = entry or earlier._standing
        self._carried = self._standing
        self._last = earlier._last
        self._locked = earlier._locked

    def _if_new(self, answer: Any) -> Want | None:
        carried = self._carried
        self._carried = None
        if answer is None or (isinstance(answer, NUMBERS) and answer == self._last):
            self._locked = 0
            return carried
        if type(answer) in (list, tuple):
            raise NeedsEngineError("strategy.rule returns several orders")
        want = checked(answer)
        if type(answer) is Want:
            _check_simple(want)
        if want.position * self._locked > 0.0:
            return None
        self._locked = 0
        if not abs(want.position) <= self._largest:
            raise NeedsEngineError("strategy.rule returns a position that is too large")
        if want.position < 0.0 and not self._is_shortable:
            want = Want(0.0)
        if want == self._standing:
            return carried
        self._standing = want
        self._last = want.position
        return want


def _check_simple(want: Want) -> None:
    for name in _OTHER_TERMS:
        if getattr(want, name):
            raise NeedsEngineError(f"strategy.rule returns a Want with `{name}`")
    if REMOVE in (want.stop, want.take_profit):
        raise NeedsEngineError("strategy.rule removes a stop or a take-profit")


class RuleAnswers(ScreenedAnswers):
    """Calls a `@rule` on every bar, with the indicators that the full engine would give it."""

    def __init__(self, book: Book, market: ScreenedBars, host: StrategyHost) -> None:
        """Take a strategy that is warmed up. Raises NeedsEngineError if it reads more than bars and series."""
        super().__init__(book, market, reenters=bool(host.definition.reenters))
        self._inputs = host.inputs
        self._rule = host.rules[0]
        self._newest: Bars = []
        if self._inputs.graph.reads("position", "tone"):
            raise NeedsEngineError("strategy.rule reads `position` or texts")
        if len(self._inputs.graph.timeframes) > 1:
            raise NeedsEngineError("strategy.rule reads bars that are longer than features.bar_s")

    def next_change(self, row: int, until: int, below: float, above: float) -> tuple[int, Want | None]:
        """Call the rule on each of these bars. See `ScreenedAnswers.next_change`."""
        inputs = self._inputs
        rule = self._rule
        first, bars = self._market.bars_around(row)
        times = self._market.times
        has_actions = inputs.have_actions
        reads_only_indicators = not (inputs.graph.series or inputs.histories)
        update_indicators = inputs.indicators.update
        want = None

        for n in range(row - first, min(until - first, len(bars))):
            bar = bars[n]
            if (bar.low <= below or bar.high >= above) and n + first > row:
                break
            newest = [(0, 0, bar)]
            if has_actions:
                newest = inputs.adjusted(newest)
            if reads_only_indicators:
                update_indicators(newest)
            else:
                inputs.update(newest, times.item(n + first))
            answered = n + first
            if not rule.is_ready and rule.becomes_ready():
                self.first_row = answered
            if rule.is_ready:
                answer = rule.call(newest[0][2], self._last)
                is_repeated = answer is self._last or (type(answer) is float and answer == self._last)
                if not is_repeated or self._locked or self._carried:
                    want = self._if_new(answer)
                    if want:
                        break
        self._newest = newest
        return answered, want

    def follow_lead_in(self, earlier: Self, entry: Want | None) -> None:
        """Also take the state that the rule declares."""
        super().follow_lead_in(earlier, entry)
        self._rule.state = earlier._rule.state

    def follow(self, action: Action) -> None:
        """Adjust the rule's indicators for a split or a dividend."""
        super().follow(action)
        self._inputs.note_last(self._newest)
        self._inputs.follow_action(action.taken, action.applied)


class ColumnAnswers(ScreenedAnswers):
    """Reads a signal, or the columns of a vectorized strategy. Only the rows at which they change take any time."""

    def __init__(self, book: Book, market: ScreenedBars, columns: Answer) -> None:
        """Take columns with a value or NaN for each row of the market. Raises NeedsEngineError."""
        super().__init__(book, market, reenters=False)
        for name in sorted(columns.keys() - {"position", "size", *FLAGS, *LEVELS}):
            raise NeedsEngineError(f"strategy.rule returns the column {name}")
        self._columns = columns
        self._position = columns.get("position")
        self.first_row = first_stated(np.column_stack([columns[name] for name in SIGNALS if name in columns]))
        self._terms = [(name, columns[name]) for name in LEVELS if name in columns]

        if self._position is None:
            matters = np.any([np.nan_to_num(columns[name]) for name in FLAGS if name in columns], axis=0)
        else:
            matters = np.any(
                [np.diff(np.nan_to_num(each, nan=-9.0), prepend=-9.0) for each in columns.values()], axis=0
            )
        self._changes: list[int] = [*np.flatnonzero(matters).tolist(), len(market)]

    def next_change(self, row: int, until: int, below: float, above: float) -> tuple[int, Want | None]:
        """Read the row, and pass over those that repeat it. See `ScreenedAnswers.next_change`."""
        want = self._if_new(self._answer_at(row))
        if want:
            return row, want

        until = min(until, self._changes[bisect_right(self._changes, row)])
        if below > -inf or above < inf:
            _, highs, lows, *_ = self._market.lists
            for later in range(row + 1, until):
                if lows[later] <= below or highs[later] >= above:
                    return later - 1, None
        return until - 1, None

    def _answer_at(self, row: int) -> Want | float | None:
        position = self._after_flags(row) if self._position is None else self._position.item(row)
        if position is None or isnan(position):
            return None
        if not (position and self._terms):
            return position
        levels = {name: column.item(row) for name, column in self._terms if not isnan(column.item(row))}
        return Want(position, **levels) if levels else position

    def _after_flags(self, row: int) -> float | None:
        self._locked = 0  # unlike a position that stands, each flag is a new signal
        flags = (name in self._columns and self._columns[name].item(row) > 0 for name in FLAGS)
        position = after_flags(self._last, *flags)
        if position and "size" in self._columns:
            size = self._columns["size"].item(row)
            return FLAT if isnan(size) else position * size
        return position
