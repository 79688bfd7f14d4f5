"""Rows with which a vendor fills holidays are no sign of a wrong calendar."""

from pathlib import Path

from tests.support.importers.instruments.user import User, bars
from tests.support.runs.caveats import caveat_codes


def test_a_repeated_close_on_a_holiday_raises_no_alarm(tmp_path: Path) -> None:
    user = User(tmp_path)
    days = ["2024-04-29", "2024-04-30", "2024-05-02", "2024-05-03"]
    user.imports({"BMW.DE.csv": bars(days, [100, 101, 102, 103]) + "2024-05-01,101,101,101,101,0\n"})
    user.new()
    assert "outside_sessions" not in caveat_codes(user.replay())
