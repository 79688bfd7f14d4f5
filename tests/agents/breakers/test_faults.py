"""What the book makes of reports from the executor that are implausible, or that a person has to know of."""

from collections.abc import Iterable
from decimal import Decimal
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.schemas.base import Event
from quorum.schemas.events.decisions import BreakerTripped
from quorum.schemas.events.execution import DECLINED, NO_POWER, FundingPaid, OrderRequested
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.placements import DifferenceFound, OtherHoldingChanged
from tests.support.agents.answers import accepted, canceled, expired, filled, rejected, wants
from tests.support.agents.builders import BTC, ETH, at, bar, clock, make_input, pause, quote
from tests.support.agents.scene import Scene, all_of, only
from tests.support.agents.trading import enter, leave, order_scene, set_position

ACCOUNT_LIMITS = ("max_order_notional", "max_position_notional", "max_orders_per_day", "max_daily_loss")
ACCOUNTS = {"x": {"exchange": "binance", **dict.fromkeys(ACCOUNT_LIMITS, 10**6)}}


def is_halted(scene: Scene) -> bool:
    return any(trip.rule == "invariant" for trip in all_of(BreakerTripped, scene.emitted))


def severities(answers: Iterable[Event]) -> list[str]:
    return [alert.severity for alert in all_of(AlertRaised, answers)]


@pytest.mark.parametrize(("price", "halts"), [("49.98", True), ("49.99", False), ("200.01", False), ("200.02", True)])
def test_a_fill_may_be_a_factor_of_two_and_a_tick_from_the_market(price: str, *, halts: bool) -> None:
    scene = order_scene()
    scene.send(filled(enter(scene, stop=None, take_profit=None)["entry"], price))
    assert not is_halted(scene), "the bar in which it filled is still to come"
    scene.send(bar(2, 100.0))
    assert is_halted(scene) == halts
    assert scene.held() == 10


@pytest.mark.parametrize(
    ("price", "row", "halts"),
    [
        (300, bar(2, 1000.0), False),
        (30, bar(2, 10.0), False),
        (300, bar(2, 100.0, high=160.0), False),
        (300, bar(2, 100.0, high=140.0), True),
        (30, bar(2, 100.0, low=55.0), False),
        (30, bar(2, 100.0, low=65.0), True),
        (300, quote(1.6, 1000.0, 1000.0, 1), False),
        (300, quote(1.6, 100.0, 100.0, 1), True),
    ],
)
def test_the_next_prices_can_explain_a_distant_fill(price: int, row: Event, *, halts: bool) -> None:
    scene = order_scene()
    scene.send(filled(enter(scene, stop=None, take_profit=None)["entry"], price, minutes=1.5), row)
    assert is_halted(scene) == halts


def test_a_fill_at_its_own_limit_is_plausible_however_far_the_market_is() -> None:
    scene = order_scene()
    scene.send(filled(enter(scene, limit=30, stop=None)["entry"], 30), bar(2, 100.0))
    assert not is_halted(scene)


@pytest.mark.parametrize(("minute", "is_booked"), [(2, False), (2.1, True)])
def test_what_is_too_old_to_tell_from_a_repeat_is_booked_only_for_a_working_order(
    minute: float, *, is_booked: bool
) -> None:
    scene = order_scene()
    scene.desk.accounts.fills.forgotten_at = at(2)
    scene.desk.accounts.payments.forgotten_at = at(2)
    orders = enter(scene)
    scene.send(filled(orders["entry"], 100), filled(orders["stop"], 100, "4"))
    assert scene.held() == 6
    scene.send(replace(filled(orders["stop"], 100, "1", minute), id="other", order="unknown"))
    assert scene.held() == (5 if is_booked else 6)
    cash = scene.desk.accounts.cash
    scene.send(make_input(FundingPaid, minute, BTC, amount=Decimal(7)))
    assert cash - scene.desk.accounts.cash == (7 if is_booked else 0)


@pytest.mark.parametrize("side", ["long", "short"])
@pytest.mark.parametrize(
    ("order", "quantity", "left", "text"),
    [
        ("external/1", "10", 0, "someone else"),
        ("external/1", "11", 10, "not booked"),
        ("external/liquidation/1", "11", 1, "by liquidation"),
        ("stray", "11", 1, "unknown order"),
    ],
)
def test_a_fill_from_outside_halts_the_book(side: str, order: str, quantity: str, left: int, text: str) -> None:
    scene = order_scene()
    orders = enter(scene, side)
    scene.send(filled(orders["entry"], 100))
    answers = scene.send(replace(filled(orders["stop"], 100, quantity), order=order))
    assert text in all_of(AlertRaised, answers)[0].text
    assert abs(scene.held()) == left
    assert is_halted(scene)


