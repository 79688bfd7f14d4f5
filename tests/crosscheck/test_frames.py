"""The tables of the Python API convert to pandas and polars, which only this environment has."""

from pathlib import Path
from typing import Any

import pytest

import quorum
from tests.support.cli.commands import EXAMPLES

ALWAYS_IN = {"mode": "advisory", "stop_atr": None, "take_profit_atr": None}


@pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
@pytest.mark.parametrize("library", ["pandas", "polars"])
def test_a_data_frame_keeps_rows_times_and_missing_values(library: str, tmp_path: Path) -> None:
    module = pytest.importorskip(library, reason=f"{library} is installed by `make crosscheck`")
    run = quorum.backtest(
        EXAMPLES / "btc.yaml",
        rule="ema_trend",
        strategy=ALWAYS_IN,
        analysts={"models": []},
        end="2024-01-03",
        out=tmp_path,
        report=False,
    )
    for table in (run.metrics, run.marks, run.orders, run.fills, run.trades):
        frame = getattr(table, f"to_{library}")()
        assert (type(frame), frame.shape) == (module.DataFrame, table.shape)
    assert "UTC" in str(frame["opened_at"].dtype)
    assert run.summary.open_trades == 1
    assert frame["net_pnl"].mean() == pytest.approx(run.metrics["expectancy"])


@pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
def test_the_three_lines_of_the_readme_trade_and_leave_no_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    root = Path(__file__).parents[2]
    blocks = (root / "README.md").read_text("utf-8").split("```")
    (example,) = (each.removeprefix("python") for each in blocks if "quorum.backtest(bars=" in each)
    monkeypatch.chdir(tmp_path)
    Path("examples").symlink_to(root / "examples")
    names: dict[str, Any] = {
        "pd": pytest.importorskip("pandas", reason="pandas is installed by `make crosscheck`"),
        "quorum": quorum,
    }
    exec(example, names)
    assert (len(names["run"].trades) > 5, [each.name for each in tmp_path.iterdir()]) == (True, ["examples"])
