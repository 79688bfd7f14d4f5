"""Margin limits an entry, and futures are closed and rolled before they expire."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.errors import BookError
from quorum.schemas.events.decisions import TradeApproved, TradeRejected
from quorum.schemas.events.operations import AlertRaised
from tests.agents.answers import proposal
from tests.agents.builders import BTC, ETH, at, bar, clock, make_book, pause
from tests.agents.scene import Scene, only
from tests.agents.trading import fill_all, orders_in, risk_scene

NEAR, FAR = "ESH@cme", "ESM@cme"


def future(name: str, minutes: int, **more: Any) -> dict[str, Any]:
    expiry = f"{datetime.fromtimestamp(at(minutes) // NS_PER_S, UTC):%FT%TZ}"
    return {"id": name, "kind": "future", "expiry": expiry, "close_before_expiry_min": 10, "multiplier": 50} | more


def long_in_the_near_contract(far_step: float = 1.0, far_bars: int = 20) -> Scene:
    instruments = [future(NEAR, 30, roll_to=FAR), future(FAR, 900)]
    scene = Scene(
        make_book(
            instruments,
            0,
            strategy={"mode": "advisory", "rule": "ema_cross", "stop_atr": 3},
            risk={"order_quantity": 2},
        )
    )
    scene.send(clock(0))
    for n in range(1, 20):
        far = [bar(n, 100 + n * far_step, key=FAR)] if n >= 20 - far_bars else []
        fill_all(scene, scene.send(bar(n, 100.0 + n, key=NEAR), *far))
    assert [scene.desk.portfolio.state.quantity(k) for k in (0, 1)] == [2, 0]
    return scene


def test_a_position_is_closed_and_then_opened_with_a_stop_in_the_next_contract() -> None:
    scene = long_in_the_near_contract()
    scene.send(clock(19))
    assert scene.desk.due == at(20)
    closing = scene.send(clock(20))
    assert list(orders_in(closing)) == ["exit"]
    scene.desk.restore(scene.snapshot())
    assert not orders_in(scene.send(bar(20, 120.0, key=FAR)))
    rolled = orders_in(fill_all(scene, closing))
    assert {role: (each.key, float(each.quantity)) for role, each in rolled.items()} == {
        "entry": (FAR, 2),
        "stop": (FAR, 2),
    }
    assert not orders_in(scene.market([130.0, 140.0], 21, NEAR))
    assert only(TradeRejected, scene.send(proposal(23, "long", 140.0, NEAR))).reason == "not the current contract"


def test_a_paused_book_closes_but_does_not_roll() -> None:
    scene = long_in_the_near_contract()
    assert only(TradeRejected, fill_all(scene, scene.send(pause(19.5), clock(20)))).reason == "paused"


@pytest.mark.parametrize(("step", "bars", "why"), [(-1, 20, "would close"), (1, 1, "too few bars")])
def test_an_alert_says_why_a_position_was_not_rolled(step: float, bars: int, why: str) -> None:
    scene = long_in_the_near_contract(step, bars)
    assert why in only(AlertRaised, fill_all(scene, scene.send(clock(20)))).text


@pytest.mark.parametrize("is_filled", [False, True])
def test_an_entry_gets_only_the_margin_that_other_positions_and_orders_leave(*, is_filled: bool) -> None:
    instruments = ({"id": name, "kind": "perpetual", "leverage": 5, "lot_size": 1} for name in (BTC, ETH))
    scene = risk_scene(100.0, *instruments, order_pct=300, max_position_pct=900, max_exposure_pct=900)
    first = scene.send(proposal(1, "long", 100.0))
    if is_filled:
        fill_all(scene, first)
    second = only(TradeApproved, scene.send(proposal(1, "short", 100.0, ETH)))
    assert (str(second.quantity), second.clamps[0].limit) == ("1990", "leverage")  # 40,000 / (20 % margin + 0.1 % fee)


@pytest.mark.parametrize(
    ("instrument", "why"),
    [
        ({"id": BTC, "leverage": 2}, "spot has no leverage"),
        ({"id": "BTC/USD:BTC@x"}, "use a linear contract"),
        ({"id": "BTC/EUR:EUR@x"}, "is quoted in EUR"),
        ({"id": "BTC/USD:USD@x", "leverage": 200}, "liquidated at once"),
        ({"id": "BTC/USD:USD-230229@x"}, "is not a time"),
        (future(NEAR, 30, roll_to=NEAR), "not a later future"),
    ],
)
def test_settings_that_cannot_work_are_refused(instrument: dict[str, Any], why: str) -> None:
    with pytest.raises(BookError, match=why):
        make_book([instrument])


def test_an_expiry_is_read_as_the_standard_library_reads_it() -> None:
    for days in range(0, 36_500, 17):
        when = datetime(2000, 1, 1, 13, 30, 5, tzinfo=UTC) + timedelta(days)
        assert Instrument(id=NEAR, expiry=f"{when:%FT%TZ}").expires_at == int(when.timestamp()) * NS_PER_S
