"""Old prices: a book updates its indicators and may exit, but opens nothing until it has caught up."""

from __future__ import annotations

from typing import Any

import pytest

from quorum.agents.common.order import PROTECTIVE
from quorum.schemas.events.decisions import BreakerReset, BreakerTripped, ConfirmationRequested, TradeRejected
from quorum.schemas.events.execution import CancelRequested, OrderRequested
from quorum.schemas.events.verdicts import VerdictRequested
from tests.agents.answers import expired, filled, proposal, vote
from tests.agents.builders import BTC, at, backlog, bar, clock, confirm, make_book, resume, rules, tweet
from tests.agents.scene import Scene, all_of, only
from tests.agents.trading import fill_all, orders_in, rejection_of, risk_scene, scene_of, set_position, targets

OLD = ("breaker", "backlog", "", "")


def voted_scene(**sections: Any) -> Scene:
    """Return a book that follows only votes, which last for days, after four bars at 100."""
    scene = scene_of("consensus", "none", strategy={"bias_ttl_min": 10_000}, **sections)
    scene.market([100.0] * 4)
    return scene


# Backlog


def test_entries_refused_during_a_backlog_are_proposed_after_it() -> None:
    scene = voted_scene()
    tripped = only(BreakerTripped, scene.send(backlog(4, until=20)))
    assert (tripped.rule, tripped.value, tripped.until) == ("backlog", 16 * 60, at(20))
    assert only(TradeRejected, scene.send(vote(5, "BUY"))).limit == "backlog"
    assert scene.market([101.0] * 14, 6) == [], "it is not asked again with every bar"
    assert scene.desk.market.state.rows[0, 3] == 101.0, "it learns"
    assert only(BreakerReset, scene.send(clock(20))).reason == "caught_up"
    answers = scene.market([102.0], 21)
    assert targets(answers) == ["long"]
    assert orders_in(answers)["entry"].side == "buy"


def test_a_backlog_cancels_a_working_entry_but_keeps_the_stop() -> None:
    scene = risk_scene()
    answers = scene.send(proposal(1, "long", 100.0, stop_price=90.0))
    entry = orders_in(answers)["entry"]
    scene.send(filled(entry, 100.0, entry.quantity / 2))
    assert only(CancelRequested, scene.send(backlog(2, until=5))).order == entry.id
    assert [order.role for order in scene.desk.orders.state.working.values() if order.role in PROTECTIVE] == ["stop"]


def test_exits_are_allowed_during_a_backlog() -> None:
    scene = risk_scene()
    set_position(scene, "long")
    scene.send(backlog(2, until=5))
    assert [order.role for order in all_of(OrderRequested, scene.send(proposal(3, "short", 99.0)))] == ["exit"]


def test_resuming_the_book_does_not_end_a_backlog() -> None:
    scene = risk_scene()
    scene.send(backlog(1, until=5), resume(2))
    assert rejection_of(scene.send(proposal(3, "long", 100.0))) == OLD


def test_a_trade_confirmed_during_a_backlog_is_rejected() -> None:
    scene = risk_scene(confirm_above_notional=1.0)
    request = only(ConfirmationRequested, scene.send(proposal(1, "long", 100.0)))
    scene.send(backlog(2, until=5))
    assert rejection_of(scene.send(confirm(3, request.id))) == OLD


def test_a_second_backlog_never_shortens_the_first() -> None:
    scene = risk_scene()
    scene.send(backlog(1, until=5), backlog(2, until=4))
    assert scene.send(clock(4.5)) == []
    only(BreakerReset, scene.send(clock(5)))
    assert scene.send(backlog(6, until=6)) == [], "nothing is old"


def test_models_are_asked_only_after_the_backlog_ends() -> None:
    scene = Scene(make_book(models=3, analysts={"every_min": 5, "news_cooldown_s": 30, "deadline_s": 30}))
    scene.send(clock(0))
    scene.market([100.0] * 2)
    scene.send(backlog(3, until=12))
    answers = scene.market([100.0] * 7, 4) + scene.send(clock(5), clock(10), tweet(11, "Bitcoin goes up a little"))
    assert all_of(VerdictRequested, answers) == []
    assert len(all_of(VerdictRequested, scene.send(clock(12)))) == 3
    assert len(all_of(VerdictRequested, scene.send(tweet(12.1, "Bitcoin trades sideways today")))) == 3


# Price age


def test_price_age_counts_from_the_source_not_from_delivery() -> None:
    scene = risk_scene(max_price_age_s=60)
    scene.send(bar(2, 101.0, observed_at=at(10)))
    assert rejection_of(scene.send(proposal(10, "long", 101.0))) == ("stale price", "max_price_age_s", "60", "480")
    scene.send(bar(10, 101.0))
    assert "entry" in orders_in(scene.send(proposal(10.1, "long", 101.0)))


# Order expiry


@pytest.mark.parametrize(("limits", "bar_s", "lasts_s"), [({}, 60, 300), ({"max_price_age_s": 60}, 60, 120)])
def test_an_entry_expires_with_its_price_but_lasts_at_least_two_bars(
    limits: dict[str, int], bar_s: int, lasts_s: int
) -> None:
    scene = Scene(make_book(risk=limits, features={"bar_s": bar_s, "ema_fast": 2, "ema_slow": 4}))
    scene.send(clock(0), bar(1, 100.0))
    orders = orders_in(scene.send(proposal(1.5, "long", 100.0, stop_price=90.0)))
    assert orders["entry"].expires_at == at(1) + lasts_s * 10**9, "from the time of the price"
    assert orders["entry"].place_by == at(1.5) + 10 * 10**9, "from the time of the decision"
    assert (orders["stop"].expires_at, orders["stop"].place_by) == (0, 0)


def test_an_exit_never_expires() -> None:
    scene = risk_scene()
    set_position(scene, "long")
    leaves = orders_in(scene.send(proposal(2, "flat", 100.0)))["exit"]
    assert (leaves.expires_at, leaves.place_by) == (0, 0)


def test_an_operator_can_change_the_maximum_order_delay() -> None:
    scene = risk_scene()
    scene.send(rules(1, max_order_delay_s=3))
    assert orders_in(scene.send(proposal(1, "long", 100.0)))["entry"].place_by == at(1) + 3 * 10**9


def test_an_expired_entry_is_proposed_again_on_the_next_bar() -> None:
    scene = voted_scene()
    entry = only(OrderRequested, scene.send(vote(4, "BUY")))
    scene.send(expired(entry))
    answers = scene.market([100.0], 5)
    assert targets(answers) == ["long"]
    fill_all(scene, answers)
    assert scene.desk.portfolio.state.quantity(scene.desk.view.index_of[BTC]) > 0
