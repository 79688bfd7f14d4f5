"""Checks a strategy's targets before they become goals.

Each function returns the problem in words for the user, or an empty string if there is none.
"""

from quorum.agents.desk import Desk
from quorum.agents.goals.adoption import closes_at_market
from quorum.agents.goals.sizer import max_target_size
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.rejections import MAX_LAG_NS
from quorum.agents.state.goals import TargetWatermarks
from quorum.schemas.book.book import Book
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.events.targets import Leg, Levels, Target, TargetsStated, Unit
from quorum.schemas.fields import MIN_PRICE

MAX_WEIGHT = 1_000
LEVEL_PCT_RANGE = 100 * MIN_PRICE, 99.999999
"""These are the least and the greatest distance of a level that lies below the price, in percent."""
MAX_LONG_TAKE_PROFIT_PCT = 10_000
"""This is the greatest distance of a long position's take-profit, as for the setting `exits.take_profit_pct`."""


def why_refused(desk: Desk, event: TargetsStated) -> str:
    """Return why a strategy's set of targets is invalid or out of date, or an empty string if it can be used."""
    problem = _why_wrong_sender_or_time(desk.book, desk.target_watermarks, event, desk.now)
    for target in event.targets:
        problem = problem or _why_target_invalid(desk.book, desk.limits, desk.instruments, target, event.unit)
    return problem


def _why_wrong_sender_or_time(book: Book, watermarks: TargetWatermarks, event: TargetsStated, now: int) -> str:
    """Return why targets come from the wrong program or the wrong time, or an empty string if they do not."""
    # Targets say what they answer. The strategy that Quorum runs for the book puts the `seq` of the last journal record
    # that it has read in `saw`. Another program leaves that 0, and puts the end of its newest bar in `bar_end`.
    is_from_books_strategy = event.saw != 0
    settings = book.strategy
    takes_any_program = settings.rule == "external"
    is_expected_sender = takes_any_program or (settings.is_hosted and is_from_books_strategy)
    if not is_expected_sender:
        return "the book takes no targets from another program; set `strategy.rule: external`"
    if not (is_from_books_strategy or event.bar_end):
        return "they do not say what they have seen; set `bar_end` to the end of the newest bar"
    if event.saw >= event.seq or event.bar_end > now + MAX_LAG_NS:
        return "they name a bar or a journal record of the future"

    # Of two copies of a program, the one with the higher epoch is obeyed. An epoch far in the future is refused,
    # since it would lock out every later start.
    if event.epoch > now + MAX_LAG_NS:
        return "the epoch is above the present time in ns; use a counter, or the time at which the program started"
    if event.epoch < watermarks.epoch:
        epoch = watermarks.epoch
        return f"a producer with the epoch {epoch} has taken over; raise `epoch`, or resume the book to forget it"

    # Targets must not be older than the last ones that were accepted. New settings of the strategy also move
    # `answered_seq`, so that the answers of the old strategy count as older.
    if is_from_books_strategy:
        is_older = event.saw <= watermarks.answered_seq
    else:
        bar_ends = (watermarks.bar_ends.get(target.instrument, 0) for target in event.targets)
        is_older = event.bar_end < max(bar_ends, default=0)
    return "a newer answer or new settings have replaced them" if is_older else ""


def _why_target_invalid(
    book: Book, limits: RiskSettings, instruments: dict[str, InstrumentState], target: Target, unit: Unit
) -> str:
    """Return why this book cannot trade a target, or an empty string if it can."""
    name = target.instrument
    if name not in instruments:
        return f"the book does not trade {name}"
    problem = why_legs_invalid(target.legs)
    if problem:
        return f"{name} has {problem}"

    max_size = max_target_size(limits) if unit == "fraction" else MAX_WEIGHT
    for leg in target.legs:
        if unit == "weight" and (leg.limit or leg.trigger or target.full_quantity):
            return f"the weight of {name} has a price or a quantity; weights are shares of equity, at the market"

        # `at` names an auction, which trades at the market. Some execution styles enter with resting limits instead.
        if leg.at and book.execution.entries_rest:
            return f"{name} is to trade at the {leg.at}, but the book's entries rest; remove execution.style"

        if not abs(leg.size) <= max_size:  # also for NaN
            return f"{name} has the size {leg.size:g}; a {unit} is from -{max_size} to {max_size}"
    return ""


def why_legs_invalid(legs: tuple[Leg, ...]) -> str:
    """Return why the legs of a target are invalid, alone or together, or an empty string if they are valid."""
    for leg in legs:
        # A partial exit (`reduces`) needs a limit price. No exit may have a trigger, since that is a stop's job.
        is_exit = leg.reduces or not leg.size
        if (leg.reduces and not leg.limit) or (is_exit and leg.trigger):
            return "an exit without a `limit`, or with a `trigger`; to leave at a worse price, set a stop"

        # `at` names the opening or the closing auction.
        if leg.at and any(other.limit or other.trigger for other in legs):
            return f'`at="{leg.at}"` beside a `limit` or a `trigger`; an auction trades at the market'

        problem = _why_levels_invalid(leg.levels, leg.size) if leg.levels else ""
        if problem:
            return problem
    return _why_legs_conflict(legs) if len(legs) > 1 else ""


def _why_legs_conflict(legs: tuple[Leg, ...]) -> str:
    """Return why several legs of one target contradict each other, or an empty string if they do not."""
    # If any leg names an auction (`at`), each needs a time of its own: now, the open or the close.
    if any(leg.at for leg in legs):
        share_a_time = len({leg.at for leg in legs}) < len(legs)
        return "two positions for one time; give each its own `at`" if share_a_time else ""

    # A leg's size is the whole position at its price, so only one can say what to hold now.
    market_legs = [leg for leg in legs if not (leg.limit or leg.trigger)]
    if len(market_legs) > 1:
        return "two positions to hold now; give all but one a `limit` or a `trigger`"

    # A leg of size 0 closes the position. If that is to happen now, a second one would have nothing left to close.
    sizes = [leg.size for leg in legs]
    is_flat_now = bool(market_legs) and not market_legs[0].size
    if is_flat_now and sizes.count(0.0) > 1:
        return "FLAT both at the market and at a `limit`; keep one, or give the entry a `take_profit`"

    has_both_sides = min(sizes) < 0.0 < max(sizes)
    if has_both_sides and not all(leg.trigger or closes_at_market(leg) for leg in legs):
        return "orders on both sides, which only stop entries can be; give each a `trigger`"
    if len(set(sizes)) < len(sizes):
        return "one position twice; each names all that is held at its price, as in 0.25, 0.5"
    return ""


def _why_levels_invalid(levels: Levels, size: float) -> str:
    """Return why the stop or the take-profit of a leg with this signed size is invalid, or an empty string."""
    if (levels.stop and levels.stop_pct) or (levels.take_profit and levels.take_profit_pct):
        return "a level both as a price and in percent; give one of them"

    # A level 100 % below the price would be 0. Only a long position's take-profit may be that far away, or farther.
    min_pct, max_pct = LEVEL_PCT_RANGE
    max_take_profit_pct = max_pct if size < 0.0 else MAX_LONG_TAKE_PROFIT_PCT
    ceilings = {"stop_pct": max_pct, "trail_pct": max_pct, "take_profit_pct": max_take_profit_pct}
    for name, ceiling in ceilings.items():
        percent = getattr(levels, name)
        if percent and not min_pct <= percent <= ceiling:
            return f"a {name} of {percent:g}; give one from {min_pct:g} to {ceiling}"
    return ""
