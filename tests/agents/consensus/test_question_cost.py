"""A text or a question about one instrument costs the same in a small book and in a large one."""

import sys
from pathlib import Path
from types import FrameType
from typing import Any

from quorum.agents.step import step
from quorum.schemas.events.decisions import ConsensusReached
from quorum.schemas.events.verdicts import VerdictRequested
from tests.support.agents.answers import verdict
from tests.support.agents.builders import bar, clock, make_book, tweet
from tests.support.agents.scene import Scene, all_of, only


class Lines:
    """Counts the lines that run in the code for texts and votes."""

    def __init__(self) -> None:
        self.count = 0

    def __enter__(self) -> None:
        self._before = sys.gettrace()
        sys.settrace(self._trace)

    def __exit__(self, *_: object) -> None:
        sys.settrace(self._before)

    def _trace(self, frame: FrameType, what: str, _: object) -> Any:
        path = Path(frame.f_code.co_filename)
        is_counted = path.parent.name in ("ingestion", "consensus") or path.stem in ("voting", "votes", "authors")
        self.count += what == "line"
        return self._trace if is_counted else None


def scene_of(instruments: int) -> Scene:
    """Return a scene in which every instrument has a price, and no vote opens a position."""
    names = [f"I{n}/USD@x" for n in range(instruments)]
    scene = Scene(make_book(names, strategy={"mode": "advisory"}))
    scene.send(clock(0), *[bar(14, 100.0, key=name) for name in names])
    return scene


def lines_for_news(instruments: int) -> int:
    scene = scene_of(instruments)
    lines = Lines()
    for minute in (14.1, 15.2):  # the first round makes room for the predictions
        key = f"I{int(minute) - 14}"
        lines.count = 0
        with lines:
            requests = all_of(VerdictRequested, step(scene.desk, tweet(minute, f"{key} soars {minute}", key=key)))
            answers = [event for request in requests for event in step(scene.desk, verdict(request, "BUY"))]
        assert only(ConsensusReached, answers).instrument == f"{key}/USD@x"
    return lines.count


def lines_per_scheduled_question(instruments: int) -> float:
    scene = scene_of(instruments)
    lines = Lines()
    with lines:
        requests = all_of(VerdictRequested, step(scene.desk, clock(15)))
        answers = [event for request in requests for event in step(scene.desk, verdict(request, "BUY"))]
    assert len(all_of(ConsensusReached, answers)) == instruments
    return lines.count / instruments


def test_news_about_one_instrument_costs_nothing_for_the_others() -> None:
    assert lines_for_news(40) == lines_for_news(2) > 100


def test_a_question_costs_no_more_if_many_are_open() -> None:
    assert 100 < lines_per_scheduled_question(40) <= lines_per_scheduled_question(2)
