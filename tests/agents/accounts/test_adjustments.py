"""Funding, fees in the coin and dust reach the accounts once, and leave orders and round trips right."""

from decimal import Decimal

import pytest

from quorum.agents.state import recent_ids
from quorum.projection.wording.evidence import OrderReason
from quorum.reports.measures.trades import RoundTripBuilder
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.execution import Booking, FundingPaid, PositionAdjusted
from tests.support.agents.answers import filled, wants
from tests.support.agents.builders import BTC, clock, make_input
from tests.support.agents.scene import cancels, kinds, only
from tests.support.agents.trading import order_scene, orders_in


def adjusted(minutes: float, quantity: str, price: int = 0, order: str = "") -> PositionAdjusted:
    reason = "fee" if price else "dust"
    return make_input(
        PositionAdjusted, minutes, BTC, quantity=Decimal(quantity), price=Decimal(price), reason=reason, order=order
    )


def funding(minutes: float, amount: int) -> FundingPaid:
    return make_input(FundingPaid, minutes, BTC, amount=Decimal(amount))


def test_a_fee_in_the_coin_leaves_the_venues_balances_and_the_exit_sells_what_is_held() -> None:
    scene = order_scene()
    entry = orders_in(scene.send(wants(1, 0.2, stop=90.0, take_profit=120.0)))["entry"]
    scene.send(filled(entry, 100, fee="0.215"))
    [after] = scene.send(adjusted(1, "-0.00215", 100, entry.id))
    assert isinstance(after, PositionChanged)
    assert (after.quantity, after.cash, after.total_fees) == (Decimal("1.99785"), Decimal(99_800), Decimal("0.215"))
    assert (after.average_price, after.total_realised_pnl) == (Decimal(100), Decimal(0))
    assert orders_in(scene.send(wants(2, "flat")))["exit"].quantity == after.quantity


def test_dust_ends_the_round_trip_and_late_funding_still_counts_towards_it() -> None:
    scene = order_scene()
    orders = orders_in(scene.send(wants(1, 0.2, stop=90.0, take_profit=120.0)))
    trading = RoundTripBuilder(scene.desk.book)
    events: list[Booking] = [
        filled(orders["entry"], 100, fee="0.2"),
        adjusted(1, "-0.002", 100, orders["entry"].id),
        funding(2, 3),
        filled(orders["stop"], 90, "1.99", fee="0"),
        adjusted(3, "-0.008", order=orders["stop"].id),
        funding(2.5, -1),
    ]
    for event in events:
        after = only(PositionChanged, scene.send(event))
        trading.add(event, after, OrderReason(after.order))
    assert cancels(scene.emitted) == {orders["stop"].id, orders["take_profit"].id}
    assert "AlertRaised" not in kinds(scene.emitted)
    assert [trip.net for trip in trading.closed] == [after.cash - 100_000] == [-200 - 3 + Decimal("179.1") + 1]
    assert not trading.open()


def test_an_adjustment_that_opens_a_position_halts_the_book() -> None:
    answers = order_scene().send(adjusted(1, "-0.1", 100))
    assert kinds(answers)[:3] == ["PositionChanged", "AlertRaised", "BreakerTripped"]


def test_funding_is_booked_once_however_late_it_is_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recent_ids, "REMEMBERED_INPUTS", 1)
    monkeypatch.setattr(recent_ids, "REMEMBERED_FILLS", 2)
    scene = order_scene()
    scene.send(funding(1, 10), clock(2))
    scene.desk.restore(scene.snapshot())
    assert scene.send(funding(1, 10)) == []
    scene.send(*(funding(minutes, 1) for minutes in range(2, 6)))
    assert kinds(scene.send(funding(1, 10))) == ["AlertRaised", "BreakerTripped"]
    assert scene.desk.accounts.cash == 100_000 - 14
