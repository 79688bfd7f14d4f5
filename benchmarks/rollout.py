"""Plant candidates of known accuracy in a book, and see what the rollout does with them.

`python -m benchmarks.rollout` replays a year of real bitcoin prices for each candidate and seed. Candidates peek at the
next hour's move, and are right with a given probability. The incumbent tosses a coin. All settings are the defaults,
with `auto_promote`.
"""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from random import Random
from statistics import median

from benchmarks.lessons import book_of, frame_of
from benchmarks.realdata import BARS
from quorum.agents.desk import Desk
from quorum.agents.frame import Frame
from quorum.connectors.voters import Opinion, computed
from quorum.console import Bar
from quorum.replay.cassette.gateway import answered
from quorum.replay.cassette.recorded import Verdict
from quorum.replay.engine import Engine
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.events.rollout import ModelStageChanged
from quorum.schemas.events.verdicts import VerdictRequested
from quorum.storage.log import NoLog
from tests.agents.markets import part

HOUR_NS, CLOSE = 60 * NS_PER_MIN, 3
WEEK = 10_080
CASES = ((0.40, 0.40), (0.45, 0.45), (0.50, 0.50), (0.55, 0.55), (0.60, 0.60), (0.60, 0.50), (0.60, 0.45), (0.60, 0.40))
"""Accuracy until the candidate has a full vote, and from then on."""


class Planted:
    """The models of a replay, and the candidate's changes of stage."""

    def __init__(self, frame: Frame, accuracies: tuple[float, float], seed: int) -> None:
        self._frame, self._accuracies, self._random = frame, accuracies, Random(seed)  # noqa: S311
        self.changes: dict[str, ModelStageChanged] = {}
        """The first change to each stage."""

    @property
    def is_over(self) -> bool:
        """Whether the candidate was stopped or demoted."""
        return "stopped" in self.changes or "shadow" in self.changes

    def follow(self, event: Event) -> None:
        if isinstance(event, ModelStageChanged) and not self.is_over:
            self.changes.setdefault(event.stage, event)

    def answer(self, request: VerdictRequested) -> Verdict:
        rows = self._frame.observed_at.searchsorted([request.observed_at, request.observed_at + HOUR_NS], "right") - 1
        now, later = self._frame.values[rows, CLOSE]
        accuracy = self._accuracies["full" in self.changes] if request.model == "new" else 0.5
        buys = (later > now) == (self._random.random() < accuracy)
        return answered(request, computed(Opinion(action="BUY" if buys else "SELL", confidence=0.5, reasoning="")), 200)


def changes_of(frame: Frame, accuracies: tuple[float, float], seed: int) -> dict[str, ModelStageChanged]:
    """Replay until the candidate is stopped or demoted, and return its first change to each stage."""
    book = book_of(
        analysts={"models": ["old"], "every_min": 60},
        consensus={"agree": 1},
        strategy={"rule": "none"},
        models={"old": {"kind": "trend"}, "new": {"kind": "trend"}},
        rollout={"candidates": [{"model": "new", "replaces": "old"}], "auto_promote": True},
    )
    planted = Planted(frame, accuracies, seed)
    engine = Engine(Desk(book), SimulatedExchange(book), planted, NoLog(planted.follow))
    for _ in engine.run((part(frame, lo, lo + WEEK) for lo in range(0, len(frame), WEEK)), iter(())):
        engine.stop = planted.is_over
    return planted.changes


def cell(outcomes: Sequence[int]) -> str:
    """Return how many seeds got there, with the median and the most outcomes that it took."""
    return f"{len(outcomes)}: {median(outcomes):,.0f} ({max(outcomes):,})" if outcomes else "0"


def main() -> None:
    """Print a Markdown table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=10)
    seeds = parser.parse_args().seeds
    if not BARS.is_dir():
        raise SystemExit(f"{BARS}: the real bars are missing, so nothing was measured")
    frame = frame_of("btcusd_1m_2018")
    print(f"Seeds of {seeds} that got there: median (most) outcomes. A demotion counts from the full vote.\n")
    print(f"| accuracy | stopped | share | full vote | demoted |\n|---|{'--:|' * 4}")
    with Bar() as bar:
        for case in bar.track(CASES, description="replays"):
            runs = [changes_of(frame, case, seed) for seed in range(seeds)]
            reached = [{stage: each.performance.outcomes for stage, each in run.items()} for run in runs]
            cells = [cell([run[stage] for run in reached if stage in run]) for stage in ("stopped", "share", "full")]
            demoted = [max(0, run["shadow"] - run.get("full", run["shadow"])) for run in reached if "shadow" in run]
            name = ", then ".join(f"{each:.0%}" for each in dict.fromkeys(case))
            print(f"| {name} | {' | '.join(cells)} | {cell(demoted)} |", flush=True)


if __name__ == "__main__":
    main()
