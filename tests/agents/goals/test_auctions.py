"""When a target for the open or the close is traded. The market is open for the first hour of each day."""

from typing import Any

import pytest

from quorum.schemas.base import Event
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.targets import HaltRequested, Leg
from tests.support.agents.builders import at, bar, clock, kill, make_input, minutes_of, pause, resume
from tests.support.agents.scene import Scene, all_of, cancels
from tests.support.agents.stating import ask, holding, leg, stops, trades
from tests.support.agents.trading import fill_all

DAY = 1440
LAST_CALL = 59.5


def brief(size: float = 0, **sections: Any) -> Scene:
    return holding(size, {"calendar": "brief"}, calendars={"brief": {"sessions": ["00:00-01:00"]}}, **sections)


def timings(events: list[Event]) -> list[tuple[str | None, float]]:
    """Return the auction of each order, and the minute until which it waits (0 if it does not)."""
    return [(x.auction, x.place_from and minutes_of(x.place_from)) for x in all_of(OrderRequested, events)]


@pytest.mark.parametrize(
    ("minute", "auction", "placed_at", "place_from"),
    [
        (2, "close", 45, LAST_CALL),
        (LAST_CALL, "close", LAST_CALL, LAST_CALL),
        (59.6, "close", DAY + 45, DAY + LAST_CALL),
        (2, "open", DAY - 15, DAY),
        (DAY - 0.05, "open", DAY - 0.05, DAY),
    ],
)
def test_an_order_for_the_next_auction_is_placed_a_quarter_of_an_hour_before(
    minute: float, auction: str, placed_at: float, place_from: float
) -> None:
    scene = brief()
    scene.send(clock(minute))
    events = ask(scene, leg(1, at=auction)) + scene.send(clock(max(minute, place_from - 15.1)))
    assert bool(trades(events)) == (placed_at == minute)
    events += scene.send(clock(placed_at))
    assert timings(events) == [(auction, place_from)]
    assert not all_of(AlertRaised, events)


@pytest.mark.parametrize(("late", "expected"), [(0.1, ["entry 100"]), (0.11, [])])
def test_a_bar_that_is_a_little_late_still_gets_the_open_that_follows_it(late: float, expected: list[str]) -> None:
    scene = holding()
    scene.send(bar(DAY, 100.0), clock(DAY + late))
    assert trades(ask(scene, leg(1, at="open"))) == expected


def test_the_legs_of_a_target_are_traded_in_the_order_of_their_auctions() -> None:
    scene = brief()
    events = ask(scene, leg(0, at="open"), leg(1, at="close"), leg(0.25))
    for minute, expected in (45, "entry 25"), (DAY - 15, "entry 75"):
        assert trades(events) == [expected]
        fill_all(scene, events)
        events = scene.send(clock(minute))
    assert (trades(events), timings(events)) == (["exit 100"], [("open", DAY)])


@pytest.mark.parametrize(
    ("legs", "expected"), [([leg(1)], []), ([leg(1, 90)], ["entry 100 at 90"]), ([leg(0.5), leg(0, 110)], ["entry 50"])]
)
def test_execution_at_holds_back_only_a_lone_leg_at_the_market(legs: list[Leg], expected: list[str]) -> None:
    assert trades(ask(brief(execution={"at": "close"}), *legs)) == expected


@pytest.mark.parametrize(("size", "expected"), [(1, [95]), (0.5, [])])
def test_a_new_stop_waits_for_the_auction_only_with_a_new_size(size: float, expected: list[float]) -> None:
    events = ask(brief(1), leg(size, at="close", stop=95))
    assert (stops(events), trades(events)) == (expected, [])


@pytest.mark.parametrize("resting", [leg(1, 90), leg(0, 110)])
def test_a_target_for_an_auction_cancels_resting_orders_at_once(resting: Leg) -> None:
    scene = brief(0.5)
    [order] = all_of(OrderRequested, ask(scene, resting))
    events = ask(scene, leg(0.25, at="close"))
    assert (cancels(events), trades(events)) == ({order.id}, [])


@pytest.mark.parametrize("side", [1, -1])
@pytest.mark.parametrize(
    ("held", "size", "full", "is_made"),
    [
        (0, 0.75, None, True),
        (0, 0.5, None, True),
        (0, 0.4, None, False),
        (0.1, 0.4, None, False),
        (0, -1, None, False),
        (0, 0.75, 100.0, False),
    ],
)
def test_an_entry_that_was_held_back_is_not_made_if_the_auction_would_undo_it(
    side: int, size: float, full: float | None, *, held: float, is_made: bool
) -> None:
    scene = brief(side * held)
    scene.send(pause(1))
    ask(scene, leg(side * 0.5))
    ask(scene, leg(side * size, at="close"), full_quantity=full)
    assert trades(scene.send(resume(2))) == ["entry 50"] * is_made


@pytest.mark.parametrize("halt", [pause(1), kill(1)], ids=["pause", "kill"])
@pytest.mark.parametrize(("resumed_at", "place_from"), [(50, LAST_CALL), (DAY + 5, DAY + LAST_CALL)])
def test_a_resumed_book_enters_at_the_next_auction(halt: Event, resumed_at: float, place_from: float) -> None:
    scene = brief(execution={"at": "close"})
    scene.send(halt)
    ask(scene, leg(1))
    events = scene.send(clock(45), resume(resumed_at), clock(place_from - 5))
    assert timings(events) == [("close", place_from)]


@pytest.mark.parametrize(("resumed_at", "place_from"), [(50, LAST_CALL), (DAY + 5, DAY + LAST_CALL)])
def test_an_entry_that_a_halt_kept_from_its_auction_waits_for_the_next(resumed_at: float, place_from: float) -> None:
    scene = brief(execution={"at": "close"})
    scene.send(make_input(HaltRequested, 1, "book", reason="news", until=at(resumed_at)))
    ask(scene, leg(1))
    events = scene.send(clock(45), clock(resumed_at), clock(place_from - 5))
    assert timings(events) == [("close", place_from)]


@pytest.mark.parametrize(("minute", "place_from"), [(30, 0), (70, DAY)])
def test_an_ordinary_order_waits_only_for_a_closed_market(minute: float, place_from: float) -> None:
    scene = brief(1)
    scene.send(clock(minute))
    events = ask(scene, leg(0))
    assert timings(events) == [(None, place_from)]
    assert not all_of(AlertRaised, events)
