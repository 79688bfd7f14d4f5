"""Calls a `@portfolio` at the end of each period, and turns its weights into targets. See docs/strategies.md."""

from collections import Counter
from copy import deepcopy
from datetime import UTC, datetime
from decimal import localcontext
from itertools import chain
from math import fsum, inf, isfinite
from typing import Any

from msgspec import Struct

from quorum.agents import valuation
from quorum.agents.ingestion.bars import period_of
from quorum.agents.ingestion.corporate_actions import is_delisted
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import CONTEXT
from quorum.market.periods import MONTH_S, WEEK_S
from quorum.schemas.base import NS_PER_S, base_of
from quorum.schemas.events.targets import Target
from quorum.schemas.zones import DAY_S
from quorum.series.define import Want
from quorum.series.graph import ALL, NodeInput, is_record
from quorum.series.portfolio import ROUNDING, Day, PortfolioDefinition
from quorum.series.streaming import frozen
from quorum.strategies.host.declared_state import declared, has_state
from quorum.strategies.host.errors import StrategyAnswerError
from quorum.strategies.host.inputs import StrategyInputs
from quorum.strategies.host.moments import Closed
from quorum.strategies.host.rules import ENDS_OF_A_TRADE
from quorum.strategies.host.wants import checked, leg_of


class RebalanceSchedule(Struct):
    """When a portfolio is next called, and what it has last returned."""

    ends_at: int = 0
    periods_left: int = 0
    newest: int = 0
    """Start of the newest bar, in s. One that comes after its period was handed on causes no second call."""
    last: dict[str, float] = {}
    weighted_at: int = 0
    """When the newest bar got weights, in ns; 0 if it got none."""
    locked: dict[str, int] = {}
    """By symbol, a side whose trade has ended. It stays closed while the portfolio repeats it at every bar."""


