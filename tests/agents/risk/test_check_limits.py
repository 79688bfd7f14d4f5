"""Each pre-trade check just within, at, and just beyond its limit. Equity is 100,000, and prices are 100."""

import re
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from quorum.agents.risk.limits import limits_of
from quorum.ledger.margin import MarkedPosition, cushion
from quorum.projection.wording.describe import describe
from quorum.schemas.base import Event
from quorum.schemas.errors import BookError
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.events.decisions import ConfirmationRequested, TradeApproved, TradeRejected
from quorum.schemas.events.operations import AlertRaised
from tests.support.agents.answers import canceled, filled, rejected, wants
from tests.support.agents.builders import (
    BTC,
    ETH,
    bar,
    confirm,
    make_book,
    make_input,
    pause,
    quote,
    rules,
    trade,
)
from tests.support.agents.pretrade import BTC_Y, SOL, outcome, scene_with
from tests.support.agents.running import Stage
from tests.support.agents.scene import Scene, all_of, cancels, only
from tests.support.agents.trading import orders_in, set_position

CROSS = {"kind": "perpetual", "leverage": 10, "maintenance_margin_pct": 2.0}
ISOLATED = CROSS | {"margin_mode": "isolated", "leverage": 2, "maintenance_margin_pct": 20.0}
Step = Callable[[Scene], object]


def entered(target: str, quantity: str | None = "100", key: str = ETH) -> Step:
    """Return a step that enters 100 units, of which `quantity` fill."""

    def step(scene: Scene) -> None:
        entry = orders_in(scene.send(wants(1, target, key)))["entry"]
        scene.send(*([filled(entry, 100.0, quantity)] if quantity else []))

    return step


def sent(*events: Event) -> Step:
    return lambda scene: scene.send(*events)


def group(pct: float) -> dict[str, Any]:
    return {"groups": {"majors": {"instruments": ["BTC/USDT", ETH], "max_exposure_pct": pct}}}


class Case(NamedTuple):
    """Limits, and what comes of a proposal for 100 BTC after some steps."""

    risk: dict[str, Any]
    expected: str
    steps: tuple[Step, ...] = ()
    kind: dict[str, Any] | None = None
    terms: dict[str, Any] | None = None
    target: str = "long"
    minutes: float = 1


def around(name: str, limits: tuple[float, float, float], beyond: str, *steps: Step, **rest: Any) -> list[Case]:
    """Return cases for a limit that the entry is just within, meets exactly, and is just beyond."""
    results = "100", "100", f"{beyond} {name}"
    return [Case({name: limit}, result, steps, **rest) for limit, result in zip(limits, results, strict=True)]


