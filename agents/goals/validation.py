"""Checks a strategy's targets before they become goals.

Each function returns the problem, or None if there is none.
"""

from quorum.agents.desk import Desk
from quorum.agents.goals.adoption import closes_at_market
from quorum.agents.goals.sizer import max_target_size
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.rejections import MAX_LAG_NS
from quorum.agents.state.goals import TargetWatermarks
from quorum.schemas.alerts.catalog import Problem
from quorum.schemas.book.book import Book
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.events.targets import Leg, Levels, Target, TargetsStated, Unit
from quorum.schemas.fields import MIN_PRICE

MAX_WEIGHT = 1_000
LEVEL_PCT_RANGE = 100 * MIN_PRICE, 99.999999
"""These are the least and the greatest distance of a level that lies below the price, in percent."""
MAX_LONG_TAKE_PROFIT_PCT = 10_000
"""This is the greatest distance of a long position's take-profit, as for the setting `exits.take_profit_pct`."""


def why_refused(desk: Desk, event: TargetsStated) -> Problem | None:
    """Return why a strategy's set of targets is invalid or out of date, or None if it can be used."""
    problem = _why_wrong_sender_or_time(desk.book, desk.target_watermarks, event, desk.now)
    for target in event.targets:
        problem = problem or _why_target_invalid(desk.book, desk.limits, desk.instruments, target, event.unit)
    return problem


def _why_wrong_sender_or_time(
    book: Book, watermarks: TargetWatermarks, event: TargetsStated, now: int
) -> Problem | None:
    """Return why targets come from the wrong program or the wrong time, or None if they do not."""
    # Targets say what they answer. The strategy that Quorum runs for the book puts the `seq` of the last journal record
    # that it has read in `saw`. Another program leaves that 0, and puts the end of its newest bar in `bar_end`.
    is_from_books_strategy = event.saw != 0
    settings = book.strategy
    takes_any_program = settings.rule == "external"
    is_expected_sender = takes_any_program or (settings.is_hosted and is_from_books_strategy)
    if not is_expected_sender:
        return Problem("targets_from_other_program")
    if not (is_from_books_strategy or event.bar_end):
        return Problem("targets_without_bar")
    if event.saw >= event.seq or event.bar_end > now + MAX_LAG_NS:
        return Problem("targets_from_future")

    # Of two copies of a program, the one with the higher epoch is obeyed. An epoch far in the future is refused,
    # since it would lock out every later start.
    if event.epoch > now + MAX_LAG_NS:
        return Problem("epoch_in_future")
    if event.epoch < watermarks.epoch:
        return Problem("epoch_replaced", epoch=watermarks.epoch)

    # Targets must not be older than the last ones that were accepted. New settings of the strategy also move
    # `answered_seq`, so that the answers of the old strategy count as older.
    if is_from_books_strategy:
        is_older = event.saw <= watermarks.answered_seq
    else:
        bar_ends = (watermarks.bar_ends.get(target.instrument, 0) for target in event.targets)
        is_older = event.bar_end < max(bar_ends, default=0)
    return Problem("targets_replaced") if is_older else None


def _why_target_invalid(
    book: Book, limits: RiskSettings, instruments: dict[str, InstrumentState], target: Target, unit: Unit
) -> Problem | None:
    """Return why this book cannot trade a target, or None if it can."""
    name = target.instrument
    if name not in instruments:
        return Problem("target_of_unknown_instrument", instrument=name)
    problem = why_legs_invalid(target.legs)
    if problem:
        return Problem("legs_invalid", instrument=name, legs=problem)

    max_size = max_target_size(limits) if unit == "fraction" else MAX_WEIGHT
    for leg in target.legs:
        if unit == "weight" and (leg.limit or leg.trigger or target.full_quantity):
            return Problem("weight_with_price", instrument=name)

        # `at` names an auction, which trades at the market. Some execution styles enter with resting limits instead.
        if leg.at and book.execution.entries_rest:
            return Problem("auction_with_resting_entries", instrument=name, auction=leg.at)

        if not abs(leg.size) <= max_size:  # also for NaN
            return Problem("size_out_of_range", instrument=name, size=leg.size, unit=unit, max_size=max_size)
    return None


def why_legs_invalid(legs: tuple[Leg, ...]) -> Problem | None:
    """Return why the legs of a target are invalid, alone or together, or None if they are valid."""
    for leg in legs:
        # A partial exit (`reduces`) needs a limit price. No exit may have a trigger, since that is a stop's job.
        is_exit = leg.reduces or not leg.size
        if (leg.reduces and not leg.limit) or (is_exit and leg.trigger):
            return Problem("exit_with_wrong_prices")

        # `at` names the opening or the closing auction.
        if leg.at and any(other.limit or other.trigger for other in legs):
            return Problem("auction_beside_price", auction=leg.at)

        problem = _why_levels_invalid(leg.levels, leg.size) if leg.levels else None
        if problem:
            return problem
    return _why_legs_conflict(legs) if len(legs) > 1 else None


def _why_legs_conflict(legs: tuple[Leg, ...]) -> Problem | None:
    """Return why several legs of one target contradict each other, or None if they do not."""
    # If any leg names an auction (`at`), each needs a time of its own: now, the open or the close.
    if any(leg.at for leg in legs):
        share_a_time = len({leg.at for leg in legs}) < len(legs)
        return Problem("two_legs_for_one_time") if share_a_time else None

    # A leg's size is the whole position at its price, so only one can say what to hold now.
    market_legs = [leg for leg in legs if not (leg.limit or leg.trigger)]
    if len(market_legs) > 1:
        return Problem("two_market_legs")

    # A leg of size 0 closes the position. If that is to happen now, a second one would have nothing left to close.
    sizes = [leg.size for leg in legs]
    is_flat_now = bool(market_legs) and not market_legs[0].size
    if is_flat_now and sizes.count(0.0) > 1:
        return Problem("flat_twice")

    has_both_sides = min(sizes) < 0.0 < max(sizes)
    if has_both_sides and not all(leg.trigger or closes_at_market(leg) for leg in legs):
        return Problem("legs_on_both_sides")
    if len(set(sizes)) < len(sizes):
        return Problem("position_twice")
    return None


def _why_levels_invalid(levels: Levels, size: float) -> Problem | None:
    """Return why the stop or the take-profit of a leg with this signed size is invalid, or None."""
    if (levels.stop and levels.stop_pct) or (levels.take_profit and levels.take_profit_pct):
        return Problem("level_twice")

    # A level 100 % below the price would be 0. Only a long position's take-profit may be that far away, or farther.
    min_pct, max_pct = LEVEL_PCT_RANGE
    max_take_profit_pct = max_pct if size < 0.0 else MAX_LONG_TAKE_PROFIT_PCT
    ceilings = {"stop_pct": max_pct, "trail_pct": max_pct, "take_profit_pct": max_take_profit_pct}
    for name, ceiling in ceilings.items():
        percent = getattr(levels, name)
        if percent and not min_pct <= percent <= ceiling:
            return Problem("level_out_of_range", level=name, percent=percent, min_pct=min_pct, max_pct=ceiling)
    return None
