"""What a new book learns from an archive: its instruments, their bar lengths, and its texts."""

from pathlib import Path

from quorum.connectors.store.protocol import FolderStore
from quorum.importers.checks.inventory import take_inventory
from tests.support.replay.archives import BTC, ETH, archive, bar, news, trade


def test_inventory_lists_text_keys_and_markets(tmp_path: Path) -> None:
    hours = [bar(ETH, minute) for minute in range(540, 960)]
    found = take_inventory(
        FolderStore(archive(tmp_path, bars=[*(bar(BTC, minute) for minute in range(1440)), *hours], news=[news("a")]))
    )
    assert found.text_keys == ("BTC",)
    assert [(key, len(market.times)) for key, market in found.markets.items()] == [(BTC, 1440), (ETH, 420)]


def test_a_market_with_only_trades_has_no_bar_interval(tmp_path: Path) -> None:
    found = take_inventory(FolderStore(archive(tmp_path, trades=[trade(number=i, price=10.5) for i in range(3)])))
    assert found.markets[BTC].interval_ns == 0


def test_a_market_with_two_bar_intervals_has_the_shorter(tmp_path: Path) -> None:
    hours = [(*bar(BTC, 60 * hour)[:-1], 3600 * 10**9) for hour in range(24 * 10)]
    bars = [bar(BTC, minute) for minute in range(600)]
    market = take_inventory(FolderStore(archive(tmp_path, bars=[*bars, *hours]))).markets[BTC]
    assert (len(market.times), market.interval_ns) == (600, 60 * 10**9)
