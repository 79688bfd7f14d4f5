"""Hostile markets for rules that ask for every kind of order. `python -m benchmarks.hostile --ladders` tries more."""

from __future__ import annotations

from functools import cache

import pytest

from benchmarks.hostile import check_seed
from quorum.schemas.events.decisions import StopApproved
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from tests.agents.scene import all_of
from tests.simulation.checker import violations
from tests.simulation.hostile import Run, with_restarts

pytestmark = pytest.mark.slow

SEEDS = (*range(8), 239, 254, 271, 10305)
"""The last two once approved and canceled the same entry without end."""


@cache
def checked(seed: int) -> Run:
    run, found = check_seed(seed, edits=False, ladders=True)
    assert found == []
    return run


@pytest.mark.parametrize("seed", SEEDS)
def test_nothing_is_broken_and_single_events_with_restarts_give_the_same_log(seed: int) -> None:
    assert with_restarts(checked(seed), every=17) == checked(seed).events


def test_routed_stop_entries_on_both_sides_go_to_one_venue() -> None:
    assert check_seed(313, edits=False, ladders=True, styles=True, checks=True)[1] == []


def test_the_seeds_fill_every_kind_of_order() -> None:
    events = [event for seed in SEEDS for event in checked(seed).events]
    filled = {fill.order for fill in all_of(OrderFilled, events)}
    orders = [order for order in all_of(OrderRequested, events) if order.id in filled]
    assert {"rule_stop", "rule_target", "limit_exit"} <= {order.exit_kind for order in orders}
    assert any(order.is_stop_entry for order in orders)
    assert any(order.trigger_pct for order in orders)


def test_the_checker_finds_a_stop_that_widens_without_approval() -> None:
    logs = ((run.scenario.book, [x for x in run.events if type(x) is not StopApproved]) for run in map(checked, SEEDS))
    assert any("a stop moved" in found.text for book, events in logs for found in violations(book, events))
