"""A veto holds whatever an entry has waited for: a person, a backlog, its limit order or a slower question."""

from typing import Any

import msgspec
import pytest

from quorum.agents.state.consensus import voting_setup
from quorum.schemas.book.book import Book, settings_of
from quorum.schemas.book.code import Code
from quorum.schemas.book.parse import parse_book, with_values
from quorum.schemas.events.decisions import ConfirmationRequested, ConsensusFailed
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.verdicts import VerdictRequested
from tests.support.agents.answers import expired, verdict
from tests.support.agents.builders import BTC, backlog, bar, clock, confirm, news
from tests.support.agents.scene import Scene, all_of, only
from tests.support.agents.vetoes import ABOVE_100, answer, scene_of, step
from tests.support.strategies.portfolios import portfolio_file

GOOD_NEWS = "Bitcoin surges to a record as regulators approve a great new fund"
EITHER_VOTE = pytest.mark.parametrize(("action", "count"), [("BUY", 1), ("SELL", 0)])


def entries(scene: Scene) -> int:
    return sum(each.role == "entry" for each in all_of(OrderRequested, scene.emitted))


@EITHER_VOTE
@pytest.mark.parametrize("code", [ABOVE_100, portfolio_file("return {'BTC': 0.1}")], ids=["rule", "portfolio"])
def test_a_veto_ends_an_entry_that_awaits_a_person(code: Code, action: str, count: int) -> None:
    scene = scene_of(code, risk={"confirm_above_notional": 10})
    request = only(ConfirmationRequested, step(scene, 4))
    answer(scene, scene.send(clock(5)), action, 5.01)
    scene.send(confirm(5.1, request.id))
    assert entries(scene) == count


def test_a_person_is_asked_again_after_a_veto() -> None:
    scene = scene_of(risk={"confirm_above_notional": 10})
    step(scene, 4)
    answer(scene, step(scene, 5), "SELL", 5.01)
    assert all_of(ConfirmationRequested, answer(scene, step(scene, 10), "BUY", 10.01))


@EITHER_VOTE
def test_the_successor_of_an_unfilled_limit_waits_for_the_vote_on_its_bar(action: str, count: int) -> None:
    scene = scene_of(execution={"style": "limit", "lifetime_s": 30})
    limit = only(OrderRequested, step(scene, 4))
    answer(scene, scene.send(expired(limit, 4.5)) + step(scene, 5), action, 5.01)
    assert entries(scene) == 1 + count


def test_a_limit_entry_that_starts_during_a_vote_is_not_proposed_again() -> None:
    scene = scene_of(execution={"style": "limit"}, risk={"confirm_above_notional": 10})
    request = only(ConfirmationRequested, step(scene, 4))
    asked = scene.send(clock(5), confirm(5.001, request.id))
    assert not all_of(ConfirmationRequested, answer(scene, asked, "BUY", 5.01))


@EITHER_VOTE
def test_an_entry_waits_for_a_question_on_news(action: str, count: int) -> None:
    scene = scene_of()
    step(scene, 1, 100)
    asked = scene.send(news(1.99, GOOD_NEWS))
    step(scene, 2)
    answer(scene, asked, action, 2.01)
    assert entries(scene) == count


@EITHER_VOTE
def test_an_entry_waits_for_the_question_that_a_backlog_has_put_off(action: str, count: int) -> None:
    scene = scene_of()
    step(scene, 1, 100)
    scene.send(backlog(1.5, 7))
    step(scene, 6)
    answer(scene, step(scene, 7), action, 7.01)
    assert entries(scene) == count


def test_a_slow_vote_does_not_replace_the_veto_of_a_newer_question() -> None:
    scene = scene_of()
    older = step(scene, 5)
    newer = scene.send(news(5.01, GOOD_NEWS))
    ended = only(ConsensusFailed, answer(scene, newer, "SELL", 5.02))
    assert (ended.question, ended.reason) == (only(VerdictRequested, older).question, "superseded")
    answer(scene, older, "BUY", 5.06)
    step(scene, 6)
    assert entries(scene) == 0


@pytest.mark.parametrize(("last", "present", "count"), [("BUY", "HOLD", 1), ("HOLD", "BUY", 0)])
def test_a_lesson_on_a_model_judges_the_vote_on_the_bar(last: str, present: str, count: int) -> None:
    scene = scene_of(lessons={"avoid": [["model=m0"]]})
    answer(scene, step(scene, 5, 100), last, 5.01)
    answer(scene, step(scene, 10), present, 10.01)
    assert entries(scene) == count


def test_a_routed_symbol_is_asked_about_once() -> None:
    scene = scene_of(instruments=(BTC, other := f"{BTC}2"), execution={"route": True})
    assert only(VerdictRequested, scene.send(bar(5, 100), bar(5, 100, key=other), clock(5))).instrument == BTC


def test_a_question_that_is_still_with_the_screen_is_superseded_too() -> None:
    scene = scene_of(
        models=2,
        analysts={"every_min": 5, "deadline_s": 6, "models": ["m0"], "screen": "m1", "screen_deadline_s": 3},
        consensus={"agree": 1},
    )
    older = step(scene, 5)
    newer = scene.send(news(5.001, GOOD_NEWS))
    passed = scene.send(verdict(only(VerdictRequested, newer), "SELL", 5.002))
    assert only(ConsensusFailed, answer(scene, passed, "SELL", 5.003)).reason == "superseded"
    assert not all_of(VerdictRequested, answer(scene, older, "BUY", 5.03) + step(scene, 6))


def test_only_other_voters_or_another_method_drop_a_vote() -> None:
    book = scene_of(models=3).desk.book
    same = changed(book, {"analysts.models": ["m2", "m1", "m0"], "consensus.disagreement_alert_min": 7})
    assert voting_setup(same) == voting_setup(book) != voting_setup(changed(book, {"consensus.min_confidence": 0.9}))


def changed(book: Book, values: dict[str, Any]) -> Book:
    return parse_book(with_values(msgspec.json.decode(settings_of(book)), values))
