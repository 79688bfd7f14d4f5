"""The state shows the stops that rest at the venue, not those that the desk has asked for."""

from decimal import Decimal

from msgspec.structs import replace

from quorum.projection.timeline.timeline import Timeline
from quorum.schemas.events.execution import OrderRequested
from tests.support.agents.executor.case import Case


def resting_stop(case: Case) -> Decimal | None:
    events = [*(each for each in case.orders if isinstance(each, OrderRequested)), *case.fills]
    timeline = Timeline(case.desk.book)
    timeline.add(replace(event, seq=seq) for seq, event in enumerate(events, 1))
    return next(each.resting for each in timeline.state_at(len(events)).orders if each.order.id == "stop")


def test_a_stop_rests_for_what_has_filled_and_not_while_an_exit_is_lost() -> None:
    case = Case()
    case.stop()
    case.order(limit_price=Decimal(99))
    assert resting_stop(case) == 0
    case.move(98, depth="0.5")
    assert resting_stop(case) == case.held() == Decimal("0.5")
    case.move(98)
    assert resting_stop(case) == 2
    vars(case.venue)["place"] = lambda _: []
    case.exit()
    assert (resting_stop(case), case.stops(), case.held()) == (Decimal(0), [], Decimal(2))
