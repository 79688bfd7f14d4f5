"""Fills by WebSocket, through ccxt.pro. The executor's time is virtual, so no poll comes to a push's aid."""

import json
import socket
from decimal import Decimal
from threading import Event, Semaphore
from typing import Any

import pytest

from quorum.connectors.venues import ccxt_pushes
from quorum.connectors.venues.credentials import Credentials
from tests.support.agents.executor.invariants import check_agreement, is_protected
from tests.support.agents.executor.world import World
from tests.support.clones import recorded
from tests.support.connectors.venues.rig import account_at
from tests.support.connectors.venues.rigs import RIGS
from tests.support.patience import wait_for

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "name", ["binance", "binanceusdm", "bybit", "bybit-spot", "hyperliquid", "kraken", "okx", "okx-spot"]
)
def test_a_pushed_fill_gets_its_stop_also_after_a_lost_connection(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ccxt_pushes, "LONGEST_PAUSE_S", 0.01)
    with RIGS[name]() as rig, rig.listening():
        assert rig.pushes
        world = World(rig.engine, rig.venue, rig.wait)
        subscribers = rig.pushes.subscribers
        world.run(1)
        world.want("long", max_quantity=Decimal(3), stop_price=4900.0, limit_price=4950.0)
        world.execute()
        (first,) = subscribers
        for is_cut in (False, True):
            if is_cut:
                first.shutdown(socket.SHUT_RDWR)
                wait_for(lambda: bool(set(subscribers) - {first}))
            rig.engine.fill(rig.engine.orders[1], Decimal(1))
            rig.await_push()
            rig.wait(0.25)
            world.execute()
            assert is_protected(world, world.key)
        world.run(2)
        check_agreement(world)


@pytest.mark.parametrize(
    ("name", "path"),
    [
        ("binance", "binance/test_data/spot/user_data_json/execution_report_trade.json"),
        ("binanceusdm", "binance/test_data/futures/user_data_json/order_update_trade.json"),
        ("bybit", "bybit/test_data/ws_account_execution.json"),
        ("okx", "okx/test_data/ws_orders.json"),
    ],
)
def test_a_push_from_the_test_data_of_others_names_its_instrument(name: str, path: str) -> None:
    message = json.loads(recorded("nautechsystems/nautilus_trader", f"crates/adapters/{path}").replace("ETH", "BTC"))
    with RIGS[name]() as rig, rig.listening():
        assert rig.pushes
        rig.pushes.stream = rig.pushes.stream._replace(message=lambda *_: message)
        rig.place(rig.order())
        rig.await_push()
        assert (rig.venue.pushed(), rig.venue.pushed()) == ((rig.instrument,), ())


@pytest.mark.parametrize(
    ("name", "word"),
    [
        ("alpaca", "paper-api"),
        ("binance", "demo"),
        ("binanceusdm", "demo|binancefuture"),
        ("bybit", "demo"),
        ("hyperliquid", "testnet"),
        ("okx", "wspap"),
    ],
)
def test_a_testnets_key_goes_to_the_testnets_websocket(name: str, word: str) -> None:
    def spy(url: str) -> str:
        if url.startswith("wss:"):
            asked.append(url)
            stopping.set()
        return str(real._client.address(url))

    asked = list[str]()
    stopping = Event()
    with RIGS[name]() as rig:
        real: Any = rig.venue
        keys = Credentials(rig.dialect.key, rig.dialect.secret, "passphrase")
        venue = type(real)(account_at(name, testnet=True), real.instruments, keys, "unused", rig.engine.clock)
        venue._client.address = spy
        venue.listen(Semaphore(), stopping)
        venue.close()
    assert all(any(each in url for each in word.split("|")) for url in asked), asked


def test_alpaca_pushes_the_fill_of_a_stock_although_ccxt_lists_none() -> None:
    with RIGS["alpaca"]() as rig, rig.listening():
        rig.place(rig.order())
        rig.await_push()
        assert rig.venue.pushed() == (rig.instrument,)
