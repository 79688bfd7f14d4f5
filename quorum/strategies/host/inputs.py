"""Keeps everything that a strategy's parameters ask for up to date: indicators, history, series and the position.

A strategy sees prices per share as of its start, so a split makes no jump in any of these.
"""

from __future__ import annotations

from collections import Counter
from decimal import localcontext
from math import nan
from typing import Any

from quorum.agents.common.money import CONTEXT
from quorum.agents.desk import Desk, Holding
from quorum.agents.ingestion.bars import extend
from quorum.agents.ingestion.corporate_actions import is_delisted
from quorum.agents.ingestion.text_window import tone
from quorum.agents.series.define import Bar, Definition, Position, Series, across, valued
from quorum.agents.series.dividends import Reinvested, reinvested
from quorum.agents.series.graph import ALL, OWN, Builder, Input, with_settings
from quorum.agents.series.quoted import QUOTED, of_quote
from quorum.agents.state.trading import Candle
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, base_of
from quorum.schemas.events.actions import ActionApplied
from quorum.strategies.host.bar_dates import BarMaker
from quorum.strategies.host.history import Histories, history
from quorum.strategies.host.indicators import Indicators
from quorum.strategies.host.moments import Closed

Bars = list[tuple[int, int, Bar]]
"""Bars that close together, each after its timeframe and its instrument's index."""


