"""With `analysts.when: entry`, the voters are asked only while the rule wants to open a position."""

import pytest

from quorum.schemas.base import Event
from quorum.schemas.errors import BookError
from quorum.schemas.events.verdicts import Action, QuestionAsked
from tests.support.agents.answers import verdict
from tests.support.agents.scene import Scene, all_of, only
from tests.support.agents.stating import ask, holding, leg, trades
from tests.support.agents.trading import fill_all


def book(mode: str = "consensus", rule: str = "external") -> Scene:
    analysts = {"when": "entry", "every_min": 5, "deadline_s": 30}
    return holding(models=3, analysts=analysts, strategy={"mode": mode, "rule": rule})


def answer(scene: Scene, question: QuestionAsked, action: Action) -> list[Event]:
    return scene.send(*(verdict(request, action) for request in question.requests()))


def test_nothing_is_asked_without_a_signal_or_while_the_position_is_open() -> None:
    scene = book()
    assert not all_of(QuestionAsked, scene.market([100.0] * 11, start=2))

    question = only(QuestionAsked, ask(scene, leg(1)))
    entry = answer(scene, question, "BUY")
    assert (question.trigger, len(trades(entry))) == ("entry", 1)
    fill_all(scene, entry)
    assert not all_of(QuestionAsked, scene.market([100.0] * 11, start=13))


@pytest.mark.parametrize("mode", ["consensus", "advisory"])
def test_an_entry_waits_for_its_vote_and_a_veto_is_reconsidered_on_schedule(mode: str) -> None:
    scene = book(mode)
    signaled = ask(scene, leg(1))
    assert not trades(signaled + answer(scene, only(QuestionAsked, signaled), "SELL"))

    later = scene.market([100.0] * 4, start=2)
    assert len(trades(answer(scene, only(QuestionAsked, later), "BUY"))) == 1


def test_a_book_without_a_rule_cannot_wait_for_one() -> None:
    with pytest.raises(BookError, match=r"analysts\.when"):
        book(rule="none")
