"""Hostile markets with many features at once. `python -m benchmarks.hostile --mixed` tries more."""

from __future__ import annotations

from random import Random

import pytest
from msgspec.structs import replace

from benchmarks.hostile import all_violations, check_seed, mixed_options
from quorum.schemas.codec import encode_lines
from tests.simulation.actions import with_actions
from tests.simulation.breakers import with_breakers
from tests.simulation.hostile import (
    RESIZING,
    RandomModels,
    Scenario,
    logged,
    merged,
    run,
    scenario_of,
    with_restarts,
    without_limits,
)
from tests.simulation.ladders import COUNTING_ANSWERS, with_ladders
from tests.simulation.money import with_costs, with_currencies
from tests.simulation.portfolios import with_portfolio
from tests.simulation.pretrade import with_checks
from tests.simulation.sessions import with_calendar
from tests.tiers import sized

pytestmark = pytest.mark.slow

FOUND_FAULTS = {
    13: "a routed entry is judged at a stale size",
    41: "a dividend turns the built-in cross",
    107: "a schedule crosses the spread although a breaker asks",
    126: "a later exit overtakes the rest of a triggered stop at an open",
    151: "the second order of one leg loses its nearer stop",
    1_165: "a stop entry cites the routes of the other side",
    1_423: "an exit manages a position that no goal wants",
    1_444: "the next slice of a rebalance joins the last one's schedule",
    2_149: "a fill is sold again because its weights have expired",
    2_293: "new limits bring back a weight from before the last vote",
    4_130: "an add takes its stop from before a new tick size",
    4_229: "the stop of an unfilled entry is sent again on the old tick size",
    11_948: "the breaker of a removed instrument ends without an event",
    12_165: "the late rest of a reduction keeps a stale size",
    12_836: "a position that was closed before a loss limit was set still moves its equity",
    14_944: "an add that outruns its cancel does not count towards max_adds",
}
FOUND_IN_CHECKERS = (
    *(10_090, 10_126, 10_521, 11_047, 11_368, 12_076, 12_326, 12_545, 12_636, 12_900, 12_918, 12_928),
    *(13_171, 13_407, 13_410, 14_110),
)
FOUND_WITHOUT_VOTERS = 72, 160, 169, 215, 304, 365, 525, 1_050, 1_205, 1_484, 1_503, 1_655, 1_760, 1_780, 2_139


def unvoted_scenario_of(seed: int) -> Scenario:
    """Return a seed's market with the EMA cross, a ladder, a resizing rule or a portfolio, and some of the options."""
    scenario, random = scenario_of(seed), Random(f"{seed}/core")
    book, risk = scenario.book, scenario.book.risk
    book = replace(
        book,
        analysts=replace(book.analysts, models=()),
        strategy=replace(book.strategy, mode="advisory", rule=RESIZING if seed % 5 == 1 else "ema_cross"),
        risk=replace(risk, confirm_above_notional=None, sizing=risk.sizing.replace("kelly", "fixed_fraction")),
    )
    scenario = scenario._replace(book=book)
    for option in with_currencies, with_costs, with_checks, with_calendar, with_actions:
        if random.random() < 0.25:
            scenario = option(scenario)
    if random.random() < 0.25:
        breakers = with_breakers(scenario).book.breakers
        actions = {name: "stop" if action == "ask" else action for name, action in breakers.actions.items()}
        scenario = scenario._replace(book=replace(scenario.book, breakers=replace(breakers, actions=actions)))
    return with_ladders(scenario) if seed % 5 in (2, 3) else with_portfolio(scenario) if seed % 5 == 4 else scenario


@pytest.mark.parametrize("seed", sorted({*range(sized(10, nightly=500)), *FOUND_FAULTS, *FOUND_IN_CHECKERS}))
def test_no_mix_of_features_breaks_an_invariant(seed: int) -> None:
    options = mixed_options(seed)
    if seed in (*FOUND_FAULTS, *FOUND_IN_CHECKERS):  # these need their limits
        options.pop("unlimited", None)
    assert check_seed(seed, **options)[1] == []


@pytest.mark.parametrize("seed", range(sized(5, nightly=200)))
def test_a_book_without_limits_breaks_no_invariant(seed: int) -> None:
    assert check_seed(seed, **mixed_options(seed) | {"edits": False, "unlimited": True})[1] == []


@pytest.mark.parametrize("seed", sorted({*range(sized(15, nightly=500)), *FOUND_WITHOUT_VOTERS}))
def test_no_strategy_without_voters_breaks_an_invariant(seed: int) -> None:
    assert all_violations(run(unvoted_scenario_of(seed))) == []


@pytest.mark.parametrize("seed", range(sized(8, nightly=200)))
def test_no_rule_with_quantities_or_an_exit_before_its_entry_breaks_an_invariant(seed: int) -> None:
    scenario = with_ladders(unvoted_scenario_of(5 * seed), COUNTING_ANSWERS)
    finished = run(without_limits(scenario) if seed % 2 else scenario)
    assert all_violations(finished) == []
    assert encode_lines(with_restarts(finished, every=23)) == encode_lines(finished.events)


@pytest.mark.parametrize("seed", range(sized(5, nightly=100)))
def test_neither_snapshots_nor_the_size_of_frames_change_a_byte(seed: int) -> None:
    scenario, events = finished = run(unvoted_scenario_of(seed))
    in_small_frames = [*merged(logged(scenario, RandomModels(seed), frame_rows=7), scenario.frame)]
    assert encode_lines(with_restarts(finished, every=23)) == encode_lines(events) == encode_lines(in_small_frames)
