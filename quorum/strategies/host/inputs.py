"""Keeps everything that a strategy's parameters ask for up to date: indicators, history, series and the position.

A strategy sees prices per share as of its start, so a split makes no jump in any of these. A dividend
lowers the earlier prices, so that a change in price is a total return while the newest price stays real.
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from copy import copy
from decimal import localcontext
from functools import cache, cached_property
from typing import NamedTuple

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from quorum.agents.desk import Desk
from quorum.agents.ingestion.bars import merge_into_bar
from quorum.agents.ingestion.corporate_actions import is_delisted
from quorum.agents.ingestion.text_window import count_and_mean_sentiment
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import CONTEXT
from quorum.market.bar_block import BarBlock
from quorum.market.bars import Candle
from quorum.market.calendar import strategy_calendars
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, base_of
from quorum.schemas.book.book import Book
from quorum.schemas.events.corporate_actions import CorporateActionApplied, CorporateActionTaken
from quorum.series.dates import BarMaker, candle_of
from quorum.series.define import Bar, Definition, Position, Series, across
from quorum.series.define import series as published_series
from quorum.series.dividends import Reinvested
from quorum.series.graph import ALL, OWN, Graph, NodeInput
from quorum.series.parameters import with_settings
from quorum.series.streaming import Bars, Indicators
from quorum.series.warmup import bars_until_warm
from quorum.strategies.columns.definition import ColumnsDefinition
from quorum.strategies.columns.rows import BarStore
from quorum.strategies.host.dividends import PendingDividend, adjust_indicators, owner_of, price_nodes
from quorum.strategies.host.history import Histories, history
from quorum.strategies.host.moments import Closed, Moments, Waiting
from quorum.strategies.host.published import LatestReadings


class Parameters(NamedTuple):
    """A strategy's parameters by name, as values or indicators, and its bar length in s (0 for the book's own)."""

    values: Mapping[str, object]
    every_s: int = 0
    role: str = "rule"
    columns: ColumnsDefinition | None = None

    @classmethod
    def of(cls, strategy: Definition, book: Book) -> Parameters:
        """Return a strategy's parameters with the book's settings. Raises TypeError or ValueError."""
        if isinstance(strategy, ColumnsDefinition):
            role = "portfolio" if strategy.weights else strategy.role
            return cls(strategy.values(book.strategy.settings), role=role, columns=strategy)
        if strategy.role == "rule" and strategy.defaults.get("last", 0) != 0:
            raise TypeError("`last` is the last wanted position; keep state in a parameter of its own: `state=State()`")
        values = with_settings(strategy(), book.strategy.settings).arguments
        return cls(dict(zip(strategy.parameters, values, strict=True)), strategy.every_s, strategy.role)


class Learned(Struct, array_like=True):
    """The saved indicator state of one instrument. It holds only numbers, so it is safe to load from any source."""

    values: dict[str, bytes]
    published: dict[str, tuple[int, float]]
    shares: float
    is_member: bool = True
    last: Candle | None = None
    forming: dict[int, Candle | None] = {}
    """The unfinished bars of longer timeframes, by their length in s."""
    history: dict[int, bytes] = {}
    """The bars that `history(n)` keeps, by their length in s."""
    rows: dict[str, bytes] = {}
    """The bars of a vectorized strategy, by column."""
    dividend: PendingDividend | None = None


class SavedInputs(Struct):
    """A snapshot of a strategy's indicators, history and external series."""

    bar_s: int
    instruments: dict[str, Learned]
    waiting: Waiting
    dividends: list[tuple[str, float, int]]