PARTLY = entered("long", "40")
HEDGE = entered("short")
QUOTED = sent(quote(1, 99.9, 100.1, 1))
NET = "max_net_exposure_pct"
DISTANCE = "min_liquidation_distance_pct"
COLLAR = "outside the price collar:"
REWARD = "too little reward for the risk:"
LEVELS = {"stop": 95.0, "take_profit": 110.0}
CASES = [
    *around("max_position_pct", (10.01, 10, 9.99), "99.9"),
    *around("max_order_notional", (10_001, 10_000, 9_999), "99.99"),
    *around("max_exposure_pct", (20.01, 20, 19.99), "99.9", PARTLY),
    Case({"max_quantity": {BTC: "100.001"}}, "100"),
    Case({"max_quantity": {BTC: "100", ETH: "1"}}, "100"),
    Case({"max_quantity": {BTC: "200", "BTC/USDT": "99.999"}}, "99.999 max_quantity"),
    *around(NET, (20.01, 20, 19.99), "99.9", PARTLY),
    *around(NET, (20.01, 20, 19.99), "99.9", HEDGE, target="short"),
    Case({NET: 10}, "100", (HEDGE, entered("long", key=SOL))),
    Case({NET: 10}, f"40 {NET}", (entered("short", "40"), entered("long", key=SOL))),
    Case({NET: 10}, f"too small: {NET}", (entered("short", None), entered("long", key=SOL))),
    Case({NET: 10}, f"too small: {NET}", (HEDGE, entered("long", key=SOL), sent(wants(1, "flat", ETH)))),
    Case({NET: 10}, f"too small: {NET}", (entered("short", key=BTC), entered("long"))),  # it reverses its own hedge
    Case(group(20.01), "100", (PARTLY,)),
    Case(group(20), "100", (PARTLY,)),
    Case(group(19.99), "99.9 groups.majors", (PARTLY,)),
    Case(group(10), "too small: groups.majors", (HEDGE,)),
    Case(group(10), "100", (entered("long", key=SOL),)),
    *around("min_cash_pct", (79.99, 80, 80.01), "99.9", PARTLY),
    *around("min_cash_pct", (79.99, 80, 80.01), "99.9", HEDGE),
    Case({"min_cash_pct": 0, "order_pct": 150}, "1000 min_cash_pct"),
    Case({"order_pct": 999.9}, "9999", kind=CROSS),
    Case({"order_pct": 1000}, "10000", kind=CROSS),
    Case({"order_pct": 1000.1}, "10000 leverage", kind=CROSS),
    *around("max_initial_margin_pct", (2.01, 2, 1.99), "99", PARTLY, kind=CROSS),
    *around("max_maintenance_margin_pct", (0.41, 0.4, 0.39), "95", PARTLY, kind=CROSS),
    *around(DISTANCE, (37.49, 37.5, 37.51), "too close to liquidation:", kind=ISOLATED),  # 0.3 / 0.8
    *around(DISTANCE, (24.99, 25, 25.01), "too close to liquidation:", kind=ISOLATED, target="short"),  # 0.3 / 1.2
    Case({DISTANCE: 100, "order_pct": 99.9}, "999", kind=CROSS),
    Case({DISTANCE: 100, "order_pct": 100}, "1000", kind=CROSS),
    Case({DISTANCE: 100, "order_pct": 100.1}, f"1000 {DISTANCE}", kind=CROSS),
    *around("max_orders_per_day", (3, 2, 1), "too many orders:", PARTLY),
    Case(
        {"max_orders_per_day": 1},
        "too many orders: max_orders_per_day",
        (PARTLY, sent(bar(1439, 100.0))),
        minutes=1439.99,
    ),
    Case({"max_orders_per_day": 1}, "100", (PARTLY, sent(bar(1439, 100.0))), minutes=1440),
    *around("max_open_orders", (3, 2, 1), "too many open orders:", PARTLY),
    Case({"max_open_orders": 1}, "100", (HEDGE, sent(wants(1, "flat", ETH)))),
    *around("max_price_age_s", (61, 60, 59), "stale price:", minutes=2),
    *around("collar_last_bps", (101, 100, 99), COLLAR, terms={"limit": 101.0}),
    *around("collar_last_bps", (301, 300, 299), COLLAR, sent(quote(1, 102.9, 103.0, 1), trade(1, 100.0, 1))),
    *around("collar_mid_bps", (10.1, 10, 9.9), COLLAR, QUOTED),
    *around("collar_mid_bps", (10.1, 10, 9.9), COLLAR, QUOTED, target="short"),
    Case({"collar_mid_bps": 50}, f"{COLLAR} collar_mid_bps"),
    Case({"collar_mid_bps": 50}, f"{COLLAR} collar_mid_bps", (QUOTED, sent(trade(7, 100.0, 1))), minutes=7),
    *around("min_reward_to_risk", (1.99, 2, 2.01), REWARD, terms=LEVELS),
    *around("min_reward_to_risk", (3.99, 4, 4.01), REWARD, terms=LEVELS | {"limit": 98.0}),
    *around("min_reward_to_risk", (2.99, 3, 3.01), REWARD, terms={"stop_pct": 7.0, "take_profit_pct": 3 * 7.0}),
    Case({"min_reward_to_risk": 1}, f"{REWARD} min_reward_to_risk", terms={"stop": 95.0}),
    Case({"min_reward_to_risk": 1}, f"{REWARD} min_reward_to_risk", terms={"take_profit": 110.0}),
    Case({"restricted": ["BTC/USDT"]}, "restricted: restricted"),
    Case({"restricted": [ETH]}, "100"),
    Case({}, "99", kind={"lot_size": "99"}),
    Case({}, "100", kind={"lot_size": "100", "tick_size": "100", "min_notional": "10000"}),
    Case({}, "too small: lot_size", kind={"lot_size": "101"}),
    Case({}, "too small: min_notional", kind={"min_notional": "10001"}),
    Case({}, "price below one tick: tick_size", kind={"tick_size": "101"}),
]


