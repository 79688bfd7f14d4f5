"""Calls a `@rule` for one instrument, and states a target whenever its answer changes. See docs/strategies.md."""

from __future__ import annotations

from dataclasses import dataclass
from math import ceil
from operator import attrgetter
from typing import Any

from quorum.agents.common.position import sign
from quorum.agents.common.rejections import NOT_SHORTABLE
from quorum.agents.desk import Desk, Holding
from quorum.agents.goals.adoption import SAME, contradiction
from quorum.agents.series.define import Bar, Definition, Want
from quorum.agents.series.graph import ALL, Input, is_record
from quorum.agents.series.score import in_words
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.events.targets import Target
from quorum.schemas.fields import LATEST_NS, MAX_NOTE_CHARS, MIN_PRICE, as_name
from quorum.strategies.host.history import Histories
from quorum.strategies.host.inputs import Inputs
from quorum.strategies.host.wants import MAX_LEGS, AnswerError, checked, leg_of

_SIDES = {1: "long", -1: "short", 0: "flat"}
_ORDER = attrgetter("position", "limit", "trigger")


@dataclass(slots=True)
class Standing:
    """One `Want` of the last answer."""

    want: Want
    reduces: bool = False
    bars_left: int = 0
    """Number of the rule's bars until it lapses; 0 if it stands."""


