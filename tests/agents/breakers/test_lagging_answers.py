"""A live book whose bars follow each other faster than its strategy answers."""

from quorum.agents.settings import new_desk
from quorum.agents.step import step
from quorum.schemas.base import Event
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.targets import Leg, Target
from tests.support.agents.answers import stated
from tests.support.agents.builders import BTC, ETH, at, bar, target_book
from tests.support.agents.scene import all_of, journaled, tick_of


def test_an_instrument_waits_only_for_the_answer_to_its_own_bar() -> None:
    desk = new_desk(target_book((BTC, ETH), strategy={"rule": "ema_cross"}), began_at=at(0))

    def send(event: Event) -> list[Event]:
        return step(desk, journaled(event, desk.book.name, desk.seq + 1))

    send(bar(1, 100.0))
    saw = desk.seq
    send(bar(1, 100.0, key=ETH))
    send(stated(1, *(Target(instrument=key, legs=(Leg(size=1.0),)) for key in (BTC, ETH)), saw=saw))
    orders = all_of(OrderRequested, send(tick_of(desk)))
    assert {order.key for order in orders} == {BTC}

    saw = desk.seq
    send(bar(2, 100.0))
    send(stated(2, saw=saw))
    assert desk.awaited_answers.overdue_at == at(3), "a strategy that keeps up with each instrument is not silent"
    send(bar(2, 100.0, key=ETH))
    send(stated(2))
    assert {order.key for order in all_of(OrderRequested, send(tick_of(desk)))} == {ETH}
