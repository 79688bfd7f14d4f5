"""Orders for the open and the close, through the wire formats of the brokers that have them."""

from decimal import Decimal
from itertools import product
from typing import get_args

import pytest

from quorum.schemas.events.execution import Auction
from quorum.testkit.venue.broker import Broker
from tests.support.connectors.venues.rig import STOCK, ib_rig
from tests.support.connectors.venues.rigs import RIGS

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("name", ["alpaca", "ib"])
def test_an_order_rests_until_its_auction_and_is_binding_after_the_cut_off(name: str) -> None:
    with ib_rig(STOCK) if name == "ib" else RIGS[name]() as rig:
        assert rig.venue.markets()[0].has_auctions
        if isinstance(rig.engine, Broker):
            rig.engine.is_elite = True
        for auction, limit in product(get_args(Auction), (0, 5010)):
            order = rig.order(limit=limit, time_in_force=auction)
            report = rig.place(order)
            rig.engine.cut_off = auction
            rig.venue.cancel(order, report.venue_order)
            assert (rig.state(order), rig.refusal(rig.order(time_in_force=auction))) == (("open", 0), "invalid")
            rig.engine.hold_auction(rig.instrument, auction, Decimal(5020))
            assert rig.state(order) == (("canceled", 0) if limit else ("filled", 2))


def test_futures_have_no_auctions() -> None:
    with RIGS["ib"]() as rig:
        assert not rig.venue.markets()[0].has_auctions
