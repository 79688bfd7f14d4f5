"""Old prices: a book updates its indicators and keeps its orders, but follows no target until it has caught up."""

from decimal import Decimal
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.events.decisions import (
    ConfirmationRequested,
    TradeApproved,
)
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.verdicts import QuestionAsked, VerdictRequested
from tests.support.agents.answers import expired, filled, vote, wants
from tests.support.agents.builders import (
    BTC,
    at,
    backlog,
    bar,
    clock,
    confirm,
    kill,
    make_book,
    news,
    resume,
    rules,
    target_book,
    tweet,
)
from tests.support.agents.scene import Scene, all_of, only
from tests.support.agents.trading import (
    fill_all,
    orders_in,
    rejection_of,
    risk_scene,
    scene_of,
    set_position,
    targets,
    working,
)


def voted_scene(**sections: Any) -> Scene:
    """Return a book that follows only votes, which last for days, after four bars at 100."""
    scene = scene_of("consensus", "none", strategy={"bias_ttl_min": 10_000}, **sections)
    scene.market([100.0] * 4)
    return scene


# Backlog


def test_an_entry_waits_for_the_end_of_a_backlog_and_gets_the_newest_price() -> None:
    scene = voted_scene()
    assert targets(scene.send(backlog(4, until=20), vote(5, "BUY")) + scene.market([101.0] * 13 + [102.0], 6)) == []
    approval = only(TradeApproved, scene.send(clock(20)))
    assert (approval.side, approval.price) == ("buy", Decimal(102))


def test_a_backlog_keeps_a_working_entry_and_its_stop() -> None:
    scene = risk_scene()
    entry = orders_in(scene.send(wants(1, "long", stop=90.0)))["entry"]
    scene.send(filled(entry, 100.0, entry.quantity / 2), backlog(2, until=5), clock(2))
    assert working(scene, "entry", "stop") == {"entry": "buy", "stop": "sell"}


@pytest.mark.parametrize(("newest", "traded"), [("long", []), ("flat", ["flat"]), ("short", ["flat", "short"])])
def test_only_the_newest_target_of_a_backlog_is_traded(newest: str, traded: list[str]) -> None:
    scene = risk_scene()
    set_position(scene, "long")
    assert targets(scene.send(backlog(2, until=5), wants(3, "short"), wants(4, newest))) == []
    assert targets(scene.send(clock(5))) == traded


@pytest.mark.parametrize("event", [resume(2), backlog(2, until=4)], ids=["resume", "second backlog"])
def test_nothing_shortens_a_backlog(event: Event) -> None:
    scene = risk_scene()
    assert targets(scene.send(backlog(1, until=5), event, wants(3, "long"), clock(4.99))) == []
    assert targets(scene.send(clock(5))) == ["long"]


@pytest.mark.parametrize(("until", "is_traded"), [(5, True), (7, False)])
def test_a_trade_confirmed_during_a_backlog_waits_and_may_lapse(until: int, *, is_traded: bool) -> None:
    scene = risk_scene(confirm_above_notional=1.0)
    request = only(ConfirmationRequested, scene.send(wants(1, "long")))
    assert not orders_in(scene.send(backlog(2, until), confirm(3, request.id)))
    assert bool(orders_in(scene.send(bar(until, 100.0)))) is is_traded


def test_models_are_asked_only_after_the_backlog_ends() -> None:
    scene = Scene(make_book(models=3, analysts={"every_min": 5, "news_cooldown_s": 30, "deadline_s": 30}))
    scene.send(clock(0))
    scene.market([100.0] * 2)
    scene.send(backlog(3, until=12))
    answers = scene.market([100.0] * 7, 4) + scene.send(clock(5), clock(10), tweet(11, "Bitcoin goes up a little"))
    assert all_of(VerdictRequested, answers) == []
    assert len(all_of(VerdictRequested, scene.send(clock(12)))) == 3
    assert len(all_of(VerdictRequested, scene.send(tweet(12.1, "Bitcoin trades sideways today")))) == 3


@pytest.mark.parametrize(("delay_ns", "waits"), [(NS_PER_S, True), (0, False)], ids=["live", "archive"])
def test_a_scheduled_question_waits_for_a_live_feed_that_is_down(delay_ns: int, waits: bool) -> None:
    scene = Scene(make_book(models=1, analysts={"every_min": 10, "deadline_s": 30}))
    scene.send(clock(0), *(bar(minute, 100.0, observed_at=at(minute) + delay_ns) for minute in range(1, 6)))
    in_outage = all_of(VerdictRequested, scene.send(clock(10), clock(11), clock(12)))
    afterwards = all_of(VerdictRequested, scene.send(bar(13, 90.0, observed_at=at(13) + delay_ns), clock(13.05)))
    assert (len(in_outage), len(afterwards)) == ((0, 1) if waits else (1, 0))


