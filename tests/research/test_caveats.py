"""The terminal, Python and the pages show the same caveats, which name the user's own symbols and dates."""

import json
from html import unescape
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

from quorum import Run, backtest, columns
from quorum.reports.pages.tear_sheet import remarks_of
from tests.support.cli.commands import quorum

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
FREE = {"taker_bps": 0, "maker_bps": 0, "slippage_bps": 0, "borrow_pct": 0, "debit_pct": 0, "funding_pct": 0}
DAYS = np.busday_offset("2024-04-01", np.arange(70), "forward")
LOSS_THEN_OPEN = [1, 1, 0, 0, 1, 1, 1, 1, 1, 1]


@pytest.fixture(autouse=True)
def _in_a_new_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def run_of(closes: list[float], **arguments: Any) -> Run:
    """Replay bars of AAA that open at their close, without costs."""
    prices = dict.fromkeys(("open", "high", "low", "close"), np.array(closes, float))
    bars = pa.table({"date": DAYS[: len(closes)], **prices})
    return backtest(bars={"AAA": bars}, **({"venue": FREE} | arguments))


def test_an_open_trade_behind_the_return_is_a_caveat_and_has_its_profit() -> None:
    run = run_of([100, 100, 99, 98, 98, 98, 105, 112, 120, 130], signal=LOSS_THEN_OPEN)
    (caveat,) = run.caveats
    assert "still open (AAA, long since 2024-04-08), with +32,000.00 USD" in caveat
    closed, still_open = run.trades.to_pylist()
    assert (closed["net_pnl"], closed["open_pnl"]) == (-2_000, None)
    assert (still_open["net_pnl"], still_open["open_pnl"]) == (None, 32_000)


def test_a_small_open_trade_is_shown_but_no_caveat() -> None:
    run = run_of([100, 100, 90, 80, 80, 80, 80, 80, 80, 81], signal=LOSS_THEN_OPEN)
    assert run.caveats == ()
    assert "still open" in run.notes[-1]


def test_a_gap_between_the_signal_and_its_fill_is_no_caveat() -> None:
    assert run_of([100, 95, 95, 95, 95], signal=[1, 1, 0, 0, 0]).caveats == ()


def test_caveats_on_frames_are_the_same_wherever_they_are_shown() -> None:
    signal = pa.table({"date": DAYS[:11], "signal": [*LOSS_THEN_OPEN, 1]})  # a row more than the bars
    run = run_of([100, 100, 99, 98, 98, 98, 105, 112, 120, 130], signal=signal, report=True)
    outside, still_open = run.caveats
    assert (outside.code, still_open.code) == ("unused_labels", "open_trades")

    remarks = remarks_of(run.summary)
    assert (*remarks.caveats, *remarks.other_caveats) == run.caveats == Run(run.folder).caveats
    for shown in (str(run), unescape(run._repr_html_()), (run.folder / "report.html").read_text()):
        assert "outside the time of the bars" in shown
        assert "still open" in shown
    assert "caveats about the frames" in " ".join(quorum("audit", run.folder).out.split())


def test_the_doubt_about_fills_is_among_the_caveats() -> None:
    prices = {"open": 100.0, "high": 101.0, "low": 70.0, "close": 100.0}
    bars = pa.table({"date": DAYS[:10], **{name: [price] * 10 for name, price in prices.items()}})
    rule = columns(lambda close: {"entries": close > 0, "stop": close - 1}, frame="numpy")
    run = backtest(bars=bars, rule=rule, venue=FREE)
    assert run.caveats[0].code == "pessimistic"
    assert json.loads((run.folder / "summary.json").read_text())["caveats"] == list(run.caveats)


@pytest.mark.parametrize(("argument", "words"), [("weights", "The weights end"), ("signal", "The signal ends")])
def test_weights_or_a_signal_that_end_early_are_named_as_they_were_passed(argument: str, words: str) -> None:
    given = pa.table({"date": DAYS[[0, 10]], "AAA": [0.6, 0.3]})
    (caveat,) = run_of([100.0] * 70, **{argument: given}).caveats
    assert caveat.startswith(f"{words} on 2024-04-15")


@pytest.mark.parametrize(("values", "has_ended"), [(20, False), (10, True)])
def test_a_signal_ends_early_by_the_bars_and_not_by_the_last_mark(values: int, has_ended: bool) -> None:
    minutes = np.arange("2024-04-01T00:00", "2024-04-01T00:20", dtype="datetime64[m]").astype("datetime64[s]")
    bars = pa.table({"time": minutes, "AAA": np.full(20, 100.0)})
    signal = pa.table({"time": minutes[:values], "AAA": np.arange(values) % 2})
    assert ("series_ended" in [caveat.code for caveat in backtest(bars=bars, signal=signal).caveats]) == has_ended


def test_advice_on_frames_is_spelled_as_python_and_works() -> None:
    bars = pa.table({"date": DAYS[:30], "AAA": np.full(30, 100.0)})
    run = backtest(bars=bars, signal=[-1] * 30)
    (closes,) = run.caveats
    assert closes.startswith("AAA: ")
    assert 'execution={"at": "same_close"}' in closes
    assert 'venue={"borrow_pct": ...}' in " ".join(run.notes)

    (optimistic,) = backtest(
        bars=bars, signal=[-1] * 30, execution={"at": "same_close"}, venue={"borrow_pct": 1}
    ).caveats
    assert "is optimistic" in optimistic


def test_a_limit_that_cut_entries_names_the_first() -> None:
    (caveat,) = run_of([100.0] * 5, signal=[0, 1, 1, 0, 0], risk={"max_position_pct": 20}).caveats
    assert "1 (first in AAA on 2024-04-02)" in caveat
