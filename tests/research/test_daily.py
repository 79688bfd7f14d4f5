"""A run's figures by trading day: their dates, the cash rate, exposure, benchmarks and the chart."""

import json
import re
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

import quorum
from quorum.reports.pages.choice import read_choice
from quorum.research.run import Run
from tests.support.cli.commands import quorum as command
from tests.support.cli.markets import dates, import_bars, write_book

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
A = "A/USD@x"
B = "B/USD@x"
DAYS = dates("2023-03-06", 10, weekdays=True)
CLOSES = [100.0, 101, 103, 102, 92, 94, 93, 97, 96, 99]
RETURNS = np.diff(CLOSES) / CLOSES[:-1]
INTEREST = {"interest": {"USD": {"credit_pct": 5}}}


def replayed(folder: Path, calendar: str = "XNYS", wants: str = "LONG", **changes: Any) -> Run:
    changes.setdefault("instruments", [{"id": A, "calendar": calendar, "shortable": True}])
    return quorum.backtest(write_book(folder, [], wants, **changes), out=folder / "run")


def dated(table: Any, column: str) -> dict[str, float]:
    return {str(row["date"]): row[column] for row in table.to_pylist()}


def series(days: list[str], values: Any) -> pa.Table:
    return pa.table({"date": np.array(days, "datetime64[D]"), "value": values})


@pytest.fixture(scope="module")
def held(tmp_path_factory: pytest.TempPathFactory) -> Run:
    """A book that holds A, and watches B, which moves twice as much."""
    folder = tmp_path_factory.mktemp("held")
    import_bars(folder, A, DAYS, CLOSES)
    import_bars(folder, B, DAYS, np.append(100, 1 + 2 * RETURNS).cumprod().round(6).tolist())
    return replayed(folder, instruments=[{"id": A}, {"id": B, "traded": False}])


@pytest.mark.parametrize("calendar", ["XNYS", "XTKS", "XASX", "FOREX", "24/7"])
def test_a_daily_bar_gives_a_row_under_its_date(tmp_path: Path, calendar: str) -> None:
    import_bars(tmp_path, A, DAYS, CLOSES)
    run = replayed(tmp_path, calendar)
    assert dated(run.returns, "return") == pytest.approx(dict(zip(DAYS[1:], RETURNS, strict=True)))
    assert dated(run.positions, "A") == pytest.approx(dict.fromkeys(DAYS, 1) | {DAYS[0]: 0})
    assert [str(at)[:10] for at in run.equity["time"].to_pylist()] == DAYS
    assert (run.metrics["alpha_pct"], run.metrics["beta"]) == (0, 1)


@pytest.mark.parametrize(
    ("calendar", "hours"), [("XASX", range(-1, 5)), ("FOREX", range(-2, 22)), ("XNYS", range(15, 25))]
)
def test_a_day_that_crosses_midnight_utc_is_one_row(tmp_path: Path, calendar: str, hours: range) -> None:
    times = [
        f"{np.datetime64(day, 'm') + np.timedelta64(round(60 * hour), 'm')}Z" for day in DAYS[:5] for hour in hours
    ]
    closes = 100.0 + np.arange(len(times))
    import_bars(tmp_path, A, times, closes.tolist())
    run = replayed(tmp_path, calendar, features={"bar_s": 3_600}, mark_every_min=60)
    ends = np.append(100, closes.reshape(5, -1)[:, -1])
    assert dated(run.returns, "return") == pytest.approx(dict(zip(DAYS, np.diff(ends) / ends[:-1], strict=False)))


def test_several_markets_share_a_row_on_each_day_that_one_trades(tmp_path: Path) -> None:
    import_bars(tmp_path, A, DAYS, CLOSES)
    every = dates(DAYS[0], 12)
    import_bars(tmp_path, B, every, [50.0] * 12)
    run = replayed(tmp_path, wants="0.5", instruments=[{"id": A, "calendar": "XTKS"}, {"id": B}])
    returns = dated(run.returns, "return")
    assert (list(returns), [day for day in returns if returns[day]]) == (every[1:], DAYS[1:])
    assert dated(run.positions, "A")["2023-03-11"] == pytest.approx(46 / 96)


def test_a_week_has_the_date_of_its_last_session(tmp_path: Path) -> None:
    import_bars(tmp_path, A, dates(DAYS[0], 10, 7), CLOSES)
    fridays = [day.replace("04-07", "04-06") for day in dates("2023-03-17", 9, 7)]  # Good Friday
    run = replayed(tmp_path, features={"bar_s": 604_800})
    assert dated(run.returns, "return") == pytest.approx(dict(zip(fridays, RETURNS, strict=True)))


