"""A sweep's shortcut has the core's outcome in every field, or gives up."""

from __future__ import annotations

import sys
from pathlib import Path
from random import Random
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from quorum.replay.settings import Sources
from quorum.replay.synthetic.random_bars import Bars, bars_table
from quorum.research.books import changed_settings
from quorum.research.experiments import plain_books
from quorum.research.experiments.sweep import SharedData, book_with, settings_of, sweep
from quorum.research.frames.archive import Frames
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN
from quorum.schemas.book.book import Book
from quorum.schemas.book.parse import with_values
from quorum.schemas.errors import QuorumError
from quorum.storage.book.files import build_book
from quorum.strategies.library import library
from tests.support.pinned import pinned

NAME, ROWS, BOOKS = "X/USD@test", 120, 25
BOOK: dict[str, Any] = pinned(
    {
        "name": "plain",
        "instruments": [{"id": NAME, "tick_size": "0.01"}],
        "features": {"ema_fast": 2, "ema_slow": 9},
        "strategy": {"mode": "advisory"},
    }
)
CHOICES: dict[str, list[Any]] = {
    "cash": [100_000, 100_000, "12345.678", 10**8, 150, 10**11],
    "periods_per_year": [365, 252],
    "instruments.0.lot_size": ["0.0001", "0.001", "0.25", 1, "0.00000001"],
    "instruments.0.tick_size": ["0.01", "0.01", "0.25", "0.000001", None, None],
    "instruments.0.multiplier": [1, 1, 5, "0.01"],
    "instruments.0.min_notional": [0, 0, 10, 100],
    "instruments.0.shortable": [True, False],
    "features.ema_fast": [1, 2, 3],
    "features.ema_slow": [4, 9, 30],
    "risk.order_pct": [1, 10, 17.3, 24.5],
    "risk.order_quantity": [None, None, 1, "2.5"],
    "risk.max_position_pct": [25, 100, None],
    "risk.max_price_age_s": [60, 300, 10**6],
    "venue.taker_bps": [0, 0.125, 7.5, 10],
    "venue.slippage_bps": [0, 1, 33.3],
    "venue.latency_ms": [0, 0, 100, 100, 5_999, 6_000],
    "venue.max_volume_pct": [None, 10, 10, 0.01],
}


def market(folder: Path, seed: int, bar_min: int = 1, volume: float = 1e5) -> Sources:
    """Write bars with holes, gaps and still prices. Every third market has a past to warm up on."""
    draw = np.random.default_rng(seed)
    steps = draw.choice([1, 2, 3, 4, 6, 7, 90], ROWS, p=[0.82] + 6 * [0.03])
    times = 15_000 * NS_PER_DAY + steps.cumsum() * bar_min * NS_PER_MIN
    moves = draw.normal(0, draw.choice([0.002, 0.01, 0.1]), 2 * ROWS) * (draw.random(2 * ROWS) < 0.7)
    moves[: draw.integers(30)] = 0
    prices = (100 * np.exp(moves.cumsum())).round(draw.choice([0, 2, 8, 14])).reshape(2, -1, order="F").copy()
    volumes = draw.uniform(volume, 100 * volume, ROWS)
    bars = Bars(times, prices[0], prices.max(axis=0), prices.min(axis=0), prices[1], volumes)
    pq.write_table(bars_table(bars, NAME, bar_min), folder / "bars.parquet")
    return Sources(archive=folder / "bars.parquet", start_ns=int(times[20]) if seed % 3 == 2 else None)


@pytest.mark.slow
@pytest.mark.sample(25)
@pytest.mark.parametrize("seed", range(200))
def test_random_books_have_the_outcome_of_the_core(seed: int, tmp_path: Path) -> None:
    choose = Random(seed).choice
    bar_min, taken = choose([1, 1, 60, 1_440]), 0
    shared = SharedData(market(tmp_path, seed, bar_min), book_with(BOOK, {}))
    for _ in range(BOOKS):
        setting = {path: choose(values) for path, values in CHOICES.items()}
        setting |= {"features.bar_s": 60 * bar_min, "mark_every_min": min(1_440, bar_min * choose([1, 7, 60]))}
        book = build_book(with_values(BOOK, setting), tmp_path / "book.yaml")
        if found := shared.by_shortcut(book, setting):
            taken += 1
            assert found == shared.outcome(book, setting), setting
    assert taken


