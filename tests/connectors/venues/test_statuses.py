"""Statuses and ids of orders that ccxt passes on without knowing them."""

import re
from typing import Any

import msgspec
import pytest

from quorum.schemas.errors import UnreadableError
from quorum.testkit.venue.server import HttpRequest, HttpResponse
from tests.support.connectors.venues.rigs import RIGS


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "status"),
    [("binance", "PENDING_NEW"), ("binanceusdm", "NEW"), ("kraken", "pending"), ("coinbase", "CANCEL_QUEUED")],
)
def test_only_a_known_status_is_open(name: str, status: str) -> None:
    def changed(request: HttpRequest) -> HttpResponse:
        text = msgspec.json.encode(answer(request).body).decode()
        return HttpResponse(200, msgspec.Raw(re.sub(r'"status":"\w+"', f'"status":"{status}"', text)))

    rig: Any
    with RIGS[name]() as rig:
        order = rig.order(limit=4000)
        rig.place(order)
        answer = rig.dialect.answer
        rig.dialect.answer = changed
        assert rig.found(order).status == "open"
        status = "FROZEN"
        with pytest.raises(UnreadableError, match=status):
            rig.venue.find(order)
        with pytest.raises(UnreadableError, match=status):
            rig.venue.open_orders(rig.instrument)


@pytest.mark.slow
def test_krakens_user_reference_is_no_client_id() -> None:
    rig: Any
    with RIGS["kraken"]() as rig:
        rig.place(rig.order(limit=4000))
        (row,) = rig.venue.exchange.fetch_open_orders()
        row = rig.venue.exchange.parse_order(row["info"] | {"cl_ord_id": None, "userref": 0})
        assert rig.venue._report(rig.instrument, row).id == ""
