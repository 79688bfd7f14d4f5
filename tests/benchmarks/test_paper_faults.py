"""The check that follows the kills of `benchmarks.paper` finds what it claims to."""

from decimal import Decimal
from typing import Any

import pytest

from benchmarks.paper import faults_of

SIDES = ("buy", "sell")
ORDERS = [{"type": "OrderRequested", "id": side, "quantity": "2"} for side in SIDES]
FILL = {"type": "OrderFilled", "key": "X", "quantity": "2", "price": "9", "leaves_quantity": "0"}
FILLS = [FILL | {"order": side, "side": side} for side in SIDES]
NEWS = [{"type": "NewsPublished", "id": "0"}]
TRADES = [("X", side, Decimal(2), Decimal(9)) for side in SIDES]
SOUND: dict[str, Any] = {"journal": NEWS + FILLS, "orders": ORDERS, "seen": ORDERS, "stored": 1, "trades": TRADES}


@pytest.mark.parametrize(
    ("damage", "fault"),
    [
        ({"orders": ORDERS[:1]}, "the client saw other orders than the log has"),
        ({"orders": ORDERS * 2}, "an order is repeated"),
        ({"journal": NEWS + FILLS[:1]}, "an order never ended"),
        ({"journal": NEWS + FILLS[:1]}, "a position is left"),
        ({"journal": NEWS + FILLS * 2}, "more was filled than ordered"),
        ({"journal": NEWS}, "nothing was traded"),
        ({"journal": FILLS}, "a headline is lost or repeated"),
        ({"journal": NEWS * 2 + FILLS}, "a headline is lost or repeated"),
        ({"trades": TRADES * 2}, "the venue's trades are not the book's"),
    ],
)
def test_each_fault_is_found(damage: dict[str, Any], fault: str) -> None:
    assert faults_of(**SOUND) == []
    assert fault in faults_of(**SOUND | damage)
