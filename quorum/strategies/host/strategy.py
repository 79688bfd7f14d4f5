"""Hands closed bars to a strategy, and its targets to the journal. It reads the desk's state, and never writes it."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from quorum.agents.breakers.timetable import NOT_CURRENT
from quorum.agents.common.frame import EVERY_INSTRUMENT
from quorum.agents.desk import Desk
from quorum.agents.goals.restating import spread_of
from quorum.agents.series.define import Definition
from quorum.agents.series.portfolio import PortfolioDefinition
from quorum.display.formats import moment
from quorum.schemas.base import MARKET, NS_PER_S, Event
from quorum.schemas.events.actions import ActionApplied, ActionTaken
from quorum.schemas.events.market import FundingSettled, SeriesPublished
from quorum.schemas.events.targets import Target, TargetsStated
from quorum.strategies.host.inputs import Inputs
from quorum.strategies.host.moments import Closed, Moments
from quorum.strategies.host.portfolios import Portfolio
from quorum.strategies.host.rules import Rule

Journal = Callable[[TargetsStated], None]


class StrategyHost:
    """Runs one book's strategy."""

    def __init__(self, desk: Desk, strategy: Definition) -> None:
        """Raise as `Inputs` does."""
        self._desk, self.inputs = desk, Inputs(desk, strategy)
        self._portfolio = Portfolio(desk, strategy, self.inputs) if isinstance(strategy, PortfolioDefinition) else None
        self._rules = [] if self._portfolio else [Rule(desk, each, strategy, self.inputs) for each in desk.listed]
        self._successors = [desk.holdings[name] for name in desk.predecessors]
        """The futures that have not taken over yet."""
        self._is_idle = [
            not each.instrument.traded or each.lead is not each or each in self._successors for each in desk.listed
        ]
        self._dividends: list[ActionApplied] = []
        """Those that have come after a bar which the strategy has not seen yet."""
        self.moments = Moments(desk, compares=bool(self._portfolio or self.inputs.is_aligned))

    def answer(self, closed: Closed, now: int, journal: Journal) -> None:
        """Take the bars that have closed at a moment, once the desk has seen them all, or none at `moments.due`.

        Whatever the strategy raises is passed on, with a note that names the bar.
        """
        if self.inputs.graph.series:
            self.inputs.read_archive(now)
        if self._successors:
            self._follow_rolls()
        is_alone = len(self._is_idle) == len(closed) == 1
        for period in (closed,) if is_alone else self.moments.complete(closed, now):
            self._take(period, now, journal)
            if self._portfolio:
                self._rebalance(self._portfolio, period, now, journal)
            while self._dividends:
                self.inputs.follow_action(self._dividends.pop(0))

    def follow(self, entry: Event, events: Sequence[Event]) -> None:
        """Follow corporate actions and published numbers."""
        if type(entry) is ActionTaken:
            for action in events:
                if isinstance(action, ActionApplied):
                    self._follow_action(action)
        elif isinstance(entry, (SeriesPublished, FundingSettled)) and entry.name in self.inputs.graph.series:
            holding, value = (
                self._desk.holdings.get(entry.key),
                entry.rate if isinstance(entry, FundingSettled) else entry.reading,
            )
            if holding or entry.key == MARKET:
                self.inputs.publish(
                    entry.name, holding.index if holding else EVERY_INSTRUMENT, entry.occurred_at, value
                )

    def _follow_action(self, action: ActionApplied) -> None:
        """Follow a corporate action. In Tokyo, an ex-date begins while the last bar still waits for New York's."""
        holding, waiting = self._desk.holdings[action.instrument], self.moments.bars
        if holding in waiting and action.action == "dividend":
            self._dividends.append(action)
            return
        if holding in waiting and action.action == "split":
            waiting[holding] = waiting[holding].of_shares(action.old_shares / action.new_shares)
        self.inputs.follow_action(action)

    def _take(self, period: Closed, now: int, journal: Journal) -> None:
        """Update the inputs with the bars of a period, and let the rules answer."""
        inputs = self.inputs
        for bars in inputs.rounds(period):
            targets, k = [], None
            try:
                inputs.update(bars)
                for timeframe, k, bar in bars if self._rules else ():
                    is_asked = timeframe == inputs.timeframe and inputs.indicators.is_member[k]
                    if is_asked and not self._is_idle[k] and (target := self._rules[k].answer(bar)):
                        targets.append(target)
            except Exception as error:
                error.add_note(self._where(period, k))
                raise
            if targets:
                self._state(sorted(targets, key=lambda each: each.instrument), now, journal)

    def _rebalance(self, portfolio: Portfolio, period: Closed, now: int, journal: Journal) -> None:
        try:
            targets = portfolio.answer(period)
        except Exception as error:
            error.add_note(self._where(period, None))
            raise
        if targets is not None:
            self._state(targets, now, journal)

    def _where(self, period: Closed, k: int | None) -> str:
        name = "" if k is None else f" of {self._desk.listed[k].name}"
        return f"The strategy failed on the bar{name} that opened at {moment(period[0][1].start * NS_PER_S)} UTC."

    def _follow_rolls(self) -> None:
        for new in [each for each in self._successors if NOT_CURRENT not in each.constraints]:
            old = self._desk.predecessors[new.name]
            self._successors.remove(new)
            self._is_idle[old.index], self._is_idle[new.index] = True, False
            self.inputs.follow_roll(old.index, new.index, spread_of(old, new))
            self._rules[new.index].take_over(self._rules[old.index], spread_of(old, new))

    def _state(self, targets: list[Target], now: int, journal: Journal) -> None:
        book, seq, portfolio = self._desk.book.name, self._desk.seq, self._portfolio
        journal(
            TargetsStated(
                id=f"{book}/targets/{seq}",
                key=book,
                occurred_at=now,
                observed_at=now,
                saw=seq,
                targets=tuple(targets),
                unit="weight" if portfolio else "fraction",
                tolerance_pct=portfolio.definition.tolerance_pct if portfolio else None,
            )
        )
