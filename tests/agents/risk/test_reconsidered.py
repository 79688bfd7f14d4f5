"""When a trade is proposed again after it was refused, stopped out or declined."""

from itertools import pairwise
from typing import Any

import pytest

from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.events.decisions import ConfirmationRequested, TradeRejected
from quorum.schemas.events.execution import OrderRequested
from tests.support.agents.answers import canceled, filled, vote
from tests.support.agents.builders import (
    BTC,
    ETH,
    at,
    bar,
    clock,
    confirm,
    decline,
    kill,
    minutes_of,
    pause,
    resume,
    rules,
)
from tests.support.agents.scene import Scene, all_of, only
from tests.support.agents.trading import RISING, fill_all, orders_in, refuse_all, scene_of, targets

MODES = ("consensus", "override", "advisory")
HOUR = 60
"""Bars in an hour."""
UNASKED = {"every_min": 1440}
"""No question is open, so no entry waits for one."""


# Refused trades


def refused_scene(*instruments: str, **sections: Any) -> Scene:
    """Return a book that follows only votes, which last for days, after four bars at 100."""
    strategy = {"bias_ttl_min": 10_000, "hold_exits": True}
    scene = scene_of(
        "consensus", "none", instruments=instruments or (BTC,), strategy=strategy, analysts=UNASKED, **sections
    )
    for key in instruments or (BTC,):
        scene.market([100.0] * 4, key=key)
    return scene


def quiet_bars(scene: Scene, start: int, count: int) -> list[str]:
    """Close `count` bars at 100; return the proposed sides."""
    return targets(scene.market([100.0] * count, start))


def reason_of(answers: list[Event]) -> str:
    return only(TradeRejected, answers).reason


@pytest.mark.parametrize(
    ("before", "after", "reason"),
    [
        ([pause(4)], [resume(80)], "paused"),
        ([bar(5, 150.0), bar(6, 100.0)], [clock(80)], "breaker"),
        ([pause(4)], [rules(80, order_pct=5.0), resume(80)], "paused"),
    ],
    ids=["pause", "breaker", "rules and pause"],
)
def test_a_trade_refused_by_a_halt_is_proposed_when_that_ends(
    before: list[Event], after: list[Event], reason: str
) -> None:
    scene = refused_scene(breakers={"flash_move_pct": 20.0, "cooldown_min": 74})
    scene.send(*before)
    answers = scene.send(vote(6, "BUY"))
    assert (targets(answers), reason_of(answers)) == (["long"], reason)
    assert quiet_bars(scene, 7, HOUR + 10) == []
    assert not orders_in(scene.send(vote(78, "BUY"))), "a new vote lifts nothing"
    assert only(OrderRequested, scene.send(*after)).side == "buy"


def test_a_trade_refused_for_a_stale_price_is_proposed_on_the_next_bar() -> None:
    scene = refused_scene(risk={"max_price_age_s": 300})
    assert reason_of(scene.send(vote(12, "BUY"))) == "stale price"
    assert quiet_bars(scene, 13, 1) == ["long"]


def small_scene() -> Scene:
    """Return a book that also wants BTC but has used up its exposure on ETH."""
    scene = refused_scene(
        BTC, ETH, risk={"order_pct": 10.0, "max_exposure_pct": 10.0, "may_rise_to": {"max_exposure_pct": 50}}
    )
    fill_all(scene, scene.send(vote(4, "BUY", ETH)))
    assert reason_of(scene.send(vote(4.5, "BUY"))) == "too small"
    return scene


def test_a_too_small_trade_is_proposed_again_after_an_hour_of_bars() -> None:
    scene = small_scene()
    assert quiet_bars(scene, 5, HOUR - 1) == []
    assert quiet_bars(scene, 5 + HOUR - 1, 1) == ["long"]
    assert quiet_bars(scene, 5 + HOUR, HOUR - 1) == [], "refused again"


@pytest.mark.parametrize("what", ["position", "rules"])
def test_a_too_small_trade_is_proposed_once_exposure_is_available(what: str) -> None:
    scene = small_scene()
    if what == "position":
        answers = fill_all(scene, scene.send(vote(5, "HOLD", ETH)))
    else:
        answers = scene.send(rules(5, max_exposure_pct=50.0))
    assert targets(answers) == ["long"]
    assert orders_in(answers)["entry"].instrument == BTC