@pytest.mark.slow
@pytest.mark.sample(5)
@pytest.mark.parametrize("seed", range(72))
def test_signals_on_fitted_books_have_the_outcome_of_the_core(
    seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def build(book: object, archive: Path | None, **changes: object) -> Book:
        return build_book(*changed_settings(book, "follow_signal", None, changes, archive))

    monkeypatch.chdir(tmp_path)
    draw, choose = np.random.default_rng(seed), Random(seed).choice
    days = np.busday_offset(
        np.datetime64("2023-03-13"), np.arange(ROWS), holidays=["2023-04-07", "2023-05-29", "2023-06-19", "2023-07-04"]
    )
    hours = (days[:, None] + np.arange(810, 1_200, 60).astype("timedelta64[m]")).ravel()[:ROWS]  # New York's sessions
    times = (days, hours, days[0] + np.arange(ROWS))[seed % 3].astype("datetime64[ns]")
    prices = (50 * np.exp(draw.normal(0, 0.01, 2 * ROWS).cumsum())).round(choose([2, 14])).reshape(-1, 2).T
    bars = {"open": prices[0], "high": prices.max(axis=0), "low": prices.min(axis=0), "volume": [1e7] * ROWS}
    is_kept = draw.random(ROWS) < choose([1, 1, 0.9])
    frames = Frames(
        pa.table({"time": times, "close": prices[1]} | choose([bars, bars, {}])).filter(is_kept), None, build
    )
    steps = [draw.choice([*levels, np.nan, np.nan], ROWS) for levels in ([0, 1], [-1, 0, 1], [-1, -0.3, 0, 0.5, 1])]
    frames.add_signal([*steps, 0.5 + draw.normal(0, 0.003, ROWS).cumsum()][seed % 4][is_kept])
    book = build(frames.book, archive := frames.saved())
    shared = SharedData(Sources(archive=archive, start_ns=choose([None, int(times[20])])), book)
    assert shared.by_shortcut(book, {}) == shared.outcome(book, {})
    for _ in range(5):
        setting = {
            path: choose(values) for path, values in CHOICES.items() if "ema" not in path and choose([True, False])
        }
        if found := shared.by_shortcut(book := build(frames.book, archive, **setting), setting):
            assert found == shared.outcome(book, setting), setting


@pytest.mark.parametrize(
    "setting",
    [
        {"strategy.stop_atr": 2},
        {"exits.max_hold_min": 5},
        {"breakers.max_losing_streak": 2},
        {"execution.style": "limit"},
        {"venue.min_fee": 1},
        {"instruments.0.price_limits_pct": [10]},
        {"instruments.0.same_day_sale": False},
        {"instruments.0.kind": "perpetual"},
        {"features.bar_s": 120},
        {"risk.max_orders_per_day": 2},
        {"risk.max_position_pct": 5},
        {"venue.max_volume_pct": 0.0001},
        {"cash": 10**12},
    ],
    ids=str,
)
def test_leaves_unknown_settings_limits_and_overflows_to_the_core(setting: dict[str, Any], tmp_path: Path) -> None:
    shared = SharedData(market(tmp_path, 0), book_with(BOOK, {}))
    assert shared.by_shortcut(book_with(BOOK, {}), {})
    assert shared.by_shortcut(book_with(BOOK, setting), setting) is None


@pytest.mark.parametrize(
    ("volume", "pct", "is_taken"),
    [("units", 1, True), ("notional", 1, False), ("notional", 100, True), ("ticks", 0.0001, True)],
)
def test_reads_volume_as_the_core_does(volume: str, pct: float, is_taken: bool, tmp_path: Path) -> None:
    setting: dict[str, Any] = {"instruments.0.volume": volume, "venue.max_volume_pct": pct}
    shared, book = SharedData(market(tmp_path, 0), book_with(BOOK, {})), book_with(BOOK, setting)
    assert shared.by_shortcut(book, setting) == (shared.outcome(book, setting) if is_taken else None)


def test_leaves_bars_without_volume_to_the_core(tmp_path: Path) -> None:
    setting: dict[str, Any] = {"venue.max_volume_pct": None}
    book = book_with(BOOK, setting)
    assert SharedData(market(tmp_path, 0, volume=0), book).by_shortcut(book, {}) is None


def test_leaves_a_users_file_to_the_core_whatever_its_name(tmp_path: Path) -> None:
    (tmp_path / "ema_cross.py").write_text(library()["ema_cross"].source.replace("12", "3"))
    book = build_book(with_values(BOOK, {"strategy.rule": "ema_cross.py"}), tmp_path / "book.yaml")
    assert SharedData(market(tmp_path, 0), book).by_shortcut(book, {}) is None


def test_a_sweep_has_the_same_outcomes_without_numba(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    settings, sources = settings_of({"features.ema_slow": [4, 6, 8, 10, 6_000]}), market(tmp_path, 0)
    compiled = list(sweep(BOOK, settings, sources, workers=1))
    for name in ("numba", "quorum.research.experiments.sweep_shortcut"):
        monkeypatch.setitem(sys.modules, name, None)
    assert list(sweep(BOOK, settings, sources, workers=1)) == compiled


def test_a_sweep_fails_if_the_core_does_not_confirm_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    settings, sources = settings_of({"venue.min_fee": [50, 60, 70, 80]}), market(tmp_path, 0)
    monkeypatch.setattr(plain_books, "_has_only", lambda *_: True)
    with pytest.raises(QuorumError, match="shortcut and a replay disagree"):
        list(sweep(BOOK, settings, sources, workers=1))