class Rule:
    """A rule, bound to one instrument."""

    def __init__(self, desk: Desk, holding: Holding, definition: Definition, inputs: Inputs) -> None:
        self._desk, self._holding, self._inputs, self._definition = desk, holding, inputs, definition
        self._function, indicators, k = definition.function, inputs.indicators, holding.index
        self._values, self._last = indicators.values, indicators.constant(0.0)
        """All arguments are in `_values`. This is the place of `last`."""
        self._places = {name: indicators.place(each, k) for name, each in inputs.arguments.items()}
        self._read = indicators.reader([self._last, *self._places.values()], is_users=True)
        records = [name for name, each in inputs.arguments.items() if is_record(each) and type(each) is not Input]
        self._state: Any = self._places[records[0]] if records else None
        self._shown: dict[str, int] = {}
        """The places of the numbers that the log gives as the reason for a target."""
        for name, each in inputs.arguments.items():
            if type(each) is Input and each.instrument != ALL and indicators.nodes[each.node].is_number:
                shares = {f"{name}.{signal}": node for signal, node in inputs.graph.shares.get(each.node, {}).items()}
                for label, node in {name: each.node, **shares}.items():
                    self._shown[label] = indicators.slot(each._replace(node=node), k)

        self._standing: list[Standing] = []
        self._must_state = True
        """Whether the desk is owed a target even if the answer is `last`: at first, and live when a lock has ended."""
        self._is_ready = self._may_lapse = self._has_traded = False
        self._locked = 0
        """A side whose trade has ended. It counts as flat until the rule has returned something else."""
        self._minutes, self._until = 0.0, 0
        self._ending, self._filled_at = holding.ending, 0

    def answer(self, bar: Bar) -> Target | None:
        """Call the rule. Return its target if that has changed. Raises AnswerError, or whatever the rule raises."""
        if not (self._is_ready or self._becomes_ready()):
            return None
        if len(self._holding.listings) > 1:
            self._holding = self._holding.trading
        if self._holding.filled_at != self._filled_at or self._holding.ending != self._ending:
            self._follow_desk()
        has_lapsed, values = self._may_lapse and self._count_bar(), self._values
        answer = self._function(bar, *self._read(values))
        if type(answer) is tuple and self._state is not None and type(answer[-1]) is type(values[self._state]):
            answer, values[self._state] = answer
        if answer is None or (isinstance(answer, (float, int)) and answer == values[self._last]):
            self._locked = 0
            if self._must_state and not self._standing:
                return self._restate(0.0)
            return self._target("an order has lapsed") if has_lapsed else None
        if self._locked and type(answer) is Want and answer.position * self._locked > 0.0:
            return None
        return self._restate(answer) or (self._target("an order has lapsed") if has_lapsed else None)

    def _becomes_ready(self) -> bool:
        inputs, k = self._inputs, self._holding.index
        for name, each in inputs.arguments.items():
            if isinstance(each, Histories):
                self._values[self._places[name]] = each[inputs.symbols[k]]  # type: ignore[index]
        self._is_ready = inputs.indicators.are_ready([*inputs.arguments.values()], k)
        return self._is_ready

    # What has become of the last answer

    def _follow_desk(self) -> None:
        holding, ending = self._holding, self._holding.ending
        if ending != self._ending:
            sides = {leg.side for leg in holding.goal.adds} | {holding.goal.side}
            self._standing = [
                each for each in self._standing if each.want.position and sign(each.want.position) in sides
            ]
            is_final = not self._definition.reenters and ending.why in ("stop", "take-profit", "time limit", "exit")
            is_final |= ending.why in ("refused", "manual") and self._desk.book.strategy.mode == "advisory"
            if not self._standing:
                self._locked = ending.side if is_final else 0
                self._must_state |= self._desk.awaits_answers
                self._minutes, self._until = 0.0, 0
        if holding.goal.timed_side not in (0, holding.goal.side):
            self._minutes, self._until = 0.0, 0
        self._ending, self._filled_at, self._has_traded = ending, holding.filled_at, True
        self._set_last()

    def _count_bar(self) -> bool:
        """Return whether an order lapses with this bar. If so, keep only what is still to be done."""
        goal = self._holding.goal
        resting = [leg.side * leg.size for leg in (*goal.adds, *goal.trims)]
        lapsed = [each for each in self._standing if each.bars_left == 1 and each.want.position in resting]
        for each in self._standing:
            each.bars_left -= each.bars_left > 1  # one that has filled still lapses if a halt makes it wait again
        if lapsed:
            resting += [goal.now.side * goal.now.size] if goal.now and goal.now.size > abs(self._held()) else []
            self._standing = [each for each in self._standing if each.want.position in resting and each not in lapsed]
            self._set_last()
        return bool(lapsed)

    def _held(self) -> float:
        """Return the signed fraction that is held and is not being stopped out."""
        trade = self._holding.trade
        return trade.side * min(trade.size, 1.0) if trade and not trade.ended_by else 0.0

    def _set_last(self) -> None:
        """Work out `last`: the first position that the rule asked for or, once a ladder has opened, what is held."""
        held, wants = self._held(), [each.want for each in self._standing]
        for want in wants:
            if not want.trigger and want.position * held <= 0.0 and (want.position or not want.limit):
                held = 0.0  # it is being closed
        if not held:
            last = next((each.want.position for each in self._standing if not each.reduces), 0.0)
        else:
            last = wants[0].position if len(wants) == 1 and wants[0].position * held > 0.0 else held
        self._values[self._last] = last

    def take_over(self, old: Rule, spread: float) -> None:
        """Continue from the rule of the futures contract before, whose prices were lower by `spread`."""
        for each in old._standing:
            prices = {name: getattr(each.want, name) or 0.0 for name in ("stop", "target", "limit", "trigger")}
            moved: dict[str, Any] = {name: max(x + spread, MIN_PRICE) for name, x in prices.items() if x > 0}
            each.want = each.want._replace(**moved)
        self._standing, self._may_lapse, self._locked = old._standing, old._may_lapse, old._locked
        self._minutes, self._until, self._ending = old._minutes, old._until, old._ending
        if self._state is not None:
            self._values[self._state] = self._values[old._state]
        self._follow_desk()

    # A new answer

    def _restate(self, answer: Any) -> Target | None:
        wants, note = [*map(checked, answer)] if type(answer) in (list, tuple) else [checked(answer)], ""
        if len(wants) > MAX_LEGS:
            raise AnswerError(f"the rule returned {len(wants):,} orders; return the nearest {MAX_LEGS} at most")
        for want in wants:
            if not -1.0 <= want.position <= 1.0:
                raise AnswerError(f"the rule returned {want.position} as its position, which must be from -1 to 1")
        if not any(want.position * self._locked > 0.0 for want in wants):
            self._locked = 0
        elif not (wants := [want for want in wants if want.position * self._locked < 0.0]):
            return None
        if not self._holding.is_shortable and any(want.position < 0.0 for want in wants):
            wants, note = [want for want in wants if want.position > 0.0] or [Want(0.0)], NOT_SHORTABLE
        rests = any(want.limit or want.trigger for want in wants)
        is_same = wants == [each.want for each in self._standing] and not (rests and self._has_traded)
        self._standing = self._oriented(wants) if rests else [*map(Standing, wants)]
        self._may_lapse, self._has_traded = rests and any(each.bars_left for each in self._standing), False
        if is_same:
            return None
        side_before = sign(self._values[self._last])
        self._set_last()
        minutes = max([want.minutes or 0.0 for want in wants], default=0.0)
        if sign(self._values[self._last]) != side_before or minutes not in (0.0, self._minutes):
            until = self._holding.clock.after(self._desk.now, ceil(minutes * NS_PER_MIN)) if minutes else 0
            self._minutes, self._until = minutes, min(until, LATEST_NS - 1)
        return self._target(as_name(wants[0].reason) if wants and wants[0].reason else note)

    def _oriented(self, wants: list[Want]) -> list[Standing]:
        """Decide which limit orders are exits, and how long each order rests.

        An exit wants less than is held once any market order is done, or less than an earlier Want at a better price
        than the market's. The orders of an answer that is repeated keep their roles, whatever has filled since.
        """
        price, held = self._holding.market.price * self._inputs.shares[self._holding.index], self._held()
        now, most = next((want.position for want in wants if not (want.limit or want.trigger)), held), 0.0
        is_repeated = [*map(_ORDER, wants)] == [_ORDER(each.want) for each in self._standing]
        expiry_s, standing = self._desk.book.strategy.limit_expiry_s or 0, []
        for n, want in enumerate(wants):
            side, size, reduces = sign(want.position), abs(want.position), False
            if is_repeated:
                reduces = self._standing[n].reduces
            elif want.limit and not want.trigger:
                reduces = not size or size < side * now - SAME or (size < most and side * (want.limit - price) > 0.0)
            usual = 0 if reduces else ceil(expiry_s / (self._definition.every_s or self._desk.bar_s))
            standing.append(Standing(want, reduces, int(want.bars or usual) if want.limit or want.trigger else 0))
            most = max(most, size)
        return standing

    def _target(self, why: str) -> Target:
        shares, values, self._must_state = self._inputs.shares[self._holding.index], self._values, False
        legs = tuple([leg_of(each.want, shares, reduces=each.reduces) for each in self._standing])
        if problem := contradiction(legs):
            raise AnswerError(f"the rule returned {problem}")
        shown = in_words([(name, values[slot]) for name, slot in self._shown.items()])
        why = f"{why}; {shown}" if why and shown else why or shown
        reason = f"{self._definition.name} wants {_SIDES[sign(values[self._last])]}{': ' if why else ''}{why}"
        return Target(instrument=self._holding.lead.name, legs=legs, until=self._until, reason=reason[:MAX_NOTE_CHARS])