class Inputs:
    """The inputs of one strategy in one book."""

    def __init__(self, desk: Desk, strategy: Definition) -> None:
        """Raise TypeError or ValueError if the parameters do not fit the book, or what a formula raises."""
        self._desk, names = desk, list(desk.holdings)
        bases = Counter(map(base_of, names))
        self.symbols = [base_of(name) if bases[base_of(name)] == 1 else name for name in names]
        self.graph = graph = Builder(names, desk.bar_s)
        self.timeframe = graph.timeframe(strategy.every_s)
        """That of the bars on which the strategy answers."""
        given = zip(strategy.parameters, with_settings(strategy(), desk.book.strategy.settings).arguments, strict=True)
        self.arguments = {name: self._argument(strategy, name, value) for name, value in given}
        self.indicators = Indicators(
            graph.nodes, len(graph.timeframes), sorted(range(len(names)), key=names.__getitem__)
        )
        self._tones = [
            (n, x) for n, x in enumerate(graph.nodes) if x.kind == "column" and x.name in ("texts", "sentiment")
        ]
        self._rows_read = dict.fromkeys(graph.series, 0)
        """Of each series in an archive."""
        self.shares = [1.0] * len(names)
        """By instrument, how many shares one has become."""
        self.histories = [each for each in self.arguments.values() if isinstance(each, Histories)]

        read = [each for each in self.arguments.values() if type(each) is Input]
        if strategy.role == "portfolio":
            read = [each for each in read if graph.nodes[each.node].kind == "window"]
        read += [each for node in graph.nodes for each in node.arguments if type(each) is Input]
        self.is_aligned = any(each.instrument != OWN for each in read)
        """Whether series of several instruments are compared. A missing bar then repeats the last close."""
        self._makers = [[BarMaker(x.index, x.calendar, length_s) for x in desk.listed] for length_s in graph.timeframes]
        self._forming: dict[tuple[int, int], Candle | None] = {}
        self._last: list[Candle | None] = [None] * len(names)
        self._published: dict[tuple[str, int], tuple[int, float]] = {}
        """By series and instrument: the time that its value is about, and that value."""
        self._series = [(n, x) for n, x in enumerate(graph.nodes) if x.kind == "column" and x.name in graph.series]
        self._position, self._dividends = (
            next((Input(n) for n, node in enumerate(graph.nodes) if node.function is each.function), None)
            for each in (valued, reinvested)
        )
        self._follows_members = desk.book.has_members

    def _argument(self, strategy: Definition, name: str, value: object) -> object:
        if isinstance(value, history):
            return Histories(value.bars)
        if not isinstance(value, Series | Definition):
            return value
        if strategy.role == "rule":
            return self.graph.argument(name, value, self.timeframe)
        inner = value.arguments[0] if isinstance(value, Series) and value.definition is across else value
        found = self.graph.argument(name, inner, 0)
        if not isinstance(found, Input) or (found.instrument == OWN) == (inner is value):
            raise TypeError(f'`{name}` must choose its instruments once: `across(roc(20))` or `roc(20).of("SPY")`')
        return found if inner is value else found._replace(instrument=ALL)

    # Bars

    def rounds(self, closed: Closed) -> list[Bars]:
        """Return the bars of all timeframes that close with those of a period.

        A longer bar whose last part is missing is noticed only now. It gets a round of its own, before the others.
        """
        if self._follows_members:
            self._note_members(closed[0][1].start * NS_PER_S)
        overdue: Bars = []
        bars: Bars = []
        for holding, bar in self._with_missing(closed) if self.is_aligned else closed:
            k = holding.index
            seen = self._last[k] = bar if self.shares[k] == 1.0 else bar.of_shares(self.shares[k])
            bars.append((0, k, self._makers[0][k].make(seen)))
            if len(self._makers) > 1:
                self._extend_longer(holding, seen, overdue, bars)
        return [overdue, bars] if overdue else [bars]

    def _note_members(self, at: int) -> None:
        self.indicators.is_member[:] = [x.instrument.is_member(at) and not is_delisted(x) for x in self._desk.listed]

    def _with_missing(self, closed: Closed) -> Closed:
        period, bars = closed[0][1], dict(closed)
        for holding, last in zip(self._desk.listed, self._last, strict=True):
            if last and holding not in bars and last.end <= period.start:
                price = last.close / self.shares[holding.index]
                bars[holding] = Candle(period.start, period.end, price, price, price, price, 0.0)
        return list(bars.items())

    def _extend_longer(self, holding: Holding, part: Candle, overdue: Bars, bars: Bars) -> None:
        for timeframe, length_s in enumerate(self.graph.timeframes[1:], 1):
            key, longer = (timeframe, holding.index), list[Candle]()
            self._forming[key] = extend(self._forming.get(key), part, holding.calendar, length_s, longer)
            for bar in longer:
                made = self._makers[timeframe][holding.index].make(bar)
                (overdue if bar.end <= part.start else bars).append((*key, made))

    def update(self, bars: Bars) -> None:
        """Take in a round of bars."""
        if self._position or self._series or self._tones or self.histories:
            for timeframe, k, bar in bars:
                self._give(timeframe, k, bar)
        for stage in self.indicators.stages:
            for timeframe, k, bar in bars:
                for update in stage[timeframe][k]:
                    update(bar)

    def _give(self, timeframe: int, k: int, bar: Bar) -> None:
        """Write what does not follow from the bars alone."""
        values, slot = self.indicators.values, self.indicators.slot
        for n, node in self._series:
            if node.timeframe == timeframe:
                _, value = self._published.get((node.name, k), (0, self.graph.series[node.name]))
                if node.name in QUOTED and (quote := self._desk.listed[k].market.quote):
                    value = of_quote(node.name, quote)
                values[slot(Input(n), k)] = nan if value is None else float(value)
        for n, node in self._tones:
            if node.timeframe == timeframe:
                values[slot(Input(n), k)] = float(tone(self._desk, self._desk.listed[k].name)[node.name == "sentiment"])
        if self._position and not timeframe:
            values[slot(self._position, k)] = self._position_of(k, values[slot(self._position, k)], bar)
        for each in self.histories if timeframe == self.timeframe else ():
            if self.indicators.is_member[k] or self.symbols[k] in each:  # never a future member
                each.append(self.symbols[k], bar)

    def _position_of(self, k: int, before: Position, bar: Bar) -> Any:
        holding, shares = self._desk.listed[k].trading, self.shares[k]
        if (trade := holding.trade) is None:
            return Position()
        with localcontext(CONTEXT):
            quantity, entry = map(float, trade.rolled or (holding.held(trade.side), holding.entry_price()))
        opened, minute = (
            float(holding.clock.age(0, at) // NS_PER_MIN) for at in (trade.opened_at, holding.market.priced_at)
        )
        is_same = (before.side, before.opened) == (trade.side, opened)
        peak, bars = (before.peak, before.bars) if is_same else (entry * shares, 0.0)
        held = Position(
            trade.side, quantity / shares, trade.size, entry * shares, trade.adds, opened, peak=peak, bars=bars
        )
        return valued.function(bar, held, minute, self._desk.bar_s / 60)

    # Everything else

    def read_archive(self, now: int) -> None:
        """Take the numbers of an archive's series that were observed by now."""
        for name, row in self._rows_read.items():
            if (rows := self._desk.series.get(name)) is not None:
                self._rows_read[name] = end = int(rows.observed_at.searchsorted(now, "right"))
                for i in range(row, end):
                    self.publish(name, rows.instrument.item(i), rows.occurred_at.item(i), rows.value.item(i))

    def publish(self, name: str, k: int, about: int, value: float) -> None:
        """Take a number of a series for an instrument, or for all if `k` is negative. The newest time counts."""
        for each in range(len(self.shares)) if k < 0 else (k,):
            if about >= self._published.get((name, each), (0, nan))[0]:
                self._published[name, each] = about, value

    def follow_action(self, action: ActionApplied) -> None:
        """Follow a split or a delisting, or reinvest a dividend at the last price less the dividend."""
        k, values = self._desk.holdings[action.instrument].index, self.indicators.values
        if action.action == "split":
            self.shares[k] *= action.new_shares / action.old_shares
        elif action.action == "delisting":
            self._follows_members = True
        elif self._dividends and (last := self._last[k]):
            before = values[slot := self.indicators.slot(self._dividends, k)]
            values[slot] = Reinvested(before.shares, before.due / action.factor, last.close, 0.0)

    def follow_roll(self, old: int, new: int, spread: float) -> None:
        """Carry the position's peak and age over to the next futures contract."""
        if self._position:
            values, slot = self.indicators.values, self.indicators.slot
            held = values[slot(self._position, old)]
            values[slot(self._position, new)] = held._replace(peak=held.peak + spread)
