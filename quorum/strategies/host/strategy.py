"""Hands closed bars to a strategy, and its targets to the journal. It reads the desk's state, and never writes it."""

from collections.abc import Callable, Iterator, Sequence
from functools import cached_property

from msgspec import Struct

from quorum.agents.desk import Desk
from quorum.agents.goals.conversions import roll_spread
from quorum.agents.policy.rejections import NOT_CURRENT
from quorum.agents.settings import strategy_settings
from quorum.agents.state.snapshot import NEVER, pack, unpack
from quorum.display.formats import moment
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import ClockTicked, HistoryGiven
from quorum.schemas.events.corporate_actions import CorporateActionApplied, CorporateActionTaken
from quorum.schemas.events.market import FundingSettled, SeriesPublished
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.targets import StrategyWarned, Target, TargetsStated
from quorum.schemas.fields import MAX_NOTE_CHARS
from quorum.series.dates import candle_of
from quorum.series.define import Definition
from quorum.series.portfolio import PortfolioDefinition
from quorum.series.streaming import Bars
from quorum.strategies.host import declared_state
from quorum.strategies.host.columns import ALL, ColumnsCaller, SignalRule, WeightsPortfolio
from quorum.strategies.host.errors import locate
from quorum.strategies.host.inputs import Parameters, SavedInputs, StrategyInputs
from quorum.strategies.host.moments import Closed, closed_of
from quorum.strategies.host.portfolios import PortfolioCaller, RebalanceSchedule
from quorum.strategies.host.rules import RuleCaller, RuleMemory
from quorum.strategies.host.warm_up import adopt
from quorum.strategies.library import FOLLOWERS, built_in_name

Journal = Callable[[TargetsStated], None]


class SavedStrategy(Struct):
    """The state of a `StrategyHost`. Keys are instrument ids; that of a portfolio's state is empty."""

    inputs: SavedInputs
    memories: dict[str, RuleMemory]
    schedule: RebalanceSchedule
    states: dict[str, dict[str, declared_state.Saved]]
    rolled_into: list[str]
    warnings: list[str]
    checks_series: bool


def rebalances(before: Book, after: Book) -> bool:
    """Return whether new settings may change a portfolio's weights or their sizes."""
    return any(getattr(before, name) != getattr(after, name) for name in ("strategy", "instruments", "cash", "risk"))


