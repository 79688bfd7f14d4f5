"""A request that hangs holds up no stop, and no order is sent twice for it."""

from collections.abc import Iterator
from decimal import Decimal
from threading import Event
from typing import Any
from unittest.mock import Mock

import pytest

from quorum.connectors.venues.hanging_requests import first_answer
from quorum.schemas.errors import VenueError
from tests.support.connectors.venues.rigs import RIGS

pytestmark = pytest.mark.slow


@pytest.fixture(params=["binance", "hyperliquid"])
def rig(request: pytest.FixtureRequest) -> Iterator[Any]:
    with RIGS[request.param]() as opened, opened.listening():
        vars(opened.venue)["patience_s"] = 0.01
        yield opened


def slow(rig: Any) -> Mock:
    """Let every request outlast the adapter's patience, and return what sends them."""
    client = rig.venue._client
    transmit = rig.venue._client._transmit
    client._transmit = sent = Mock(side_effect=lambda *given, **named: Event().wait(0.2) or transmit(*given, **named))
    return sent


def test_a_read_is_sent_again(rig: Any) -> None:
    rig.engine.trade_manually(rig.instrument, "buy", Decimal(1))
    rig.await_push()
    with rig.hanging("trades"):
        assert len(rig.venue.trades(rig.instrument, rig.engine.now())) == 1


def test_no_read_is_sent_again_beyond_the_rate_limit(rig: Any) -> None:
    sent = slow(rig)
    rig.venue._client._paid_until = 2**62
    rig.venue.quote(rig.instrument)
    assert sent.call_count == 1


def test_a_read_gives_way_to_a_fill_once_a_minute(rig: Any) -> None:
    rig.engine.trade_manually(rig.instrument, "buy", Decimal(1))
    rig.await_push()
    for _ in range(2):
        with rig.hanging("account", 99), pytest.raises(VenueError, match="given up"):
            rig.venue.holdings()
        slow(rig)
        assert rig.venue.holdings().positions[rig.instrument] == 1
        rig.wait(60)
    assert rig.venue.pushed() == (rig.instrument,)


def test_an_entry_gives_way_to_its_fill_and_is_not_taken_for_refused(rig: Any) -> None:
    with rig.hanging("place"), pytest.raises(VenueError, match="given up"):
        rig.venue.place([rig.order()])
    assert len(rig.engine.orders) == 1


def test_an_exit_is_awaited_and_sent_once(rig: Any) -> None:
    rig.engine.trade_manually(rig.instrument, "buy", Decimal(2))
    rig.await_push()
    sent = slow(rig)
    order = rig.order("sell", 1, reduce_only=rig.market.kind != "spot")
    rig.place(order)
    assert sum(call.args[1].endswith(("/order", "/exchange")) for call in sent.call_args_list) == 1


def test_a_cancel_is_left_to_the_lookup(rig: Any) -> None:
    order = rig.order(limit=4000)
    number = rig.place(order).venue_order
    arrived = Event()
    with rig.hanging("cancel", meanwhile=arrived.set):
        rig.venue.cancel(order, number)
        arrived.wait()
        assert rig.found(order).status == "canceled"


def test_a_copy_that_fails_does_not_end_the_wait() -> None:
    def send() -> str:
        if started.is_set():
            failed.set()
            raise ConnectionError
        started.set()
        failed.wait()
        return "answer"

    started = Event()
    failed = Event()
    assert first_answer(send, 0, bool, started.is_set) == "answer"
