"""The search finds a planted loss, and is not fooled by noise, skew, one bad day or a loss that has ended."""

from collections.abc import Callable
from random import Random
from statistics import NormalDist

import pytest

from quorum.agents.memory.search import TradeCase, find_losing_patterns, normal_tail
from quorum.schemas.book.lessons import Conditions, LessonSettings
from tests.support.agents.builders import at

Returns = Callable[[Random, int, Conditions], float]


def history(returns: Returns, seed: int = 0) -> list[TradeCase]:
    """Return 600 trades, four a day. The last 200 are the later ones."""
    random = Random(seed)
    cases = []
    for n in range(600):
        conditions = tuple(
            f"{kind}={random.randrange(count)}" for kind, count in zip("abcd", (2, 3, 5, 7), strict=True)
        )
        cases.append(TradeCase(at(360 * n), at(360 * n + 60), returns(random, n, conditions), conditions))
    return cases


def proposed(cases: list[TradeCase]) -> list[Conditions]:
    return [each.conditions for each in find_losing_patterns(cases, LessonSettings(), ())[1] if not each.objection]


@pytest.mark.parametrize(
    ("returns", "lessons"),
    [
        pytest.param(lambda r, _, c: r.gauss(-1.5 * ("c=0" in c)), [("c=0",)], id="one condition"),
        pytest.param(lambda r, _, c: r.gauss(-2 * (c[:2] == ("a=0", "b=0"))), [("a=0", "b=0")], id="a pair"),
        pytest.param(lambda r, n, c: r.gauss(-2 * ("c=0" in c and n < 400)), [], id="only earlier"),
        pytest.param(lambda r, n, c: r.gauss(-2 * ("c=0" in c and n >= 400)), [], id="only later"),
        pytest.param(lambda r, n, c: r.gauss(3 * (n >= 400) - 2 * ("c=0" in c)), [], id="worse, but profitable now"),
        pytest.param(lambda r, *_: r.gauss(-2), [], id="everything loses"),
        pytest.param(lambda *_: -0.1, [], id="no variance"),
    ],
)
def test_a_lesson_needs_a_loss_that_stands_out_twice(returns: Returns, lessons: list[Conditions]) -> None:
    assert proposed(history(returns)) == lessons


@pytest.mark.slow
@pytest.mark.parametrize("skew", [1, -1])
def test_skewed_noise_teaches_nothing(skew: int) -> None:
    assert not any(proposed(history(lambda r, *_: skew * (r.lognormvariate(0, 1.5) - 3), seed)) for seed in range(20))


@pytest.mark.parametrize("opened_at", [at(360 * 400), at(360 * 399)], ids=["on one day", "before the split"])
def test_later_losses_count_only_if_they_are_independent(opened_at: int) -> None:
    cases = history(lambda r, _, c: r.gauss(-3 * ("c=0" in c)))
    cases[400:] = [case._replace(opened_at=opened_at) if "c=0" in case.conditions else case for case in cases[400:]]
    [first, *_] = find_losing_patterns(cases, LessonSettings(), ())[1]
    assert first.objection.startswith("it may be chance" if opened_at > cases[399].closed_at else "too few")


def test_lessons_never_refuse_most_trades() -> None:
    [first, *_] = find_losing_patterns(
        history(lambda r, _, c: r.gauss(-3 * ("b=0" in c))), LessonSettings(), [("b=1",)]
    )[1]
    assert first.objection == "lessons would refuse too many trades"


@pytest.mark.parametrize("score", [-40, -1, 0, 0.5, 2.33, 4, 100])
def test_the_normal_tail_matches_the_standard_library(score: float) -> None:
    assert normal_tail(score) == pytest.approx(NormalDist().cdf(-score), abs=1.5e-7)
