"""A book that is sized by the risk of a trade has a stop: it is refused without one, or its entries get one."""

from datetime import date, timedelta
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

import quorum
from quorum import LONG, Want, rule
from quorum.books.files import load_book
from quorum.cli.live import book_files
from quorum.reports.measures.assumptions import assumed_line
from quorum.schemas.errors import BookError
from tests.support.settings.harness import book_with

pytestmark = pytest.mark.filterwarnings("ignore::quorum.research.backtest.CaveatWarning")

CLOSES = np.r_[100 + np.arange(30) % 2, 101 - 0.8 * np.arange(1, 36)]
OPENS = np.r_[CLOSES[0], CLOSES[:-1]]
DAYS = [date(2023, 1, 2) + timedelta(n) for n in range(len(CLOSES))]
BARS = pa.table(
    {"date": DAYS, "open": OPENS, "high": np.maximum(OPENS, CLOSES), "low": np.minimum(OPENS, CLOSES), "close": CLOSES}
)
AT_RISK: dict[str, Any] = {
    "bars": BARS,
    "risk": {"risk_per_trade_pct": 1},
    "venue": {"taker_bps": 0, "slippage_bps": 0},
}


@pytest.mark.parametrize("want", [LONG, Want(LONG, stop=90), Want(LONG, stop_pct=5), Want(LONG, limit=99.9)])
@pytest.mark.parametrize("enters_from", [0, 25])
def test_a_slide_costs_the_stated_risk_with_or_without_a_stop_of_the_rule(want: Any, enters_from: int) -> None:
    @rule
    def holds(bar, last):
        return want if bar.day - 2 >= enters_from or bar.month > 1 else None

    first, *_ = quorum.backtest(rule=holds, **AT_RISK).trades.to_pylist()
    assert -1_100 < first["net_pnl"] < -800


def test_the_result_names_the_stop_that_it_has_assumed() -> None:
    risk = {"risk_per_trade_pct": 1}

    assert "2 ATRs" in assumed_line(book_with({"risk": risk}))
    assert "ATRs" not in assumed_line(book_with({"risk": risk, "exits.stop_pct": 2}))


@pytest.mark.parametrize("strategy", [{}, {"rule": "sma_cross"}, {"signal": np.ones(len(DAYS))}])
def test_a_built_in_rule_without_a_stop_is_refused(strategy: dict[str, Any]) -> None:
    with pytest.raises(BookError) as refused:
        quorum.backtest(**strategy, **AT_RISK)
    assert refused.value.code == "no_stop"
    quorum.backtest(**strategy, **AT_RISK, exits={"stop_pct": 2})


def test_a_sweep_needs_a_stop_only_in_its_rows() -> None:
    quorum.sweep(vary={"strategy.stop_atr": [2, 3]}, workers=1, **AT_RISK)
    with pytest.raises(BookError, match="stop_atr"):
        quorum.sweep(vary={"cash": [1e4, 1e5]}, workers=1, **AT_RISK)


def test_only_a_new_live_book_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "book.yaml"
    file.write_text("name: b\ninstruments: [{id: BTC/USD@x}]\nrisk: {risk_per_trade_pct: 1}\n")
    with pytest.raises(BookError) as refused:
        book_files.load_live_book(file, None, is_simulated=True)
    assert refused.value.code == "no_stop"

    running = load_book(file)
    monkeypatch.setattr(book_files, "continued_book", lambda *_, **__: running)
    assert book_files.load_live_book(file, None, is_simulated=True).risk == running.risk
