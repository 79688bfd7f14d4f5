"""At any time, orders meet one series of an instrument's prices: the finest there is."""

import csv
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from quorum.market.frame import BAR
from quorum.schemas.base import NS_PER_S
from tests.support.cli.commands import quorum
from tests.support.cli.markets import summary_of, write_book
from tests.support.replay.venue import FLAT, IN_LONG, LONG, Row, Scene, bar, check_scene, order, quote, scenes, trade

COIN = "ABC/USD@file"
HOURS = 240
RULE = "Want(LONG, stop=bar.close * 0.995, take_profit=bar.close * 1.01) if bar.close > bar.open else FLAT"


def replayed(folder: Path, book_hours: int, files: dict[int, range]) -> tuple[list[tuple[str, ...]], dict[str, Any]]:
    """Return the fills and the summary. `files` has the hours that each file covers, by the length of its bars."""
    folder.mkdir()
    prices = (100 * np.exp(np.random.default_rng(7).normal(0, 0.002, 6 * HOURS).cumsum())).round(2)
    for length, covered in files.items():
        lines = ["time,open,high,low,close,volume"]
        for hour in covered[::length]:
            own = prices[6 * hour : 6 * (hour + length)]
            at = np.datetime64("2024-01-01T00:00") + np.timedelta64(hour, "h")
            lines.append(f"{at}Z,{own[0]},{own.max()},{own.min()},{own[-1]},{length}e9")
        (source := folder / f"{length}h.csv").write_text("\n".join(lines))
        assert quorum("import", source, "--instrument", COIN, "--into", folder / "archive").code == 0
    settings: dict[str, Any] = {"features": {"bar_s": 3600 * book_hours}, "risk": {"order_pct": 50}}
    summary = summary_of(write_book(folder, [COIN], RULE, venue={"latency_ms": 100}, **settings))
    rows = csv.DictReader((folder / "run/trades.csv").read_text().splitlines())
    return [(row["timestamp"], row["action"], row["price"]) for row in rows], summary


@pytest.mark.parametrize(("book_hours", "copies"), [(1, (4, 24)), (4, (4,)), (4, (2, 24))])
def test_coarser_copies_change_nothing(tmp_path: Path, book_hours: int, copies: tuple[int, ...]) -> None:
    fills, summary = replayed(tmp_path / "alone", book_hours, {1: range(HOURS)})
    with_copies = replayed(tmp_path / "copied", book_hours, dict.fromkeys((1, *copies), range(HOURS)))
    assert len(fills) > 10
    assert (with_copies[0], with_copies[1]["metrics"]) == (fills, summary["metrics"])


@pytest.mark.parametrize(("ending", "lasting"), [(1, 4), (4, 1)])
def test_where_one_file_ends_the_other_takes_over(tmp_path: Path, ending: int, lasting: int) -> None:
    alone, _ = replayed(tmp_path / "alone", 4, {lasting: range(HOURS)})
    both, _ = replayed(tmp_path / "both", 4, {ending: range(48), lasting: range(HOURS)})
    assert both[-10:] == alone[-10:]


@scenes(
    Scene(
        "a long bar does not repeat a low from before the order",
        [bar(0, "100 100 90 100"), bar(1, FLAT), Row(BAR, 120, (100, 100, 90, 94, 1000, 120.0 * NS_PER_S))],
        [LONG, (60, order("add", "buy", "1", limit="95"))],
        [IN_LONG],
    ),
    Scene(
        "bars fill again once the ticks have ended",
        [trade(10, 100), bar(0, FLAT), bar(1, "101 101 101 101")],
        [(20, order("in", "buy", "2"))],
        ["in filled 2 @ 101 as taker at 60s"],
    ),
    Scene(
        "trades fill once they have gone on for a minute without a quote",
        [quote(1, 99, 100), trade(100, 101), trade(160, 102), trade(161, 103)],
        [(2, order("in", "buy", "2"))],
        ["in filled 2 @ 103 as taker at 161s"],
    ),
)
def test_which_rows_fill(scene: Scene) -> None:
    check_scene(scene)
