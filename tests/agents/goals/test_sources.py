"""Which targets are ignored or only reduce, and when a vote takes the strategy's place."""

from typing import Any

import pytest
from msgspec.structs import replace

from quorum.schemas.events.control import BookResumed
from quorum.schemas.events.decisions import PositionWanted, TradeProposed
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.targets import Leg
from tests.support.agents.answers import canceled, filled, vote
from tests.support.agents.builders import at, clock, make_input
from tests.support.agents.scene import all_of, only
from tests.support.agents.stating import ask, holding, leg, reach, stops, trades
from tests.support.agents.trading import fill_all, orders_in

both_sides = pytest.mark.parametrize("side", [1, -1])


@pytest.mark.parametrize(
    ("wanted", "fields", "problem"),
    [
        (leg(1), {"epoch": 1}, "epoch_replaced"),
        (leg(1), {"bar_end": at(0.5)}, "targets_replaced"),
        (leg(1), {"bar_end": at(1.1)}, "targets_from_future"),
        (leg(1), {"saw": 1_000}, "targets_from_future"),
        (leg(-1.01), {}, "size_out_of_range"),
        (leg(1_001), {"unit": "weight"}, "size_out_of_range"),
        (leg(0.5, 90), {"unit": "weight"}, "weight_with_price"),
        (leg(0.5, trigger=110), {"unit": "weight"}, "weight_with_price"),
        (leg(0.5), {"unit": "weight", "full_quantity": 5.0}, "weight_with_price"),
        (leg(1, stop_pct=100), {}, "legs_invalid"),
    ],
)
def test_an_invalid_or_outdated_target_is_refused(wanted: Leg, fields: dict[str, Any], problem: str) -> None:
    scene = holding()
    ask(scene, leg(0), epoch=2, bar_end=at(1))
    events = ask(scene, wanted, **{"epoch": 2} | fields)
    assert only(AlertRaised, events).facts["reason"] == problem
    assert not trades(events)


@pytest.mark.parametrize("bar_end", [at(1), at(1 + 5 / 60)])
def test_a_target_may_name_the_same_bar_again_or_one_that_is_five_seconds_ahead(bar_end: int) -> None:
    scene = holding()
    ask(scene, leg(0), bar_end=at(1))
    assert trades(ask(scene, leg(1), bar_end=bar_end)) == ["entry 100"]


@pytest.mark.parametrize(("second_saw", "expected"), [(1, []), (2, []), (3, ["entry 100"])])
def test_a_target_must_have_seen_more_than_the_last(second_saw: int, expected: list[str]) -> None:
    scene = holding()
    ask(scene, leg(0), saw=2)
    assert trades(ask(scene, leg(1), saw=second_saw)) == expected


@pytest.mark.parametrize(
    ("minute", "legs", "expected"),
    [
        (3, [leg(1)], ["entry 50"]),
        (3.1, [leg(1)], []),
        (3.1, [leg(-1)], ["exit 50"]),
        (3.1, [leg(0.2, at="close"), leg(1, at="open")], ["exit 30"]),
    ],
)
def test_a_target_that_is_over_two_bars_old_only_reduces(minute: float, legs: list[Leg], expected: list[str]) -> None:
    scene = holding(0.5)
    scene.send(clock(minute))
    events = ask(scene, *legs, bar_end=at(1))
    assert trades(events + fill_all(scene, events)) == expected


@both_sides
@pytest.mark.parametrize(("distance", "is_moved"), [(5, True), (20, False)])
def test_a_late_target_can_only_tighten_the_stop(side: int, distance: int, *, is_moved: bool) -> None:
    scene = holding()
    reach(scene, leg(side, stop=100 - side * 10))
    scene.send(clock(5))
    stop = 100 - side * distance
    assert stops(ask(scene, leg(side, stop=stop), bar_end=at(1))) == [stop] * is_moved


@both_sides
@pytest.mark.parametrize(("size", "seen", "expected"), [(0.5, 1, []), (0.5, 2, ["entry 50"]), (-0.5, 1, ["entry 50"])])
def test_a_target_that_has_not_seen_a_stop_does_not_reopen_its_side(
    side: int, size: float, seen: int, expected: list[str]
) -> None:
    scene = holding()
    orders = orders_in(ask(scene, leg(side, stop=100 - side * 10)))
    scene.send(filled(orders["entry"], 100), filled(orders["stop"], 100, minutes=2))
    assert trades(ask(scene, leg(side * size), bar_end=at(seen))) == expected