@pytest.mark.parametrize(("wants", "share"), [("LONG", 1), ("-0.5", 0.5)])
def test_exposure_counts_positions_that_no_mark_sees(tmp_path: Path, wants: str, share: float) -> None:
    import_bars(tmp_path, A, DAYS[:5], [100.0] * 5)
    run = replayed(tmp_path, wants=wants, strategy={"flat_before_close_min": 5})
    assert run.metrics["gross_exposure_pct"] == pytest.approx(share * 100 * 6.5 / 24)


@pytest.mark.parametrize("calendar", ["XNYS", "24/7"])
def test_interest_alone_has_no_sharpe_ratio(tmp_path: Path, calendar: str) -> None:
    import_bars(tmp_path, A, DAYS, CLOSES)
    metrics = replayed(tmp_path, calendar, "FLAT", venue=INTEREST).metrics
    assert metrics["total_return_pct"] > 0.1
    assert [metrics[name] for name in ("sharpe", "sortino", "alpha_pct", "beta")] == [None, None, 0, 0]


def test_a_run_a_sweep_and_their_verdicts_deduct_the_same_cash_rate(tmp_path: Path) -> None:
    closes = (100 * np.random.default_rng(0).normal(1, 0.01, 150).cumprod()).round(2)
    import_bars(tmp_path, A, dates(DAYS[0], 150), closes.tolist())
    run = replayed(tmp_path, "24/7", "0.1 * (bar.close > bar.open)", venue=INTEREST)
    swept = quorum.sweep(tmp_path / "book.yaml", {"cash": [100_000]}, out=tmp_path / "sweep", workers=1)
    cash = np.append(0, np.full(148, 0.05 / 365))
    excess = run.returns["return"].to_numpy() - cash, np.diff(closes) / closes[:-1] - cash
    own, market = (x.mean() / x.std(ddof=1) * 365**0.5 for x in excess)
    assert run.summary.buy_and_hold["sharpe"] == pytest.approx(market, abs=1e-6)
    assert [run.metrics["sharpe"], swept.results["sharpe"][0].as_py()] == pytest.approx([own, own], abs=1e-6)
    for folder in (run.folder, swept.folder):
        assert (figures := read_choice(folder).significance().figures)
        assert figures.sharpe == pytest.approx(own, rel=0.005)


def test_any_benchmark_gives_alpha_and_beta(held: Run) -> None:
    gapped = series(DAYS[:3] + DAYS[4:], CLOSES[:3] + CLOSES[4:])
    assert [held.against(each).beta for each in (None, "A", held, held.folder, gapped)] == [1] * 5
    assert "on 8 of the run's 9 days" in held.against(gapped).sentence
    assert held.against(B).beta == 0.5
    assert held.against(series(DAYS[1:], RETURNS - 0.001)).alpha_pct == pytest.approx(36.5)


def test_the_command_takes_a_file_as_the_benchmark(held: Run) -> None:
    result = command("compare", held.folder, "--benchmark", held.folder.parent / "B-USD.csv", "--json")
    assert {"metric": "beta", "book": 0.5, "benchmark": 1} in json.loads(result.out)["metrics"]
    assert re.search(r"Beta\W+0\.50\W+1\.00", command("compare", held.folder, "--benchmark", "B").out)


@pytest.mark.parametrize(
    ("given", "error"),
    [
        ("QQQ", "QQQ is no file, no run, and not one instrument"),
        (CLOSES, "a series with dates"),
        (series(dates("2020-01-01", 10), CLOSES), "it lacks 2023-03-07"),
        (series(DAYS[1:], 100 * RETURNS), "on 2023-03-10; pass prices, or returns as fractions"),
        (series(DAYS, [*CLOSES[:9], 0]), "no price above zero on 2023-03-17"),
        (series(DAYS[:1] + DAYS[:9], CLOSES), "two rows for one time on 2023-03-06"),
    ],
)
def test_a_benchmark_that_cannot_be_aligned_is_refused(held: Run, given: object, error: str) -> None:
    with pytest.raises(quorum.QuorumError, match=error):
        held.against(given)


def test_a_run_draws_itself_without_scripts_or_links(held: Run) -> None:
    page = held._repr_html_()
    assert page.count("<polyline") == 3
    assert not re.search("<script|src=|href=|nan", page[page.index("<svg") :])
    assert "Sketch" not in repr(held)
