"""The risk file and a person can only reduce an entry. Equity is 100,000, and a full position is 100 at 100."""

from typing import Any

import pytest

from quorum.schemas.book.code import Code
from quorum.schemas.events.decisions import ConfirmationRequested, TradeApproved, TradeRejected
from quorum.schemas.events.targets import CheckRequested, Leg, Target
from tests.support.agents.answers import stated, wants, wants_weights
from tests.support.agents.builders import BTC, ETH, at, bar, clock, confirm
from tests.support.agents.manual import request
from tests.support.agents.pretrade import outcome, scene_with
from tests.support.agents.scene import Scene, all_of, only
from tests.support.agents.trading import fill_all, set_position

MANUAL: dict[str, Any] = {"manual_trades": True}


def capped(cap: object, kind: dict[str, Any] | None = None, **risk: Any) -> Scene:
    """Return a book whose risk file caps each entry at this expression."""
    source = f"from quorum import Cap, risk_check\n@risk_check\ndef mine(entry, account): return Cap({cap}, 'why')"
    return scene_with(risk | {"code": Code.of("risk.py", source)}, kind)


@pytest.mark.parametrize(
    ("cap", "expected"),
    [
        (10_000, "100"),
        (9_999, "99.99 mine"),
        (1, "0.01 mine"),
        (0.5, "too small: mine"),
        (0, "risk rule: mine"),
        (1e300, "100"),
    ],
)
def test_a_cap_cuts_an_entry_and_only_zero_forbids_it(cap: float, expected: str) -> None:
    assert outcome(capped(cap).send(wants(1, "long"))) == expected


@pytest.mark.parametrize(("sign", "side", "stop"), [(1, "buy", 95), (-1, "sell", 105)])
def test_the_cap_of_an_add_bounds_its_fill_on_top_of_what_is_held(sign: int, side: str, stop: int) -> None:
    scene = capped(3_000)
    set_position(scene, sign * 0.2)
    answers = scene.send(wants(1, sign, stop_pct=5.0))
    asked = only(CheckRequested, answers)
    assert (asked.side, asked.price, asked.notional, asked.stop_price) == (side, 100, 8_000, stop)
    add = only(TradeApproved, answers)
    assert add.quantity == 30
    assert add.adds_to == 20
    assert add.max_notional == 5_000
    clamp = add.clamps[-1]
    assert clamp.before == 8_000
    assert clamp.after == 3_000
    assert clamp.reason == "why"
    assert not all_of(CheckRequested, fill_all(scene, answers) + scene.send(bar(2, 100.0)))


def test_simultaneous_entries_are_checked_in_turn_so_that_each_sees_the_others() -> None:
    scene = capped("15_000 - sum(account.positions.values())")
    answers = scene.send(wants_weights(1, {BTC: 0.1, ETH: 0.1}))
    assert [each.quantity for each in all_of(TradeApproved, answers)] == [100, 50]


@pytest.mark.parametrize(("minute", "refused"), [(1.99, []), (2, ["risk.code"])])
def test_an_entry_is_refused_if_the_risk_file_is_silent_for_a_minute(minute: float, refused: list[str]) -> None:
    scene = capped(10_000)
    scene.host.risk_file = None  # its process has died
    answers = scene.send(wants(1, "long"), clock(minute))
    assert [each.limit for each in all_of(TradeRejected, answers)] == refused
    assert len(all_of(CheckRequested, answers)) == 1
    assert not all_of(TradeApproved, answers)


@pytest.mark.parametrize(("cap", "refused"), [(5_000, []), (4_999, ["mine"])])
@pytest.mark.parametrize("sign", [1, -1])
def test_a_wider_stop_needs_a_cap_that_covers_the_position(sign: int, cap: int, refused: list[str]) -> None:
    scene = capped(f"{cap} if abs(entry.price - entry.stop) > 5 else 1e6")
    set_position(scene, sign / 2, stop=100 - sign * 5)
    answers = scene.send(wants(1, sign / 2, stop=100 - sign * 6))
    assert only(CheckRequested, answers).notional == 5_000
    assert [each.limit for each in all_of(TradeRejected, answers)] == refused


