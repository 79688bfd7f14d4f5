"""Hostile daily markets whose books trade at the open or the close."""

from itertools import count
from random import Random

import pytest
from msgspec.structs import replace

from quorum.market.frame import BAR, Frame
from quorum.schemas.codec import encode_lines
from quorum.schemas.events.execution import Auction, OrderRequested
from tests.support.simulation.harness import faults_of, logged, merged, run, with_restarts
from tests.support.simulation.hostile import Scenario
from tests.support.simulation.options import mixed_options, scenario_with
from tests.support.simulation.outside import RandomModels
from tests.support.tiers import sized

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("at", ["open", "close"])]


def daily_scenario(number: int, at: Auction) -> Scenario:
    seed = next(seed for seed in count(1_001 * number, 5) if Random(seed).random() < 0.15)
    strategy = ("", "resizing", "ladders", "ladders", "portfolio")[seed % 5]
    others = set(mixed_options(seed).split()) & {"currencies", "costs", "checks", "actions", "breakers"}
    scenario = scenario_with(seed, " ".join(("no-voters", strategy, *others)))
    scenario = scenario._replace(
        book=replace(scenario.book, risk=replace(scenario.book.risk, confirm_above_notional=None))
    )
    assert scenario.book.features.bar_s == 86_400
    return scenario._replace(book=replace(scenario.book, execution=replace(scenario.book.execution, at=at)))


@pytest.mark.parametrize("number", range(sized(5, nightly=40)))
def test_no_invariant_breaks_and_neither_snapshots_nor_frames_change_a_byte(number: int, at: Auction) -> None:
    scenario, events = finished = run(daily_scenario(number, at))
    assert faults_of(finished) == []
    in_small_frames = [*merged(logged(scenario, RandomModels(scenario.seed), frame_rows=3), scenario.frame)]
    assert encode_lines(with_restarts(finished, every=23)) == encode_lines(events) == encode_lines(in_small_frames)


@pytest.mark.parametrize("number", range(4, sized(5, nightly=40), 5))
def test_no_order_of_a_portfolio_knows_more_of_a_bar_than_its_open(number: int, at: Auction) -> None:
    def orders(frame: Frame) -> list[OrderRequested]:
        events = logged(scenario._replace(frame=frame), RandomModels(scenario.seed))
        return [each for each in events if isinstance(each, OrderRequested)]

    scenario = daily_scenario(number, at)
    usual = orders(scenario.frame)
    for order in [each for each in usual if each.role == "entry"][2:14:4]:
        other = Frame.joined([scenario.frame], scenario.frame.instruments)
        later = (other.kind == BAR) & (other.occurred_at > order.observed_at)
        other.values[later, 1] = other.values[later, 3] = 1.1 * other.values[later, 1]
        assert order in orders(other)
