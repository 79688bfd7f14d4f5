"""Where the stops and take-profits of entries and of open positions belong."""

from typing import Any

import pytest

from quorum.schemas.events.targets import Leg
from tests.support.agents.answers import vote
from tests.support.agents.builders import BTC
from tests.support.agents.mirrored import Mirrored, both_sides, trim
from tests.support.agents.stating import leg

pytestmark = both_sides
BY_THE_BOOK = {"strategy": {"take_profit_atr": 4}, "exits": {"take_profit_pct": 10}}


@pytest.mark.parametrize(
    ("settings", "levels", "orders"),
    [
        ({}, {"stop": 90.007, "take_profit": 110.003}, {"stop at 90", "take_profit at 110.01"}),
        ({"exits": {"stop_pct": 5}}, {"stop": 90}, {"stop at 95"}),
        ({"exits": {"stop_pct": 5}}, {"stop": 97}, {"stop at 97"}),
        (BY_THE_BOOK, {}, {"take_profit at 108"}),
        (BY_THE_BOOK, {"take_profit_pct": 20}, {"take_profit at 120"}),
        (BY_THE_BOOK, {"take_profit": 0}, set()),
    ],
)
def test_an_entry_gets_the_nearest_stop_and_the_rules_take_profit_before_the_books(
    side: int, settings: dict[str, Any], levels: dict[str, float], orders: set[str]
) -> None:
    book = Mirrored(side, **settings)
    book.hold(leg(1, **levels))
    assert book.orders() == orders


@pytest.mark.parametrize(
    ("first", "stop"),
    [(leg(0.5), 80), (leg(0.5, 96), 76), (leg(0.5, 104), 80), (leg(0.5, trigger=104), 84), (leg(0.5, trigger=96), 80)],
)
def test_a_later_step_shares_the_levels_at_the_expected_price_of_the_first(side: int, first: Leg, stop: int) -> None:
    book = Mirrored(side, strategy={"stop_atr": 10, "take_profit_atr": 20})
    book.want(first, leg(1, trigger=110))
    assert book.levels_of(110) == (stop, stop + 60)


@pytest.mark.parametrize(
    ("step", "levels"),
    [
        (leg(1, 95), (90, 120)),
        (leg(1, 95, stop=92), (92, 120)),
        (leg(1, 95, stop=85), (90, 120)),
        (leg(1, 90, stop=85), (85, 120)),
        (leg(1, 88, stop=85), (85, 120)),
        (leg(1, 95, stop_pct=1), (90, 120)),
        (leg(1, 95, take_profit=105), (90, 105)),
        (leg(1, 95, take_profit_pct=5), (90, 120)),
        (leg(1, trigger=120, take_profit_pct=5), (90, None)),
        (leg(1, 90, stop_pct=5), (None, 120)),
    ],
)
def test_an_add_shares_the_positions_levels_unless_its_own_must_apply(
    side: int, step: Leg, levels: tuple[int | None, int | None]
) -> None:
    book = Mirrored(side)
    book.hold(leg(0.5, stop=90, take_profit=120))
    book.want(leg(0.5), step)
    assert book.levels_of(step.limit or step.trigger) == levels


@pytest.mark.parametrize(
    ("levels", "orders"),
    [
        ({"stop": 95.007}, {"stop at 95", "take_profit at 120"}),
        ({"stop_pct": 3}, {"stop at 97", "take_profit at 120"}),
        ({"stop": 0}, {"take_profit at 120"}),
        ({"take_profit": 110.003}, {"stop at 90", "take_profit at 110.01"}),
        ({"take_profit_pct": 7}, {"stop at 90", "take_profit at 107"}),
        ({"take_profit": 0}, {"stop at 90"}),
    ],
)
def test_a_new_level_replaces_only_its_own_kind_and_counts_from_the_entry(
    side: int, levels: dict[str, float], orders: set[str]
) -> None:
    book = Mirrored(side)
    book.hold(leg(1, stop=90, take_profit=120))
    book.close(102)
    book.want(leg(1, **levels))
    assert book.orders() == orders


@pytest.mark.parametrize(("follow", "gain", "moves"), [("closes", 0.02, 1), ("ticks", 0.4, 0), ("ticks", 0.6, 1)])
def test_a_rules_trail_moves_by_a_tick_or_with_ticks_by_a_twentieth_of_its_distance(
    side: int, follow: str, gain: float, moves: int
) -> None:
    book = Mirrored(side, exits={"follow": follow})
    book.hold(leg(1, trail_pct=10))
    book.close(100 + gain)
    stop = book.mirror(book.mirror(100 + gain) * (1 - side / 10)) if moves else 90
    [order] = book.orders()
    assert stop - 0.01 < float(order.split()[-1]) <= stop


@pytest.mark.parametrize(
    ("legs", "alerts"),
    [
        ((leg(0.5), leg(1, 95, stop=90)), 1),
        ((leg(0.5), trim(0.2, 110, stop_pct=1)), 1),
        ((leg(0.5), leg(1, 95, take_profit=120)), 0),
        ((leg(0.5, stop=80), leg(1, 95, stop=90)), 0),
    ],
)
def test_one_alert_says_that_the_only_stop_waits_for_a_fill(side: int, legs: tuple[Leg, ...], alerts: int) -> None:
    book = Mirrored(side)
    book.hold(*legs)
    book.want(*legs)
    assert len(book.alerts("stop_awaits_fill")) == alerts


@pytest.mark.parametrize(("percent", "stop"), [(5, 95), (15, 90), (0, 90)])
def test_a_new_trail_may_tighten_the_stop_and_decides_how_it_follows(side: int, percent: int, stop: int) -> None:
    book = Mirrored(side)
    book.hold(leg(1, trail_pct=10))
    book.want(leg(1, trail_pct=percent))
    book.close(100)
    assert book.orders() == {f"stop at {stop}"}
    book.close(102)
    assert (book.orders() == {f"stop at {stop}"}) == (percent != 5)


@pytest.mark.parametrize(("stop", "placed"), [(95.007, 95), (80, 90)])
def test_a_vote_sets_the_take_profit_and_a_nearer_stop(side: int, stop: float, placed: int) -> None:
    book = Mirrored(side, strategy={"mode": "consensus", "rule": "none", "stop_atr": 5}, models=3)
    levels = {"stop_price": book.mirror(stop), "target_price": book.mirror(110.003)}
    book.play(vote(4, "BUY" if side > 0 else "SELL", BTC, 1.0, **levels))
    book.fill("entry")
    assert book.orders() == {f"stop at {placed}", "take_profit at 110.01"}
