"""Finds conditions under which trades lose: picks a few on the earlier trades, and tests those on the later ones.

Among hundreds of conditions, some always look bad. Only the later trades count as evidence, because they had no part in
the choice. Sums are exactly rounded, so every machine finds the same lessons.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import combinations
from math import fsum, sqrt
from typing import NamedTuple

from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.lessons import Conditions, LessonSettings
from quorum.schemas.events.lessons import Sample

MAX_TESTED = 3
"""A search tests at most this many candidates. Each one raises the bar for the others."""
MIN_Z_SCORE = 2.0
"""A candidate must trail the other earlier trades by this many standard errors."""
PAIR_HANDICAP = 0.5
"""A pair must beat a single condition by this many standard errors. Some part of a bad group always looks worse."""
MAX_BLOCKED_SHARE = 0.5
"""All lessons together may match this share of the trades. A book that loses on more needs another strategy."""
_TAIL_COEFFICIENTS = (0.0000053830, 0.0000488906, 0.0000380036, 0.0032776263, 0.0211410061, 0.0498673470, 1.0)


class TradeCase(NamedTuple):
    """A closed trade, with the conditions at its entry."""

    opened_at: int
    closed_at: int
    return_pct: float
    conditions: Conditions


class LosingPattern(NamedTuple):
    """A set of entry conditions under which trades seem to lose, with its statistics; see `LessonProposed`."""

    conditions: Conditions
    samples: tuple[Sample, ...]
    p_value: float
    objection: str
    """This says why it is not proposed as a lesson. It is empty if it is."""


class SearchResult(NamedTuple):
    """The result of a search of closed trades for entry conditions that lose."""

    groups_tried: int
    """This many conditions and pairs of conditions were compared."""
    patterns: list[LosingPattern]


def matches(lesson: Conditions, entry_conditions: Conditions) -> bool:
    """Return whether an entry meets all conditions of a lesson, which is a learned pattern of losing entries."""
    return all(condition in entry_conditions for condition in lesson)


def _not_blocked(trades: Iterable[TradeCase], lessons: Sequence[Conditions]) -> list[TradeCase]:
    """Return the closed trades that match none of the `lessons`, each of which is a set of entry conditions."""
    return [trade for trade in trades if not any(matches(lesson, trade.conditions) for lesson in lessons)]


def find_losing_patterns(
    trades: Sequence[TradeCase], settings: LessonSettings, known_lessons: Sequence[Conditions]
) -> SearchResult:
    """Search closed trades, given in the order in which they closed, for entry conditions under which they lose.

    A lesson is a set of such conditions. Trades that a known one already matches are left out, so that the same losses
    are not reported again under another name.
    """
    if len(trades) < settings.fewest_trades:
        return SearchResult(0, [])

    # The first two thirds pick the candidates. Only trades that opened after those had closed can test them.
    split = len(trades) * 2 // 3
    training_trades = _not_blocked(trades[:split], known_lessons)
    test_trades = [trade for trade in trades[split:] if trade.opened_at >= trades[split - 1].closed_at]
    groups_tried, candidates = _pick_candidates(training_trades, settings.min_trades)

    patterns = []
    lessons = list(known_lessons)
    for conditions, training_sample in candidates:
        population = _Population(_not_blocked(test_trades, lessons))
        group = [trade for trade in population.trades if matches(conditions, trade.conditions)]
        if not population.can_compare(group, settings.min_trades):
            patterns.append(LosingPattern(conditions, (training_sample,), 1.0, "too few later trades can test it"))
            continue

        # Each candidate is another chance of a false finding, so the p-value is multiplied by their number.
        test_sample = population.summarize(group)
        p_value = min(1.0, len(candidates) * normal_tail(population.clustered_z_score(group)))
        remaining_count = len(_not_blocked(trades, [*lessons, conditions]))
        keeps_enough_trades = remaining_count >= (1 - MAX_BLOCKED_SHARE) * len(trades)
        objection = _objection(test_sample, p_value, settings, keeps_enough_trades=keeps_enough_trades)
        if not objection:
            lessons.append(conditions)  # the next candidates are tested without the trades that this one blocks
        patterns.append(LosingPattern(conditions, (training_sample, test_sample), p_value, objection))
    return SearchResult(groups_tried, patterns)


def _objection(test_sample: Sample, p_value: float, settings: LessonSettings, *, keeps_enough_trades: bool) -> str:
    """Return why entry conditions that seemed to lose have failed their test on later trades, or "" if they pass."""
    if test_sample.mean_pct >= 0.0:
        return "the later trades did not lose"
    if p_value > settings.max_p_value:
        return "it may be chance"
    return "" if keeps_enough_trades else "lessons would refuse too many trades"


def _group_by_conditions(trades: Iterable[TradeCase]) -> dict[Conditions, list[TradeCase]]:
    """Group closed trades by each condition at their entry, and by each pair of conditions."""
    groups: dict[Conditions, list[TradeCase]] = defaultdict(list)
    for trade in trades:
        for condition_count in (1, 2):
            for conditions in combinations(trade.conditions, condition_count):
                groups[conditions].append(trade)
    return groups


def _pick_candidates(trades: list[TradeCase], min_trades: int) -> tuple[int, list[tuple[Conditions, Sample]]]:
    """Pick the entry conditions whose trades did worst, remove those trades, and repeat a few times.

    Return how many groups of trades there were to pick from, and the picked conditions with their statistics.
    """
    groups_tried = 0
    candidates = list[tuple[Conditions, Sample]]()
    while len(candidates) < MAX_TESTED:
        population = _Population(trades)
        all_groups = _group_by_conditions(trades).items()
        groups = {conditions: group for conditions, group in all_groups if population.can_compare(group, min_trades)}
        groups_tried = max(groups_tried, len(groups))

        worst = _worst_conditions(population, groups)
        if worst is None:
            break
        candidates.append((worst, population.summarize(groups[worst])))
        trades = _not_blocked(trades, [worst])
    return groups_tried, candidates


def _worst_conditions(population: _Population, groups: dict[Conditions, list[TradeCase]]) -> Conditions | None:
    """Return the entry conditions whose group of trades trails the others most, or None if none clearly does."""
    z_scores: dict[Conditions, float] = {}
    for conditions, group in groups.items():
        # A group must lose money, and also do worse than as many average trades.
        if _total_return_pct(group) < min(0.0, population.mean_return_pct * len(group)):
            # Some part of a bad group always looks worse still, so a pair of conditions has a handicap.
            z_scores[conditions] = population.z_score(group) - PAIR_HANDICAP * (len(conditions) - 1)

    # The losses must not come from just a few bad days.
    significant = [conditions for conditions, z_score in z_scores.items() if z_score >= MIN_Z_SCORE]
    for conditions in sorted(significant, key=lambda conditions: z_scores[conditions], reverse=True):
        if population.clustered_z_score(groups[conditions]) >= MIN_Z_SCORE:
            return conditions
    return None


class _Population:
    """All trades of one period, with which a group of them is compared. An excess is a return above their mean."""

    def __init__(self, trades: list[TradeCase]) -> None:
        """Work out the trades' mean return, and how far single trades and whole days deviate from it."""
        self.trades = trades
        self.mean_return_pct = _total_return_pct(trades) / max(1, len(trades))
        self._squared_excess_sum = _sum_of_squares(trade.return_pct - self.mean_return_pct for trade in trades)
        self._daily_excess = self._excess_by_day(trades)

    def can_compare(self, group: list[TradeCase], min_trades: int) -> bool:
        """Return whether there are enough trades both inside and outside the group."""
        return min_trades <= len(group) <= len(self.trades) - min_trades

    def z_score(self, group: list[TradeCase]) -> float:
        """Return how far a group of trades trails the others, in standard errors of a random group of its size.

        Its own variance would not do: a group that merely missed the rare large wins would look like a sure loser.
        """
        # This is the variance of the total return of a group that is drawn at random, without replacement.
        group_share = len(group) / len(self.trades)
        variance = group_share * (1 - group_share) * self._squared_excess_sum
        shortfall = fsum([self.mean_return_pct - trade.return_pct for trade in group])
        return shortfall / sqrt(variance) if variance else 0.0

    def clustered_z_score(self, group: list[TradeCase]) -> float:
        """Return how far a group of trades trails the others, in standard errors, allowing for correlation in a day.

        One bad day counts once, however many trades it had. The result is never above the plain `z_score`.
        """
        # Each day is one observation: the group's excess return, less its proportional share of that day's total.
        group_share = len(group) / len(self.trades)
        group_excess = self._excess_by_day(group)
        daily_differences = [
            group_excess.get(day, 0.0) - group_share * total_excess for day, total_excess in self._daily_excess.items()
        ]
        variance = _sum_of_squares(daily_differences)
        if not variance:
            return 0.0
        return min(self.z_score(group), -fsum(daily_differences) / sqrt(variance))

    def summarize(self, group: list[TradeCase]) -> Sample:
        """Return the results of a group of trades beside those of the period's other trades."""
        other_count = len(self.trades) - len(group)
        group_total_pct = _total_return_pct(group)
        return Sample(
            start=self.trades[0].closed_at,
            end=self.trades[-1].closed_at,
            trades=len(group),
            wins=len([trade for trade in group if trade.return_pct > 0.0]),
            mean_pct=group_total_pct / len(group),
            others=other_count,
            others_mean_pct=(_total_return_pct(self.trades) - group_total_pct) / other_count,
        )

    def _excess_by_day(self, trades: list[TradeCase]) -> dict[int, float]:
        """Sum the trades' returns above the period's mean, by the UTC day on which they opened."""
        excess_by_day: dict[int, float] = defaultdict(float)
        for trade in trades:
            excess_by_day[trade.opened_at // NS_PER_DAY] += trade.return_pct - self.mean_return_pct
        return excess_by_day


def _total_return_pct(trades: list[TradeCase]) -> float:
    """Return the sum of the trades' returns, exactly rounded so that it does not depend on their order."""
    return fsum([trade.return_pct for trade in trades])


def _sum_of_squares(values: Iterable[float]) -> float:
    """Return the sum of the squared values, exactly rounded so that it does not depend on their order."""
    return fsum([value * value for value in values])


def normal_tail(z_score: float) -> float:
    """Return the chance that a standard normal variable exceeds `z_score`, to 1.5e-7 (Abramowitz and Stegun 26.2.19).

    `math.erfc` would round differently from one C library to the next.
    """
    # The tail is 1/2 divided by the 16th power of a polynomial, which is evaluated by Horner's rule.
    divisor = 0.0
    for coefficient in _TAIL_COEFFICIENTS:
        divisor = divisor * abs(z_score) + coefficient
    for _ in range(4):  # squaring four times gives the 16th power
        divisor *= divisor
    tail = 0.5 / divisor
    return tail if z_score >= 0.0 else 1.0 - tail
