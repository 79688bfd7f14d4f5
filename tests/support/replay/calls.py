"""Counts the Python calls of a whole backtest. Unlike a time, that number does not depend on the machine's load."""

from __future__ import annotations

from cProfile import Profile

from quorum.runtime.garbage_collection import gc_paused
from quorum.schemas.events.execution import OrderFilled
from tests.support.replay.market import IDS, Market, engine_of
from tests.support.strategies.rules import rule_book, rule_file

MOST_CALLS = {"quiet bar": 11.5, "trade": 740}
"""One more call for each quiet bar exceeds this. A trade is a reversal: an exit and an entry, with their fills."""
BARS = 2_000


class _Fills(list[object]):
    def journal(self, event: object) -> None:
        if type(event) is OrderFilled:
            self.append(event)

    def derived(self, event: object) -> None:
        pass


def _counted(bars: int, answer: str) -> tuple[int, int]:
    """Return the calls and the fills of a rule that reads two averages."""
    book = rule_book(rule_file(f"return {answer}", "fast=ema(9), slow=ema(30)"), IDS[:1], mark_every_min=1_440)
    frames = list(Market(7, minutes=bars, instruments=1).frames())
    fills = _Fills()
    engine = engine_of(book, fills)
    profile = Profile(builtins=False)
    with gc_paused():  # a collection runs other code, such as the callback that Hypothesis leaves behind
        profile.runcall(list, engine.run(frames))
    return sum(each.callcount for each in profile.getstats()), len(fills)


def calls() -> dict[str, float]:
    """Return the calls for each of the things in `MOST_CALLS`."""
    _counted(100, "LONG if fast > slow else SHORT")  # fills the caches
    short, _ = _counted(BARS // 2, "last")
    quiet, _ = _counted(BARS, "last")
    busy, fills = _counted(BARS, "LONG if fast > slow else SHORT")
    return {"quiet bar": (quiet - short) / (BARS // 2), "trade": (busy - quiet) / (fills / 2)}
