"""Entries wait while the book's own code is silent, asks for a halt, or has a backlog."""

from cProfile import Profile

import pytest
from msgspec.structs import replace

from quorum.agents.settings import new_desk
from quorum.agents.step import step
from quorum.schemas.base import Event
from quorum.schemas.events.decisions import BreakerReset, BreakerTripped
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.targets import HaltRequested
from tests.support.agents.answers import stated, wants
from tests.support.agents.builders import BTC, ETH, T0, at, backlog, bar, clock, make_book, make_input
from tests.support.agents.scene import Scene, all_of, journaled, only
from tests.support.agents.trading import order_scene
from tests.support.profiles import python_calls


def live_scene() -> Scene:
    """Return a live book whose strategy answers only when the test does so for it."""
    scene = order_scene()
    book = make_book([BTC, ETH], models=0, strategy={"rule": "ema_cross"})
    scene.desk = new_desk(book, began_at=T0)
    scene.witness.desk = scene.desk
    scene.send(clock(1))
    return scene


@pytest.mark.parametrize(("until", "deadline"), [(0, 3), (5, 6)])
@pytest.mark.parametrize("is_known_before", [False, True])
def test_a_strategy_has_a_minute_from_its_bar_or_the_end_of_a_backlog(
    until: int, deadline: int, *, is_known_before: bool
) -> None:
    scene = live_scene()
    events = [backlog(2, until), bar(2, 100.0)]
    scene.send(*(events if is_known_before else events[::-1]))
    assert not all_of(BreakerTripped, scene.send(clock(deadline - 0.01)))
    assert only(BreakerTripped, scene.send(clock(deadline))).rule == "silent_strategy"
    assert not all_of(BreakerTripped, scene.send(bar(7, 100.0), clock(9)))
    assert only(BreakerReset, scene.send(stated(9))).reason == "answered"


def test_an_answer_to_an_older_bar_does_not_end_the_silence() -> None:
    scene = live_scene()
    scene.send(bar(2, 100.0))
    saw = scene.desk.seq
    scene.send(bar(3, 100.0))
    assert not all_of(BreakerReset, scene.send(stated(3, saw=saw)))
    assert all_of(BreakerReset, scene.send(stated(3.5)))


@pytest.mark.parametrize(("unanswered", "waits"), [(BTC, True), (ETH, False)])
def test_an_entry_waits_only_for_the_answer_to_its_own_bar(unanswered: str, *, waits: bool) -> None:
    scene = live_scene()
    scene.send(bar(2, 100.0), stated(2))
    saw = scene.desk.seq
    scene.send(bar(3, 100.0, key=unanswered))
    answers = scene.send(stated(3, *wants(3, "long").targets, saw=saw))
    assert bool(all_of(OrderRequested, answers)) != waits


def test_a_bar_costs_hardly_more_when_many_await_their_answer() -> None:
    def calls_per_bar(count: int) -> float:
        """A feed sends `count` bars at once, and the strategy has answered none."""
        desk = live_scene().desk
        profile = Profile()
        for minute in range(2, count + 2):
            late = bar(minute, 100.0, observed_at=at(count + 2))
            profile.runcall(step, desk, journaled(late, desk.book.name, desk.seq + 1))
        assert len(desk.awaited_answers.unanswered[BTC].bars) == count
        return python_calls(profile) / count

    assert calls_per_bar(800) < 1.5 * calls_per_bar(100)


def test_a_backlog_is_announced_once_with_its_length() -> None:
    scene = order_scene()
    assert not all_of(AlertRaised, scene.send(backlog(2, 1), backlog(2, 2)))
    assert only(AlertRaised, scene.send(backlog(2, 5))).facts["backlog_s"] == 180
    assert not all_of(AlertRaised, scene.send(backlog(3, 6)))
    assert only(AlertRaised, scene.send(backlog(6, 7))).facts["backlog_s"] == 60


@pytest.mark.parametrize(
    ("ends", "trips"),
    [([at(2)], []), ([at(5), at(9)], [at(5), at(9)]), ([at(9), at(5)], [at(9), at(9)]), ([0, at(5)], [0, 0])],
)
def test_the_longest_halt_of_a_risk_file_applies(ends: list[int], trips: list[int]) -> None:
    answers = order_scene().send(*(make_input(HaltRequested, 2, "book", reason="why", until=end) for end in ends))
    logged = [(trip.rule, trip.reason, trip.until, trip.limit, trip.value) for trip in all_of(BreakerTripped, answers)]
    assert logged == [("custom", "why", until, 0, 0) for until in trips]
    assert not all_of(AlertRaised, answers)


def test_a_risk_file_that_fails_calls_a_person() -> None:
    answers = order_scene().send(make_input(HaltRequested, 2, "book", reason="why", is_failure=True))
    assert only(BreakerTripped, answers).rule == "custom_failed"
    assert only(AlertRaised, answers).severity == "critical"


def lagging(lag_bars: int, bar_s: int = 1, behind_until: float = 0) -> list[Event]:
    """Return what a book emits for 90 bars, each of which its strategy answers "long" just after a later bar."""
    scene = order_scene()
    scene.desk = new_desk(make_book(models=0, strategy={"rule": "ema_cross"}, features={"bar_s": bar_s}), began_at=T0)
    scene.witness.desk = scene.desk
    events = scene.send(clock(1), backlog(1, behind_until))
    seen = []
    for n in range(1, 91):
        minutes = 1 + n * bar_s / 60
        seen.append(scene.desk.seq + 1)
        events += scene.send(replace(bar(minutes, 100.0, interval_s=bar_s), id=f"bar-{n}"))
        if n > lag_bars:
            answer = stated(minutes, *wants(minutes, "long").targets, saw=seen[-1 - lag_bars])
            events += scene.send(replace(answer, id=f"answer-{n}"))
    return events


@pytest.mark.parametrize(("lag_bars", "bar_s"), [(1, 1), (9, 1), (1, 30)])
def test_a_strategy_that_lags_a_little_is_followed_and_is_not_silent(lag_bars: int, bar_s: int) -> None:
    events = lagging(lag_bars, bar_s)
    assert only(OrderRequested, events).observed_at == at(1 + (1 + lag_bars) * bar_s / 60)
    assert not all_of(BreakerTripped, events)


@pytest.mark.parametrize(("lag_bars", "bar_s"), [(11, 1), (2, 30)])
def test_a_strategy_that_lags_far_is_not_followed(lag_bars: int, bar_s: int) -> None:
    events = lagging(lag_bars, bar_s)
    assert not all_of(OrderRequested, events)
    assert only(BreakerTripped, events).rule == "silent_strategy"


def test_a_lagging_answer_to_a_bar_of_the_backlog_trades_nothing() -> None:
    order = only(OrderRequested, lagging(5, behind_until=1.5))
    assert order.observed_at == at(1 + 35 / 60)
