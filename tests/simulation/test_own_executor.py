"""A book stays right beside a user's executor that does everything that the guide allows."""

from itertools import product
from typing import get_args

import pytest

from quorum.schemas.events.execution import OrderRole
from tests.support.own_executor.session import BUGS, Session
from tests.support.system.bugs import planted
from tests.support.tiers import sized

RUNS = sized(500, nightly=5_000)


@pytest.mark.slow
def test_a_kill_ends_flat_or_names_the_true_position_and_nothing_is_oversold() -> None:
    fills = 0
    flat = 0
    faults = set()
    for seed in range(RUNS):
        session = Session(seed)
        assert session.run() == [], f"seed {seed}"
        fills += session.fills
        flat += session.is_flat
        faults |= session.executor.faults
    assert fills > 10 * RUNS
    assert RUNS / 2 < flat < RUNS
    assert faults == set(product(get_args(OrderRole), ("stalled", "half filled", "refused")))


@pytest.mark.parametrize(
    ("bug", "finding"),
    [
        ("last-fill-does-not-end-the-order", "not flat"),
        ("canceled-exits-do-not-count", "oversold"),
        ("forgets-contents-at-restart", "not halted"),
        ("stalled-orders-go-unnoticed", "not told: market order"),
        ("stalled-stops-stay", "not flat"),
        ("stalled-exits-stay", "not flat"),
        ("exit-overtakes-the-stalled-stop", "oversold: an exit was sent before"),
        ("refused-fills-halt-nothing", "not halted"),
        ("kill-forgets-refused-fills", "false success"),
    ],
)
def test_a_planted_bug_is_caught(bug: str, finding: str) -> None:
    with planted(bug, BUGS):
        assert any(each.startswith(finding) for seed in range(500) for each in Session(seed).run())