def test_an_exit_beside_an_entry_closes_the_position_first() -> None:
    scene = holding(1)
    ask(scene)
    events = ask(scene, leg(0), leg(0.5, 90))
    assert trades(events + fill_all(scene, events)) == ["exit 100", "entry 50 at 90"]


@both_sides
def test_only_a_change_of_side_is_announced(side: int) -> None:
    scene = holding()
    for wanted in leg(side * 0.5), leg(side), leg(side * 0.5, 100 + side, reduces=True), leg(0), leg(-side):
        reach(scene, wanted)
    assert [each.position for each in all_of(PositionWanted, scene.emitted)] == [side * 0.5, 0, -side]


@pytest.mark.parametrize(
    ("mode", "action", "confidence", "held"),
    [
        ("override", "SELL", 0.8, -80),
        ("override", "SELL", 0.79, 0),
        ("override", "BUY", 1.0, 50),
        ("override", "HOLD", 1.0, 50),
        ("consensus", "SELL", 1.0, 0),
        ("advisory", "SELL", 1.0, 50),
    ],
)
def test_only_a_confident_opposing_vote_overrides_the_strategy(
    mode: str, action: str, confidence: float, held: int
) -> None:
    scene = holding(models=3, strategy={"mode": mode, "override_confidence": 0.8})
    scene.send(vote(1, "BUY", confidence=0.5))
    reach(scene, leg(1))
    fill_all(scene, fill_all(scene, scene.send(vote(2, action, confidence=confidence))))
    assert scene.held() == held


def test_the_strategy_takes_over_again_when_an_overriding_vote_expires() -> None:
    scene = holding(models=3, strategy={"mode": "override", "bias_ttl_min": 5})
    fill_all(scene, scene.send(vote(1, "BUY")))
    assert not trades(ask(scene, leg(0)) + scene.send(clock(5.9)))
    events = scene.send(clock(6))
    assert trades(events) == ["exit 100"]
    assert "no longer overrides" in only(TradeProposed, events).reason


def test_a_signal_that_was_stopped_out_does_not_return_after_an_overriding_vote() -> None:
    scene = holding(models=3, strategy={"mode": "override", "override_confidence": 0.8, "bias_ttl_min": 5})
    scene.send(vote(1, "BUY", confidence=0.5))
    scene.send(filled(orders_in(reach(scene, leg(0.5, stop=90)))["stop"], 100))
    confident = vote(2, "BUY")
    events = scene.send(confident)
    assert (trades(events), only(TradeProposed, events).consensus) == (["entry 100"], confident.id)
    fill_all(scene, events)
    assert trades(scene.send(clock(7))) == ["exit 100"]


def test_a_vote_neither_overrides_nor_closes_a_weight() -> None:
    scene = holding(models=3, strategy={"mode": "override", "override_confidence": 0.8})
    scene.send(vote(1, "BUY", confidence=0.5))
    reach(scene, leg(0.5), unit="weight")
    assert scene.held() == 500
    assert not trades(scene.send(vote(2, "SELL")))


def test_a_new_strategy_does_not_inherit_the_stop_of_an_entry_that_never_filled() -> None:
    scene = holding()
    entry = orders_in(ask(scene, leg(1, stop=90)))["entry"]
    book = scene.desk.book
    scene.change(replace(book, features=replace(book.features, bar_s=120)))
    scene.send(canceled(entry, 1))
    assert orders_in(ask(scene, leg(1))).keys() == {"entry"}


def test_no_epoch_locks_a_strategy_out_for_good() -> None:
    scene = holding()
    assert only(AlertRaised, ask(scene, leg(1), epoch=2**62)).refuses
    assert not all_of(AlertRaised, ask(scene, leg(1), epoch=10**15))
    assert only(AlertRaised, ask(scene, leg(0), epoch=1)).refuses

    scene.send(make_input(BookResumed, 2, "book", operator="ann"))
    assert all_of(PositionWanted, ask(scene, leg(0), epoch=1))