def test_a_cap_that_halves_does_so_once_although_a_person_is_asked_in_between() -> None:
    scene = capped("entry.notional / 2", confirm_above_notional=1)
    asked = only(ConfirmationRequested, scene.send(wants(1, "long")))
    assert only(TradeApproved, scene.send(confirm(1, asked.id))).quantity == asked.quantity == 50


@pytest.mark.parametrize(("sign", "side"), [(1, "buy"), (-1, "sell")])
def test_adds_cannot_creep_past_the_confirmation_threshold(sign: int, side: str) -> None:
    scene = scene_with({"confirm_above_notional": 8_000, "confirm_within_s": 120})
    set_position(scene, sign * 0.5)
    answers = scene.send(wants(1, sign * 0.8))
    assert only(TradeApproved, answers).max_notional == 8_000
    fill_all(scene, answers)
    asked = only(ConfirmationRequested, scene.send(wants(1, sign)))
    assert asked.side == side
    assert asked.quantity == 20
    assert asked.notional == 2_000
    assert asked.expires_at == at(3)
    assert not all_of(TradeRejected, scene.send(clock(2.99)))
    refusal = only(TradeRejected, scene.send(clock(3)))
    assert (refusal.reason, refusal.proposal, refusal.adds) == ("not confirmed in time", asked.proposal, True)
    assert not all_of(ConfirmationRequested, scene.send(bar(4, 100.0)))


@pytest.mark.parametrize(("price", "quantity"), [(80.0, 100), (125.0, 80)])
def test_a_confirmed_entry_may_shrink_but_never_grows(price: float, quantity: int) -> None:
    scene = scene_with({"confirm_above_notional": 1})
    asked = only(ConfirmationRequested, scene.send(wants(1, "long")))
    entry = only(TradeApproved, scene.send(bar(2, price), confirm(2, asked.id)))
    assert entry.quantity == quantity
    assert entry.proposal == asked.proposal


def test_a_manual_entry_that_has_grown_past_the_threshold_is_cut_to_it() -> None:
    scene = scene_with(MANUAL | {"confirm_above_notional": 10_000, "order_quantity": "100", "max_exposure_pct": 15})
    set_position(scene, "long", key=ETH)
    closing = scene.send(wants(1, "flat", ETH))
    scene.send(request(1, "long"), bar(2, 125.0))  # it waits for room
    entry = only(TradeApproved, fill_all(scene, closing))
    assert entry.quantity == 80
    assert [(each.limit, float(each.before), float(each.after)) for each in entry.clamps] == [
        ("confirm_above_notional", 12_500, 10_000)
    ]


def test_an_unconfirmed_manual_trade_is_dropped_when_its_time_is_up() -> None:
    scene = scene_with(MANUAL | {"confirm_above_notional": 1})
    wish = request(1, "long")
    assert not all_of(TradeRejected, scene.send(wish, clock(5.99)))
    refusal = only(TradeRejected, scene.send(clock(6)))
    assert (refusal.reason, refusal.request, refusal.adds) == ("not confirmed in time", wish.id, False)


def test_each_side_of_a_breakout_needs_its_own_confirmation() -> None:
    scene = scene_with({"confirm_above_notional": 1})
    legs = (Leg(size=1.0, trigger=110.0), Leg(size=-1.0, trigger=90.0))
    asked = all_of(ConfirmationRequested, scene.send(stated(1, Target(instrument=BTC, legs=legs))))
    assert sorted(each.side for each in asked) == ["buy", "sell"]
    for each in reversed(asked):
        answers = scene.send(confirm(1, each.id))
        assert only(TradeApproved, answers).proposal == each.proposal
        assert not all_of(ConfirmationRequested, answers)
