"""What the log says about a trade, and when a rejected one is tried again. A full position is 100 at 100."""

from typing import Any

import pytest

from quorum.schemas.base import Event
from quorum.schemas.events.decisions import ConfirmationRequested, TradeApproved, TradeProposed, TradeRejected
from tests.support.agents.answers import vote, wants, wants_weights
from tests.support.agents.builders import BTC, ETH, at, bar, clock, confirm, kill, trade
from tests.support.agents.manual import request
from tests.support.agents.pretrade import outcome, scene_with
from tests.support.agents.scene import all_of, only
from tests.support.agents.trading import fill_all, rejection_of, scene_of, set_position

CLOSE = request(1, "flat")


@pytest.mark.parametrize(
    ("event", "quantity", "kind", "reason", "weight"),
    [
        (wants(1, 0), 100, None, "test", None),
        (wants(1, 0.25), 75, "scale_out", "test", None),
        (wants(1, 0, limit=110), 100, "limit_exit", "test", None),
        (wants_weights(1, {BTC: 0.04}), 60, "rebalance", "a smaller position", 0.04),
        (wants_weights(1, {BTC: 0}), 100, None, "no target", 0),
        (kill(1), 100, None, "kill switch", None),
        (CLOSE, 100, None, "ann", None),
    ],
)
def test_an_exit_says_why_it_is_made(
    event: Event, quantity: int, kind: str | None, reason: str, weight: float | None
) -> None:
    scene = scene_with({})
    set_position(scene, "long")
    answers = scene.send(event)
    proposal = only(TradeProposed, answers)
    approval = only(TradeApproved, answers)
    assert reason in proposal.reason
    assert (proposal.target, proposal.conviction, proposal.weight) == ("flat", 1, weight)
    assert (approval.side, approval.reduce_only) == ("sell", True)
    assert approval.quantity == quantity
    assert approval.price == 100
    assert (approval.exit_kind, approval.request) == (kind, CLOSE.id if event is CLOSE else "")


@pytest.mark.parametrize(("weight", "target"), [(0.25, "long"), (-0.25, "short")])
def test_an_entry_is_proposed_with_its_signed_weight(weight: float, target: str) -> None:
    entry = only(TradeProposed, scene_with({}).send(wants_weights(1, {BTC: weight})))
    assert (entry.target, entry.weight, entry.price, entry.adds) == (target, weight, 100, False)


@pytest.mark.parametrize(
    ("risk", "terms", "expires_at"),
    [
        ({}, {}, 0),
        ({"collar_last_bps": 200}, {}, at(6)),
        ({"collar_last_bps": 200}, {"limit": 99}, 0),
        ({"hours": {"x": {"sessions": ["00:00-00:30"]}}}, {"limit": 99}, at(30) - 1),
    ],
)
def test_an_entry_expires_only_with_its_collar_or_its_hours(
    risk: dict[str, Any], terms: dict[str, Any], expires_at: int
) -> None:
    entry = only(TradeApproved, scene_with(risk | {"max_order_delay_s": 30}).send(wants(1, "long", **terms)))
    assert (entry.place_by, entry.expires_at) == (at(1.5), expires_at)


def test_an_entry_outside_its_hours_is_placed_when_they_begin() -> None:
    scene = scene_with({"hours": {"x": {"sessions": ["00:04-00:30"]}}})
    assert rejection_of(scene.send(wants(1.5, "long")))[3] == "opens in 3 min"
    assert outcome(scene.send(clock(4))) == "100"


def test_an_entry_on_a_stale_price_is_placed_with_the_next_price() -> None:
    scene = scene_with({}, names=[BTC])
    assert outcome(scene.send(wants(7, "long"))) == "stale price: max_price_age_s"
    assert outcome(scene.send(trade(7.5, 100.0, 1))) == "100"


def test_a_repeated_rejection_is_logged_once_an_hour_and_dates_its_reason() -> None:
    scene = scene_with({"collar_mid_bps": 50}, names=[BTC])
    answers = scene.send(wants(1, "long")) + scene.market([100.0] * 61, start=2)
    assert [each.observed_at for each in all_of(TradeRejected, answers)] == [at(1), at(61)]
    assert ["2024-01-01 00:01" in each.reason for each in all_of(TradeProposed, answers)] == [False, True]


def test_an_entry_without_room_is_tried_again_once_a_position_changes() -> None:
    scene = scene_with({"max_exposure_pct": 10})
    set_position(scene, "long", key=ETH)
    assert outcome(scene.send(wants(1, "long"))) == "too small: max_exposure_pct"
    assert outcome(fill_all(scene, scene.send(wants(1, "flat", ETH)))) == "100"


def test_an_entry_whose_stop_was_passed_waits_for_a_new_signal() -> None:
    scene = scene_with({}, names=[BTC])
    only(TradeRejected, scene.send(wants(1, "long", stop=101)))
    assert not all_of(TradeProposed, scene.market([105.0, 105.0], start=2))


def test_a_manual_trade_is_tried_only_once() -> None:
    scene = scene_with({"manual_trades": True}, names=[BTC])
    assert outcome(scene.send(request(7, "long"))) == "stale price: max_price_age_s"
    assert not all_of(TradeProposed, scene.market([100.0, 100.0], start=8))


@pytest.mark.parametrize("has_hours", [False, True])
def test_a_limit_on_open_orders_is_tried_again_with_the_next_bar(has_hours: bool) -> None:
    scene = scene_with({"max_open_orders": 1, "hours": {"x": {"sessions": ["00:00-00:30"]}} if has_hours else {}})
    other = scene.send(wants(1, "long", ETH))
    only(TradeRejected, scene.send(wants(1, "long")))
    assert not all_of(TradeApproved, fill_all(scene, other))
    assert outcome(scene.send(bar(2, 100.0))) == "100"


def test_a_confirmation_is_used_up_by_a_rejection() -> None:
    scene = scene_with({"confirm_above_notional": 1, "max_price_age_s": 60}, names=[BTC])
    asked = only(ConfirmationRequested, scene.send(wants(1, "long")))
    assert only(TradeRejected, scene.send(confirm(3, asked.id))).proposal == asked.proposal
    assert only(ConfirmationRequested, scene.send(bar(4, 100.0))).proposal != asked.proposal


def test_an_entry_leads_back_to_its_vote() -> None:
    scene = scene_of("consensus", "none")
    scene.market([100.0, 101.0, 100.0, 101.0])
    cast = vote(4, "BUY", confidence=0.8, size_hint=0.5)
    entry = only(TradeProposed, scene.send(cast))
    assert (entry.consensus, entry.confidence, entry.conviction) == (cast.id, 0.8, 0.4)
