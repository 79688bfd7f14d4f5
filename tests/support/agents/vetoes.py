"""Books whose entries wait for a vote."""

from typing import Any

from quorum.schemas.base import Event
from quorum.schemas.book.code import Code
from quorum.schemas.events.verdicts import VerdictRequested
from tests.support.agents.answers import verdict
from tests.support.agents.builders import bar, clock
from tests.support.agents.scene import Scene, only
from tests.support.strategies.rules import rule_book, rule_file

ABOVE_100 = rule_file("return LONG if bar.close > 100 else FLAT")


def scene_of(code: Code = ABOVE_100, models: int = 1, **sections: Any) -> Scene:
    """Return a book that asks one model every five minutes, and waits for it."""
    settings = {"strategy": {"mode": "advisory"}, "analysts": {"every_min": 5, "deadline_s": 6}}
    scene = Scene(rule_book(code, models=models, **settings | sections))
    scene.send(clock(0))
    return scene


def step(scene: Scene, minute: float, close: float = 100.1) -> list[Event]:
    scene.restart()
    return scene.send(bar(minute, close), clock(minute))


def answer(scene: Scene, asked: list[Event], action: str, minute: float) -> list[Event]:
    scene.restart()
    return scene.send(verdict(only(VerdictRequested, asked), action, minute), clock(minute), clock(minute + 0.02))
