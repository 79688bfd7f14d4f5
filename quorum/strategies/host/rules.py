"""Calls a `@rule` for one instrument, and states a target whenever its answer changes.

See docs/strategies.md.
"""

from collections.abc import Iterator
from copy import deepcopy
from math import ceil
from operator import attrgetter
from typing import Any, cast

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from quorum.agents.goals.adoption import SIZE_TOLERANCE
from quorum.agents.goals.auctions import target_size
from quorum.agents.goals.sizer import max_target_size
from quorum.agents.goals.validation import why_legs_invalid
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.rejections import NOT_SHORTABLE
from quorum.agents.state.goals import SignalEnd, Trade
from quorum.ledger.position import sign
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.events.targets import Levels, Target
from quorum.schemas.fields import LATEST_NS, MAX_NOTE_CHARS, MIN_PRICE, as_name
from quorum.series.define import Bar, Definition, Function, Position, Want
from quorum.series.graph import ALL, NodeInput, is_record
from quorum.series.score import in_words
from quorum.strategies.host.declared_state import declared, has_state
from quorum.strategies.host.errors import StrategyAnswerError
from quorum.strategies.host.history import Histories
from quorum.strategies.host.inputs import StrategyInputs
from quorum.strategies.host.wants import MAX_LEGS, as_fractions, checked, leg_of, sizes_up_to

SAME_TRADE_BARS = 3
"""Number of bars by which a signal may come earlier in the next future, and still begin the same trade."""
_SIDES = {1: "long", -1: "short", 0: "flat"}
NUMBERS = float, int, np.number, np.bool_
ENDS_OF_A_TRADE = "stop", "take-profit", "time limit", "exit", "passed"
_ORDER = attrgetter("position", "limit", "trigger")


class StandingWant(Struct, gc=False):
    """One order request (`Want`) that a rule last returned, with the number of bars until it expires."""

    want: Want
    reduces: bool = False
    bars_left: int = 0
    """Number of the rule's bars until it lapses; 0 if it stands."""


class RuleMemory(Struct):
    """What a rule last returned for one instrument, kept to supply `last` and to detect changes."""

    ending: SignalEnd
    """The instrument's `ending` when the rule was last called. A change means that the desk has ended a signal."""
    filled_at: int
    """The instrument's `filled_at` when the rule was last called. A change means that an order has filled."""
    last: float = 0.0
    standing: list[StandingWant] = []
    must_state: bool = True
    """Whether the desk is owed a target even if the answer is `last`: at first, after an edit, and after a lock."""
    may_lapse: bool = False
    has_traded: bool = False
    locked: int = 0
    """A side whose trade has ended. It counts as flat until the rule has returned something else."""
    minutes: float = 0.0
    until: int = 0
    turned_at: int = 0
    """When the rule last changed sides. `turned_from` is the side that it left."""
    turned_from: int = 0
    full_quantity: float | None = None
    """The quantity that a position of 1 stands for in `standing`, if the rule has asked for quantities."""


