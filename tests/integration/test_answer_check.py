"""The check that every order is answered once, which the tests that kill workers rely on, finds planted faults."""

from decimal import Decimal
from pathlib import Path

import pytest

from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.events.execution import OrderAccepted, OrderExpired, OrderRequested
from tests.support.agents.builders import BTC, at, make_input
from tests.support.integration.session import wrongly_answered

PLACE_BY_MIN = 2


@pytest.mark.parametrize(
    ("role", "answers", "is_wrong"),
    [
        pytest.param("entry", [(OrderAccepted, 1)], False, id="accepted"),
        pytest.param("entry", [(OrderExpired, 3)], False, id="a late entry expires"),
        pytest.param("entry", [(OrderExpired, 1)], True, id="an entry in time is dropped"),
        pytest.param("exit", [(OrderExpired, 3)], True, id="an exit is dropped"),
        pytest.param("entry", [], True, id="lost"),
        pytest.param("entry", [(OrderAccepted, 1), (OrderAccepted, 1.5), (OrderExpired, 3)], True, id="placed twice"),
    ],
)
def test_only_a_late_entry_may_go_unplaced(
    role: str, answers: list[tuple[type[Event], float]], is_wrong: bool, tmp_path: Path
) -> None:
    terms = {"side": "buy", "order_type": "market", "quantity": Decimal(1), "place_by": at(PLACE_BY_MIN)}
    order = make_input(OrderRequested, 1, BTC, instrument=BTC, role=role, approval="approval", **terms)
    journal = [make_input(kind, minutes, BTC, order=order.id) for kind, minutes in answers]
    (tmp_path / "log").mkdir()
    (tmp_path / "log" / "orders.jsonl").write_bytes(encode(order) + b"\n")
    (tmp_path / "log" / "journal.jsonl").write_bytes(b"".join(encode(each) + b"\n" for each in journal))

    assert wrongly_answered(tmp_path) == ([order.id] if is_wrong else [])
