"""Margin limits an entry, and futures are closed and rolled before they expire."""

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.errors import BookError
from quorum.schemas.events.decisions import TradeApproved, TradeRejected
from tests.support.agents.answers import wants
from tests.support.agents.builders import BTC, ETH, at, bar, clock, make_book, pause
from tests.support.agents.derivatives import FAR, NEAR, future
from tests.support.agents.scene import Scene, only
from tests.support.agents.trading import fill_all, orders_in, risk_scene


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
        fill_all(scene, scene.moment(bar(n, 100.0 + n, key=NEAR), *far))
    assert [scene.held(NEAR), scene.held(FAR)] == [2, 0]
    return scene


def test_a_position_is_closed_and_then_opened_with_a_stop_in_the_next_contract() -> None:
    scene = long_in_the_near_contract()
    scene.send(clock(19))
    assert scene.desk.decision_due_at == at(20)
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
    assert only(TradeRejected, scene.send(wants(23, "long", NEAR))).reason == "the contract is about to expire"


def test_a_paused_book_closes_but_does_not_roll() -> None:
    scene = long_in_the_near_contract()
    assert only(TradeRejected, fill_all(scene, scene.send(pause(19.5), clock(20)))).reason == "paused"


@pytest.mark.parametrize(("step", "bars", "side"), [(-1, 20, -1), (1, 1, 1)], ids=["it has turned", "it is warming up"])
def test_a_rolled_position_follows_the_rule_in_the_next_contract(step: float, bars: int, side: int) -> None:
    scene = long_in_the_near_contract(step, bars)
    price = 100.0 + 20 * step
    rolled = fill_all(scene, scene.send(clock(20)))
    assert set(orders_in(rolled)) == {"stop", "entry"}
    fill_all(scene, rolled, price)
    fill_all(scene, scene.send(bar(21, price, key=FAR)), price)
    assert scene.held(FAR) == 2 * side


@pytest.mark.parametrize("is_filled", [False, True])
def test_an_entry_gets_only_the_margin_that_other_positions_and_orders_leave(*, is_filled: bool) -> None:
    instruments = ({"id": name, "kind": "perpetual", "leverage": 5, "lot_size": 1} for name in (BTC, ETH))
    scene = risk_scene(100.0, *instruments, order_pct=300, max_position_pct=900, max_exposure_pct=900)
    first = scene.send(wants(1, "long"))
    if is_filled:
        fill_all(scene, first)
    second = only(TradeApproved, scene.send(wants(1, "short", ETH)))
    # 40,000, less a fee of 300 for an entry that has yet to fill, over 20 % margin + 0.1 % fee
    assert (str(second.quantity), second.clamps[0].limit) == ("1990" if is_filled else "1975", "leverage")


@pytest.mark.parametrize(
    ("instrument", "why"),
    [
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


def test_leverage_on_spot_is_named_as_unused() -> None:
    assert "instruments.*.leverage" in make_book([{"id": BTC, "leverage": 2}]).origins.unused


def test_an_expiry_is_read_as_the_standard_library_reads_it() -> None:
    for days in range(0, 36_500, 17):
        when = datetime(2000, 1, 1, 13, 30, 5, tzinfo=UTC) + timedelta(days)
        assert Instrument(id=NEAR, expiry=f"{when:%FT%TZ}").expires_at == int(when.timestamp()) * NS_PER_S