@pytest.mark.parametrize("case", CASES, ids=lambda case: f"{case.risk} {case.expected}")
@pytest.mark.parametrize("how", ["logged", "unlogged", "restarted"])
def test_scenario(case: Case, how: str) -> None:
    scene = scene_with(case.risk | {"log_checks": how != "unlogged"}, case.kind)
    for step in case.steps:
        step(scene)
    if how == "restarted":
        scene.restart()
    answers = scene.send(wants(case.minutes, case.target, **case.terms or {}))
    assert outcome(answers) == case.expected
    for entry in all_of(TradeApproved, answers) if how == "logged" else ():
        for clamp in entry.clamps:
            [check] = [
                check for check in entry.checks if (check.limit, check.limit_value) == (clamp.limit, str(clamp.value))
            ]
            assert check.value == ("" if check.limit == DISTANCE else check.limit_value), (
                "an entry that was cut is at the limit"
            )


@pytest.mark.parametrize(
    "risk",
    [
        *({name: 15} for name in ("max_position_pct", "max_exposure_pct", NET)),
        group(15),
        {"max_quantity": {BTC: 150}},
        {"min_cash_pct": 98.5},
        {"max_initial_margin_pct": 1.5},
        {"max_maintenance_margin_pct": 0.3},
    ],
    ids=str,
)
def test_an_add_counts_what_is_held(risk: dict[str, Any]) -> None:
    scene = scene_with(risk | {"order_pct": 20}, CROSS)
    set_position(scene, 0.5)
    add = only(TradeApproved, scene.send(wants(1, "long")))
    assert (add.quantity, add.max_notional) == (Decimal(50), Decimal(1_000_000 if "max_quantity" in risk else 15_000))


# What is logged


@pytest.mark.parametrize("filled_elsewhere", ["100", "40", None])
@pytest.mark.parametrize(("name", "expected"), [("BTC/USDT", "30 max_quantity"), (BTC, "100")])
def test_the_quantity_of_a_symbol_counts_all_its_listings(name: str, expected: str, filled_elsewhere: str) -> None:
    scene = scene_with({"max_quantity": {name: 130}}, names=(BTC, BTC_Y))
    entered("long", filled_elsewhere, BTC_Y)(scene)
    assert outcome(scene.send(wants(1, "long"))) == expected


def test_an_approval_lists_the_checks_that_are_on() -> None:
    scene = scene_with({"max_position_pct": 25, "max_exposure_pct": 50, NET: 30}, breakers={"max_drawdown_pct": 20})
    HEDGE(scene)
    checks = only(TradeApproved, scene.send(wants(2, "long"))).checks
    assert {check.limit: (check.limit_value, check.value) for check in checks} == {
        "max_drawdown_pct": ("20", "0.0000"),
        "tick_size": ("0.01", "100.0"),
        "max_price_age_s": ("300", "60"),
        "max_position_pct": ("25", "10"),
        "max_exposure_pct": ("50", "20"),
        NET: ("30", "0"),
    }


def test_a_rejection_lists_every_check_that_failed() -> None:
    scene = scene_with({"max_orders_per_day": 1})
    HEDGE(scene)
    refusal = only(TradeRejected, scene.send(pause(1), wants(7, "long")))
    assert describe(refusal).endswith(
        "paused; stale price (max_price_age_s is 300, measured 360);"
        " too many orders (max_orders_per_day is 1, measured 1)"
    )


@pytest.mark.parametrize("limit", ["max_daily_loss_pct", "max_drawdown_pct"])
@pytest.mark.parametrize(("price", "value", "reason"), [(109.9, 0.99, ""), (110.0, 1, ""), (110.1, 1.01, "breaker")])
def test_losses_are_measured_against_their_breakers(limit: str, price: float, value: float, reason: str) -> None:
    scene = scene_with({}, breakers={limit: 1.0})
    HEDGE(scene)
    scene.send(bar(2, price, key=ETH))
    [decision] = [each for each in scene.send(wants(2, "long")) if isinstance(each, TradeApproved | TradeRejected)]
    assert [(float(each.value), each.reason) for each in decision.checks if each.limit == limit] == [(value, reason)]


