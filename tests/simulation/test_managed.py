"""Hostile markets for books with `exits`. `python -m benchmarks.hostile --exits` tries more."""

from __future__ import annotations

from functools import cache
from typing import Any, get_args

import pytest
from msgspec.structs import replace

from quorum.schemas.book.exits import EXITS, ExitSettings, TakeProfit
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.execution import ExitKind, OrderRequested
from tests.agents.scene import all_of
from tests.simulation.checker import violations
from tests.simulation.hostile import Run, managed_scenario_of, run, with_restarts
from tests.tiers import sampled

pytestmark = pytest.mark.slow

SEEDS = (*range(40), 285, 321, 322)
VALUES: dict[str, Any] = {"take_profits": (TakeProfit(at_atr=0.5, close_pct=30), TakeProfit(at_atr=1, close_pct=30))}
"""Settings at which an exit acts often, where that is not 1."""
FOLLOWING = pytest.mark.parametrize("follow", ["closes", "ticks"])


@cache
def came_of(seed: int) -> Run:
    return run(managed_scenario_of(seed))


@cache
def with_only(**exits: Any) -> list[Run]:
    scenarios = (came_of(seed).scenario for seed in range(6))
    return [run(each._replace(book=replace(each.book, exits=ExitSettings(**exits)))) for each in scenarios]


def orders_of(runs: list[Run]) -> list[list[OrderRequested]]:
    """Return the orders without their ids, which depend on the number of clock ticks."""
    ids = dict.fromkeys(("id", "cause", "approval", "protects", "replaces"), "")
    return [[replace(order, seq=0, **ids) for order in all_of(OrderRequested, each.events)] for each in runs]


@pytest.mark.parametrize("seed", SEEDS)
def test_no_exit_or_add_breaks_an_invariant(seed: int) -> None:
    scenario, events = came_of(seed)
    assert violations(scenario.book, events) == []
    assert len({event.id for event in events}) == len(events)


@pytest.mark.parametrize("seed", sampled(range(15), 3))
def test_single_events_with_restarts_give_the_log_of_the_bulk_replay(seed: int) -> None:
    assert with_restarts(came_of(seed), every=17) == came_of(seed).events


@FOLLOWING
@pytest.mark.parametrize("setting", EXITS)
def test_each_exit_of_the_table_keeps_the_invariants_and_survives_restarts(setting: str, follow: str) -> None:
    runs, without = with_only(follow=follow, **{setting: VALUES.get(setting, 1)}), with_only(follow=follow)
    changed = [each for each, plain in zip(runs, without, strict=True) if orders_of([each]) != orders_of([plain])]
    assert changed, "the exit never acted; add a better setting to VALUES"
    assert [violations(scenario.book, events) for scenario, events in changed] == [[]] * len(changed)
    assert with_restarts(changed[0], every=17) == changed[0].events


@FOLLOWING
@pytest.mark.parametrize("setting", [setting for setting, row in EXITS.items() if row.plans_ahead])
def test_an_exit_that_plans_ahead_trades_as_if_it_saw_every_price(
    setting: str, follow: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    on = {"follow": follow, setting: VALUES.get(setting, 1)}
    skipping = orders_of(with_only(**on))
    monkeypatch.setitem(EXITS, setting, EXITS[setting]._replace(plans_ahead=False))
    stepping = orders_of(with_only.__wrapped__(**on))
    assert stepping == skipping, "the exit does not yield all its moves in advance; remove plans_ahead"


def test_the_seeds_cover_adds_and_every_kind_of_exit() -> None:
    events = [event for seed in SEEDS for event in came_of(seed).events]
    built_in = {None, *get_args(ExitKind)} - {"rebalance", "limit_exit", "rule_target"}
    assert {order.exit_kind for order in all_of(OrderRequested, events)} == built_in
    assert any(approval.adds_to for approval in all_of(TradeApproved, events))


def test_the_checker_finds_a_stop_that_loosens() -> None:
    (scenario, events), stop = next(
        (came_of(seed), order)
        for seed in SEEDS
        for order in all_of(OrderRequested, came_of(seed).events)
        if order.replaces and order.side == "buy"
    )
    loose = replace(stop, trigger_price=stop.trigger_price and stop.trigger_price * 10)
    assert [found.kind for found in violations(scenario.book, [*events[: events.index(stop)], loose])] == ["exits"]
