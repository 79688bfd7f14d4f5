"""A run from a notebook is saved as a book that repeats it, or is refused."""

import linecache
import sys
from types import ModuleType

import pytest

import quorum
from tests.support.error_codes import raises_code
from tests.support.research.daily_bars import walk

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
IMPORTS = """
import math
import numpy as np
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple
from numpy import sign as side_of
from quorum import *
from quorum.indicators import across, close, ema, roc, sma
"""
CELLS = {
    "helpers": """
DAYS = {"slow": 30, "unused": float("nan")}
bars = object()  # the parameter of that name is meant
def mean(values, days):
    return np.convolve(values, np.ones(days) / days)[: len(values)]
def trend(values, fast):
    return side_of(mean(values, fast) - mean(values, DAYS["slow"]))
@columns(frame="numpy", warm_up=30)
def strategy(bars, fast: int = 5) -> np.ndarray:
    return np.maximum(trend(bars.close, fast), 0)  # long only
""",
    "names for type checkers": """
def strategy(bars: Frame, days: int = 7) -> Column:
    return np.r_[[0] * days, bars.close[days:] > bars.close[:-days]][: len(bars.close)]
strategy = columns(strategy, frame="numpy")
""",
    "state": """
class Seen(NamedTuple):
    high: float = 0.0
@dataclass
class Settings:
    drop: float
SETTINGS = Settings(0.995)
@indicator
def doubled(bar, last, price=close):
    return 2 * price
def strategy(bar, last, twice=doubled(), seen=Seen()):
    high = max(0.99 * seen.high, twice)
    return (LONG if twice > SETTINGS.drop * high else FLAT), Seen(high)
""",
    "factory": """
def made(days, margin):
    @rule(every="2d", reenter=False)
    def above(bar, last, level=sma(days) * 1.0 + ema(days) - close):
        return LONG if bar.close > level + math.sqrt(margin) else FLAT
    return above
strategy = made(10, 0.25)
""",
    "lambdas": """
rules = []
for n in 5, 40:
    rules += [lambda bar, last: FLAT, lambda bar, last, level=sma(n), n=n: float(bar.close > level + n / 10)]
strategy = rules[1]
""",
    "partial": """
def rises(bars, days, size):
    return size * np.r_[[0] * days, bars.close[days:] > bars.close[:-days]][: len(bars.close)]
strategy = columns(partial(rises, days=7, size=0.5), frame="numpy")
""",
    "portfolio": """
GAIN = across(roc(20))
@portfolio(every="2 weeks", tolerance_pct=1)
def strategy(day, gain=GAIN):
    return {max(gain, key=gain.get): 0.9}
""",
    "library": "strategy = 'sma_cross'",
}
BARS = {"A": walk(1, 200), "B": walk(2, 200)}


@pytest.fixture
def notebook(monkeypatch):
    """Run cells as IPython does: in a module without a file, with their text in `linecache`."""
    module = ModuleType("__main__")
    monkeypatch.setitem(sys.modules, "__main__", module)

    def run(cell):
        name = f"<ipython-input-{hash(cell)}>"
        monkeypatch.setitem(linecache.cache, name, (len(cell), None, cell.splitlines(keepends=True), name))
        exec(compile(cell, name, "exec"), vars(module))
        return module

    run(IMPORTS)
    return run


@pytest.mark.parametrize("kind", CELLS)
def test_the_saved_book_repeats_the_run(notebook, tmp_path, kind):
    run = quorum.backtest(bars=BARS, rule=notebook(CELLS[kind]).strategy, start="2015-02-10", end="2015-07-01T12:00")
    notebook("DAYS = SETTINGS = GAIN = None")
    run.save_book(tmp_path / "saved")
    (tmp_path / "saved").rename(tmp_path / "moved")
    again = quorum.backtest(tmp_path / "moved/book.yaml", report=False)
    assert len(run.fills) > 2
    assert again.summary.metrics == run.summary.metrics


def test_parameters_and_comments_are_kept(notebook, tmp_path):
    run = quorum.backtest(bars=BARS, rule=notebook(CELLS["helpers"]).strategy, params={"fast": 9}, cash=5_000)
    book = run.save_book(tmp_path / "saved").read_text()
    assert "fast: 9" in book
    assert "# long only" in (tmp_path / "saved/strategy.py").read_text()
    with raises_code(quorum.QuorumError, "would_overwrite"):
        run.save_book(tmp_path / "saved")
    assert (tmp_path / "saved/book.yaml").read_text() == book


@pytest.mark.parametrize(
    ("cell", "message"),
    [
        ("table = np.ones(9999)\ndef strategy(bar, last): return table[0]", "`table`, a ndarray that cannot"),
        ("API_KEY = 'abcdef' * 4\ndef strategy(bar, last): return len(API_KEY) / 24", "looks like a secret"),
        ("strategy = eval('lambda bar, last: 1.0')", "has not kept the source"),
        ("seen = []\ndef strategy(bar, last): return seen.append(1) or float(len(seen) < 99)", "trades otherwise"),
    ],
)
def test_what_cannot_be_saved_is_refused(notebook, tmp_path, cell, message):
    run = quorum.backtest(bars=BARS["A"], rule=notebook(cell).strategy)
    with pytest.raises(quorum.QuorumError, match=message):
        run.save_book(tmp_path / "saved")
    assert not (tmp_path / "saved").exists()
