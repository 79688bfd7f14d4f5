"""What a new book learns from an archive: lot sizes, trading hours and rare moves."""

from __future__ import annotations

from decimal import Decimal
from pathlib import Path

import numpy as np
import pytest

from quorum.archive.inspection.inventory import step_of, take_inventory
from quorum.connectors.store.protocol import FolderStore
from tests.replay.archives import BTC, ETH, archive, bar, news, trade


def test_size_step_ignores_float_noise_and_is_none_for_computed_sizes() -> None:
    assert step_of(np.array([13441.148975479995, 0.1 + 0.2])) == Decimal("1E-8")
    assert step_of(np.array([0.1234567890123456])) is None
    assert step_of(np.array([])) is None


def test_inventory_lists_text_keys_and_which_markets_are_always_open(tmp_path: Path) -> None:
    hours = [bar(ETH, minute) for minute in range(540, 960)]
    found = take_inventory(
        FolderStore(archive(tmp_path, bars=[*(bar(BTC, minute) for minute in range(1440)), *hours], news=[news("a")]))
    )
    assert found.text_keys == ("BTC",)
    assert [(key, market.is_always_open) for key, market in found.markets.items()] == [(BTC, True), (ETH, False)]


def test_a_market_with_only_trades_has_no_bar_interval(tmp_path: Path) -> None:
    found = take_inventory(FolderStore(archive(tmp_path, trades=[trade(number=i, price=10.5) for i in range(3)])))
    assert found.markets[BTC].interval_ns == 0


def test_rare_moves_cover_the_whole_span_and_ignore_a_bad_price(tmp_path: Path) -> None:
    closes = [100 + (5 if i < 1_000 else 0.01) * (i % 2) for i in range(3_000)]
    closes[2_000] = 10_000
    bars = [bar(BTC, minute, close) for minute, close in enumerate(closes)]
    market = take_inventory(FolderStore(archive(tmp_path, bars=bars))).markets[BTC]
    assert market.rare_move_pct == pytest.approx(5)


def test_a_market_with_two_bar_intervals_is_still_always_open(tmp_path: Path) -> None:
    hours = [(*bar(BTC, 60 * hour)[:-1], 3600 * 10**9) for hour in range(24 * 10)]
    bars = [bar(BTC, minute) for minute in range(600)]
    market = take_inventory(FolderStore(archive(tmp_path, bars=[*bars, *hours]))).markets[BTC]
    assert (market.is_always_open, market.interval_ns) == (True, 60 * 10**9)
