"""What is peculiar to MetaTrader, and the example bridge in front of a simulated terminal."""

import runpy
import time
from argparse import Namespace
from collections import namedtuple
from collections.abc import Iterator
from datetime import UTC
from decimal import Decimal
from threading import Thread
from types import SimpleNamespace
from typing import Any

import pytest

from quorum.connectors.venues.credentials import Credentials
from quorum.connectors.venues.metatrader import MetaTraderVenue
from quorum.schemas.base import NS_PER_DAY, NS_PER_MS
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.errors import UnreadableError, VenueError
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.placements import DifferenceFound
from quorum.testkit.venue.metatrader import FUNCTIONS, LOGIN, OFFSET_S
from tests.support.agents.executor.world import World
from tests.support.architecture.tree import ROOT
from tests.support.connectors.venues.rig import CFD, Rig, account_at, metatrader_rig


@pytest.fixture
def rig() -> Iterator[Rig]:
    with metatrader_rig(CFD) as rig:
        yield rig


def test_a_hedging_account_is_refused(rig: Rig) -> None:
    assert rig.venue.access().problems == ()
    rig.dialect.margin_mode = 2
    assert "netting" in rig.venue.access().problems[0]


def test_an_order_is_found_after_the_broker_overwrites_its_comment(rig: Rig) -> None:
    order = rig.order(limit=4900)
    rig.place(order)
    rig.dialect.labels[1]["comment"] = "expired [2023.11.15]"
    assert rig.state(order) == ("open", 0)


def test_a_stop_without_its_comment_is_not_taken_for_someone_elses(rig: Rig) -> None:
    world = World(rig.engine, rig.venue, rig.wait)
    world.want("long", max_quantity=Decimal(2), stop_price=4900.0)
    world.run(3)
    rig.dialect.labels[2]["comment"] = ""
    world.run(180, 60)
    assert (world.written(DifferenceFound), list(rig.engine.resting)) == ([], [2])


def test_a_trade_is_not_booked_again_when_summer_time_ends(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(rig.engine, rig.venue, rig.wait)
    world.want("long", max_quantity=Decimal(2), stop_price=4900.0)
    world.run(3)
    world.run(3600, 600)
    world.run(120, 30)
    changed_at = rig.engine.now()

    def server_ms(at: int) -> int:
        return at // NS_PER_MS + 1000 * (OFFSET_S if at < changed_at else OFFSET_S - 3600)

    monkeypatch.setattr("quorum.testkit.venue.metatrader.OFFSET_S", OFFSET_S - 3600)
    monkeypatch.setattr("quorum.testkit.venue.metatrader._server_ms", server_ms)
    world.run(180, 30)
    assert [str(fill.quantity.normalize()) for fill in world.written(OrderFilled)] == ["2"]
    assert not world.written(DifferenceFound)


def test_prices_that_the_market_has_reached(rig: Rig) -> None:
    assert rig.refusal(rig.order("sell", stop=5000)) == "would_trigger"
    assert rig.refusal(rig.order(limit=5001, time_in_force="post_only")) == "would_take"
    assert rig.refusal(rig.order(limit=5000, time_in_force="ioc")) == "invalid"
    assert rig.place(rig.order(limit=5001, time_in_force="ioc")).status == "filled"


@pytest.mark.parametrize("retcode", [10011, 10012, 10031, 10009])
def test_an_answer_without_a_ticket_or_a_clear_refusal_is_unknown(rig: Rig, retcode: int) -> None:
    rig.dialect.order_send = lambda _: {"retcode": retcode, "comment": "", "order": 0}
    with pytest.raises(VenueError, match=str(retcode)):
        rig.venue.place([rig.order()])


@pytest.mark.parametrize("change", [{"state": 77}, {"volume_current": "77"}, {"comment": 77}])
def test_an_answer_that_is_not_understood_is_quoted(rig: Rig, change: dict[str, object]) -> None:
    order = rig.order(limit=4900)
    rig.place(order)
    rig.dialect._row = lambda order, row=rig.dialect._row: row(order) | change
    with pytest.raises(UnreadableError, match=str(change)[1:-1]):
        rig.venue.find(order)
    rig.dialect.account_info = lambda: {"login": LOGIN, "currency": "USD", "balance": None}
    with pytest.raises(UnreadableError, match=r"\{'currency': 'USD', 'balance': None"):
        rig.venue.holdings()


def as_tuples(value: Any) -> Any:
    if isinstance(value, dict):
        return namedtuple("Row", value)(**value)  # noqa: PYI024
    return tuple(map(as_tuples, value)) if isinstance(value, list) else value


def test_the_example_bridge_trades_and_checks_token_account_zone_and_deadline(rig: Rig) -> None:
    rig.engine.clock = time.time_ns
    example = runpy.run_path(str(ROOT / "examples/metatrader_bridge.py"))
    mt5 = SimpleNamespace(**{f: lambda *given, f=f: as_tuples(getattr(rig.dialect, f)(*given)) for f in FUNCTIONS})
    assert example["call"](mt5, LOGIN, "order_send", {"args": [], "send_by_ms": 0})[0] == 410
    assert example["call"](mt5, LOGIN, "login", {"args": []})[0] == 404
    options = Namespace(login=LOGIN, zone=UTC, plus_hours=2, port=0)
    with example["bridge"](mt5, "right", options) as server:
        server.RequestHandlerClass.timeout = None
        Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}"
        instruments = [Instrument(id=rig.instrument)]
        rig.venue, stranger = (
            MetaTraderVenue(account_at(), instruments, Credentials(key), url) for key in ("right", "x")
        )
        order = rig.order(send_by=time.time_ns() + NS_PER_DAY)
        first, second = (rig.order(limit=4000, is_unlogged=True, send_by=order.send_by) for _ in range(2))
        try:
            rig.place(order)
            assert rig.state(order) == ("filled", 2)
            assert (rig.venue.markets()[0].has_unique_ids, rig.refusal(order)) == (True, "duplicate")
            with pytest.raises(VenueError, match="wrong token"):
                stranger.holdings()
            rig.place(first)
            MetaTraderVenue(account_at(), instruments, Credentials("right"), url).holdings()
            assert rig.refusal(second) == "busy"
            options.plus_hours = 3
            with pytest.raises(VenueError, match="--zone"):
                rig.venue.quote(rig.instrument)
            options.login = 1
            with pytest.raises(VenueError, match="not connected to account 1"):
                rig.venue.find(order)
        finally:
            server.shutdown()


@pytest.mark.parametrize(("allowed", "lifetime"), [(15, 0), (2, 1), (10, 1)])
def test_a_stop_lasts_a_day_only_where_it_cannot_last_until_canceled(rig: Rig, allowed: int, lifetime: int) -> None:
    info = rig.dialect.symbol_info
    send = rig.dialect.order_send
    refusal = {"retcode": 10022, "comment": ""}
    rig.dialect.symbol_info = lambda symbol: info(symbol) | {"expiration_mode": allowed}
    rig.dialect.order_send = lambda request: send(request) if request.get("type_time", 0) == lifetime else refusal
    assert rig.place(rig.order("sell", stop=4900)).status == "open"
