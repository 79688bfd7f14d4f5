"""The order in which the desk decides within one moment, and the ids of its answers."""

from typing import Any

from quorum.schemas.base import Event
from quorum.schemas.events.decisions import TradeRejected
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.verdicts import VerdictRequested
from tests.support.agents.answers import verdict
from tests.support.agents.builders import BTC, ETH, at, bar, clock, make_book, resume, target_book, trade
from tests.support.agents.scene import Scene, all_of, kinds, only
from tests.support.agents.trading import set_position


def two_at_once(**sections: Any) -> list[Event]:
    """Settle questions on two instruments at the same clock event, by the fallback model's votes."""
    book = make_book([BTC, ETH], analysts={"every_min": 1}, consensus={"fallback": "m0"}, **sections)
    scene = Scene(book)
    scene.record(clock(0), bar(1, 100.0), bar(1, 100.0, key=ETH))
    requests = all_of(VerdictRequested, scene.send(clock(1)))
    scene.send(*(verdict(request, "BUY", 1.1) for request in requests if request.model == "m0"))
    return scene.send(clock(2))


def test_all_votes_come_first_and_then_each_proposal_with_its_order() -> None:
    chain = ["ConsensusReached", "TradeProposed", "TradeApproved", "OrderRequested"]
    assert [event.key for event in two_at_once() if type(event).__name__ in chain] == [BTC, ETH] + [BTC] * 3 + [ETH] * 3


def test_the_second_of_two_simultaneous_entries_hits_the_daily_limit() -> None:
    answers = two_at_once(risk={"max_orders_per_day": 1})
    assert only(OrderRequested, answers).instrument == BTC
    assert only(TradeRejected, answers).limit == "max_orders_per_day"


def test_a_tick_that_is_delivered_twice_never_repeats_the_id_of_an_answer() -> None:
    scene = Scene(target_book(breakers={"max_drawdown_pct": 1, "responses": {"drawdown": "alert"}}))
    scene.send(clock(0), bar(1, 100.0))
    set_position(scene, "long")
    first = scene.send(trade(2, 50.0, 7))
    scene.restart()
    for event in (trade(3, 100.0, 8), resume(3)):
        scene.send(event)
    second = scene.send(trade(2, 50.0, 7, observed_at=at(4)))
    assert kinds(first) == kinds(second) == ["BreakerTripped", "AlertRaised"]
    assert not {event.id for event in first} & {event.id for event in second}
