"""A notebook's charts show the same numbers as the run's report."""

import json
import re
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import quorum
from quorum.reports.pages.chart import MAX_POINTS
from quorum.research.run import Run
from quorum.schemas.base import NS_PER_S
from tests.support.cli.commands import quorum as command
from tests.support.cli.markets import dates, import_bars, import_text, write_book

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
A = "A/USD@x"
B = "B/USD@x"
DAYS = dates("2023-03-06", 10, weekdays=True)
CLOSES = [25.0, 26, 27, 26.5, 23, 24, 23.5, 25, 24.5, 26]
"""In the shares after the split."""
SPLIT = 5
"""Index of the first day after a split of 4 for 1."""


def split_run(folder: Path, ids: list[str], wants: str) -> Run:
    traded = [close * (4 if n < SPLIT else 1) for n, close in enumerate(CLOSES)]
    rows = (f"{day},{x},{x},{x},{x},1e9\n" for day, x in zip(DAYS, traded, strict=True))
    import_text(folder, A, "date,open,high,low,close,volume\n" + "".join(rows))
    (folder / "actions.csv").write_text(f"Date,Dividends,Stock Splits\n{DAYS[SPLIT]},0,4\n")
    done = command("import", "actions", folder / "actions.csv", "--instrument", A, "--into", folder / "archive")
    assert done.code == 0, done
    import_bars(folder, B, DAYS, CLOSES[::-1])
    return quorum.backtest(write_book(folder, ids, wants), out=folder / "run")


def report_of(run: Run) -> Any:
    page = (run.folder / "report.html").read_text()
    return json.loads(page.partition('id="data">')[2].partition("</script>")[0])


def assert_same_as_report(run: Run, instrument: str) -> dict[str, Any]:
    """Compare the curves of a plot with those of the report, and return its traces by name."""
    report = report_of(run)
    traces = {each.name: each for each in run.plot(instrument).data}
    _, equity = report["equity"]
    assert traces["Book"].y.tolist() == equity["equity"]
    assert traces["Buy and hold"].y.tolist() == equity["buy_and_hold"]
    assert (-traces["Drawdown"].y).tolist() == equity["deepest_pct"]
    assert -traces["Drawdown"].y.min() == pytest.approx(run.metrics["max_drawdown_pct"], abs=1e-4)

    # Each point is drawn at a time when the book had that equity.
    rows = run.marks["time"].to_numpy().searchsorted(traces["Book"].x, "right") - 1
    assert traces["Book"].y == pytest.approx(run.marks["equity"].to_numpy()[rows])

    # Each price is the close of the report's candle at that time.
    [candles] = [each["candles"] for each in report["charts"] if each["instrument"] == instrument]
    rows = np.searchsorted(candles["time_s"], traces["Price"].x.astype(np.int64) // NS_PER_S) - 1
    assert traces["Price"].y == pytest.approx(np.take(candles["close"], rows))
    return traces


@pytest.mark.parametrize(
    ("wants", "buy", "sell"),
    [
        pytest.param("LONG if bar.close == 104 else FLAT", 27, 26.5, id="closed before"),
        pytest.param("LONG if bar.close in (108, 106) else FLAT", 26.5, 24, id="closed at the split"),
        pytest.param("LONG if bar.close in (106, 92, 96) else FLAT", 23, 25, id="held across"),
        pytest.param("LONG if bar.close in (92, 96) else FLAT", 24, 25, id="opened at the split"),
        pytest.param("LONG", 26, None, id="still open"),
    ],
)
def test_prices_and_trades_are_adjusted_for_a_split(tmp_path: Path, wants: str, buy: float, sell: float | None) -> None:
    """A rule sees prices in the shares of the start, and its orders fill on the next day."""
    traces = assert_same_as_report(split_run(tmp_path, [A], wants), A)
    exits = [price for name, trace in traces.items() if "Exit" in (name or "") for price in trace.y]
    assert traces["Price"].y.tolist() == CLOSES
    assert traces["Long entry"].y == pytest.approx([buy])
    assert exits == pytest.approx([sell] if sell else [])


def test_a_split_in_a_portfolio_changes_only_the_prices_of_its_instrument(tmp_path: Path) -> None:
    run = split_run(tmp_path, [A, B], "Want(0.4)")
    assert assert_same_as_report(run, A)["Price"].y.tolist() == CLOSES
    assert assert_same_as_report(run, B)["Price"].y.tolist() == CLOSES[::-1]


def test_a_comparison_draws_a_runs_returns_at_the_times_of_its_marks(tmp_path: Path) -> None:
    run = split_run(tmp_path, [A], "LONG")
    trace = quorum.compare(run, run).plot().data[0]
    rows = run.marks["time"].to_numpy().searchsorted(trace.x)
    assert np.array_equal(trace.x, run.marks["time"].to_numpy()[rows])
    assert trace.y == pytest.approx(100 * (run.marks["equity"].to_numpy()[rows] / run.summary.start_equity - 1))
    assert trace.y[-1] == pytest.approx(run.metrics["total_return_pct"])


@pytest.mark.slow
def test_a_long_intraday_run_is_thinned_out_as_in_its_report(tmp_path: Path) -> None:
    minutes = np.datetime64("2023-03-06T00:00") + np.arange(MAX_POINTS + 2_003).astype("timedelta64[m]")
    closes = (100 + 5 * np.sin(np.arange(len(minutes)) / 37) + np.arange(len(minutes)) % 7 / 10).round(2)
    import_bars(tmp_path, A, map(str, minutes), closes.tolist())
    run = quorum.backtest(write_book(tmp_path, [A], mark_every_min=1, features={"bar_s": 60}), out=tmp_path / "run")
    traces = assert_same_as_report(run, A)
    assert max(len(traces["Book"].x), len(traces["Price"].x)) <= MAX_POINTS < len(run.marks)
    assert traces["Book"].x[-1] == run.marks["time"].to_numpy()[-1]

    # The chart with which the run displays itself has the points of the report's overview.
    overview = report_of(run)["sheet"]["equity"]["time_s"]
    lines = re.findall(r'<polyline points="([^"]+)"', run._repr_html_())
    assert [len(points.split()) for points in lines] == [len(overview)] * 3