def test_an_entry_that_the_venue_keeps_rejecting_is_soon_retried_only_once_an_hour() -> None:
    scene = refused_scene()
    refuse_all(scene, scene.send(vote(4, "BUY")))
    while scene.desk.now < at(4 * HOUR):
        refuse_all(scene, scene.send(clock(minutes_of(scene.desk.decision_due_at))))
    times_s = [order.observed_at // NS_PER_S for order in all_of(OrderRequested, scene.emitted)]
    assert [after - before for before, after in pairwise(times_s)] == [0, *(2**n for n in range(1, 12)), 3600, 3600]


def test_an_entry_canceled_by_a_halt_is_proposed_again_after_the_halt() -> None:
    scene = refused_scene()
    entry = only(OrderRequested, scene.send(vote(4, "BUY")))
    assert targets(scene.send(pause(5), bar(6, 100.0), resume(7), bar(8, 100.0))) == [], "it may still fill"
    assert targets(scene.send(canceled(entry))) == ["long"]


# Stopped-out positions


def stopped_scene(mode: str, action: str = "BUY", fast: str = "ema_cross") -> Scene:
    """Return a book whose long position was closed by its stop, with a rising market and a valid vote."""
    scene = scene_of(mode, fast, strategy={"stop_atr": 1.0, "bias_ttl_min": 10_000})
    answers = scene.market(RISING) + scene.send(vote(4, action))
    fill_all(scene, answers, 103)
    assert scene.held() > 0
    scene.send(filled(orders_in(answers)["stop"], 102))
    assert scene.held() == 0
    return scene


@pytest.mark.parametrize(
    ("mode", "by_vote", "by_rule"),
    [("consensus", ["long"], []), ("override", ["long"], []), ("advisory", [], ["long"])],
)
def test_after_a_stop_reentry_needs_a_new_vote_or_a_turn_of_the_rule(
    mode: str, by_vote: list[str], by_rule: list[str]
) -> None:
    scene = stopped_scene(mode)
    assert targets(scene.market([104.0, 105.0], 5)) == []
    assert targets(scene.send(vote(7, "BUY"))) == by_vote
    scene = stopped_scene(mode)
    assert targets(scene.market([80.0], 5)) == []
    assert targets(scene.market([120.0], 6)) == by_rule


def test_a_vote_still_vetoes_after_a_stop() -> None:
    """The stop closed the position at the venue, but the vote is still valid."""
    scene = stopped_scene("advisory")
    assert targets(scene.market([80.0, 79.0], 5)) == [], "the vote says BUY"
    assert targets(scene.send(vote(7, "HOLD"))) == ["short"]


def test_a_vote_can_still_reverse_the_book_after_a_stop() -> None:
    scene = stopped_scene("consensus", fast="none")
    assert targets(scene.send(vote(5, "SELL"))) == ["short"]


def test_a_stop_filled_during_an_exit_still_needs_a_new_vote() -> None:
    scene = scene_of("consensus", "none", strategy={"stop_atr": 1.0})
    scene.market(RISING)
    answers = scene.send(vote(4, "BUY"))
    fill_all(scene, answers, 103)
    close = only(OrderRequested, scene.send(kill(5)))
    assert targets(scene.send(filled(orders_in(answers)["stop"], 102), canceled(close), resume(6), bar(7, 103.0))) == []
    assert targets(scene.send(vote(7, "BUY"))) == ["long"]


# Trades that a person must confirm


def asked_scene(mode: str) -> tuple[Scene, ConfirmationRequested]:
    """Return a book that has asked a person to confirm a long entry, and its request."""
    risk = {"confirm_above_notional": 1.0, "confirm_within_s": 600}
    scene = scene_of(mode, strategy={"bias_ttl_min": 10_000}, risk=risk, analysts=UNASKED)
    return scene, only(ConfirmationRequested, scene.market(RISING) + scene.send(vote(4, "BUY")))


@pytest.mark.parametrize("mode", MODES)
def test_a_person_is_asked_once_and_a_reversal_does_not_wait_for_the_answer(mode: str) -> None:
    scene, request = asked_scene(mode)
    assert targets(scene.market([104.0, 105.0], 5)) == []
    refusal = all_of(TradeRejected, scene.send(vote(7, "SELL")) + scene.market([80.0], 8))[0]
    reason = "a newer proposal takes its place" if mode == "override" else "vetoed"
    assert (refusal.proposal, refusal.reason) == (request.proposal, reason)


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("how", ["declined", "not confirmed in time"])
def test_a_declined_or_expired_trade_is_proposed_again_only_on_a_new_signal(mode: str, how: str) -> None:
    scene, request = asked_scene(mode)
    assert reason_of(scene.send(decline(5, request.id) if how == "declined" else clock(15))) == how
    assert targets(scene.market([104.0] * (HOUR + 5), 16)) == []
    answers = scene.send(vote(90, "BUY")) if mode != "advisory" else scene.market([50.0, 150.0], 90)
    assert targets(answers) == ["long"]


def test_a_confirmed_trade_is_not_proposed_again() -> None:
    scene, request = asked_scene("consensus")
    entry = only(OrderRequested, scene.send(confirm(5, request.id)))
    assert targets(scene.market([104.0], 6)) == []
    scene.send(filled(entry, 104))
    assert targets(scene.market([105.0], 7)) == []
