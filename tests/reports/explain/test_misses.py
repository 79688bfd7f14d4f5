"""Refusals and short votes are listed with what they lacked, the nearest first, and following the advice works."""

from typing import Any

import pytest
from msgspec.structs import replace

from quorum.projection.timeline.run_loader import add_events
from quorum.projection.timeline.timeline import Timeline
from quorum.reports.explain.why_not import Miss, why_not
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import BreakerTripped, Checked, ConsensusFailed, TradeRejected, Vote
from quorum.schemas.events.verdicts import VerdictGiven
from tests.support.agents.answers import wants
from tests.support.agents.builders import BTC, ETH, make_book
from tests.support.agents.scene import all_of
from tests.support.agents.trading import risk_scene
from tests.support.projection.timeline.written import BAR, HALT, event, timeline_of
from tests.support.schemas.samples import full


def logged(book: Book, *events: Event) -> Timeline:
    timeline = Timeline(book)
    add_events(timeline, [replace(each, book=book.name, seq=n) for n, each in enumerate((BAR, *events), 1)])
    timeline.last_seq = len(events) + 1
    return timeline


def missed(*events: Event, **options: Any) -> list[Miss]:
    timeline = logged(make_book(consensus={"min_confidence": 0.5}), *events)
    return why_not(timeline, timeline.last_seq, **options).misses


def refused(minutes: int, reason: str, *measured: str) -> Event:
    fields = dict(zip(("limit", "limit_value", "value"), measured, strict=False))
    rejection = event(TradeRejected, BTC, minutes, instrument=BTC, proposal="p", reason=reason, **fields)
    return replace(rejection, id=str(minutes))


def test_the_nearest_of_each_kind_comes_first() -> None:
    events = (
        refused(1, "paused"),
        refused(2, "stale price", "max_price_age_s", "300", "360"),
        refused(3, "stale price", "max_price_age_s", "300", "900"),
        refused(4, "similar trades lost", "rag.min_weighted_win_rate", "0.5", "0.4375"),
        refused(5, "already flat"),
        event(BreakerTripped, minutes=5, **HALT),
        refused(6, "breaker", "flash_move"),
        refused(7, "too small", "max_exposure_pct", "5", "5"),
    )
    ranked = [(each.event, each.off_pct, each.count) for each in missed(*events)]
    assert ranked == [("4", 12.5, 1), ("2", 20, 2), ("6", 40, 1), ("7", None, 1), ("1", None, 1)]
    assert [each.event for each in missed(*events, each=True)] == list("426371")
    assert [each.event for each in missed(*events, since=BAR.observed_at + 3 * NS_PER_MIN)] == list("4637")


@pytest.mark.parametrize(("now", "advised"), [("1.4000", "1.4"), ("0.0000", "1.1")])
def test_a_breaker_needs_a_limit_above_its_trip_and_above_the_loss_at_the_refusal(now: str, advised: str) -> None:
    tripped = event(BreakerTripped, minutes=5, rule="daily_loss", limit=1.0, value=1.1, until=0)
    checks = (
        Checked(limit="daily_loss", reason="breaker"),
        Checked(limit="max_daily_loss_pct", limit_value="1", value=now, reason="breaker"),
    )
    [miss] = missed(tripped, replace(refused(6, "breaker", "daily_loss"), checks=checks))
    assert [(lack.value, f"above {advised}," in lack.needed) for lack in miss.shortfalls] == [(advised, True)]


@pytest.mark.parametrize(
    ("limit", "value"),
    [
        ("max_orders_per_day", 1),
        ("max_open_orders", 1),
        ("max_price_age_s", 10),
        ("max_exposure_pct", 10),
        ("max_net_exposure_pct", 10),
        ("min_reward_to_risk", 3),
    ],
)
def test_the_advised_limit_lets_the_entry_pass(limit: str, value: float) -> None:
    def refusals(setting: float) -> list[TradeRejected]:
        scene = risk_scene(100.0, BTC, ETH, **{limit: int(setting) if setting == int(setting) else setting})
        scene.send(wants(1, "long", ETH))
        return all_of(TradeRejected, scene.send(wants(2, "long", stop=97.0, take_profit=105.0)))

    [miss] = missed(*refusals(value))
    [lack] = miss.shortfalls
    assert lack.limit == f"risk.{limit}"
    assert not refusals(float(lack.needed.split()[-3]))


@pytest.mark.parametrize(
    ("second", "needed"),
    [("HOLD", "1 more of the models to vote BUY"), ("BUY", "more confidence in BUY, or a limit of 0.4 or less")],
)
def test_a_vote_that_is_one_short(second: str, needed: str) -> None:
    verdict = replace(full(VerdictGiven), id="v", action=second, observed_at=BAR.observed_at)
    votes = (
        Vote(model="m0", action="BUY", confidence=0.9, verdict=""),
        Vote(model="m1", action="HOLD", confidence=0.4, verdict="v"),
    )
    [miss] = missed(verdict, event(ConsensusFailed, instrument=BTC, question="q", reason="disagreement", votes=votes))
    assert [lack.needed for lack in miss.shortfalls] == [needed]


@pytest.mark.parametrize(
    ("risk", "words"),
    [({"restricted": [BTC]}, "restricted list"), ({"hours": {"x": {"sessions": ["09:30-16:00"]}}}, "2024-01-01 09:30")],
)
def test_a_standing_ban_is_named_without_a_proposal(risk: dict[str, Any], words: str) -> None:
    assert words in why_not(logged(make_book(risk=risk)), 1).instruments[BTC][0].sentence


@pytest.mark.parametrize(
    ("key", "action", "status"),
    [("b", "stop", "halted"), (BTC, "close", "halted"), (ETH, "stop", "running"), ("b", "alert", "running")],
)
def test_a_book_that_breakers_block_is_halted(key: str, action: str, status: str) -> None:
    assert timeline_of(event(BreakerTripped, key, response=action, **HALT)).state_at(2).status == status