def test_the_docs_have_the_table() -> None:
    text = (Path(__file__).parents[3] / "docs" / "risk.md").read_text(encoding="utf-8")
    reducing = re.findall(r"-\|\n(.+?)\n\n", text.partition("## Pre-trade checks")[2], re.DOTALL)[0]
    names = re.findall(r"^\| `(\w+)` \|", reducing, re.MULTILINE)
    risk = dict.fromkeys({*names} - {"leverage"}, 50) | group(50) | {"max_quantity": {BTC: 1}}
    applied = (limit.name.partition(".")[0] for limit in limits_of(scene_with(risk, CROSS).desk))
    assert [name for name in names if name != "leverage"] == [*dict.fromkeys(applied)]


# After the approval


@pytest.mark.parametrize(("stopped", "is_canceled"), [("50", False), ("50.001", True)])
def test_an_entry_in_flight_is_canceled_when_its_hedge_is_stopped_out(stopped: str, is_canceled: bool) -> None:
    scene = scene_with({NET: 15})
    hedge = orders_in(scene.send(wants(1, "short", ETH, stop=101.0)))
    scene.send(filled(hedge["entry"], 100.0))
    set_position(scene, "long", key=SOL)
    entry = orders_in(scene.send(wants(1, "long")))["entry"]
    scene.send(filled(entry, 100.0, "40"))
    assert cancels(scene.send(filled(hedge["stop"], 100.0, stopped))) == ({entry.id} if is_canceled else set())


def test_the_account_survives_exactly_the_distance_against_all_positions() -> None:
    scene = scene_with({DISTANCE: 20, "order_pct": 300}, CROSS)
    set_position(scene, "short", key=ETH)
    set_position(scene, "long")
    accounts = scene.desk.accounts
    moved = zip(
        scene.desk.book.instruments, (each.position for each in scene.desk.instrument_list), (80, 120, 100), strict=True
    )
    holdings = [MarkedPosition(each, held.quantity, held.cost, Decimal(price)) for each, held, price in moved]
    assert 0 <= cushion(holdings[0], accounts.cash, holdings) < 0.1


def test_cash_covers_the_fees_of_all_entries_in_flight() -> None:
    scene = scene_with({"min_cash_pct": 0, "order_pct": 60}, venue={"taker_bps": 10.0})
    entries = [orders_in(scene.send(wants(1, "long", key)))["entry"] for key in (ETH, BTC)]
    scene.send(*(filled(entry, 100.0, fee=str(entry.quantity / 10)) for entry in entries))
    assert 0 <= scene.desk.accounts.cash < 0.11


@pytest.mark.parametrize(("target", "limit"), [("long", "100.25"), ("short", "99.75")])
def test_the_tighter_collar_limits_an_entry_but_no_exit(target: str, limit: str) -> None:
    scene = scene_with({"collar_last_bps": 50, "collar_mid_bps": 25.9})
    QUOTED(scene)
    entry = orders_in(scene.send(wants(1, target)))["entry"]
    assert (entry.order_type, entry.limit_price, entry.post_only) == ("limit", Decimal(limit), False)
    assert orders_in(scene.send(filled(entry, 100.0), wants(9, "flat")))["exit"].order_type == "market"


def test_each_order_of_a_style_passes_the_checks() -> None:
    scene = scene_with({"max_open_orders": 1}, execution={"style": "post_only"})
    scene.send(rejected(orders_in(scene.send(wants(1, "long")))["entry"]))
    assert outcome(scene.send(wants(1, "long", ETH))) == "100"
    assert outcome(scene.send(bar(2, 100.0))) == "too many open orders: max_open_orders"


def test_the_limit_of_a_style_is_within_the_collar() -> None:
    scene = scene_with({"collar_last_bps": 50}, execution={"style": "limit", "offset_bps": 51})
    assert outcome(scene.send(wants(1, "long"))) == f"{COLLAR} collar_last_bps"


# Other ways in


