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
"""Maximum number of candidates per search. Each one raises the bar for the others."""
MIN_SCORE = 2.0
"""Standard errors by which a candidate must trail the other earlier trades."""
PAIR_HANDICAP = 0.5
"""Standard errors by which a pair must beat a single condition. Some part of a bad group always looks worse still."""
MAX_REFUSED_SHARE = 0.5
"""Share of the trades that all lessons together may match. A book that loses on more needs another strategy."""
_TAIL = (0.0000053830, 0.0000488906, 0.0000380036, 0.0032776263, 0.0211410061, 0.0498673470, 1.0)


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
    """Why it is not proposed; empty if it is."""


def matches(lesson: Conditions, present: Conditions) -> bool:
    """Return whether an entry meets all conditions of a lesson, which is a learned pattern of losing entries."""
    return all(each in present for each in lesson)


def without(cases: Iterable[TradeCase], lessons: Sequence[Conditions]) -> list[TradeCase]:
    """Return the closed trades that match none of the `lessons`, each of which is a set of entry conditions."""
    return [case for case in cases if not any(matches(lesson, case.conditions) for lesson in lessons)]


def search(
    cases: Sequence[TradeCase], settings: LessonSettings, known: Sequence[Conditions]
) -> tuple[int, list[LosingPattern]]:
    """Search closed trades for entry conditions that lose. Return the number of conditions tried, and the findings.

    `cases` are in the order in which they closed. Trades that a `known` lesson already matches are left out, so that
    the same losses are not reported again under another name.
    """
    if len(cases) < settings.fewest_trades:
        return 0, []

    # The first two thirds pick the candidates. Only trades that opened after those had closed can test them.
    split = len(cases) * 2 // 3
    later = [case for case in cases[split:] if case.opened_at >= cases[split - 1].closed_at]
    tried, candidates = _candidates(without(cases[:split], known), settings.min_trades)

    findings = []
    lessons = list(known)
    for conditions, picked_on in candidates:
        period = _Period(without(later, lessons))
        group = [case for case in period.cases if matches(conditions, case.conditions)]
        if not period.supports(group, settings.min_trades):
            findings.append(LosingPattern(conditions, (picked_on,), 1.0, "too few later trades can test it"))
            continue

        # Each candidate is another chance of a false finding, so the p-value is multiplied by their number.
        tested = period.sample(group)
        p_value = min(1.0, len(candidates) * normal_tail(period.score(group)))
        if tested.mean_pct >= 0.0:
            objection = "the later trades did not lose"
        elif p_value > settings.max_p_value:
            objection = "it may be chance"
        elif len(without(cases, [*lessons, conditions])) < (1 - MAX_REFUSED_SHARE) * len(cases):
            objection = "lessons would refuse too many trades"
        else:
            objection = ""
            lessons.append(conditions)
        findings.append(LosingPattern(conditions, (picked_on, tested), p_value, objection))
    return tried, findings


def groups_of(cases: Iterable[TradeCase]) -> dict[Conditions, list[TradeCase]]:
    """Group closed trades by each condition at their entry, and by each pair of conditions."""
    groups: dict[Conditions, list[TradeCase]] = defaultdict(list)
    for case in cases:
        for size in (1, 2):
            for conditions in combinations(case.conditions, size):
                groups[conditions].append(case)
    return groups


def _candidates(cases: list[TradeCase], min_trades: int) -> tuple[int, list[tuple[Conditions, Sample]]]:
    """Pick the worst group, remove its trades, and repeat. Also return how many groups there were to pick from."""
    tried = 0
    picked = list[tuple[Conditions, Sample]]()
    while len(picked) < MAX_TESTED:
        period = _Period(cases)
        groups = {key: group for key, group in groups_of(cases).items() if period.supports(group, min_trades)}
        tried = max(tried, len(groups))

        # A group must lose money, and also do worse than the average trade.
        losing = [key for key, group in groups.items() if _total(group) < min(0.0, period.mean * len(group))]
        gaps = {key: period.gap(groups[key]) - PAIR_HANDICAP * (len(key) - 1) for key in losing}
        ranked = sorted((key for key in losing if gaps[key] >= MIN_SCORE), key=gaps.__getitem__, reverse=True)
        worst = next((key for key in ranked if period.score(groups[key]) >= MIN_SCORE), None)
        if worst is None:
            break

        picked.append((worst, period.sample(groups[worst])))
        cases = without(cases, [worst])
    return tried, picked


class _Period:
    """Trades of one period, with which a group of them is compared."""

    def __init__(self, cases: list[TradeCase]) -> None:
        self.cases = cases
        self.mean = _total(cases) / max(1, len(cases))
        self._squares = _sum_of_squares(case.return_pct - self.mean for case in cases)
        self._days = self._excess_by_day(cases)

    def supports(self, group: list[TradeCase], min_trades: int) -> bool:
        """Return whether there are enough trades both inside and outside the group."""
        return min_trades <= len(group) <= len(self.cases) - min_trades

    def gap(self, group: list[TradeCase]) -> float:
        """Return how far a group trails the others, in standard errors of a random group of its size.

        Its own variance would not do: a group that merely missed the rare large wins would look like a sure loser.
        """
        share = len(group) / len(self.cases)
        variance = share * (1 - share) * self._squares
        return fsum([self.mean - case.return_pct for case in group]) / sqrt(variance) if variance else 0.0

    def score(self, group: list[TradeCase]) -> float:
        """Return the gap, or less if it comes from few days. One bad day counts once, however many trades it had."""
        share = len(group) / len(self.cases)
        own = self._excess_by_day(group)
        daily = [own.get(day, 0.0) - share * excess for day, excess in self._days.items()]
        variance = _sum_of_squares(daily)
        return min(self.gap(group), -fsum(daily) / sqrt(variance)) if variance else 0.0

    def sample(self, group: list[TradeCase]) -> Sample:
        """Return a group's results beside those of the other trades."""
        others = len(self.cases) - len(group)
        return Sample(
            start=self.cases[0].closed_at,
            end=self.cases[-1].closed_at,
            trades=len(group),
            wins=len([case for case in group if case.return_pct > 0.0]),
            mean_pct=_total(group) / len(group),
            others=others,
            others_mean_pct=(_total(self.cases) - _total(group)) / others,
        )

    def _excess_by_day(self, cases: list[TradeCase]) -> dict[int, float]:
        days: dict[int, float] = defaultdict(float)
        for case in cases:
            days[case.opened_at // NS_PER_DAY] += case.return_pct - self.mean
        return days


def _total(cases: list[TradeCase]) -> float:
    return fsum([case.return_pct for case in cases])


def _sum_of_squares(values: Iterable[float]) -> float:
    return fsum([value * value for value in values])


def normal_tail(score: float) -> float:
    """Return the chance that a standard normal variable exceeds `score`, to 1.5e-7 (Abramowitz and Stegun 26.2.19).

    `math.erfc` would round differently from one C library to the next.
    """
    base = 0.0
    for coefficient in _TAIL:
        base = base * abs(score) + coefficient
    for _ in range(4):  # to the power of 16
        base *= base
    return 0.5 / base if score >= 0.0 else 1.0 - 0.5 / base