class PortfolioCaller:
    """Calls one book's `@portfolio` function on its schedule, and turns the weights into targets."""

    def __init__(self, definition: PortfolioDefinition, inputs: StrategyInputs, file: str) -> None:
        desk = inputs.desk
        self._file = file
        self._desk = desk
        self.definition = definition
        self._inputs = inputs

        count = definition.count
        self._period_s = {"bar": 0, "session": DAY_S, "week": count * WEEK_S, "month": count * MONTH_S}[definition.unit]
        self.every = count if definition.unit in ("bar", "session") else 1
        """Bars and sessions are counted. Weeks and months follow the calendar, so three months are quarters."""
        self.schedule = RebalanceSchedule()
        self.state = deepcopy(declared(inputs.arguments))
        self._wanted: dict[InstrumentState, Want] = {}
        self._carried: dict[InstrumentState, Want] = {}
        """The weights from a backtest's lead-in, until they are stated."""
        self._max_price_age_ns = 2 * max(WEEK_S, desk.bar_s) * NS_PER_S
        self._order = sorted(desk.instrument_list, key=lambda each: inputs.symbols[each.index])

        # A weight may name an instrument by its base, its pair or its whole id, if no other has that name.
        names = {each: {base_of(each.name), each.name.partition("@")[0], each.name} for each in desk.instrument_list}
        uses = Counter(name for own in names.values() for name in own)
        self._named = {name: instrument for instrument, own in names.items() for name in own if uses[name] == 1}

    def follow_lead_in(self, earlier: PortfolioCaller) -> None:
        """Go on with the schedule, the state and the weights that the function had at the end of a lead-in."""
        self.schedule = earlier.schedule
        self.state = earlier.state
        self._carried = {
            self._desk.instrument_list[each.index]: want
            for each, want in earlier._wanted.items()
            if each.routed_listing.goal.side
        }

    def answer(self, closed: Closed) -> list[Target] | None:
        """Call the portfolio function if these bars end a rebalancing period, and return its weights as targets.

        There is a target for each instrument that has a weight now or had one before. Return None if no call is due, or
        if the function returns None. The first call comes as soon as the indicators have values. Raises
        StrategyAnswerError, or what the function raises.
        """
        # Of the (instrument, bar) pairs, only those of traded members count.
        is_member = self._inputs.indicators.is_member
        closed = [pair for pair in closed if pair[0].spec.traded and is_member[pair[0].index]]
        if not closed:
            return None
        _, bar = closed[0]
        if bar.start <= self.schedule.newest:
            return None

        self.schedule.newest = bar.start
        self.schedule.periods_left -= self._ends_period(closed)
        carried = self._carried
        self._carried = {}
        targets = self._called(closed) if self.schedule.periods_left <= 0 else None
        return self._targets(carried) if carried and targets is None else targets

    def _called(self, closed: Closed) -> list[Target] | None:
        """Call the function if any instrument is ready, and return the targets for its weights if it gives any."""
        if not (members := self._members()):
            return None

        answer = self.definition.function(self._day(closed, members), *self._arguments(members))
        for name, each in self.state.items():
            if type(answer) is tuple and is_record(each) and has_state(answer, each):
                answer, self.state[name] = answer
        wants = self._without_stopped({} if answer is None else self._wants(answer))
        targets = None if answer is None else self._targets(wants)
        self.schedule.periods_left = self.every  # only now, so that a call that fails is repeated with the next bar
        return targets

    def _ends_period(self, closed: Closed) -> bool:
        """Return whether these bars end a rebalancing period in the market that closes last.

        If a period's last bar is missing, its end is noticed with the next bar.
        """
        _, bar = closed[0]
        if self._period_s <= self._desk.bar_s:
            return True
        calendars = {self._inputs.calendars[instrument.index] for instrument, _ in closed}
        # `period_of` returns a start and an end.
        ends_at = max(period_of(each, bar.start, bar.end - bar.start, self._period_s)[1] for each in calendars)
        if not ends_at:  # the bar lies in no session
            return False

        was_missed = 0 < self.schedule.ends_at <= bar.start
        ends_at = max(ends_at, self.schedule.ends_at)
        self.schedule.ends_at = ends_at if ends_at > bar.end else 0
        return was_missed or not self.schedule.ends_at

    def _members(self) -> list[InstrumentState]:
        """Return the instruments that can be traded, have all values, and have had a price within two weeks."""
        desk = self._desk
        inputs = self._inputs
        ready = inputs.indicators.ready_among(inputs.read, [each.index for each in self._order])
        oldest = desk.now - self._max_price_age_ns
        return [
            each
            for each in map(desk.instrument_list.__getitem__, ready)
            if inputs.priced_at(each) >= oldest and each.spec.is_member(desk.now)
            if not (each.spec.kept_flat or is_delisted(each) or 0 < each.spec.closes_at <= desk.now)
        ]

    def same_members_until(self) -> int:
        """Return when an instrument next leaves `_members` by its expiry or an old price, in ns; 0 if a call is owed.

        Those with a bar in the present moment are taken to get more.
        """
        if self.schedule.periods_left <= 0:
            return 0
        now = self._desk.now
        priced = (at for at in map(self._inputs.priced_at, self._order) if at < now)
        ends = chain((at + self._max_price_age_ns + 1 for at in priced), (each.spec.closes_at for each in self._order))
        return min((end for end in ends if end > now), default=NEVER)

    def _arguments(self, members: list[InstrumentState]) -> list[object]:
        """Return the present values of the function's parameters after `day`."""
        return [self._argument(each, members) for each in (self._inputs.arguments | self.state).values()]

    def _argument(self, argument: object, members: list[InstrumentState]) -> object:
        """Return a parameter's present value. For `across`, that is a dict with each member's value by symbol."""
        values = self._inputs.indicators.values
        slot = self._inputs.indicators.slot
        if type(argument) is not NodeInput:
            return argument
        if argument.instrument != ALL:
            return frozen(values[slot(argument, 0)])
        return {self._inputs.symbols[each.index]: frozen(values[slot(argument, each.index)]) for each in members}

    def _day(self, closed: Closed, members: list[InstrumentState]) -> Day:
        """Build the function's first argument: the date, the members, the equity, and the held and last weights."""
        desk = self._desk
        symbols = self._inputs.symbols
        instrument, bar = closed[-1]
        date = datetime.fromtimestamp(min(bar.end, instrument.market.priced_at // NS_PER_S) - 1, UTC)

        with localcontext(CONTEXT):
            equity = float(valuation.equity(desk))
            values = {
                symbols[each.index]: float(valuation.position_value(desk, each))
                for each in self._order
                if each.position.quantity
            }
        held = {name: value / (abs(equity) or 1.0) for name, value in values.items()}
        names = [symbols[each.index] for each in members]
        return Day(
            date.year, date.month, date.day, date.weekday(), tuple(names), held, equity, dict(self.schedule.last)
        )

    # The answer

    def _wants(self, answer: Any) -> dict[InstrumentState, Want]:
        """Return weights by instrument. They come as a dictionary, a pandas series, or a list in the book's order."""
        listed = self._desk.instrument_list
        code = self._desk.book.strategy.code
        if hasattr(answer, "items"):
            weights = dict(answer.items())
            for name, weight in weights.items():
                if not (isinstance(weight, Want) or hasattr(weight, "__float__")):
                    raise StrategyAnswerError(
                        f"the weight of {name} is a {type(weight).__name__}; return a share of equity"
                    )
                if name not in self._named:
                    examples = ", ".join(self._inputs.symbols[each.index] for each in self._order[:5])
                    raise StrategyAnswerError(
                        f"{name!r} does not name one instrument of the book; use names like {examples}"
                    )
            wants = {self._named[name]: checked(weight) for name, weight in weights.items()}
            if len(wants) < len(answer):
                raise StrategyAnswerError("an instrument has two weights; remove one")
            return wants

        # A list is in the book's order. A function that sees symbols gets them in another, so it must name them.
        sees_symbols = code is None or code.sees_symbols or self._inputs.histories
        if sees_symbols or type(answer) not in (list, tuple):
            example = f'{{"{self._inputs.symbols[0]}": 0.5}}'
            raise StrategyAnswerError(
                f"the portfolio returned a {type(answer).__name__}; return weights by symbol: {example}"
            )
        if len(answer) != len(listed):
            raise StrategyAnswerError(f"the portfolio returned {len(answer)} weights for {len(listed)} instruments")
        return dict(zip(listed, map(checked, answer), strict=True))

    def _without_stopped(self, wants: dict[InstrumentState, Want]) -> dict[InstrumentState, Want]:
        """Leave out the weights that would buy back what a stop or a take-profit has closed, as a rule's lock does.

        Weights at every bar are a signal that stands. After a bar without weights, a rebalance is a new signal.
        """
        if self.every > 1 or self._period_s > self._desk.bar_s:
            return wants

        schedule = self.schedule
        locked = {}
        for instrument, want in wants.items():
            symbol = self._inputs.symbols[instrument.index]
            ending = instrument.signal_end
            has_ended = 0 < schedule.weighted_at < ending.at and ending.why in ENDS_OF_A_TRADE
            side = ending.side if has_ended else schedule.locked.get(symbol, 0)
            if side * want.position > 0.0:
                locked[symbol] = side
        schedule.locked = locked
        schedule.weighted_at = self._desk.now if wants else 0
        return {each: want for each, want in wants.items() if self._inputs.symbols[each.index] not in locked}

    def _targets(self, wants: dict[InstrumentState, Want]) -> list[Target]:
        """Check the weights against the book's limits, and return them as targets. Raises StrategyAnswerError."""
        symbols = self._inputs.symbols
        most = self._desk.book.risk.max_exposure_pct or inf
        for instrument, want in wants.items():
            if wrong := self._wrong_weight(instrument, want):
                raise StrategyAnswerError(f"the weight of {symbols[instrument.index]} {wrong}")
        gross = fsum(abs(want.position) for want in wants.values())
        if 100 * gross > most * ROUNDING:
            raise StrategyAnswerError(f"the weights add up to {_beyond(gross, 'max_exposure_pct', most)}")

        self._wanted = wants
        targets = []
        before = self.schedule.last
        self.schedule.last = {}
        auctions = {want.at for want in wants.values()}
        left_out = Want(0.0, at=auctions.pop() if len(auctions) == 1 else None)  # it is sold when the others trade
        for instrument in self._order:
            want = wants.get(instrument) or left_out
            if want.position:
                self.schedule.last[symbols[instrument.index]] = want.position
            if want.position or instrument.goal.side or symbols[instrument.index] in before:  # live, the desk may lag
                reason = f"{self._file} rebalances to {100 * want.position:.4g} % of equity"
                leg = leg_of(want, self._inputs.shares[instrument.index])
                targets.append(Target(instrument=instrument.name, legs=(leg,), reason=reason))
        return targets

    def _wrong_weight(self, instrument: InstrumentState, want: Want) -> str:
        """Return what is wrong with a weight, as the end of a sentence, or an empty string if it is valid."""
        weight = want.position
        most = self._desk.book.risk.max_position_pct or inf
        if not isfinite(weight):
            return f"is {weight}; return a share of equity, or leave the symbol out"
        if want.limit or want.trigger or want.minutes or want.quantity:
            return (
                "has a `limit`, a `trigger`, `minutes` or a `quantity`; a weight can only have a stop and a take-profit"
            )
        if weight < 0 and not instrument.spec.shortable:
            return f"is {weight:g}, but the instrument is not shortable; set `shortable: true`, or leave it out"
        return f"is {_beyond(abs(weight), 'max_position_pct', most)}" if 100 * abs(weight) > most * ROUNDING else ""


def _beyond(weight: float, name: str, limit: float) -> str:
    """Describe a weight that exceeds the risk limit `name`, for an error message."""
    return f"{100 * weight:.8g} % of equity, but risk.{name} is {limit:g}; ask for less, or raise the limit"
