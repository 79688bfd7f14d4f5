"""Errors that pass by themselves. They are refusals only where the venue says that no order was placed."""

from collections.abc import Callable

import pytest

from quorum.schemas.errors import VenueError
from quorum.testkit.venue.faults import Call
from quorum.testkit.venue.server import HttpResponse
from tests.support.agents.executor.case import buy
from tests.support.agents.executor.invariants import check_agreement, is_protected
from tests.support.agents.executor.world import World
from tests.support.connectors.venues.rigs import RIGS

HALTS = "TRADING_DISABLED", "PRODUCT_TRADING_HALTED", "NOT_ALLOWED_BY_MARKET_STATE"
OKX_CODES = "50017", "50023", "50040", "50061", "51022", "51030", "54012"
REFUSED = [
    *(("okx", 200, {"code": "1", "data": [{"sCode": code, "sMsg": ""}]}) for code in OKX_CODES),
    *(("coinbase", 200, {"error_response": {"preview_failure_reason": f"PREVIEW_{why}"}}) for why in HALTS),
    ("coinbase", 403, {"error": "PERMISSION_DENIED", "message": "Orderbook is in limit only mode"}),
    ("binance", 400, {"code": -2010, "msg": "Market is closed."}),
    ("binanceusdm", 503, {"code": -1008, "msg": "Request throttled by system-level protection."}),
    ("binanceusdm", 503, {"code": -1000, "msg": "Service Unavailable."}),
    ("bybit", 200, {"retCode": 110063}),
    ("bybit", 200, {"retCode": 110103}),
    ("kraken", 200, {"error": ["EService: Throttled: 1700049660"]}),
]
UNKNOWN = [
    ("bybit", 200, {"retCode": 429}),
    ("bybit-spot", 200, {"retCode": 170032}),
    ("kraken", 200, {"error": ["EService:Deadline elapsed"]}),
    ("kraken", 200, {"error": ["EService:Busy"]}),
    ("okx", 429, {"code": "50013"}),
    ("binance", 503, {"code": -1008, "msg": "Server is currently overloaded with other requests."}),
    ("binanceusdm", 503, {"code": -1000, "msg": "Unknown error, please check your request or try again later."}),
]


@pytest.mark.parametrize(("name", "status", "answer"), REFUSED + UNKNOWN, ids=str)
def test_the_position_outlasts_the_error(name: str, status: int, answer: object) -> None:
    def run(call: Call, action: Callable[[], object]) -> object:
        if call == "place" and rig.engine.position(rig.instrument):
            return HttpResponse(status, answer)
        return usual(call, action)

    with RIGS[name]() as rig:
        world = World(rig.engine, rig.venue, rig.wait)
        usual = rig.faults.run
        vars(rig.faults)["run"] = run
        world.run(2)
        buy(world)
        world.run(20)
        try:
            kind = rig.refusal(rig.order("sell"))
        except VenueError:
            kind = "unknown"
        vars(rig.faults)["run"] = usual
        world.run(12 if kind == "busy" else 90, 3)
        assert rig.engine.position(rig.instrument) > 1
        assert is_protected(world, world.key)
        assert kind == ("busy" if (name, status, answer) in REFUSED else "unknown")
        check_agreement(world)