class StrategyInputs:
    """Keeps one strategy's indicators, history and external series up to date as bars close.

    The caller takes complete periods from `periods`, and passes them through `rounds` and then `update`.
    """

    def __init__(self, desk: Desk, parameters: Parameters) -> None:
        """Raise TypeError or ValueError if the parameters do not fit the book, or what a formula raises."""
        self.desk = desk
        self.parameters = parameters
        names = desk.instrument_ids
        bases = Counter(map(base_of, names))
        self.symbols = [base_of(name) if bases[base_of(name)] == 1 else name for name in names]

        graph = Graph(names, desk.bar_s)
        self.graph = graph
        self.timeframe = graph.timeframe(parameters.every_s)
        """The timeframe of the bars on which the strategy answers, as an index into `graph.timeframes`."""
        self.arguments = {name: self._argument(name, value) for name, value in parameters.values.items()}
        self.read = [each for each in self.arguments.values() if type(each) is NodeInput]
        self.histories = [each for each in self.arguments.values() if isinstance(each, Histories)]
        if parameters.role != "rule" and graph.reads("position"):
            raise TypeError("only a @rule can read `position`")

        columns = self._columns(parameters.columns) if parameters.columns else {}
        self._column_nodes = [graph.nodes[each.node] for each in columns.values()]
        is_portfolio = parameters.role == "portfolio"
        compared = [each for each in self.read if not is_portfolio or graph.nodes[each.node].kind == "window"]
        compared += [each for node in graph.nodes for each in node.inputs]
        self.is_aligned = any(each.instrument != OWN for each in compared)
        """Whether series of several instruments are compared. A missing bar then repeats the last close."""
        self._given_nodes = [
            (NodeInput(node_index), node)
            for node_index, node in enumerate(graph.nodes)
            if node.kind in ("tone", "published", "position")
        ]
        """The nodes whose values do not follow from the bars."""
        self.calendars = strategy_calendars(desk.book)
        maker_of = cache(BarMaker)
        self._bar_makers = [
            [maker_of(calendar, length_s) for calendar in self.calendars] for length_s in graph.timeframes
        ]
        """What turns a `Candle` into the `Bar` that a strategy sees, by timeframe and instrument."""
        self._follows_members = desk.book.has_members or any(map(is_delisted, desk.instrument_list))

        self.indicators = Indicators(graph)
        self.published = LatestReadings(desk, graph.series)
        self._price_nodes = price_nodes(graph.nodes)
        priced = {
            name: owner_of(column, self._price_nodes)
            for name, column in columns.items()
            if column.node in self._price_nodes
        }
        self.rows = BarStore(desk, parameters.columns, self.indicators, columns, priced) if parameters.columns else None
        awaited = (each for each in desk.instrument_list if self.is_aligned or (is_portfolio and each.spec.traded))
        self.moments = Moments(desk, awaited)

        self.shares = [1.0] * len(names)
        """By instrument, how many shares one share has become through splits since the strategy's start."""
        self._last: list[Candle | None] = [None] * len(names)
        """By instrument, the newest bar, with those splits undone."""
        self._forming: list[dict[int, Candle | None]] = [{} for _ in names]
        """By instrument and length in s, the unfinished bars of longer timeframes."""
        self._queued_dividends: list[tuple[str, float, int]] = []
        """Dividends that have come after a bar which still waits in `moments`: instrument, amount, that bar's start."""
        self._pending_dividends: dict[int, PendingDividend] = {}
        """By instrument, the dividend for which the earlier prices are not yet adjusted."""
        self._shown_once: dict[int, Position] = {}
        """By slot, the position from a backtest's lead-in, which the rule sees at its first bar."""
        self._estimate: tuple[object, list[int]] | None = None
        """What `bars_needed` was last estimated from, and the result. A live book asks at every bar."""

    def _argument(self, name: str, value: object) -> object:
        """Add a parameter's indicator to the graph and return its node. Raises TypeError if it does not fit.

        `history(n)` becomes an empty `Histories`, and a plain value stays as it is.
        """
        if isinstance(value, history):
            return Histories(value.bars)
        if not isinstance(value, Series | Definition):
            return value
        if self.parameters.columns:
            return self.graph.add_number_series(name, value, self.timeframe)
        if self.parameters.role != "portfolio":
            return self.graph.argument(name, value, self.timeframe)

        # A portfolio has no instrument of its own, so an indicator needs either `across` or `.of`, but not both.
        inner = value.arguments[0] if isinstance(value, Series) and value.definition is across else value
        found = self.graph.argument(name, inner, 0)
        if not isinstance(found, NodeInput) or (found.instrument == OWN) == (inner is value):
            raise TypeError(f'`{name}` must choose its instruments once: `across(roc(20))` or `roc(20).of("SPY")`')
        return found if inner is value else found._replace(instrument=ALL)

    def _columns(self, definition: ColumnsDefinition) -> dict[str, NodeInput]:
        """Return the series that a strategy over columns reads besides the prices."""
        if self.graph.reads("tone") or self.histories:
            raise TypeError("a strategy over columns cannot read `sentiment`, `texts` or `history`; write a @rule")
        graph = self.graph
        found = {
            name: graph.add_number_series(name, published_series(name, graph.series.get(name)), 0)
            for name in definition.series
        }
        return found | {name: each for name, each in self.arguments.items() if type(each) is NodeInput}

    def is_warm(self, index: int) -> bool:
        """Return whether the instrument with this index has had enough bars for the strategy to be called."""
        return self.indicators.are_ready(self.read, index) and not (self.rows and self.rows.missing(index))

    def bars_needed(self) -> list[int]:
        """Estimate, for each instrument, how many more bars must close until the strategy's indicators have values."""
        indicators = self.indicators
        now_s = self.desk.now // NS_PER_S
        cold = {
            index: bar
            for index, bar in enumerate(self._last)
            if self.is_aligned or not indicators.are_ready(self.read, index)
        }

        # The last estimate holds until a new period begins, or an instrument that is still warming up gets a bar.
        basis = now_s // self.desk.bar_s, cold
        estimated_from, counts = self._estimate or (None, [])
        if estimated_from != basis:
            closes = [bar.close if bar else 0.0 for bar in self._last]
            counts = bars_until_warm(indicators, self.read, closes, now_s)
            self._estimate = basis, counts
        return [max(count, self.rows.missing(index)) if self.rows else count for index, count in enumerate(counts)]

    @property
    def bars_of_history(self) -> int:
        """The number of past bars, in the book's bar length, that fill the strategy's longest `history(n)`.

        For a vectorized strategy, it is the number of bars that a live book loads at its start.
        """
        bars = max([each.most or 0 for each in self.histories], default=self.rows.wanted if self.rows else 0)
        return bars * self.graph.timeframes[self.timeframe] // self.desk.bar_s

    def priced_at(self, instrument: InstrumentState) -> int:
        """Return the time of an instrument's last price in ns, or else the end of its last warm-up bar, or else 0."""
        last = self._last[instrument.index]
        return instrument.market.priced_at or (last.end * NS_PER_S if last else 0)

    # Bars

    def periods(self, closed: Closed, now: int) -> Iterator[Closed]:
        """Add newly closed bars (none at a timeout), and yield the bars of each period that is now complete."""
        for period in self.moments.complete(closed, now):
            yield period

            # A dividend that has waited for one of these bars is applied once the caller has processed them.
            for each in [*self._queued_dividends]:
                name, amount, after = each
                if any((instrument.name, bar.start) == (name, after) for instrument, bar in period):
                    self._queued_dividends.remove(each)
                    self._reinvest(name, amount)

    def rounds(self, closed: Closed) -> Sequence[Bars]:
        """Turn one period's closed bars into groups for `update`, adding the bars of longer timeframes that close too.

        There is usually one group. A longer bar whose last part is missing is noticed only now, and goes into a group
        of its own, before the other.
        """
        if self._follows_members or self.is_aligned:
            closed = self._of_universe(closed)

        overdue: Bars = []
        bars: Bars = []
        for instrument, bar in closed:
            index = instrument.index
            last = self._last[index]
            candle = bar if self.shares[index] == 1.0 else bar.of_shares(self.shares[index])
            if last and candle.start <= last.start:  # the warm-up has brought it, or it was filled in while it was late
                self._last[index] = candle if candle.start == last.start else last
                continue

            self._last[index] = candle
            if index in self._pending_dividends:
                self._adjust_past(index, candle)

            # Timeframe 0 is the book's own bar length, and any others are longer.
            bars.append((0, index, self._bar_makers[0][index].make(candle, index)))
            if len(self._bar_makers) > 1:
                self._extend_longer(instrument, candle, overdue, bars)
        if overdue:
            return (overdue, bars)
        return (bars,) if bars else ()

    @property
    def are_in_step(self) -> bool:
        """Whether a period with a bar of every instrument may take the short way.

        It then needs only `adjusted` before `update`, and neither `periods` nor `rounds`.
        """
        if self._follows_members or self._queued_dividends or len(self._bar_makers) > 1 or self.moments.due < NEVER:
            return False
        pairs = zip(self._last, self.desk.instrument_list, strict=True)
        return all(last and last.end == instrument.market.closed_until for last, instrument in pairs)

    @property
    def have_actions(self) -> bool:
        """Whether a split or a dividend may concern the next bars."""
        return bool(self._pending_dividends) or self.shares.count(1.0) < len(self.shares)

    def adjusted(self, bars: Bars) -> Bars:
        """Return a period's bars with all splits since the strategy's start undone, so that its prices make no jump.

        If a bar is the first after a dividend, this also lowers the earlier prices in the indicators and the history.
        """
        adjusted = bars.copy()
        for place, (_, index, bar) in enumerate(bars):
            if index in self._pending_dividends or self.shares[index] != 1.0:
                candle = candle_of(bar, self.desk.bar_s).of_shares(self.shares[index])
                if index in self._pending_dividends:
                    self._adjust_past(index, candle)

                # Each item is (timeframe, instrument index, bar), and timeframe 0 is the book's own bar length.
                adjusted[place] = 0, index, self._bar_makers[0][index].make(candle, index)
        return adjusted

    def note_last(self, bars: Bars) -> None:
        """Remember these bars as the newest, after some periods have been passed to `update` without `rounds`."""
        for _, index, bar in bars:
            last = candle_of(bar, self.desk.bar_s)
            self._last[index] = last
        if len(bars) > 1:
            self.moments.note_whole_period(last.start)

    @cached_property
    def are_plain_columns(self) -> bool:
        """Whether this is a vectorized strategy that reads only its bars and their series, and so keeps only rows."""
        has_indicators = any(node.kind != "published" for node in self.graph.nodes)
        return bool(self.rows) and not (has_indicators or self.is_aligned or len(self.graph.timeframes) > 1)

    def passable_until(self, indexes: list[int]) -> int:
        """Return the time in ns before which `pass_over` may take further bars of the last moment's instruments."""
        if self._pending_dividends or self._queued_dividends or not self.moments.passes_at_once(len(indexes)):
            return 0
        if self.rows and not self.published.are_tabular:
            return 0
        listed = self.desk.instrument_list
        if not all((last := self._last[k]) and last.end == listed[k].market.closed_until for k in indexes):
            return 0
        later = bisect_right(self._member_times, self.last_start(indexes[0]))
        return self._member_times[later] * NS_PER_S if later < len(self._member_times) else NEVER

    @cached_property
    def _member_times(self) -> list[int]:
        """When an instrument joins or leaves the universe, in s."""
        return sorted({time for each in self.desk.instrument_list for time in each.spec.member_times})

    def last_start(self, index: int) -> int:
        """Return when an instrument's newest bar opened, in s; 0 before its first."""
        last = self._last[index]
        return last.start if last else 0

    def pass_over(self, stretch: BarBlock) -> None:
        """Take all but the last moment of a stretch at once, for a strategy whose only memory of bars is its rows.

        The last moment must then take the usual way, which brings everything else up to date.
        """
        if not self.rows or len(stretch.starts) == 1:
            return
        earlier = stretch.first(-1)
        shares = np.array([self.shares[index] for index in stretch.indexes])[:, None]
        prices = np.concatenate((earlier.prices[..., :4] * shares, earlier.prices[..., 4:] / shares), axis=2)
        series = [self.published.table(node.name, earlier.times, stretch.indexes) for node in self._column_nodes]
        self.rows.extend(stretch.indexes, earlier.starts, prices, series)

    def _of_universe(self, closed: Closed) -> Closed:
        """Update which instruments are members of the universe, and return a period's bars with any gaps filled in.

        Gaps are filled only if series are aligned, and only for members and for those that have just left.
        """
        _, period = closed[0]
        bars = dict(closed)
        is_member = self.indicators.is_member
        for index, (instrument, last) in enumerate(zip(self.desk.instrument_list, self._last, strict=True)):
            was_member = is_member[index]
            if self._follows_members:
                is_member[index] = instrument.spec.is_member(period.start * NS_PER_S) and not is_delisted(instrument)

            is_missing = self.is_aligned and instrument not in bars and (was_member or is_member[index])
            if is_missing and (forming := instrument.market.forming) and forming.start == period.start:
                bars[instrument] = copy(forming)  # no later tick has closed it yet
            elif is_missing and last and last.end <= period.start:
                price = last.close / self.shares[index]
                bars[instrument] = Candle(period.start, period.end, price, price, price, price, 0.0)
        return list(bars.items())

    def _extend_longer(self, instrument: InstrumentState, part: Candle, overdue: Bars, bars: Bars) -> None:
        """Add a bar to the instrument's unfinished bar of each longer timeframe, and collect those that close.

        One that closes with `part` is appended to `bars`, and one that had ended before `part` began to `overdue`.
        """
        index = instrument.index
        forming = self._forming[instrument.index]
        for timeframe, length_s in enumerate(self.graph.timeframes[1:], 1):
            forming[length_s], longer = merge_into_bar(forming.get(length_s), part, self.calendars[index], length_s)
            for bar in longer:
                group = overdue if bar.end <= part.start else bars
                group.append((timeframe, index, self._bar_makers[timeframe][index].make(bar, index)))

    def update(self, bars: Bars, now: int) -> None:
        """Update indicators and history with bars that close together. Raises whatever an indicator raises."""
        if self._given_nodes or self.histories:
            self.published.read_archive(now)
            for timeframe, index, bar in bars:
                self._set_given(timeframe, self.desk.instrument_list[index], bar)
        self.indicators.update(bars)
        if self.rows:
            self.rows.append(bars)

    def _set_given(self, timeframe: int, instrument: InstrumentState, bar: Bar) -> None:
        """Set an instrument's inputs that are not indicators: its position, sentiment, external series and history."""
        values = self.indicators.values
        index = instrument.index
        for series, node in self._given_nodes:
            if node.timeframe == timeframe:
                slot = self.indicators.slot(series, index)
                if node.kind == "position":
                    held = self._position(instrument.routed_listing, self.shares[index], values[slot], bar)
                    values[slot] = self._shown_once.pop(slot, held)
                elif node.kind == "tone":  # `tone` returns the number of texts, and then their sentiment
                    values[slot] = float(count_and_mean_sentiment(self.desk, instrument.name)[node.name == "sentiment"])
                else:
                    values[slot] = self.published.value(node.name, instrument)

        if timeframe == self.timeframe:
            for each in self.histories:
                if self.indicators.is_member[index] or self.symbols[index] in each:  # never a future member
                    each.of(self.symbols[index]).append(bar)

    def position_of(self, index: int) -> Position:
        """Return the position in an instrument that the rule last saw; an empty one if it reads none."""
        return next((self.indicators.values[slot] for slot in self._position_slots(index)), Position())

    def show_once(self, index: int, position: Position) -> None:
        """Let the rule see this position at an instrument's next bar, in place of what the book holds."""
        self._shown_once |= dict.fromkeys(self._position_slots(index), position)

    def _position_slots(self, index: int) -> list[int]:
        return [self.indicators.slot(series, index) for series, node in self._given_nodes if node.kind == "position"]

    def _position(self, instrument: InstrumentState, shares: float, before: Position, bar: Bar) -> Position:
        """Return the `Position` that a rule sees at a bar's close. `before` is what it saw at the bar before."""
        if (trade := instrument.trade) is None:
            return Position()
        with localcontext(CONTEXT):
            quantity, entry_price = map(
                float, trade.pending_roll or (instrument.position_on(trade.side), instrument.entry_price())
            )
        side = float(trade.side)
        entry_price = entry_price * shares

        age = instrument.clock.age
        opened = float(age(0, trade.opened_at) // NS_PER_MIN)
        minutes = max(age(0, instrument.market.priced_at) // NS_PER_MIN - opened, 0.0)

        # A fill may have overtaken the bars of a backlog. Their prices are no gain or loss of that position.
        sizes = quantity / shares, trade.size
        if instrument.market.priced_at < trade.opened_at:
            return Position(side, *sizes, entry_price, float(trade.add_count), opened, 0.0, 0.0, entry_price, 0.0)

        # The best price and the count of bars start over with each trade. Of a bar that began before the trade's first
        # fill, only the close counts.
        is_same_trade = (before.side, before.opened) == (side, opened)
        peak, bars = (before.peak, before.bars) if is_same_trade else (entry_price, 0.0)
        if 60 * minutes < self.desk.bar_s:
            best = bar.close
        elif side > 0.0:
            best = bar.high
        else:
            best = bar.low
        peak = best if side * (best - peak) > 0.0 else peak

        profit_pct = 100.0 * (side * (bar.close - entry_price) / abs(entry_price)) if entry_price else 0.0
        return Position(
            side, *sizes, entry_price, float(trade.add_count), opened, minutes, profit_pct, peak, bars + 1.0
        )

    # Corporate actions and rolls

    def priced_in(self, series: NodeInput, index: int) -> int | None:
        """Return the instrument whose prices a series holds when it is computed for `index`; None if it holds none."""
        if series.node not in self._price_nodes:
            return None
        owner = owner_of(series, self._price_nodes)
        return index if owner == OWN else owner

    def follow_action(self, taken: CorporateActionTaken, action: CorporateActionApplied) -> None:
        """Adjust the inputs for a split or a dividend, including bars that still wait for other markets' bars."""
        instrument = self.desk.instruments[action.instrument]
        if action.action == "split":
            self.shares[instrument.index] *= action.new_shares / action.old_shares
            self.moments.restate(instrument, action.old_shares / action.new_shares)
        elif action.action == "delisting":
            self._follows_members = True
        elif waiting := self.moments.newest(instrument):
            amount = taken.per_share * self.shares[instrument.index]
            self._queued_dividends.append((instrument.name, amount, waiting.start))
        else:
            self._reinvest(instrument.name, taken.per_share * self.shares[instrument.index])

    def _reinvest(self, name: str, amount: float) -> None:
        """Note a dividend per share, for which the earlier prices are adjusted with the next bar.

        It counts as reinvested at the last price less the dividend, as at Yahoo and in LEAN.
        """
        instrument = self.desk.instruments[name]
        values = self.indicators.values
        index = instrument.index
        forming = instrument.market.forming
        last = forming.of_shares(self.shares[index]) if forming else self._last[index]
        if not last or amount >= last.close:
            return

        volume = last.volume if forming else 0.0
        earlier = self._pending_dividends[index].factor if index in self._pending_dividends else 1.0
        factor = earlier * (last.close - amount) / last.close
        self._pending_dividends[index] = PendingDividend(factor, last.close, volume)

        if dividends := self.graph.dividends:
            slot = self.indicators.slot(dividends, index)
            before = values[slot]
            due = before.due * last.close / (last.close - amount)
            values[slot] = Reinvested(before.shares, due, last.close, volume)

    def _adjust_past(self, index: int, bar: Candle) -> None:
        """Lower an instrument's earlier prices for its pending dividend, if `bar` has a price from after it."""
        factor, close, volume = self._pending_dividends[index]
        if bar.close == close and bar.volume in (0.0, volume):  # it only repeats the last price from before
            return
        del self._pending_dividends[index]

        adjust_indicators(self.indicators, self._price_nodes, index, factor)
        for length_s, longer in self._forming[index].items():
            if longer:
                self._forming[index][length_s] = replace(longer.of_shares(factor), volume=longer.volume)
        for each in self.histories:
            if self.symbols[index] in each:
                each[self.symbols[index]].adjust(factor)
        if self.rows:
            self.rows.note_dividend(index, bar.start, factor)

    def follow_roll(self, old: int, new: int, spread: float) -> None:
        """Carry a position's peak price and age over a futures roll, from the instrument index `old` to `new`.

        The peak is shifted by `spread`, the new contract's price minus the old one's.
        """
        values = self.indicators.values
        for source, target in zip(self._position_slots(old), self._position_slots(new), strict=True):
            values[target] = values[source]._replace(peak=values[source].peak + spread)

    # Snapshots

    def saved(self) -> SavedInputs:
        """Return a snapshot of the indicators, history and series.

        Unfinished bars are shared with it, and not copied.
        """
        learned = {each.name: self._learned(each.index) for each in self.desk.instrument_list}
        return SavedInputs(self.desk.bar_s, learned, self.moments.saved(), self._queued_dividends)

    def _learned(self, index: int) -> Learned:
        """Return the state of one instrument's inputs, for a snapshot."""
        symbol = self.symbols[index]
        indicators = self.indicators
        longest = max((each[symbol] for each in self.histories if symbol in each), key=len, default=None)
        return Learned(
            values=indicators.saved(index),
            published=self.published.known[index],
            shares=self.shares[index],
            is_member=indicators.is_member[index],
            last=self._last[index],
            forming=self._forming[index],
            history={self.graph.timeframes[self.timeframe]: longest.saved()} if longest else {},
            rows=self.rows.saved(index) if self.rows else {},
            dividend=self._pending_dividends.get(index),
        )

    def restore(self, saved: SavedInputs) -> None:
        """Continue from a state. If that was saved under other settings, take what still applies."""
        instruments = self.desk.instruments
        has_same_bars = saved.bar_s == self.desk.bar_s
        self._estimate = None
        self._follows_members |= any(map(is_delisted, self.desk.instrument_list))

        # With another bar length, only the external series and the splits still apply.
        for name, each in saved.instruments.items():
            if name in instruments:
                learned = each if has_same_bars else Learned({}, each.published, each.shares)
                self._learn(instruments[name].index, learned)
        if has_same_bars:
            self.moments.restore(saved.waiting)
            self._queued_dividends = [
                (name, amount, after) for name, amount, after in saved.dividends if name in instruments
            ]

    def _learn(self, index: int, learned: Learned) -> None:
        """Restore one instrument's inputs from a snapshot, leaving out the series and timeframes that are not read."""
        self.indicators.restore(index, learned.values)
        self.indicators.is_member[index] = learned.is_member or not self._follows_members
        self.published.known[index] = {
            name: each for name, each in learned.published.items() if name in self.graph.series
        }

        self.shares[index] = learned.shares
        self._last[index] = learned.last
        self._forming[index] = {
            length_s: bar for length_s, bar in learned.forming.items() if length_s in self.graph.timeframes
        }
        self._pending_dividends.pop(index, None)
        if learned.dividend:
            self._pending_dividends[index] = learned.dividend

        if self.rows:
            self.rows.restore(index, learned.rows)
        if bars := learned.history.get(self.graph.timeframes[self.timeframe]):
            for each in self.histories:
                each.of(self.symbols[index]).restore(bars)
