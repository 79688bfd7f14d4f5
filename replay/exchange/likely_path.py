"""Guesses the path through a bar in which a resting entry fills, so that it neither flatters nor harms a strategy.

Such a bar does not show whether a price on the other side of the entry, such as its stop, came before the entry or
after it. The guess rests on how likely each is for a random walk with the bar's open, high, low and close.

Always taking the likelier path would still be biased: a tight stop that is hit in four such bars of five would be hit
in all. So what one guess has rounded away is added to the probability of the next.
"""

from collections.abc import Callable, Sequence
from math import sinh
from typing import NamedTuple

from quorum.ledger.money import multiply
from quorum.ledger.triggers import level_of
from quorum.replay.exchange.bar_path import Stretch, Way, way_through
from quorum.replay.exchange.costs import Costs
from quorum.replay.exchange.matching import Hit, first_hit, is_limit_or_stop_entry
from quorum.replay.exchange.state import CLOSE, HIGH, LOW, OPEN, InstrumentAccount, Moment, Working

STIFFNESS = 3.0
"""How strongly the walk avoids detours; it stands for the unknown volatility. With 3, simulated walks hit stops at 0.1
to 1 standard deviations of a bar as often as `chance` says, to within a tenth for all but the rarest entries."""
STEP = 1e-4
"""Share of the bar's range by which its extremes are moved, to differentiate by them."""
NEEDED_PCT = {"side": 50, "stop": 50, "take_profit": 75}
"""The probability from which a guess says yes. A take-profit gets no benefit of the doubt; later guesses make it up."""


class Visit(NamedTuple):
    """The price moves to `level`, and does not touch `before` on the way."""

    level: float
    before: float | None = None


def likely_way(account: InstrumentAccount, orders: list[Working], bar: Moment, costs: Costs) -> Way | None:
    """Return the way through a bar that reaches a resting entry. Return None where the worse way is to count.

    That is where the bar reaches no entry, or an exit of the open position on one side and any order on the other.
    """
    first, high, low, last = bar.values[:4]
    entries = [each for each in orders if not each.reducing and is_limit_or_stop_entry(each)]
    exits = [each for each in orders if each not in entries]
    above = _level_hit(orders, bar, high)
    below = _level_hit(orders, bar, low)
    reaches_entry = _level_hit(entries, bar, high) or _level_hit(entries, bar, low)
    reaches_exit = _level_hit(exits, bar, high) or _level_hit(exits, bar, low)
    if not reaches_entry or (reaches_exit and above and below):
        return None

    # If orders wait on both sides of the open, the first question is which side the price has reached first.
    rises = _decide(account, "side", chance(bar, [Visit(above, below)])) if above and below else bool(above)
    ahead, behind, opposite = (high, low, below) if rises else (low, high, above)
    ahead_first = way_through(first, ahead, behind, last)
    found = first_hit(entries, bar, Stretch("inside", first, ahead), {})
    if found is None:
        return ahead_first

    # The second is whether the price has turned back after the entry, as far as the exit that waits there.
    entry, hit = found
    entered = hit.price - hit.half_spread
    levels = _exit_levels(entry, hit, orders, costs)
    back = _nearest(levels, entered, behind)
    onward = _nearest(levels, entered, ahead)
    if back is None:
        return ahead_first if opposite else None
    if onward is not None and not entry.request.is_stop_entry:  # the stop of a limit entry lies onward
        return ahead_first

    probability = chance(bar, [Visit(back, onward)], given=[Visit(entered, opposite)])
    has_turned = _decide(account, "stop" if entry.request.is_stop_entry else "take_profit", probability)
    if onward is None:
        return ahead_first if has_turned or opposite else way_through(first, behind, ahead, last)

    # The price turns between the entry's fill and the take-profit. Where it does is invented, so it sets no price.
    turn = (float(costs.reached(hit)) - hit.half_spread + onward) / 2
    turning = Stretch("inside", first, turn, extreme=ahead), *way_through(turn, behind, ahead, last)
    return turning if has_turned else ahead_first


def _level_hit(orders: list[Working], bar: Moment, extreme: float) -> float | None:
    """Return the price of the first order that is reached between a bar's open and one of its extremes."""
    found = first_hit(orders, bar, Stretch("inside", bar.values[OPEN], extreme), {})
    if found is None:
        return None
    _, hit = found
    return hit.price - hit.half_spread


def _exit_levels(entry: Working, hit: Hit, orders: list[Working], costs: Costs) -> list[float]:
    """Return where an entry's stops and take-profits would lie on the bar's path after its fill."""
    price = costs.reached(hit)
    if entry.request.is_stop_entry:
        price = multiply(price, costs.factor[entry.request.side])
    own = [each.request for each in orders if each.request.protects == entry.request.id]
    levels = (level_of(each, price, costs.instrument.tick_size) for each in own)
    return [float(level) + hit.half_spread for level in levels if level is not None]  # they meet the other side


def _nearest(levels: list[float], start: float, end: float) -> float | None:
    """Return the first of the levels that the price reaches after `start`, on its way to `end`."""
    reached = [level for level in levels if start < level <= end or end <= level < start]
    return min(reached, key=lambda level: abs(level - start), default=None)


def chance(bar: Moment, visits: Sequence[Visit], given: Sequence[Visit] = ()) -> float:
    """Return the probability that a bar's price has made these visits in turn, after the `given` ones."""
    whole = _density(bar, given)
    return _density(bar, [*given, *visits]) / whole if whole > 0 else 0.5


def _density(bar: Moment, visits: Sequence[Visit]) -> float:
    """Return the density of the walks that make these visits and have the bar's four prices, up to a constant."""
    high = bar.values[HIGH]
    low = bar.values[LOW]
    scale = STIFFNESS / (high - low)

    def span(a: float, b: float) -> float:
        return sinh(scale * abs(a - b))

    # These are the hitting probabilities and the Green's function of a Brownian motion between two barriers, if it
    # lasts for an exponentially distributed time.
    def staying_between(floor: float, ceiling: float) -> float:
        weight = 1.0
        price = bar.values[OPEN]
        for level, before in visits:
            extreme = floor if level > price else ceiling
            barrier = extreme if before is None else before
            weight *= span(price, barrier) / span(level, barrier) if level != price else 1.0
            price = level
        lower, upper = sorted((price, bar.values[CLOSE]))
        return weight * span(floor, lower) * span(upper, ceiling) / span(floor, ceiling)

    return _just_reaching(staying_between, low, high)


def _just_reaching(staying_between: Callable[[float, float], float], low: float, high: float) -> float:
    """Return the weight of the walks that go a little beyond both `low` and `high`, and no further."""
    step = STEP * (high - low)
    wide = staying_between(low - step, high + step) - staying_between(low - step, high)
    narrow = staying_between(low, high + step) - staying_between(low, high)
    return wide - narrow


def _decide(account: InstrumentAccount, question: str, probability: float) -> bool:
    """Return whether something with this probability counts as having happened, and carry the error over."""
    # Whole percentages make the answer the same on every machine.
    pct = min(max(round(100 * probability), 0), 100)
    owed_pct = account.guess_errors.get(question, 0) + pct
    has_happened = owed_pct >= NEEDED_PCT[question]
    account.guess_errors = account.guess_errors | {question: owed_pct - 100 * has_happened}
    return has_happened