class StrategyHost:
    """Runs one book's strategy."""

    def __init__(self, desk: Desk, strategy: Definition, file: str) -> None:
        """Raise as `StrategyInputs` does. `file` names the strategy in reasons and errors."""
        self._desk = desk
        self.definition = strategy
        self.file = file
        inputs = StrategyInputs(desk, Parameters.of(strategy, desk.book))
        self.inputs = inputs
        self.columns = ColumnsCaller(inputs.rows, inputs, file) if inputs.rows else None

        # A strategy is either one portfolio, or one rule for each instrument. A vectorized one may be either.
        self._portfolio: PortfolioCaller | None = None
        self.rules: list[RuleCaller] = []
        if isinstance(strategy, PortfolioDefinition):
            self._portfolio = PortfolioCaller(strategy, inputs, file)
        elif self.columns is None:
            self.rules = [RuleCaller(each, strategy, strategy.function, inputs, file) for each in desk.instrument_list]
        elif self.columns.definition.weights:
            self._portfolio = WeightsPortfolio(self.columns)
        else:
            self.rules = [SignalRule(each, self.columns) for each in desk.instrument_list]

        traded = [each for each in desk.instrument_list if each.spec.traded]
        self._markets = list({inputs.calendars[each.index]: each for each in traded}.values())
        """One traded instrument for each calendar."""
        self._rebalanced_at = 0
        self._answered_seq = 0
        """The newest journal record that the strategy has seen."""
        self._warnings: list[str] = []
        self._checks_series = bool(desk.is_live and inputs.graph.series)
        """Whether a live book has yet to name the series that it lacks. A misspelled one would go unnoticed."""
        self._note_rolls([])

    def answer(self, closed: Closed, now: int, journal: Journal) -> None:
        """Run the strategy on bars that closed together, or with no bars when the wait for late ones ends.

        Whatever the strategy raises is passed on, with a note that names the bar.
        """
        inputs = self.inputs
        asked = self._asked
        if self._successors:
            asked = self._follow_rolls()

        # A book with one instrument has no other bars to wait for.
        for period in (closed,) if len(asked) == len(closed) == 1 else inputs.periods(closed, now):
            rounds = inputs.rounds(period)
            for bars in rounds:
                self._answer_round(asked, bars, period[0][1].start, now, journal)  # its first bar's start
            if self._portfolio and rounds:
                self._rebalance(self._portfolio, period, now, journal)

    @property
    def first_signal_at(self) -> int:
        """When the first rule was warm or had a signal, or the portfolio first gave weights, in ns; 0 if never."""
        return min(filter(None, (self._rebalanced_at, *(each.began_at for each in self.rules))), default=0)

    def answer_each(self, moments: Iterator[Bars], journal: Journal) -> None:
        """Do what `answer` does for one moment after another, until targets are stated or a bar is awaited.

        The desk must have seen each moment's bars when they are yielded.
        """
        desk = self._desk
        inputs = self.inputs
        count = len(desk.instrument_list)
        is_in_step = inputs.are_in_step and not self._successors
        has_actions = inputs.have_actions
        newest: Bars = []

        for bars in moments:
            seq = desk.seq
            start = bars[0][2].time  # each item is (timeframe, instrument index, bar)

            # A period with a bar of every instrument needs no waiting or grouping, so it takes a shorter way.
            if is_in_step and len(bars) == count and (count == 1 or all(each[2].time == start for each in bars)):
                newest = inputs.adjusted(bars) if has_actions else bars
                self._answer_round(self._asked, newest, start, desk.now, journal)
                if self._portfolio:
                    self._rebalance(self._portfolio, self._one_of_each_market(bars), desk.now, journal)
            else:
                inputs.note_last(newest)
                newest = []
                self.answer(closed_of(desk, bars), desk.now, journal)
                if inputs.moments.due < NEVER:
                    break
                is_in_step = inputs.are_in_step and not self._successors
            if desk.seq != seq:  # targets were journaled
                break
        inputs.note_last(newest)

    @cached_property
    def is_predictable(self) -> bool:
        """Whether `idle_until` can tell anything: the strategy follows given signals, or has computed them ahead."""
        return self._follows or self.inputs.are_plain_columns

    @cached_property
    def _follows(self) -> bool:
        code = self._desk.book.strategy.code
        return code is not None and built_in_name(code) in FOLLOWERS.values()

    def idle_until(self, indexes: list[int]) -> int:
        """Return the time in ns before which further bars of the last moment's instruments would lead to no target.

        A strategy that has stated nothing does so again for as long as its signal and the desk stay as they are.
        """
        inputs = self.inputs
        if self._answered_seq != self._desk.seq:
            return 0

        if not self.columns:
            until = inputs.published.next_at
        elif self._portfolio:
            until = self.columns.unchanged_until(ALL, self._portfolio.schedule.newest)
        else:
            asked = (self._asked[index] for index in indexes if inputs.indicators.is_member[index])
            until = min((each.idle_until() for each in asked if isinstance(each, SignalRule)), default=NEVER)

        if self._portfolio:
            until = min(until, self._portfolio.same_members_until())
        return min(until, inputs.passable_until(indexes))

    def _one_of_each_market(self, bars: Bars) -> Closed:
        """Return one bar for each calendar, which is all that a portfolio's schedule needs of a whole period.

        The schedule reads only times, so the period's first bar stands for all.
        """
        _, _, bar = bars[0]
        candle = candle_of(bar, self._desk.bar_s)
        return [(instrument, candle) for instrument in self._markets]

    def _answer_round(
        self, asked: Sequence[RuleCaller | None], bars: Bars, start: float, now: int, journal: Journal
    ) -> None:
        """Update the inputs with bars that close together, and let each rule answer its own. `start` is in s."""
        inputs = self.inputs
        self._answered_seq = self._desk.seq
        try:
            inputs.update(bars, now)
        except (Exception, SystemExit) as error:
            self._locate(error, start, None)
            raise
        if self._portfolio:
            return

        # The rules go on after one has failed, because a live book must miss no exit.
        targets = []
        failure = None
        for timeframe, index, bar in bars:
            rule = asked[index]
            if rule and timeframe == inputs.timeframe and inputs.indicators.is_member[index]:
                try:
                    target = rule.answer(bar, self._desk.now)
                except (Exception, SystemExit) as error:  # noqa: BLE001 - raised below
                    failure = failure or (error, index)
                    continue
                if target and index not in self._successors:
                    targets.append(target)

        if targets:
            self.state(sorted(targets, key=lambda each: each.instrument), now, journal)
        if failure:
            first_error, index = failure
            self._locate(first_error, start, index)
            raise first_error

    def _rebalance(self, portfolio: PortfolioCaller, period: Closed, now: int, journal: Journal) -> None:
        """Show a period's bars to the portfolio, and journal its targets if it rebalances."""
        try:
            targets = portfolio.answer(period)
        except (Exception, SystemExit) as error:
            _, bar = period[0]
            self._locate(error, bar.start, None)
            raise
        if targets is not None:
            self._rebalanced_at = self._rebalanced_at or now
            self.inputs.published.note_missed(now)
            self.state(targets, now, journal)

    def _locate(self, error: BaseException, start: float, index: int | None) -> None:
        """Add the strategy's file, the bar's `start` in s, and the instrument if there is one, to an error."""
        name = "" if index is None else f" of {self._desk.instrument_list[index].name}"
        locate(error, self.file, f"on the bar{name} that opened at {moment(int(start) * NS_PER_S)} UTC")

    def state(self, targets: list[Target], now: int, journal: Journal) -> None:
        """Pass target positions to `journal` in a `TargetsStated` event that answers the newest journal record."""
        book = self._desk.book.name
        seq = self._desk.seq
        portfolio = self._portfolio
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

    def follow(self, record: Event, events: Sequence[Event]) -> Sequence[Event]:
        """Update the strategy's inputs for a corporate action, a series' value or warm-up data.

        Return any warnings. `record` is from the journal, and `events` are what the desk has produced from it.
        """
        if type(record) is ClockTicked:
            # Time alone changes no weights that are known ahead, so a mark of equity need not end `idle_until`.
            if self._portfolio and self._answered_seq == record.seq - 1:
                self._answered_seq = record.seq
        elif type(record) is CorporateActionTaken:
            for action in events:
                if isinstance(action, CorporateActionApplied):
                    self.inputs.follow_action(record, action)
        elif type(record) is SeriesPublished or type(record) is FundingSettled:
            self.inputs.published.record(record)
        elif type(record) is HistoryGiven:
            is_refused = any(type(each) is AlertRaised and each.refuses for each in events)
            if record.series and not is_refused and (problem := adopt(self.inputs, record.series)):
                self._warnings.append(f"{problem}, so {self.file} warms up on live bars")
        elif self._checks_series and type(record) is TargetsStated:
            self._name_missing_series()
        return self._warned() if self._warnings else ()

    def _name_missing_series(self) -> None:
        self._checks_series = False
        if missing := ", ".join(self.inputs.published.missing()):
            self._warnings.append(f"{self.file} has no value of the series {missing} yet; check its name, or send one")

    def _warned(self) -> list[Event]:
        """Return the collected warnings as one event, and forget them."""
        book = self._desk.book.name
        now = self._desk.now
        text = ". ".join(self._warnings)[:MAX_NOTE_CHARS]
        id = f"{book}/warning/{self._desk.seq}"
        self._warnings = []
        return [StrategyWarned(id=id, key=book, book=book, occurred_at=now, observed_at=now, text=text)]

    # The lead-in of a backtest

    @property
    def remembers(self) -> bool:
        """Whether what the strategy wants can depend on its earlier answers, and not only on its inputs."""
        return not (self._follows or isinstance(self._portfolio, WeightsPortfolio))

    @property
    def has_long_memory(self) -> bool:
        """Whether the strategy remembers more than its last trade: it declares state, or counts its periods."""
        counts = self._portfolio is not None and self._portfolio.every > 1
        return counts or any(each.state for each in self._owners.values())

    def follow_lead_in(self, earlier: StrategyHost) -> None:
        """Go on where the same strategy has ended on the data before the start, with a desk that holds nothing yet."""
        self._note_rolls(earlier._rolled_into)
        self._rebalanced_at = earlier._rebalanced_at
        for rule, before in zip(self.rules, earlier.rules, strict=True):
            rule.follow_lead_in(before)
        if self._portfolio and earlier._portfolio:
            self._portfolio.follow_lead_in(earlier._portfolio)

    # Futures

    def _note_rolls(self, rolled_into: list[str]) -> None:
        """Work out which instruments' rules are called, given the futures that the book has already rolled into.

        The rule of a future that is not traded yet is called too, unless it reads the position.
        """
        desk = self._desk
        reads_position = self.inputs.graph.reads("position")
        self._rolled_into = [name for name in rolled_into if name in desk.predecessors]
        self._successors = [desk.instruments[name].index for name in desk.predecessors if name not in rolled_into]
        """The futures that have not taken over yet. Their targets are not stated."""

        self._asked: list[RuleCaller | None] = [None] * len(desk.instrument_list)
        """By instrument index, the rule to call with its bars, if any."""
        for each, rule in zip(desk.instrument_list, self.rules, strict=False):
            is_idle = each.spec.roll_to in rolled_into or (reads_position and each.index in self._successors)
            if each.spec.traded and each.primary is each and not is_idle:
                self._asked[each.index] = rule

    def _follow_rolls(self) -> list[RuleCaller | None]:
        """Let the futures that have become current take over, and return the rules to ask."""
        for new in map(self._desk.instrument_list.__getitem__, self._successors):
            if NOT_CURRENT not in new.restrictions:
                old = self._desk.predecessors[new.name]
                self._note_rolls([*self._rolled_into, new.name])
                spread = roll_spread(old, new)
                self.inputs.follow_roll(old.index, new.index, spread)
                if self.rules[new.index].take_over(self.rules[old.index], spread):
                    self._warnings.append(
                        f"{self.file} takes its `state` from {old.name}; prices in it are off by {-spread:+g}"
                    )
        return self._asked

    # Snapshots

    @property
    def _rule_of(self) -> dict[str, RuleCaller]:
        return dict(zip(self._desk.instruments, self.rules, strict=False))

    @property
    def _owners(self) -> dict[str, RuleCaller | PortfolioCaller]:
        """The callers that may hold state which the strategy declares, by their key in `SavedStrategy.states`."""
        return {"": self._portfolio} if self._portfolio else {**self._rule_of}

    def saved(self) -> SavedStrategy:
        """Return the state, to be encoded at once. Raises BookError if what the strategy declares cannot be saved."""
        save = declared_state.save
        return SavedStrategy(
            inputs=self.inputs.saved(),
            memories={name: rule.memory for name, rule in self._rule_of.items()},
            schedule=self._portfolio.schedule if self._portfolio else RebalanceSchedule(),
            states={
                key: {name: save(value) for name, value in each.state.items()} for key, each in self._owners.items()
            },
            rolled_into=self._rolled_into,
            warnings=self._warnings,
            checks_series=self._checks_series,
        )

    def restore(self, saved: SavedStrategy) -> None:
        """Restore the strategy's indicators, last answers and own state from a snapshot that `saved` has returned."""
        self.inputs.restore(saved.inputs)
        self._note_rolls(saved.rolled_into)
        self._warnings = saved.warnings
        self._checks_series = saved.checks_series
        if self._portfolio:
            self._portfolio.schedule = saved.schedule
        for name, rule in self._rule_of.items():
            rule.memory = saved.memories.get(name, rule.memory)

        defaults = self.inputs.arguments
        defined = self.definition.function.__globals__
        for key, each in self._owners.items():
            states = saved.states.get(key, {}).items()
            each.state |= {name: declared_state.restored(state, defaults[name], defined) for name, state in states}

    def continue_from(self, old: StrategyHost) -> None:
        """Take what still applies from the strategy that the book ran under its earlier settings.

        Unchanged indicators stay warm. A function that keeps its name also keeps `last` and the state that it declares
        alike. A portfolio rebalances with the next bar if its weights or their sizes may differ.
        """
        before = old._desk.book
        book = self._desk.book
        saved = unpack(pack(old.saved()), SavedStrategy)
        saved.checks_series = self._checks_series

        if rebalances(before, book):
            saved.schedule = RebalanceSchedule()
        if strategy_settings(before) != strategy_settings(book):
            saved.schedule = RebalanceSchedule()
            old_defaults = old.inputs.arguments
            new_defaults = declared_state.declared(self.inputs.arguments)
            saved.memories = {name: rule.memory_after_edit() for name, rule in old._rule_of.items()}
            kept = [
                name
                for name in declared_state.declared(old_defaults)
                if declared_state.is_alike(old_defaults[name], new_defaults.get(name))
            ]
            saved.states = {key: {name: each[name] for name in kept} for key, each in saved.states.items()}
        if old.definition.name != self.definition.name:
            saved.memories = {}
            saved.states = {}
        self.restore(saved)
