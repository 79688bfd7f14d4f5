"""A desk that loses every morning learns it, waits for approval, refuses those entries, and forgets the lesson."""

from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.running import RunningBook
from quorum.schemas.base import Event
from quorum.schemas.book.book import settings_of
from quorum.schemas.errors import BookError
from quorum.schemas.events.control import BookChangeRequested, TradeRequested
from quorum.schemas.events.decisions import ConfirmationRequested, TradeApproved, TradeRejected
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.lessons import (
    LessonApproved,
    LessonDismissed,
    LessonEnded,
    LessonProposed,
    LossesSearched,
    ReviewRequested,
    TradesReviewed,
)
from quorum.schemas.events.operations import AlertRaised
from tests.support.agents.answers import canceled, filled
from tests.support.agents.builders import BTC, bar, clock, confirm, make_input
from tests.support.agents.lessons import DAY, MORNING, book_of, month, propose, restored, round_trip
from tests.support.agents.scene import Scene, all_of, kinds, only
from tests.support.agents.trading import FALLING, RISING, scene_of

NOW = 30 * DAY


def taught(**settings: Any) -> tuple[Scene, str]:
    """Return a desk that was restarted after it proposed the lesson, and the lesson's id."""
    scene = restored(book_of(**settings), month())
    lesson = only(LessonProposed, command(scene, ReviewRequested))
    assert lesson.conditions == ("hours=08-12",)
    return restored(scene.desk.book, scene.snapshot()), lesson.id


def command(scene: Scene, kind: type[Event], minutes: float = NOW, **fields: Any) -> list[Event]:
    return scene.record(make_input(kind, minutes, "book", operator="ann", **fields))


@pytest.mark.parametrize(
    ("settings", "steps"),
    [
        ({}, "TradesReviewed LossesSearched LessonProposed AlertRaised"),
        ({"trust": True}, "TradesReviewed LossesSearched LessonProposed LessonApplied AlertRaised"),
        ({"min_trades": 11}, "TradesReviewed LossesSearched"),
        ({"min_trades": 15}, "TradesReviewed LossesSearched"),
        ({"min_trades": 16}, "TradesReviewed"),
        ({"max_p_value": 0.0001}, "TradesReviewed LossesSearched"),
        ({"avoid": [["hours=08-12"]]}, "TradesReviewed LossesSearched"),
        ({"learn": False}, "AlertRaised"),
    ],
)
def test_each_step_of_a_review_is_an_event(settings: dict[str, Any], steps: str) -> None:
    assert kinds(command(restored(book_of(**settings), month()), ReviewRequested)) == steps.split()


def test_a_review_runs_at_the_midnight_after_a_trade() -> None:
    scene = Scene(book_of())
    round_trip(scene, 5, 99.0)
    assert [len(all_of(TradesReviewed, scene.send(clock(at)))) for at in (DAY - 0.01, DAY, 2 * DAY)] == [0, 1, 0]


@pytest.mark.parametrize(
    ("decisions", "minutes", "is_refused"),
    [
        ((), MORNING, False),
        ((LessonApproved,), MORNING - 1, False),
        ((LessonApproved,), MORNING, True),
        ((LessonApproved,), MORNING + 239, True),
        ((LessonApproved,), MORNING + 240, False),
        ((LessonApproved,), MORNING + DAY, True),
        ((LessonApproved,), MORNING + 2 * DAY, False),
        ((LessonApproved, LessonDismissed), MORNING, False),
        ((LessonDismissed, LessonApproved), MORNING, False),
    ],
)
def test_only_a_lesson_in_force_refuses(decisions: tuple[type[Event], ...], minutes: int, is_refused: bool) -> None:
    scene, lesson = taught()
    for kind in decisions:
        command(scene, kind, lesson=lesson)
    scene = restored(scene.desk.book, scene.snapshot())
    scene.send(clock(NOW + minutes))
    refusals = [(each.limit, each.value) for each in all_of(TradeRejected, propose(scene, NOW + minutes))]
    assert refusals == [(f"lesson {lesson}", "hours=08-12")] * is_refused


