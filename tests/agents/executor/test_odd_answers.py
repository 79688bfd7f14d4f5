"""An answer that is not understood, or that asks for a long wait, must not keep stops and exits from the venue."""

from collections.abc import Callable, Iterator
from decimal import Decimal
from typing import Any

import pytest

from quorum.schemas.errors import UnreadableError, VenueError
from quorum.schemas.events.execution import OrderFilled, OrderRejected
from quorum.schemas.events.placements import DifferenceFound, PlacementChanged
from quorum.testkit.venue.server import HttpRequest, HttpResponse
from tests.support.agents.executor.case import buy, outwait
from tests.support.agents.executor.invariants import check_agreement, is_protected, owned
from tests.support.agents.executor.world import World
from tests.support.connectors.venues.rigs import RIGS

pytestmark = pytest.mark.slow
ODD_CODE = HttpResponse(200, {"retCode": 110999, "code": "1", "data": [{"sCode": "51999", "sMsg": "no"}]})


@pytest.fixture
def rig(name: str) -> Iterator[Any]:
    with RIGS[name]() as rig:
        yield rig


@pytest.fixture
def world(rig: Any) -> World:
    world = World(rig.engine, rig.venue, rig.wait)
    world.run(1)
    return world


def change_rows(rig: Any, method: str, change: Callable[[Any], Any]) -> None:
    original = getattr(rig.dialect, method)
    setattr(rig.dialect, method, lambda *given: change(original(*given)))
    rig.dialect._routes = rig.dialect.routes()


def intercept(rig: Any, part: str, response: HttpResponse, times: int = 1000) -> list[HttpRequest]:
    def answer(request: HttpRequest) -> Any:
        if part not in request.path + request.body or len(caught) == times:
            return original(request)
        caught.append(request)
        return response

    caught: list[HttpRequest] = []
    original = rig.dialect.answer
    rig.dialect.answer = answer
    return caught


@pytest.mark.parametrize("name", ["bybit", "bybit-spot"])
def test_a_fill_beside_an_unreadable_row_gets_its_stop_and_its_exit(rig: Any, world: World) -> None:
    buy(world, limit_price=4950.0)
    change_rows(rig, "executions", lambda rows: [{"execType": "UNKNOWN"}, *rows])
    rig.move(4940)
    for _ in range(4):
        world.execute()
        world.advance(0.25)
    assert (owned(world, world.key), is_protected(world, world.key)) == (Decimal(2), True)
    assert "UNKNOWN" in world.written(DifferenceFound)[0].text
    world.want("flat")
    world.run(30, 2)
    assert [fill.side for fill in world.written(OrderFilled)] == ["buy", "sell"]
    buy(world)
    assert "not understood" in world.written(OrderRejected)[-1].reason


@pytest.mark.parametrize("name", ["okx"])
def test_an_unreadable_fill_is_booked_once_it_can_be_read_however_late(rig: Any, world: World) -> None:
    buy(world, limit_price=4950.0)
    change_rows(rig, "fill", lambda row: row | {"side": "?"} if row["fillSz"] < 1 else row)
    rig.move(4940, depth=Decimal("0.5"))
    rig.wait(600)
    rig.move(4940, depth=10)
    world.run(30, 3)
    assert [fill.quantity for fill in world.written(OrderFilled)] == [Decimal("1.5")]
    del rig.dialect.fill
    world.restart()
    world.run(10, 2)
    assert [fill.quantity for fill in world.written(OrderFilled)] == [Decimal("1.5"), Decimal("0.5")]
    assert is_protected(world, world.key)


@pytest.mark.parametrize("name", ["okx"])
def test_the_sale_of_an_unreadable_purchase_is_no_short_position(rig: Any, world: World) -> None:
    buy(world, limit_price=4950.0)
    change_rows(rig, "fill", lambda row: row | {"side": "?"} if row["side"] == "buy" else row)
    rig.wait(10)
    rig.move(4940)
    rig.dialect.cancel = lambda _: []  # the attached stop stays
    world.run(15)
    rig.move(4890)
    world.run(30, 3)
    assert (len(rig.engine.fills), world.written(OrderFilled)) == (2, [])


@pytest.mark.parametrize("name", ["binance", "metatrader"])
def test_other_adapters_pass_on_the_readable_trades(rig: Any) -> None:
    start = rig.engine.now()
    rig.place(rig.order())
    method = "_trades" if hasattr(rig.venue, "exchange") else "_call"
    readable = rig.venue.trades(rig.instrument, start)
    original = getattr(rig.venue, method)

    def garbled(*given: object) -> Any:
        rows = original(*given)
        return [rows[0] | {"id": "odd", "price": None}, *rows] if isinstance(rows, list) else rows

    setattr(rig.venue, method, garbled)
    with pytest.raises(UnreadableError) as raised:
        rig.venue.trades(rig.instrument, start)
    assert vars(raised.value)["trades"] == readable != []


@pytest.mark.parametrize("name", ["bybit"])
def test_an_unreadable_order_does_not_hide_that_the_stop_is_gone(rig: Any, world: World) -> None:
    buy(world)
    rig.dialect.orders = lambda p, orders, listed=rig.dialect.orders: listed(p, orders) + [{}] * ("limit" in p)
    rig.dialect.cancel({"orderId": 2})
    world.run(15)
    assert is_protected(world, world.key)


@pytest.mark.parametrize("name", ["bybit", "okx", "okx-spot"])
@pytest.mark.parametrize(("times", "held"), [(2, 2), (1000, 0)])
def test_a_stop_that_meets_an_unknown_code_is_tried_three_times(rig: Any, world: World, times: int, held: int) -> None:
    caught = intercept(rig, "riggerP", ODD_CODE, times)
    buy(world)
    world.run(8)
    assert (owned(world, world.key), is_protected(world, world.key)) == (Decimal(held), True)
    assert len(caught) == min(times, 3)
    assert not {"refused", "lost"} & {each.status for each in world.written(PlacementChanged)}, "they may turn up"
    outwait(world)
    assert owned(world, world.key) == held
    assert any(each.halts for each in world.written(DifferenceFound)) == (not held)


@pytest.mark.parametrize("name", ["okx"])
def test_an_unknown_code_is_waited_out_if_a_second_stop_could_sell_the_owners_part(rig: Any, world: World) -> None:
    rig.dialect.submit("web_1", "buy", "1", None, None, "", None)
    world.run(90, 10)
    caught = intercept(rig, "riggerP", ODD_CODE)
    buy(world)
    world.run(20, 2)
    assert (len(caught), owned(world, world.key)) == (1, Decimal(2))


@pytest.mark.parametrize("name", ["alpaca"])
@pytest.mark.parametrize(("path", "status"), [("trades/latest", 429), ("trades/latest", 503), ("v2/orders", 503)])
def test_only_a_rate_limit_bars_requests_and_only_to_its_host(rig: Any, world: World, path: str, status: int) -> None:
    buy(world)
    caught = intercept(rig, path, HttpResponse(status, b"", retry_after_s=600), 1)
    world.run(12, 2)
    world.want("flat")
    world.run(4)
    assert (len(caught), owned(world, world.key)) == (1, Decimal(0))
    check_agreement(world)
    if status == 429:
        with pytest.raises(VenueError, match="as long as the exchange has asked"):
            rig.venue.quote(rig.instrument)
