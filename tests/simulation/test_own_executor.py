"""A book stays right beside a user's executor that does everything that the guide allows."""

import pytest

from tests.support.own_executor.session import BUGS, Session
from tests.support.system.bugs import planted
from tests.support.tiers import sized

RUNS = sized(500, nightly=5_000)


@pytest.mark.slow
def test_the_book_agrees_or_tells_the_operator_oversells_nothing_and_a_kill_ends_flat() -> None:
    fills = 0
    for seed in range(RUNS):
        session = Session(seed)
        assert session.run() == [], f"seed {seed}"
        fills += session.fills
    assert fills > 10 * RUNS


@pytest.mark.parametrize(
    ("bug", "finding"),
    [
        ("last-fill-does-not-end-the-order", "not flat"),
        ("canceled-exits-do-not-count", "oversold"),
        ("forgets-contents-at-restart", "not told: the book holds"),
        ("stalled-orders-go-unnoticed", "not told: market order"),
    ],
)
def test_a_planted_bug_is_caught(bug: str, finding: str) -> None:
    with planted(bug, BUGS):
        assert any(each.startswith(finding) for seed in range(100) for each in Session(seed).run())