def test_a_refused_reversal_still_closes_a_partly_filled_position() -> None:
    scene, _ = taught(trust=True)
    entry = only(OrderRequested, propose(scene, NOW + MORNING - 1))
    scene.send(filled(entry, 100.0, "1"))
    answers = propose(scene, NOW + MORNING, "short") + scene.send(canceled(entry, NOW + MORNING))
    assert only(TradeApproved, answers).reduce_only
    assert only(TradeRejected, answers).reason == "losing pattern"


def test_a_refusal_that_passes_with_time_gives_no_second_chance() -> None:
    scene, _ = taught(trust=True, risk={"restricted": [BTC]})
    assert only(TradeRejected, propose(scene, NOW + MORNING)).reason == "losing pattern"


def test_a_manual_trade_passes() -> None:
    scene, _ = taught(trust=True, risk={"manual_trades": True})
    scene.send(bar(NOW + MORNING, 100.0))
    command(scene, TradeRequested, NOW + MORNING, instrument=BTC, target="long", stop_price=90.0)
    assert only(TradeApproved, scene.moment()).request


def test_a_lesson_applies_to_a_trade_that_awaited_confirmation() -> None:
    scene, lesson = taught(risk={"confirm_above_notional": 1})
    asked = only(ConfirmationRequested, propose(scene, NOW + MORNING))
    command(scene, LessonApproved, NOW + MORNING, lesson=lesson)
    assert only(TradeRejected, scene.send(confirm(NOW + MORNING, asked.id))).reason == "losing pattern"


def test_a_dismissed_lesson_does_not_return_with_the_next_search() -> None:
    scene, lesson = taught(trust=True, min_trades=5)
    command(scene, LessonDismissed, lesson=lesson)
    for missing in range(9, 0, -1):
        assert only(TradesReviewed, command(scene, ReviewRequested, NOW + 100 - 5 * missing)).missing == missing
        round_trip(scene, NOW + 100 - 5 * missing, 101.0)
    later = restored(scene.desk.book, scene.snapshot())
    assert only(LossesSearched, command(scene, ReviewRequested, NOW + 2 * DAY - 1)).tested == 0
    assert only(LossesSearched, command(later, ReviewRequested, NOW + 2 * DAY)).tested == 1


def test_an_approval_at_the_expiry_is_refused() -> None:
    scene, lesson = taught()
    assert only(AlertRaised, command(scene, LessonApproved, NOW + 2 * DAY, lesson=lesson)).refuses


@pytest.mark.parametrize("learn", [True, False])
def test_lessons_outlive_new_settings_unless_learning_ends(learn: bool) -> None:
    running = RunningBook("book")
    running.desk = taught(trust=True)[0].desk
    request = make_input(BookChangeRequested, NOW, "book", operator="ann", settings=settings_of(book_of(learn=learn)))
    assert bool(all_of(LessonEnded, running.process(replace(request, seq=running.desk.seq + 1)))) != learn
    scene = restored(running.desk.book, running.desk.snapshot())
    assert bool(all_of(TradeRejected, propose(scene, NOW + MORNING))) == learn


def test_a_refused_signal_is_proposed_once_and_the_next_one_trades() -> None:
    scene = scene_of("advisory", models=0, lessons={"avoid": [["weekday=mon", "side=long"]]})
    refusal = only(TradeRejected, scene.market([*RISING, 104.0, 105.0]))
    assert (refusal.limit, refusal.value) == ("lessons.avoid", "weekday=mon and side=long")
    assert only(TradeApproved, scene.market(FALLING, 7)).side == "sell"


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"avoid": [[]]}, "every entry"),
        ({"avoid": [["weekday=sunday"]]}, "use one of weekday=mon"),
        ({"avoid": [["weekday=sat", "weekday=sun"]]}, "a list of its own"),
        ({"window_trades": 59}, "60 or more"),
    ],
)
def test_settings_that_could_never_work_are_refused(settings: dict[str, Any], message: str) -> None:
    with pytest.raises(BookError, match=message):
        book_of(**settings)
