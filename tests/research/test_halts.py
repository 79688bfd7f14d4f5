"""Breakers and the volume cap on daily bars, from frames to fills."""

from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest

import quorum
from quorum import FLAT, LONG, SHORT
from tests.support.research.sizes import FREE, Row, answering, bars_of, quantities, replayed

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")

CLOSING = {"max_daily_loss_pct": 2, "responses": {"daily_loss": "close"}}
FALL: list[Row] = [100, 100, (100, 95), 95, (96, 97), (98, 97), 97]
"""It trips the breaker on 3 March, which then halts 4 March."""


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def sides_and_prices(run: quorum.Run) -> list[tuple[str, float]]:
    return [(each["action"], each["price"]) for each in run.fills.to_pylist()]


def test_a_closing_breaker_halts_one_day() -> None:
    run = replayed(answering([LONG]), FALL, breakers=CLOSING)
    assert sides_and_prices(run) == [("BUY", 100), ("SELL", 95), ("BUY", 96)]


@pytest.mark.parametrize(
    ("newest", "after_reset"), [(SHORT, [("SELL", 97)]), (FLAT, []), (0.5, [("BUY", 97)]), (LONG, [("BUY", 97)])]
)
def test_a_reset_enters_only_the_newest_target_and_only_at_its_auction(newest: float, after_reset: list[Any]) -> None:
    run = replayed(answering([LONG, LONG, LONG, newest]), FALL, breakers=CLOSING, execution={"at": "close"})
    assert sides_and_prices(run) == [("BUY", 100), ("SELL", 95), *after_reset]


@pytest.mark.parametrize("at", ["now", "open"])
@pytest.mark.parametrize("panic", [4.5, 25.0])
def test_a_fill_inside_its_bar_raises_no_alarm(panic: float, at: str) -> None:
    run = replayed(answering([0.1, FLAT, 0.1, FLAT]), [10, (panic, 10), 10, 10, 10, 10], execution={"at": at})
    assert len(run.fills) == 4


def test_a_sale_at_an_open_does_not_count_against_a_later_bar() -> None:
    thin = bars_of([100] * 8, "A").set_column(6, "volume", pa.array([10_500.0] * 8))
    run = quorum.backtest(
        bars=pa.concat_tables([thin, bars_of([100] * 8, "B")]),
        rule=answering([2, 2, FLAT, FLAT, FLAT, SHORT], [FLAT, FLAT, LONG]),
        instruments=[{"id": f"{each}@file", "lot_size": 1, "shortable": True} for each in "AB"],
        risk={"max_exposure_pct": 100},
        venue=FREE | {"max_volume_pct": 10},
    )
    assert quantities(run) == [1_000, -1_000, 500, -500]
