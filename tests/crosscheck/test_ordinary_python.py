"""Strategies that call TA-Lib, scikit-learn and an optimizer trade as in a plain loop, and on paper."""

import inspect
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from quorum import Bar, history, portfolio, rule
from quorum.replay.rule_check import check_rule
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.code import Code
from quorum.schemas.events.execution import OrderFilled
from quorum.strategies.host.loading import load_file, rule_in
from tests.support.agents.backtests import daily_book, days, replayed
from tests.support.crosscheck.peers import MISSING_PEER
from tests.support.simulation.hostile import frame_of
from tests.support.streams.transports.embedded.killed import fills_across_kills

pd, talib, linear_model, optimize = (
    pytest.importorskip(name, reason=MISSING_PEER)
    for name in ("pandas", "talib", "sklearn.linear_model", "scipy.optimize")
)

_MOVES = np.random.default_rng(1).normal(0, [0.005, 0.01, 0.015], (800, 3))
_DATES = pd.date_range("2024-01-01", periods=400, tz="UTC")
OPENS, CLOSES = (pd.DataFrame(100 * np.exp(_MOVES.cumsum(0))[n::2], _DATES, [*"ABC"]).round(2) for n in (0, 1))
SIXTY_DAYS = history(60)


def market(symbols: str) -> list[Any]:
    prices = ([(o, max(o, c), min(o, c), c) for o, c in zip(OPENS[x], CLOSES[x], strict=True)] for x in symbols)
    return [bar for k, bars in enumerate(prices) for bar in days(*bars, of=k)]


class Rsi:
    def __call__(self, closes: Any) -> int:
        return int(talib.RSI(closes.to_numpy(), 5)[-1] < 50)


class RefittedMonthly:
    model: Any = None

    def __call__(self, closes: Any) -> int:
        returns = closes.pct_change().dropna().to_numpy()
        if closes.index[-1].is_month_end:
            self.model = linear_model.LinearRegression().fit(returns[:-1, None], returns[1:])
        return int(np.sign(self.model.predict(returns[-1:, None])[0])) if self.model else 0


@pytest.mark.parametrize("signal", [Rsi, RefittedMonthly])
def test_a_rule_equals_a_plain_loop(signal: Callable[[], Callable[[Any], int]]) -> None:
    ours = signal()
    plain = signal()

    @rule
    def wanted(bar: Bar, last: float, past: Any = SIXTY_DAYS) -> int:
        return ours(past.frame().close)

    done = replayed(daily_book(risk={"order_quantity": 10}), wanted, market("A"))
    cash = 100_000.0
    held = 0
    for n in range(1, len(CLOSES)):
        change = 10 * plain(CLOSES.A.iloc[:n].tail(60)) - held
        cash = cash - change * OPENS.A.iloc[n]
        held = held + change
    assert len(done.fills()) > 50
    assert float(done.loop.desk.accounts.cash) == pytest.approx(cash, abs=1e-6)
    assert done.held().get("A", 0) == held


def least_variance(closes: Any) -> Any:
    risk = (100 * closes.pct_change()).cov().to_numpy()
    invested = {"type": "eq", "fun": lambda w: w.sum() - 0.9}
    found = optimize.minimize(lambda w: w @ risk @ w, [0.3] * 3, bounds=[(0, 0.6)] * 3, constraints=invested)
    return pd.Series(found.x, closes.columns)


def test_an_optimized_portfolio_equals_a_plain_loop() -> None:
    @portfolio(every="month")
    def wanted(day: Any, past: Any = SIXTY_DAYS) -> Any:
        return least_variance(past.frame()) if len(past["A"]) > 20 else None

    done = replayed(daily_book("ABC"), wanted, market("ABC"))
    cash = 100_000.0
    held = 0 * CLOSES.iloc[0]
    for n in np.flatnonzero(_DATES.is_month_end):
        equity = cash + held @ CLOSES.iloc[n]
        change = least_variance(CLOSES.iloc[: n + 1].tail(60)) * equity // CLOSES.iloc[n] - held
        cash = cash - change @ OPENS.iloc[n + 1]
        held = held + change
    assert float(done.loop.desk.accounts.cash) == pytest.approx(cash, abs=1e-6)
    assert done.held() == held.to_dict()


def test_the_documented_refit_keeps_its_model_across_restarts() -> None:
    page = (Path(__file__).parents[2] / "docs/strategies.md").read_text("utf-8")
    code = Code.of("mine.py", next(x for x in re.findall(r"```python\n(.*?)```", page, re.DOTALL) if "sklearn" in x))
    found = dict(check_rule(daily_book(strategy={"rule": code}), code, frame_of(market("A"), ("A/USD@x",)), []))
    assert "restarts" in found
    assert "note" not in found, "it has never wanted a position"


IMPORTS = "from typing import Any\nimport numpy as np, pandas as pd\nfrom quorum import history, portfolio, rule\n"
RULE = "@rule\ndef wanted(bar, last, past=history(60), signal={}()):\n    return signal(past.frame().close)\n"
PORTFOLIO = """
@portfolio(every="month")
def wanted(day, past=history(60)):
    return least_variance(past.frame()) if len(past["A"]) > 20 else None
"""


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("library", "part", "strategy", "symbols"),
    [
        ("import talib", Rsi, RULE.format("Rsi"), "A"),
        ("from sklearn import linear_model", RefittedMonthly, RULE.format("RefittedMonthly"), "A"),
        ("from scipy import optimize", least_variance, PORTFOLIO, "ABC"),
        (
            "import talib\nfrom quorum import columns",
            Rsi,
            "@columns\ndef wanted(df):\n    return talib.RSI(df.close, 5) < 50\n",
            "A",
        ),
    ],
    ids=["ta-lib", "scikit-learn", "optimizer", "columns"],
)
def test_paper_equals_a_replay_across_kills(library: str, part: Any, strategy: str, symbols: str) -> None:
    """One kill comes in the middle of a month, when only the saved state has the model, and one at a month's end."""
    code = Code.of("mine.py", "\n".join([IMPORTS, library, inspect.getsource(part), strategy]))
    book = daily_book(symbols, strategy={"rule": code})
    frame = frame_of(market(symbols), tuple(each.id for each in book.instruments)).cut(0, 125 * len(symbols))
    replay = replayed(book, rule_in(code, load_file(code)), frame).of(OrderFilled)
    paper = fills_across_kills(book, [frame.event(row, "", 0) for row in range(len(frame))], kills=(45, 91))
    assert len(replay) > 10
    ours, theirs = (
        sorted((x.occurred_at // NS_PER_DAY, x.key, x.side, x.quantity, x.price) for x in each)
        for each in (paper, replay)
    )
    assert ours == theirs
