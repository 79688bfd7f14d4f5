"""Counts the Python calls of whole backtests. Unlike a time, that number does not depend on the machine's load."""

from cProfile import Profile
from typing import Any

import numpy as np

from quorum.market.frame import BAR, TRADE, Frame
from quorum.replay.backtest import Backtest, Data
from quorum.runtime.garbage_collection import gc_paused
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.events.execution import OrderFilled
from tests.support.profiles import python_calls
from tests.support.replay.market import IDS, START, Market
from tests.support.strategies.rules import rule_book, rule_file

MOST_CALLS = {
    "quiet bar": 12.5,
    "trade": 750,
    "moved limit order": 590,
    "resized position": 480,
    "unchanged row of a function": 2.5,
    "stock's bar between two rebalances": 2.2,
    "tick under five breakers": 0.9,
}
"""Each is a few percent above the present count. A trade is a reversal: an exit and an entry, with their fills."""
FIVE_BREAKERS = {
    "max_drawdown_pct": 20,
    "max_daily_loss_pct": 2,
    "max_rolling_loss_pct": 5,
    "flash_move_pct": 5,
    "max_move_pct": 10,
}
BARS = 2_000
STOCKS = tuple(f"S{n}/USD@test" for n in range(20))
FUNCTION = """\
import numpy as np
from quorum import columns

@columns(frame="numpy", weights={has_weights})
def wanted(bars):
    rows = np.arange(len(bars["time"]))
    return {answer}
"""


class _Fills(list[object]):
    def journal(self, event: object) -> None:
        if type(event) is OrderFilled:
            self.append(event)

    def derived(self, event: object) -> None:
        pass


def _counted(book: Book, frame: Frame) -> tuple[int, int]:
    """Return the calls and the fills of a backtest."""
    fills = _Fills()
    run = Backtest(book, Data([frame]), sink=fills)
    profile = Profile()
    with gc_paused():  # a collection runs other code, such as the callback that Hypothesis leaves behind
        profile.runcall(run.complete)
    return python_calls(profile), len(fills)


def _growth(book: Book, frame: Frame) -> tuple[float, int]:
    """Return the calls for each row of a frame's second half, and the fills in that half."""
    half = len(frame) // 2
    _counted(book, frame.cut(0, half // 5))  # fills the caches
    calls_before, fills_before = _counted(book, frame.cut(0, half))
    count, fills = _counted(book, frame)
    return (count - calls_before) / half, fills - fills_before


def _rule(answer: str, **settings: Any) -> Book:
    code = rule_file(f"return {answer}", "fast=ema(9), slow=ema(30)")
    return rule_book(code, IDS[:1], mark_every_min=1_440, **settings)


def _function(answer: str, instruments: tuple[str, ...]) -> Book:
    code = Code.of("mine.py", FUNCTION.format(answer=answer, has_weights=len(instruments) > 1))
    return rule_book(code, instruments, mark_every_min=1_440)


def _bars(instruments: tuple[str, ...], minutes: int) -> Frame:
    """Return bars of a constant price."""
    starts = START + np.arange(minutes).repeat(len(instruments)) * NS_PER_MIN
    indexes = np.tile(np.arange(len(instruments)), minutes)
    values = np.tile([10.0, 10.0, 10.0, 10.0, 1e9, NS_PER_MIN], (len(starts), 1))
    return Frame(instruments, np.full(len(starts), BAR), indexes, starts, *[starts + NS_PER_MIN] * 2, values)


def _trades(count: int) -> Frame:
    """Return 200 trades a minute, at two prices in turn."""
    numbers = np.arange(count)
    values = np.zeros((count, 6))
    values[:, 0] = 100 + numbers % 2 / 100
    values[:, 1] = 1e4
    times = START + numbers * 300 * NS_PER_MS
    return Frame(IDS[:1], np.full(count, TRADE), np.zeros_like(numbers), numbers, times, times, values)


def calls() -> dict[str, float]:
    """Return the calls for each of the things in `MOST_CALLS`."""
    (walk,) = Market(7, minutes=BARS, instruments=1).frames()
    quiet, _ = _growth(_rule("last"), walk)
    busy, fills = _growth(_rule("LONG if fast > slow else SHORT"), walk)
    moved, _ = _growth(_rule("Want(LONG, limit=slow * 0.9)"), walk.cut(0, 400))

    resized, _ = _growth(_function('{f"S{n}": 0.02 + rows % 2 / 50 for n in range(20)}', STOCKS), _bars(STOCKS, 20))
    held = _function('{f"S{n}": np.where(rows, np.nan, 0.04) for n in range(20)}', STOCKS)
    return {
        "quiet bar": quiet,
        "trade": (busy - quiet) * (len(walk) // 2) / (fills / 2),
        "moved limit order": moved,
        "resized position": resized,
        "unchanged row of a function": _growth(_function("rows >= 0", IDS[:1]), _bars(IDS[:1], BARS))[0],
        "stock's bar between two rebalances": _growth(held, _bars(STOCKS, 400))[0],
        "tick under five breakers": _growth(_rule("LONG", breakers=FIVE_BREAKERS), _trades(20_000))[0],
    }
