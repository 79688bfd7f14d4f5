"""A fill that the API refuses halts its book, as one does that a sequencer refuses."""

import time
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from tests.support.agents.builders import BTC, make_book
from tests.support.api.serving import serving
from tests.support.patience import wait_for
from tests.support.streams.transports.embedded.rig import running

pytestmark = pytest.mark.slow
LIMITS = {"max_order_notional": 1e6, "max_position_notional": 1e6, "max_orders_per_day": 9, "max_daily_loss": 1e6}
BOOK = make_book(models=0, accounts={BTC.partition("@")[2]: {"kind": "own", **LIMITS}})


def test_a_refused_fill_is_in_doubt_until_its_executor_sends_it_corrected() -> None:
    with running(BOOK, time.time_ns()) as rig, serving(event_log=rig.log) as server, ThreadPoolExecutor(1) as pool:

        def post(scope, *events):
            """Return the request's status, and what the desk then holds in doubt."""
            response = pool.submit(server.client(scope).post, "/api/v1/events", json=events)
            while not wait([response], 0.02).done:
                rig.host.turn()
            rig.trade(2, 100.0)
            return response.result().is_success, rig.host.trading.desk.progress_report().unbooked

        wait_for(server.sources.live)
        fill = rig.stamp() | {"type": "OrderFilled", "key": BTC, "book": BOOK.name, "order": "a", "side": "sell"}
        fill |= {"quantity": "3", "price": "0", "fee": "0", "leaves_quantity": "0"}
        assert post("publish", fill) == (False, None)
        assert post("execute", fill) == (False, {BTC: -3})
        assert "invariant" in rig.host.trading.desk.progress_report().halts
        assert post("execute", fill | {"price": "100"}) == (True, None)
        assert post("execute", fill | {"id": "b", "price": "100"}, {"type": "Typo"}) == (False, {BOOK.name: None})