class RuleCaller:
    """Calls a user's `@rule` function for one instrument, and turns what it returns into targets."""

    def __init__(
        self, instrument: InstrumentState, definition: Definition, function: Function, inputs: StrategyInputs, file: str
    ) -> None:
        self._desk = inputs.desk
        self._instrument = instrument
        self._inputs = inputs
        self._definition = definition
        self._function = function
        self._file = file
        indicators = inputs.indicators
        index = instrument.index
        self.memory = RuleMemory(instrument.routed_listing.signal_end, instrument.routed_listing.filled_at)
        self.is_ready = False
        self.began_at = 0
        """When the rule's warm-up ended, in ns; 0 until then."""
        self._is_routed = len(instrument.listings) > 1
        self._values = indicators.values
        """All arguments are in this list, at their `_places`."""

        # Each instrument gets its own copy of the state that the rule declares.
        own = deepcopy(declared(inputs.arguments))
        arguments = inputs.arguments | own
        self._places: dict[str, Any] = {name: indicators.place(each, index) for name, each in arguments.items()}
        self._read = indicators.reader([*self._places.values()], is_users=True)
        self._declared = {name: self._places[name] for name in own}
        self._record = next((self._places[name] for name, each in own.items() if is_record(each)), None)

        self._shown: list[tuple[str, int, int | None]] = []
        """Each number that the log gives as the reason for a target: its label, its place, and whose price it is."""
        for name, each in inputs.arguments.items():
            if type(each) is NodeInput and each.instrument != ALL and indicators.nodes[each.node].is_number:
                shares = {f"{name}.{signal}": node for signal, node in inputs.graph.shares.get(each.node, {}).items()}
                for label, node in {name: each.node, **shares}.items():
                    series = each._replace(node=node)
                    self._shown.append((label, indicators.slot(series, index), inputs.priced_in(series, index)))

    @property
    def state(self) -> dict[str, Any]:
        """The current values of the parameters in which the rule keeps its state between bars, by name."""
        return {name: self._values[place] for name, place in self._declared.items()}

    @state.setter
    def state(self, state: dict[str, Any]) -> None:
        for name, each in state.items():
            self._values[self._declared[name]] = each

    def answer(self, bar: Bar, now: int) -> Target | None:
        """Call the rule with a closed bar, and return its target position if that has changed, or else None.

        Raises StrategyAnswerError, or whatever the rule raises.
        """
        if not (self.is_ready or self.becomes_ready()):
            return None
        if self._is_routed:
            self._instrument = self._instrument.routed_listing

        # The rule's `last` must reflect what has filled, ended or lapsed since its last call.
        memory = self.memory
        instrument = self._instrument
        if instrument.filled_at != memory.filled_at or instrument.signal_end != memory.ending:
            self._follow_desk()
        has_lapsed = memory.may_lapse and self._count_bar()

        # Most answers repeat `last`, and need no new target.
        answer = self.call(bar, memory.last)
        if answer is memory.last or answer is None or (isinstance(answer, NUMBERS) and answer == memory.last):
            memory.locked = 0
            if memory.must_state:
                return self._target("") if memory.standing else self._restate(memory.last, now)
            return self._target("an order has lapsed") if has_lapsed else None

        # A side whose trade has ended stays flat until the rule has returned something else.
        if memory.locked and type(answer) is Want and answer.position * memory.locked > 0.0 and not _rests(answer):
            return None
        return self._restate(answer, now) or (self._target("an order has lapsed") if has_lapsed else None)

    def call(self, bar: Bar, last: float) -> Any:
        """Call the function with its present inputs, and keep the state that it returns beside its answer."""
        answer = self._function(bar, last, *self._read(self._values))
        if type(answer) is tuple and self._record is not None and has_state(answer, self._values[self._record]):
            answer, self._values[self._record] = answer
        return answer

    def becomes_ready(self) -> bool:
        """Return whether all of the rule's inputs have values now, and note that in `is_ready`."""
        inputs = self._inputs
        index = self._instrument.primary.index
        for name, each in inputs.arguments.items():
            if isinstance(each, Histories):
                self._values[self._places[name]] = each[inputs.symbols[index]]
        self.is_ready = inputs.indicators.are_ready(inputs.read, index)
        self.began_at = self._desk.now if self.is_ready and not inputs.rows else 0
        return self.is_ready

    # What has become of the last answer

    def _follow_desk(self) -> None:
        """Update the rule's memory after a fill, or after the desk has ended its signal, as at a stop."""
        memory = self.memory
        instrument = self._instrument
        ending = self._instrument.signal_end
        if ending != memory.ending:
            # Only the wants on a side that the desk still works on remain.
            sides = {leg.side for leg in instrument.goal.resting_entries} | {instrument.goal.side}
            sides |= {sign(target_size(each)) for each in self._desk.auction_targets.get(instrument.primary.name, ())}
            ended = self._side_before_manual_trade() if ending.why == "manual" else ending.side
            memory.standing = [
                each for each in memory.standing if each.want.position and sign(each.want.position) in sides
            ]

            # If none remains and the end is final, its side is locked, so that the same signal does not enter again.
            is_final = not self._definition.reenters and ending.why in ENDS_OF_A_TRADE
            is_final |= ending.why in ("refused", "manual") and self._desk.book.strategy.mode == "advisory"
            if not memory.standing:
                memory.locked = ended if is_final else 0
                memory.must_state |= self._desk.expects_strategy_reply_per_bar
                memory.minutes = 0.0
                memory.until = 0

        # A time limit does not carry over to another side.
        if instrument.goal.time_limit_side not in (0, instrument.goal.side):
            memory.minutes = 0.0
            memory.until = 0

        memory.ending = ending
        memory.filled_at = instrument.filled_at
        memory.has_traded = True
        self._set_last()

    def _side_before_manual_trade(self) -> int:
        """Return the side that the rule was on when an operator traded by hand, or 0 if it was flat.

        The desk's `ending` may have the other side, if the target names only the stop entry that would reverse the
        position.
        """
        memory = self.memory
        stated = self._instrument.signal_end.side
        if any(each.want.trigger for each in memory.standing):
            return sign(memory.last) or stated
        return stated if memory.standing or memory.locked or memory.last else 0

    def _count_bar(self) -> bool:
        """Count a bar against the life of each resting order. Drop those that lapse, and return whether any did."""
        resting = self._resting()
        lapsed = [each for each in self.memory.standing if each.bars_left == 1 and each.want.position in resting]
        for each in self.memory.standing:
            each.bars_left -= each.bars_left > 1  # one that has filled still lapses if a halt makes it wait again
        if lapsed:
            self.memory.standing = [each for each in self._unfinished() if each not in lapsed]
            self._set_last()
        return bool(lapsed)

    def _resting(self) -> list[float]:
        """Return the signed position that each of the goal's resting entries and scale-outs leads to."""
        goal = self._instrument.goal
        return [leg.side * leg.size for leg in (*goal.resting_entries, *goal.scale_outs)]

    def _unfinished(self) -> list[StandingWant]:
        """Return what is still to be done of the last answer. Stating the rest again would trade it twice."""
        market_leg = self._instrument.goal.market_leg
        positions = self._resting()
        if market_leg and market_leg.size > abs(self._held()):
            positions.append(market_leg.side * market_leg.size)
        return [each for each in self.memory.standing if each.want.position in positions]

    def memory_after_edit(self) -> RuleMemory:
        """Return a copy of what the rule last returned, to continue from after a change of the book's settings.

        It is marked so that the target is sent again, because the change has dropped the pending entries.
        """
        is_ladder = len(self.memory.standing) > 1 and not self.memory.must_state
        return deepcopy(
            replace(self.memory, standing=self._unfinished() if is_ladder else self.memory.standing, must_state=True)
        )

    def _held(self) -> float:
        """Return the signed fraction of a full position that is held, or 0 if it is being stopped out."""
        trade = self._instrument.trade
        if not trade or trade.ended_by:
            return 0.0
        return trade.side * min(trade.size, float(max_target_size(self._desk.limits)))

    def _set_last(self) -> None:
        """Work out `last`: the first position that the rule asked for or, once a ladder has opened, what is held."""
        held = self._held()
        wants = [each.want for each in self.memory.standing]
        for want in wants:
            if not want.trigger and want.position * held <= 0.0 and (want.position or not want.limit):
                held = 0.0  # it is being closed
        if any(want.at for want in wants):
            last = wants[-1].position
        elif not held:
            entries = (each.want.position for each in self.memory.standing if not each.reduces)
            last = next(filter(None, entries), 0.0)
        else:
            last = wants[0].position if len(wants) == 1 and wants[0].position * held > 0.0 else held
        self.memory.last = last

    def take_over(self, old: RuleCaller, spread: float) -> bool:
        """Take over the state of the rule on the expiring futures contract, whose prices were lower by `spread`.

        This rule has been running on the new contract without trading. If its signal there has already turned, it keeps
        that signal, since averages that have crossed will not cross again. If both rules are in the same trade, it
        keeps its own state, because prices inside a user's state cannot be shifted. Return whether it took a state with
        unshifted prices.
        """
        own = self.memory
        before = old.memory
        side = sign(before.last)
        rests = any(each.want.limit or each.want.trigger for each in (*own.standing, *before.standing))
        if own.turned_at > before.turned_at and own.turned_from == side and not (rests or before.locked):
            own.must_state = True
            own.ending = self._instrument.signal_end
            return False

        early_s = self._instrument.clock.age(own.turned_at, before.turned_at) // NS_PER_S
        is_same = sign(own.last) == side and early_s <= SAME_TRADE_BARS * (self._definition.every_s or self._desk.bar_s)
        if not is_same:
            self.state = old.state

        # The prices of the standing orders move to the new contract.
        for each in before.standing:
            prices = {name: getattr(each.want, name) or 0.0 for name in ("stop", "take_profit", "limit", "trigger")}
            moved: dict[str, Any] = {
                name: max(price + spread, MIN_PRICE) for name, price in prices.items() if price > 0
            }
            each.want = each.want._replace(**moved)
        self.memory = replace(before)
        self._follow_desk()
        return bool(self._declared and side and spread and not is_same)

    def follow_lead_in(self, earlier: RuleCaller) -> None:
        """Go on from what the rule wanted at the end of a lead-in. Its first answer states that, or replaces it."""
        instrument = earlier._instrument
        if instrument.filled_at != earlier.memory.filled_at or instrument.signal_end != earlier.memory.ending:
            earlier._follow_desk()
        memory = replace(earlier.memory, ending=self.memory.ending, filled_at=self.memory.filled_at, must_state=True)
        if instrument.signal_end.why not in ENDS_OF_A_TRADE:  # a refusal concerned the other account
            memory.locked = 0
        self.memory = memory
        self.state = earlier.state

        # The first bar comes before the entry, but the rule must see what it would hold by then.
        if earlier._held() * memory.last > 0.0:
            memory.standing = earlier._as_entry()
            self._inputs.show_once(instrument.index, earlier._inputs.position_of(instrument.index))
        elif memory.last and instrument.goal.market_leg:
            price = instrument.market.price
            entered = Position(side=float(sign(memory.last)), fraction=abs(memory.last), entry=price, peak=price)
            self._inputs.show_once(instrument.index, entered)

    def _as_entry(self) -> list[StandingWant]:
        """Return what opens the present trade in another account: an entry with its levels, and its resting orders.

        A stop that the book's settings give is left out, because the desk sets that at each entry.
        """
        trade = cast("Trade", self._instrument.trade)
        own = self._instrument.goal.levels or Levels()
        resting = [each for each in self._unfinished() if each.want.limit or each.want.trigger]
        stop = trade.stop if own.stop or own.stop_pct or own.trail_pct else None
        entry = Want(
            self._held() if resting else self.memory.last,
            stop=float(stop) if stop else None,
            take_profit=float(trade.take_profit) if trade.take_profit else None,
            trail_pct=own.trail_pct or None,
        )
        return [StandingWant(entry), *resting]

    # A new answer

    def _restate(self, answer: Any, now: int) -> Target | None:
        """Validate and remember an answer of the rule. Return its target, or None if it is locked out or unchanged."""
        memory = self.memory
        note = ""
        wants, full_quantity = as_fractions(self._checked(answer))
        if full_quantity is None and memory.last and any(want.position == memory.last for want in wants):
            full_quantity = memory.full_quantity  # as in `Want(last, stop=...)`, which must not resize the position

        # A locked side is left out, and so is a short position that the instrument does not allow.
        wants = self._unlocked(wants) if memory.locked else wants
        if memory.locked and not wants:
            return None
        if not self._instrument.is_shortable and any(want.position < 0.0 for want in wants):
            wants = _long_only(wants)
            note = NOT_SHORTABLE

        # An answer like the last needs no target, unless it has resting orders and the desk has traded since.
        rests = any(map(_rests, wants))
        is_same = wants == [each.want for each in memory.standing] and not (rests and memory.has_traded)
        is_same &= full_quantity == memory.full_quantity
        memory.full_quantity = full_quantity
        memory.standing = self._oriented(wants, self._instrument.market.price) if rests else [*map(StandingWant, wants)]
        memory.may_lapse = rests and any(each.bars_left for each in memory.standing)
        memory.has_traded = False
        if is_same and not memory.must_state and not (len(wants) > 1 and self._has_had_auctions(now)):
            return None

        side_before = sign(memory.last)
        self._set_last()
        has_turned = sign(memory.last) != side_before
        if has_turned:
            memory.turned_at = now
            memory.turned_from = side_before

        # The time limit starts with a new position, or when the rule asks for another number of minutes.
        minutes = max([want.minutes or 0.0 for want in wants], default=0.0)
        if has_turned or self._leaves_first() or minutes not in (0.0, memory.minutes):
            until = self._instrument.clock.after(now, ceil(minutes * NS_PER_MIN)) if minutes else 0
            memory.minutes = minutes
            memory.until = min(until, LATEST_NS - 1)

        reason = next((as_name(want.reason) for want in wants if want.reason), note)
        target = self._target(reason)
        if self._leaves_first():  # the exit is for the present position, and not for the one that the entries open
            memory.standing = [each for each in memory.standing if each.want.position]
        return target

    def _checked(self, answer: Any) -> list[Want]:
        """Return an answer as a list of `Want`s. Raises StrategyAnswerError if it is invalid."""
        wants = [*map(checked, answer)] if type(answer) in (list, tuple) else [checked(answer)]
        if len(wants) > MAX_LEGS:
            raise StrategyAnswerError(f"the rule returned {len(wants):,} orders; return the nearest {MAX_LEGS} at most")
        most = max_target_size(self._desk.limits)
        for want in wants:
            if not abs(want.position) <= most:
                raise StrategyAnswerError(
                    f"the rule returned {want.position} as its position, which must be {sizes_up_to(most)}"
                )
        return wants

    def _leaves_first(self) -> bool:
        """Return whether the answer closes the position at the market, and has entries that wait for a price."""
        wants = [each.want for each in self.memory.standing]
        has_exit = any(not (want.position or want.limit or want.at) for want in wants)
        return has_exit and any(map(_rests, wants))

    def _has_had_auctions(self, now: int) -> bool:
        """Return whether the last answer's auctions are over. If it is repeated, it is meant for the next ones."""
        timing = self._instrument.goal.scheduled_auction
        return (
            timing is not None and now > timing.at and self._instrument.primary.name not in self._desk.auction_targets
        )

    def _unlocked(self, wants: list[Want]) -> list[Want]:
        """Return what the lock leaves of an answer. One without the locked side lifts the lock."""
        memory = self.memory
        sides = {sign(want.position) for want in wants}
        if memory.ending.why == "manual" and sides & {memory.locked, memory.ending.side}:
            return []  # an operator has ended both sides of a breakout or of a reversal

        # A position stands like a signal, but orders that wait for a price are meant to be placed again.
        places_orders = self._definition.reenters is None and any(map(_rests, wants))
        if memory.locked in sides and not (places_orders and memory.ending.why in ENDS_OF_A_TRADE):
            return [want for want in wants if want.position * memory.locked < 0.0]
        memory.locked = 0
        return wants

    def _oriented(self, wants: list[Want], price: float) -> list[StandingWant]:
        """Decide which limit orders are exits, and how long each order rests.

        An exit wants less than is held once any market order is done, or less than an earlier Want at a better price
        than the market's. The orders of an answer that is repeated keep their roles, whatever has filled since.
        """
        price = price * self._inputs.shares[self._instrument.index]
        held = self._held()
        after_market_order = next((want.position for want in wants if not (want.limit or want.trigger)), held)
        largest = 0.0
        is_repeated = [*map(_ORDER, wants)] == [_ORDER(each.want) for each in self.memory.standing]
        expiry_s = self._desk.book.strategy.limit_expiry_s or 0

        standing = []
        for place, want in enumerate(wants):
            side = sign(want.position)
            size = abs(want.position)
            reduces = False
            if is_repeated:
                reduces = self.memory.standing[place].reduces
            elif want.limit and not want.trigger:
                reduces = (
                    not size
                    or size < side * after_market_order - SIZE_TOLERANCE
                    or (size < largest and side * (want.limit - price) > 0.0)
                )
            usual = 0 if reduces else ceil(expiry_s / (self._definition.every_s or self._desk.bar_s))
            standing.append(StandingWant(want, reduces, int(want.bars or usual) if want.limit or want.trigger else 0))
            largest = max(largest, size)
        return standing

    def _as_quoted(self) -> Iterator[tuple[str, float]]:
        """Yield the indicators' labels and values. Prices are in today's shares, and not in the rule's first ones."""
        for label, place, instrument in self._shown:
            value = self._values[place]
            yield label, value if instrument is None else value / self._inputs.shares[instrument]

    def _target(self, why: str) -> Target:
        """Build the target for the rule's standing wants. Its reason has `why`, and the values of the indicators."""
        shares = self._inputs.shares[self._instrument.index]
        self.memory.must_state = False
        legs = tuple([leg_of(each.want, shares, reduces=each.reduces) for each in self.memory.standing])
        if problem := why_legs_invalid(legs):
            raise StrategyAnswerError(f"the rule returned {problem}")

        shown = in_words(self._as_quoted())
        why = f"{why}; {shown}" if why and shown else why or shown
        is_two_sided = {-1, 1} <= {sign(each.want.position) for each in self.memory.standing}  # such as a breakout
        side = "long or short" if is_two_sided else _SIDES[sign(self.memory.last)]
        if self._leaves_first():
            side = f"flat, then {side}"
        reason = f"{self._file} wants {side}{': ' if why else ''}{why}"

        full_quantity = self.memory.full_quantity
        return Target(
            instrument=self._instrument.primary.name,
            legs=legs,
            until=self.memory.until,
            reason=reason[:MAX_NOTE_CHARS],
            full_quantity=full_quantity * shares if full_quantity else None,
        )


def _rests(want: Want) -> bool:
    """Return whether a want is an order that waits for a price."""
    return bool(want.limit or want.trigger)


def _long_only(wants: list[Want]) -> list[Want]:
    """Return an answer with FLAT in place of its short positions."""
    if any(want.at for want in wants):
        return [want if want.position >= 0.0 else Want(0.0, at=want.at) for want in wants]
    longs = [want for want in wants if want.position > 0.0]
    exits = [want for want in wants if not (want.position or want.limit)]
    return [*exits, *longs] if longs else [Want(0.0)]
