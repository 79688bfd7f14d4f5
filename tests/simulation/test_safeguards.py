"""The hostile markets catch a desk that has one of its safeguards removed."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import pytest

from benchmarks.hostile import check_seed

pytestmark = pytest.mark.slow


class Bug(NamedTuple):
    function: str
    """Its path in `quorum.agents`."""
    replacement: Callable[..., object]
    found_as: str
    """The kind of violation."""
    option: str = ""
    seed: int = 0
    """A seed that has found it. The search begins there."""


BUGS = {
    "no stop is placed": Bug("orders.reconciliation.protection_of", lambda *_: (None, None), "unprotected"),
    "working entries are forgotten": Bug("orders.reconciliation._serves", lambda *_: True, "two entries"),
    "a halt lets entries pass": Bug("desk.Desk.constrained", lambda *_: "", "opened in a halt", seed=1),
    "nothing is closed": Bug("step.reconcile_exits", lambda *_: {}, "survived the kill switch", seed=13),
    "a backlog is traded": Bug("step.is_current", lambda *_: True, "entry on a backlog"),
    "the checks are skipped": Bug("risk.checks.apply", lambda *_: None, "old price", seed=1),
    "the limits are doubled": Bug("risk.limits.Limit.most", lambda x, equity: equity * x.value / 50, "position limit"),
    "other positions use no room": Bug("risk.room.Room.others", lambda *_: 0, "exposure limit", seed=18),
    "nobody is asked": Bug("risk.permits.needs_person", lambda *_: False, "unconfirmed", "breakers", 8),
    "a stop widens unasked": Bug("risk.reviews.allows_wider_stop", lambda *_: True, "exits", "ladders"),
    "the vote is ignored": Bug("goals.votes.allows_entry", lambda *_: True, "weights", "portfolios", 3),
    "a reset wakes nothing": Bug("desk.Desk.touch_all", lambda _: None, "stuck", seed=21),
    "a flat book counts as closing": Bug("breakers.board._is_closing", lambda *_: True, "needless halt", "breakers", 2),
    "only closes explain a fill": Bug("breakers.faults._fits_recent_prices", lambda *_: False, "false alarm", seed=43),
    "a timer never ends": Bug("desk.Desk.ring_timers", lambda _: None, "raised"),
}


@pytest.mark.parametrize("name", BUGS)
def test_hostile_markets_find_a_planted_bug(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    bug = BUGS[name]
    monkeypatch.setattr(f"quorum.agents.{bug.function}", bug.replacement)
    options = {bug.option: True} if bug.option else {}
    found = (each for seed in range(bug.seed, bug.seed + 100) for each in check_seed(seed, **options)[1])
    assert any(each.kind == bug.found_as for each in found)
