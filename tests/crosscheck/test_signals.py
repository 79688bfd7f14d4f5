"""Frames of pandas and polars as bars, signals and series."""

from __future__ import annotations

from pathlib import Path

import pytest

import quorum as api
from tests.research.test_frames import WANTED, check_signal, week

pd, pl = (pytest.importorskip(name, reason="run `make crosscheck`") for name in ("pandas", "polars"))
pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("zone", [None, "America/New_York"])
def test_pandas_has_its_times_in_the_index(zone: str | None) -> None:
    check_signal(None, pd.DataFrame(week() | WANTED).set_index("Date").rename_axis(None).tz_localize(zone))


def test_polars_may_have_several_symbols() -> None:
    frame = pl.DataFrame(week() | WANTED | {"symbol": ["B"] * 8})
    check_signal(None, pl.concat([frame, frame.with_columns(symbol=pl.lit("A"), wanted=pl.col("wanted") * 0)]))


def test_a_column_with_another_index_is_never_matched_by_position() -> None:
    frame = pd.DataFrame(week()).set_index("Date")
    up = (frame.Close > 100.3)[::-1]
    with pytest.raises(api.QuorumError, match="the index of bars"):
        api.replay(bars=frame, signal=up)
    run = api.replay(bars=frame, rule="follow_signal", series={"signal": up}, report=False)
    assert run.fills.column("price").to_pylist() == pytest.approx([100.625], abs=0.03)
