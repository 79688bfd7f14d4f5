"""Trading hours: the calendar against the time zone database, and entries around the open and the close."""

from datetime import datetime, timedelta
from typing import Any

import pytest

from quorum.market.calendar import Calendar
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.hours import WEEKDAYS, TradingHours
from quorum.schemas.events.decisions import ConfirmationRequested, TradeApproved, TradeRejected
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.zones import zone_of
from tests.support.agents.answers import expired, wants
from tests.support.agents.builders import BTC, at, bar, confirm, minutes_of
from tests.support.agents.pretrade import BTC_Y, outcome, scene_with
from tests.support.agents.scene import only
from tests.support.agents.trading import orders_in, scene_of, set_position

DATES = {"holidays": ["2024-07-04"], "early_closes": {"2024-07-03": "13:00"}}
STOCKS = {"zone": "America/New_York", "sessions": ["09:30-16:00"], **DATES}
FUTURES = {"zone": "America/Chicago", "sessions": ["17:00-16:00"], **DATES}
FOREX = {"zone": "America/New_York", "sessions": ["17:00-17:00"]}
TOKYO = {"zone": "Asia/Tokyo", "sessions": ["12:30-15:00", "09:00-11:30"], "early_closes": {"2024-01-10": "11:00"}}
SYDNEY = {"sessions": ["10:00-16:00"], "utc_offsets": {"2024-04-07": 10, "2023-10-01": 11}}
BRIEF = {"hours": {"x": {"sessions": ["00:00-00:03", "00:10-01:00"]}}}
CLOSED = "the venue is closed: hours"


def ns(utc: str) -> int:
    return int(datetime.fromisoformat(f"2024-{utc}+00:00").timestamp()) * NS_PER_S


@pytest.mark.parametrize(
    ("hours", "now", "closes"),
    [
        (STOCKS, "03-08 14:29:59", None),
        (STOCKS, "03-08 14:30:00", "03-08 21:00"),
        (STOCKS, "03-08 20:59:59", "03-08 21:00"),
        (STOCKS, "03-08 21:00:00", None),
        (STOCKS, "03-09 15:00:00", None),  # Saturday
        (STOCKS, "03-11 13:30:00", "03-11 20:00"),  # summer time has begun
        (STOCKS, "07-03 16:59:59", "07-03 17:00"),
        (STOCKS, "07-03 17:00:00", None),
        (STOCKS, "07-04 15:00:00", None),
        (FUTURES, "03-10 21:59:59", None),
        (FUTURES, "03-10 22:00:00", "03-11 21:00"),  # Sunday evening belongs to Monday
        (FUTURES, "03-11 00:00:00", "03-11 21:00"),
        (FUTURES, "03-15 22:00:00", None),  # Friday evening would belong to Saturday
        (FUTURES, "07-03 22:00:00", None),
        (FUTURES, "07-04 22:00:00", "07-05 21:00"),
        (FOREX, "01-08 21:59:59", "01-12 22:00"),
        (TOKYO, "01-09 00:00:00", "01-09 02:30"),
        (TOKYO, "01-09 03:00:00", None),
        (TOKYO, "01-10 04:00:00", None),
        (SYDNEY, "04-04 23:00:00", "04-05 05:00"),
        (SYDNEY, "04-07 23:00:00", None),
    ],
)
def test_entries_are_approved_only_within_a_session(hours: dict[str, Any], now: str, closes: str | None) -> None:
    scene = scene_with({"hours": {"x": hours}, "max_price_age_s": 10**8})
    answers = scene.send(wants(minutes_of(ns(now)), "long"))
    if closes:
        assert orders_in(answers)["entry"].expires_at == ns(closes) - 1
    else:
        assert outcome(answers) == CLOSED


@pytest.mark.slow
@pytest.mark.parametrize("zone", ["UTC", "America/New_York", "Europe/London", "Asia/Kolkata", "Australia/Lord_Howe"])
def test_sessions_follow_the_time_zone_database(zone: str) -> None:
    calendar = Calendar(TradingHours(zone=zone, sessions=("02:30-01:30",), days=WEEKDAYS))  # when clocks change
    for day in range(0, 30 * 365, 3):
        start = datetime(1996, 1, 1, 2, 30, tzinfo=zone_of(zone)) + timedelta(days=day)
        opens, closes = (int(time.timestamp()) * NS_PER_S for time in (start, start + timedelta(hours=23)))
        assert calendar.next_open(opens - 1) == opens
        if calendar.next_open(opens) > closes:
            assert calendar.closes_at(opens) == closes


def test_a_refused_entry_is_proposed_once_and_again_at_the_open() -> None:
    scene = scene_of("advisory", models=0, risk=BRIEF)
    assert only(TradeRejected, scene.market([100.0 + i for i in range(9)])).value == "opens in 6 min"
    scene.restart()
    assert scene.desk.decision_due_at == at(10)
    assert only(TradeApproved, scene.send(bar(10, 110.0))).price == 110


def test_a_resting_entry_expires_at_the_close_and_its_stop_does_not() -> None:
    orders = orders_in(scene_with(BRIEF).send(wants(1, "long", limit=99.0, stop=90.0)))
    assert (orders["entry"].expires_at, orders["stop"].expires_at) == (at(3) - 1, 0)


@pytest.mark.parametrize("style", ["limit", "post_only"])
def test_the_limit_of_a_style_ends_at_the_close(style: str) -> None:
    scene = scene_with(BRIEF, execution={"style": style})
    limit = orders_in(scene.send(wants(1, "long")))["entry"]
    assert limit.expires_at == at(3) - 1
    scene.restart()
    answers = scene.send(expired(limit, 3), bar(3, 100.0))
    assert (outcome(answers), orders_in(answers)) == (CLOSED, {})


def test_a_confirmation_after_the_close_opens_nothing() -> None:
    scene = scene_with(BRIEF | {"confirm_above_notional": 1})
    asked = only(ConfirmationRequested, scene.send(wants(1, "long")))
    assert outcome(scene.send(confirm(3, asked.id))) == CLOSED


def test_a_reversal_after_the_close_only_exits() -> None:
    scene = scene_with(BRIEF)
    set_position(scene, "long")
    answers = scene.send(wants(4, "short"))
    assert (list(orders_in(answers)), outcome(answers)) == (["exit"], CLOSED)


@pytest.mark.parametrize("minutes", [4, 7], ids=["at once", "with its next price"])
def test_a_routed_entry_does_not_wait_for_one_venue_while_another_is_open(minutes: float) -> None:
    scene = scene_with(BRIEF, names=(BTC, BTC_Y), execution={"route": True})
    entry = only(OrderRequested, scene.send(wants(minutes, "long"), bar(8, 100.0, key=BTC_Y)))
    assert (entry.instrument, minutes_of(entry.observed_at)) == (BTC_Y, 4 if minutes == 4 else 8)
