"""Hostile markets never make a book break a risk invariant. `python -m benchmarks.hostile` tries thousands more."""

from __future__ import annotations

from functools import cache
from zlib import crc32

import numpy as np
import pytest
from msgspec.structs import replace

from benchmarks.hostile import check_seed
from quorum.agents.common.frame import QUOTE, TRADE
from quorum.schemas.book.breakers import BREAKERS
from quorum.schemas.events.control import BacklogFound, BookPaused, KillSwitchPulled, RulesChanged, TradeConfirmed
from quorum.schemas.events.decisions import Breaker, BreakerTripped, TradeRejected
from quorum.schemas.events.execution import OrderCanceled, OrderFilled, OrderRequested
from quorum.schemas.events.market import BarClosed, QuoteTicked, TradeTicked
from tests.agents.scenarios.test_breaker_table import CASES
from tests.simulation.breakers import ignored_actions, with_breakers
from tests.simulation.checker import violations
from tests.simulation.hostile import Run, managed_scenario_of, run, scenario_of, styled_scenario_of
from tests.tiers import sized

SEEDS = range(100)


@cache
def came_of(seed: int) -> Run:
    return run(scenario_of(seed))


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_no_hostile_market_breaks_a_risk_invariant(seed: int) -> None:
    """`python -m benchmarks.hostile --runs 1 --show --seed SEED` prints every event of a failed run."""
    finished = came_of(seed)
    assert violations(finished.scenario.book, finished.events) == []


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(sized(15, nightly=200)))
def test_the_invariants_hold_without_a_tick_size(seed: int) -> None:
    scenario = managed_scenario_of(seed)
    book = replace(scenario.book, instruments=tuple(replace(x, tick_size=None) for x in scenario.book.instruments))
    assert violations(book, run(scenario._replace(book=book)).events) == []


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(15))
def test_breakers_do_what_their_actions_say_in_hostile_markets(seed: int) -> None:
    finished = run(with_breakers(styled_scenario_of(seed)))
    assert [*violations(finished.scenario.book, finished.events), *ignored_actions(finished)] == []


@pytest.mark.slow
@pytest.mark.parametrize("breaker", BREAKERS)
def test_no_breaker_is_left_out_of_hostile_markets(breaker: Breaker) -> None:
    scenario = styled_scenario_of(crc32(breaker.encode()) % 100)
    settings = replace(scenario.book.breakers, **{BREAKERS[breaker].setting: CASES[breaker].limit})
    finished = run(with_breakers(scenario._replace(book=replace(scenario.book, breakers=settings))))
    assert [*violations(finished.scenario.book, finished.events), *ignored_actions(finished)] == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(700_343, id="the price of an approval is rounded past the limit for confirmations"),
        pytest.param(700_550, id="an entry fills with the last bar of a session"),
        pytest.param(700_800, id="an entry is below min_notional at its collar"),
        pytest.param(800_940, id="an entry is too small by the time it is confirmed"),
        pytest.param(814_178, id="a stale exit hides a schedule from a reversal"),
        pytest.param(815_508, id="a stale exit hides a post-only entry from a reversal"),
        pytest.param(816_948, id="a vote comes while a time exit waits for volume"),
        pytest.param(819_350, id="a vote comes while a time exit waits for its bar"),
    ],
)
def test_rare_markets_break_no_invariant_with_every_option_on(seed: int) -> None:
    _, found = check_seed(seed, edits=False, styles=True, checks=True, exits=True, breakers=True)
    assert found == []


@pytest.mark.slow
def test_the_seeds_cover_commands_breakers_and_order_outcomes() -> None:
    kinds = {type(event) for seed in SEEDS for event in came_of(seed).events}
    assert {BookPaused, KillSwitchPulled, RulesChanged, TradeConfirmed, BreakerTripped, TradeRejected} <= kinds
    assert {BarClosed, TradeTicked, QuoteTicked, OrderCanceled, BacklogFound} <= kinds
    fills = [event for seed in SEEDS for event in came_of(seed).events if isinstance(event, OrderFilled)]
    orders = [event for seed in SEEDS for event in came_of(seed).events if isinstance(event, OrderRequested)]
    stops = {order.id for order in orders if order.role == "stop"}
    assert any(fill.leaves_quantity for fill in fills)
    assert any(fill.order in stops for fill in fills)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(30))
def test_corporate_actions_break_no_invariant(seed: int) -> None:
    assert (
        check_seed(seed, edits=False, exits=seed % 3 > 0, breakers=seed % 3 > 1, money=seed % 4 == 0, actions=True)[1]
        == []
    )


def test_a_seed_reproduces_its_run() -> None:
    assert run(scenario_of(3)).events == came_of(3).events


@pytest.mark.slow
def test_a_bar_that_arrives_after_minutes_of_newer_trades_values_no_position() -> None:
    assert check_seed(126, edits=False, calendar=True, styles=True, exits=True, actions=True, money=True)[1] == []


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(sized(8, nightly=60)))
def test_no_walk_through_a_thin_order_book_breaks_a_risk_invariant(seed: int) -> None:
    scenario = styled_scenario_of(seed)
    frame = scenario.frame
    frame.depth = np.full(len(frame), b"", object)
    for row in np.flatnonzero(frame.kind != TRADE):
        price, size = frame.values[row, 0], 1_000 / frame.values[row, 0]
        frame.kind[row], frame.values[row] = QUOTE, (price, price * 1.0001, size, size, 0, 0)
        frame.depth[row] = np.array([(price / x, price * x, 3 * size, 3 * size) for x in (1.001, 1.02, 1.3)]).tobytes()
    assert violations(scenario.book, run(scenario).events) == []
