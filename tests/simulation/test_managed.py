"""Every exit of the table, alone in hostile markets."""

from functools import cache
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.schemas.book.exits import EXITS, ExitSettings
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from tests.support.agents.scene import all_of
from tests.support.simulation.checker import violations
from tests.support.simulation.harness import run, with_restarts
from tests.support.simulation.hostile import Run
from tests.support.simulation.options import scenario_with
from tests.support.strategies.rules import rule_file
from tests.support.tiers import sized

pytestmark = pytest.mark.slow

VALUES: dict[str, Any] = {}
"""Settings at which an exit acts often, where that is not 1."""
FOLLOWING = pytest.mark.parametrize("follow", ["closes", "ticks"])


@cache
def with_only(**exits: Any) -> list[Run]:
    scenarios = (scenario_with(seed).with_settings({"strategy.stop_atr": 3.0}) for seed in range(4))
    return [run(each._replace(book=replace(each.book, exits=ExitSettings(**exits)))) for each in scenarios]


def orders_of(runs: list[Run]) -> list[list[OrderRequested]]:
    """Return the orders without their ids, which depend on the number of clock events."""
    ids = dict.fromkeys(("id", "cause", "approval", "protects", "replaces"), "")
    return [[replace(order, seq=0, **ids) for order in all_of(OrderRequested, each.events)] for each in runs]


@FOLLOWING
@pytest.mark.parametrize("setting", EXITS)
def test_each_exit_of_the_table_keeps_the_invariants_and_survives_restarts(setting: str, follow: str) -> None:
    runs = with_only(follow=follow, **{setting: VALUES.get(setting, 1)})
    without = with_only(follow=follow)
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


@pytest.mark.parametrize("seed", range(sized(4, nightly=40)))
def test_levels_in_percent_trade_like_those_of_a_rule(seed: int) -> None:
    """A rule's levels are compared with other engines in `make ports`."""

    def fills(terms: str, exits: dict[str, float]) -> list[tuple[object, ...]]:
        rule = rule_file(f"return Want(LONG if bar.close > mean else SHORT, {terms})", "mean=ema(10)")
        plain = {"strategy.stop_atr": None, "strategy.take_profit_atr": None, "venue.max_volume_pct": None}
        scenario = scenario_with(seed, "no-voters").with_settings(plain | {"strategy.rule": rule, "exits": exits})
        return [(x.occurred_at, x.key, x.side, x.quantity, x.price) for x in all_of(OrderFilled, run(scenario).events)]

    assert fills("", {"stop_pct": 0.5, "take_profit_pct": 1}) == fills("stop_pct=0.5, take_profit_pct=1", {})
