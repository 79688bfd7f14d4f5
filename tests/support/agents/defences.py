"""Scenes that receive texts, and what became of each text."""

from typing import Any

from quorum.schemas.base import Event
from quorum.schemas.events.decisions import NewsDiscarded, NewsFlagged, NewsVetted
from tests.support.agents.builders import BTC, clock, make_book
from tests.support.agents.scene import Scene

ANSWERS = (NewsVetted, NewsDiscarded, NewsFlagged)


def scene_of(models: int = 0, **text: Any) -> Scene:
    settings = {"sources": ["wire", "agency", "paper"], "similar_pct": 75, "corroborate_min": 60} | text
    scene = Scene(make_book([BTC], models=models, text=settings))
    scene.send(clock(0))
    return scene


def answers(scene: Scene, event: Event) -> list[Event]:
    return [answer for answer in scene.send(event) if isinstance(answer, ANSWERS)]


def fate(scene: Scene, text: Event) -> str:
    """Return `vetted` or the reason why the text was withheld; fail if it has other answers."""
    [answer] = answers(scene, text)
    assert isinstance(answer, ANSWERS)
    assert answer.cause == text.id
    return "vetted" if isinstance(answer, NewsVetted) else answer.reason