@pytest.mark.parametrize("way", ["manual", "confirmed", "routed", "limit"])
@pytest.mark.parametrize(
    ("risk", "expected"),
    [(group(15), "50 groups.majors"), ({"max_open_orders": 1}, "too many open orders: max_open_orders")],
)
def test_every_kind_of_entry_passes_the_table(way: str, risk: dict[str, Any], expected: str) -> None:
    execution = {"route": way == "routed", "style": "limit" if way == "limit" else "market"}
    scene = scene_with(risk | {"manual_trades": way != "routed"}, names=(BTC, BTC_Y, ETH), execution=execution)
    event: Event = wants(1, "long")
    if way in ("manual", "confirmed"):
        terms = {"instrument": BTC, "target": "long", "stop_price": 90.0, "needs_confirmation": way == "confirmed"}
        event = make_input(TradeRequested, 1, "book", operator="ann", **terms)
    if way == "confirmed":
        event = confirm(1, only(ConfirmationRequested, scene.send(event)).id)
    entered("long", None)(scene)
    assert outcome(scene.send(event)) == expected


@pytest.mark.parametrize(("price", "expected"), [(100.0, "100"), (100.1, f"{REWARD} min_reward_to_risk")])
def test_a_confirmed_entry_fails_for_a_worse_price_but_not_for_rounding(price: float, expected: str) -> None:
    scene = scene_with({"min_reward_to_risk": 2, "confirm_above_notional": 1})
    asked = only(ConfirmationRequested, scene.send(wants(1, "long", stop=98.999, take_profit=102.002)))
    assert outcome(scene.send(bar(2, price), confirm(2, asked.id))) == expected


def test_the_router_avoids_a_restricted_listing() -> None:
    scene = scene_with({"restricted": [BTC]}, names=(BTC, BTC_Y), execution={"route": True})
    entry = only(TradeApproved, scene.send(wants(1, "long")))
    assert (entry.instrument, entry.routes[0].excluded) == (BTC_Y, "restricted")


# Changes


def test_restricting_an_open_position_cancels_its_entry_and_keeps_its_stop_and_exit() -> None:
    stage = Stage()
    entry = orders_in(stage.send(wants(1, "long", stop=90.0)))["entry"]
    stage.send(filled(entry, 100.0, "40"))
    assert cancels(stage.change(2, risk={"restricted": [BTC]})) == {entry.id}
    answers = stage.send(wants(2, "short"), canceled(entry))
    assert (list(orders_in(answers)), outcome(answers)) == (["exit"], "restricted: restricted")


@pytest.mark.parametrize(
    ("permission", "asked", "in_force"),
    [(None, 19.9, 20), (None, 30, 30), (10, 10, 10), (10, 9.9, 20), (0, 0, 0)],
)
def test_a_lower_bound_falls_only_as_far_as_the_book_allows(
    permission: float | None, asked: float, in_force: float
) -> None:
    scene = scene_with({"min_cash_pct": 20, "may_fall_to": {} if permission is None else {"min_cash_pct": permission}})
    assert bool(only(AlertRaised, scene.send(rules(1, min_cash_pct=asked))).refuses) == (asked != in_force)
    scene.restart()
    assert scene.desk.limits.min_cash_pct == in_force


def test_a_command_turns_a_check_on_unless_it_needs_quotes() -> None:
    scene = scene_with({})
    answers = scene.send(rules(1, min_cash_pct=95), rules(1, collar_mid_bps=5), wants(1, "long"))
    assert outcome(answers) == "50 min_cash_pct"


@pytest.mark.parametrize(
    ("risk", "message"),
    [
        ({"restricted": ["BTC"]}, "BTC is not an instrument or symbol"),
        ({"max_quantity": {ETH: 1}}, "risk.max_quantity"),
        (group(10), "risk.groups.majors"),
        ({"hours": {"y": {"sessions": ["09:00-17:00"]}}}, "no instrument ends in @y"),
        ({"hours": {"x": {"sessions": ["09:00-17:00"], "holidays": ["2023-02-29"]}}}, "no date '2023-02-29'"),
        ({"hours": {"x": {"sessions": ["9:30-16:00"]}}}, "write it like 09:30-16:00"),
        ({"hours": {"x": {"sessions": ["09:30-16:00"], "zone": "../UTC"}}}, "not a time zone"),
        ({"min_cash_pct": 5, "may_rise_to": {"min_cash_pct": 9}}, "use may_fall_to"),
        ({"may_fall_to": {"order_pct": 1}}, "not a lower bound"),
    ],
)
def test_a_typo_cannot_turn_a_check_off(risk: dict[str, Any], message: str) -> None:
    with pytest.raises(BookError, match=message):
        make_book(risk=risk)