@pytest.mark.parametrize(("closes", "severity"), [("10", "critical"), ("4", "warning")])
def test_the_third_refusal_of_an_exit_calls_a_person_once(closes: str, severity: str) -> None:
    scene = order_scene()
    set_position(scene, "long")
    answers = scene.send(wants(2, 1 - int(closes) / 10))
    alerts = []
    for minute in range(3, 7):
        answers = scene.send(rejected(only(OrderRequested, answers)), clock(minute))
        alerts.append(severities(answers))
    assert alerts == [[], [], [severity], []]


def test_a_refused_move_of_a_stop_warns_once_and_does_not_halt() -> None:
    scene = order_scene()
    orders = enter(scene, take_profit=None)
    answers = scene.send(accepted(orders["stop"]), filled(orders["entry"], 100), wants(2, "long", stop=95))
    alerts = []
    for minute in range(3, 7):
        answers = scene.send(rejected(only(OrderRequested, answers)), clock(minute))
        alerts.append(severities(answers))
    assert alerts == [["warning"], [], [], []]


@pytest.mark.parametrize(
    ("fills", "reason", "texts"),
    [
        ("4", "", ["4 of 10", "too thin"]),
        ("5", "", []),
        ("6", "", []),
        ("6", NO_POWER, ["6 of 10", NO_POWER]),
        ("", "", []),
        ("", f"{DECLINED}no margin", ["of 10 is dropped", "because no margin"]),
    ],
)
def test_a_real_entry_that_falls_short_is_reported(fills: str, reason: str, texts: list[str]) -> None:
    scene = order_scene(accounts=ACCOUNTS)
    entry = enter(scene)["entry"]
    if fills:
        scene.send(filled(entry, 100, fills))
    alerts = all_of(AlertRaised, scene.send(replace(canceled(entry), reason=reason)))
    assert len(alerts) == bool(texts)
    assert all(text in alerts[0].text for text in texts)


@pytest.mark.parametrize(
    ("accounts", "terms", "commands", "warns"),
    [
        (ACCOUNTS, {}, [], True),
        ({}, {}, [], False),
        (ACCOUNTS, {"limit": 99}, [], False),
        (ACCOUNTS, {"trigger": 101}, [], False),
        (ACCOUNTS, {}, [pause(1)], False),
    ],
)
def test_an_expired_entry_warns_only_if_a_real_venue_should_have_filled_it(
    accounts: dict[str, Any], terms: dict[str, Any], commands: list[Event], *, warns: bool
) -> None:
    scene = order_scene(accounts=accounts)
    entry = enter(scene, **terms)["entry"]
    scene.send(*commands)
    assert severities(scene.send(expired(entry))) == ["warning"] * warns


@pytest.mark.parametrize(
    ("key", "about", "halts", "severity"),
    [
        (ETH, "balance", True, "critical"),
        (BTC, "position", False, "critical"),
        (BTC, "balance", False, "warning"),
        (ETH, "position", False, "warning"),
    ],
)
def test_a_difference_is_critical_if_it_halts_or_concerns_a_position(
    key: str, about: str, severity: str, *, halts: bool
) -> None:
    scene = order_scene()
    set_position(scene, "long")
    difference = make_input(DifferenceFound, 2, key, about=about, text="It differs", advice="Look.", halts=halts)
    assert severities(scene.send(difference)) == [severity]
    assert is_halted(scene) == halts


@pytest.mark.parametrize(
    ("side", "quantity", "reason", "warns"),
    [
        ("long", -3, "trade", True),
        ("short", 3, "trade", True),
        ("long", 3, "trade", False),
        ("short", -3, "trade", False),
        ("flat", -3, "trade", False),
        ("long", -3, "transfer", False),
    ],
)
def test_the_owner_is_warned_of_a_trade_against_the_book(side: str, quantity: int, reason: str, *, warns: bool) -> None:
    scene = order_scene()
    set_position(scene, side)
    change = make_input(OtherHoldingChanged, 2, BTC, quantity=Decimal(quantity), reason=reason)
    assert severities(scene.send(change)) == ["warning"] * warns


def test_an_exit_that_fills_after_the_stop_has_closed_the_position_halts_the_book() -> None:
    scene = order_scene()
    orders = enter(scene)
    scene.send(filled(orders["entry"], 100))
    closing = leave(scene)
    scene.send(filled(orders["stop"], 100, minutes=2))
    assert not is_halted(scene)
    scene.send(filled(closing, 100))
    assert is_halted(scene)
