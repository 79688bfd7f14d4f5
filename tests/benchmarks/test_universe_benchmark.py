"""The benchmark of a large universe trades what it says."""

from pathlib import Path

from benchmarks.universe import fills_of, write_market
from tests.support.cli.commands import quorum


def test_the_best_tenth_is_bought_after_half_a_year_and_then_every_month(tmp_path: Path) -> None:
    write_market(tmp_path, 20, 1)
    assert not quorum("replay", tmp_path / "tenth.yaml", "--out", tmp_path / "run", "--no-report").code
    days = sorted(day for day, _, _ in fills_of(tmp_path / "run"))
    assert days.count(days[0]) == 2
    assert {day[5:] for day in days} == {"07-07", "08-02", "09-01", "10-01", "11-01", "12-01"}
