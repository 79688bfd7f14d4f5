"""The ready-made query of slippage, on a run."""

from pathlib import Path

from tests.support.cli.commands import quorum
from tests.support.cli.markets import dates, import_bars, summary_of, write_book


def test_the_way_to_a_target_is_no_slippage(tmp_path: Path) -> None:
    import_bars(tmp_path, "A@x", dates("2024-01-01", 4), [100, 100, 110, 110])
    summary_of(write_book(tmp_path, ["A@x"], "Want(LONG, take_profit=105) if bar.close == 100 else FLAT"))
    rows = quorum("data", "sql", "--query", "slippage", "--run", tmp_path / "run", "--format", "csv").out.split()
    assert {float(row.split(",")[-1]) for row in rows[1:]} == {0}