def test_a_feed_that_is_down_is_not_polled_and_its_next_price_ends_the_wait() -> None:
    scene = Scene(make_book(models=1, analysts={"every_min": 60, "deadline_s": 30}))
    scene.send(clock(0), *(bar(minute, 100.0, observed_at=at(minute) + NS_PER_S) for minute in range(1, 6)))
    scene.send(clock(60), clock(62.5))
    assert scene.desk.voting.due == at(119.5)

    (asked,) = all_of(VerdictRequested, scene.send(bar(63, 90.0, observed_at=at(63) + NS_PER_S)))
    assert asked.observed_at == at(63) + NS_PER_S


# Price age


def test_price_age_counts_from_the_source_not_from_delivery() -> None:
    scene = risk_scene(max_price_age_s=60)
    scene.send(bar(2, 101.0, observed_at=at(10)))
    assert rejection_of(scene.send(wants(10, "long"))) == ("stale price", "max_price_age_s", "60", "480")
    assert "entry" in orders_in(scene.send(bar(10, 101.0)))


# Order expiry


@pytest.mark.parametrize(
    ("limits", "expires_at"),
    [({}, 0), ({"collar_last_bps": 50}, at(6.5)), ({"collar_last_bps": 50, "max_price_age_s": 60}, at(3.5))],
)
def test_an_entry_must_be_placed_soon_and_expires_only_at_a_collar(limits: dict[str, Any], expires_at: int) -> None:
    orders = orders_in(risk_scene(**limits).send(wants(1.5, "long", stop=90.0)))
    assert (orders["entry"].expires_at, orders["entry"].place_by) == (expires_at, at(1.5) + 10 * NS_PER_S)
    assert (orders["stop"].expires_at, orders["stop"].place_by) == (0, 0)


def test_an_exit_never_expires_in_a_backtest() -> None:
    scene = risk_scene()
    set_position(scene, "long")
    leaves = orders_in(scene.send(wants(2, "flat")))["exit"]
    assert (leaves.expires_at, leaves.place_by) == (0, 0)


def test_an_operator_can_change_the_maximum_order_delay() -> None:
    scene = risk_scene()
    scene.send(rules(1, max_order_delay_s=3))
    assert orders_in(scene.send(wants(1, "long")))["entry"].place_by == at(1) + 3 * 10**9


def test_an_expired_entry_is_proposed_again() -> None:
    scene = voted_scene()
    entry = only(OrderRequested, scene.send(vote(4, "BUY")))
    answers = scene.send(expired(entry))
    assert targets(answers) == ["long"]
    fill_all(scene, answers)
    assert scene.held(BTC) > 0


def test_a_live_exit_on_a_signal_must_be_placed_soon_but_its_second_try_need_not() -> None:
    scene = risk_scene()
    scene.desk.is_live = True
    set_position(scene, "long")
    first = orders_in(scene.send(wants(2, "flat")))["exit"]
    assert first.place_by == at(2) + 10 * NS_PER_S
    assert orders_in(scene.send(replace(expired(first), occurred_at=at(3), observed_at=at(3))))["exit"].place_by == 0


def test_a_live_kill_has_no_deadline() -> None:
    scene = risk_scene()
    scene.desk.is_live = True
    set_position(scene, "long")
    assert orders_in(scene.send(kill(2)))["exit"].place_by == 0


# Texts that an outage has missed


def restarted_scene(**analysts: Any) -> Scene:
    """Return a book that reads news, and was down from minute 9 to minute 16, over its question of minute 10."""
    book = target_book(
        models=1,
        strategy={"mode": "advisory"},
        analysts={"every_min": 10, "deadline_s": 5, "on_news": False, **analysts},
    )
    scene = Scene(book)
    scene.send(clock(0), bar(1, 100.0), news(2, "Bitcoin trades sideways today"), backlog(9, until=16), bar(16, 100.0))
    return scene


@pytest.mark.parametrize("when", ["schedule", "entry"])
def test_a_restarted_book_asks_once_its_feeds_have_polled_and_its_entry_waits_for_that(when: str) -> None:
    scene = restarted_scene(**{"when": "entry"} if when == "entry" else {})
    scene.send(wants(16.1, "long"), news(16.4, "Bitcoin exchange recalls its hardware wallets", number=1), clock(16.5))
    assert not all_of(VerdictRequested, scene.emitted)
    questions = all_of(QuestionAsked, scene.send(clock(16.6)))
    assert questions
    assert all("recalls" in repr(question) for question in questions)
    assert not orders_in(scene.emitted)
