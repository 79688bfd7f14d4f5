"""A book's averages start from the newest closed bars of an archive, built as the book would build them."""

from operator import attrgetter
from pathlib import Path

import pytest
from msgspec.structs import replace

from quorum.agents.desk import Desk
from quorum.agents.ingestion.indicators import bars_needed
from quorum.agents.settings import new_desk
from quorum.agents.step import on_market_data, step
from quorum.archive.reader.archive import open_archive
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.book.features import FeatureSettings
from quorum.schemas.book.strategy import StrategySettings
from quorum.schemas.errors import ArchiveError
from quorum.streams.ops.warm_up_bars import histories
from tests.support.replay.archives import BTC, DAY, ETH, archive, bar, trade

BOOK = Book(
    name="test",
    instruments=(Instrument(id=BTC), Instrument(id=ETH)),
    features=FeatureSettings(ema_fast=3, ema_slow=10, atr=10),
    strategy=StrategySettings(mode="advisory"),
)
NOW = DAY + 300 * NS_PER_MIN


def indicators(desk: Desk) -> list[object]:
    read = attrgetter("bars", "close", "ema_fast", "ema_slow", "atr", "variance", "usual_variance", "gain", "loss")
    return [read(each.market) for each in desk.instrument_list]


def missing_bars(desk: Desk) -> int:
    return max(0, bars_needed(desk.book) - min(each.market.bars for each in desk.instrument_list))


def seen(root: Path, start_ns: int) -> Desk:
    """Return a desk that has processed the archive from `start_ns` on."""
    desk = new_desk(BOOK, DAY)
    for frame in open_archive(root, BOOK, start_ns, NOW).frames():
        for row in frame.rows(0, len(frame)):
            on_market_data(desk, row)
    return desk


def desk_with_history(root: Path) -> Desk:
    desk = new_desk(BOOK, DAY)
    for history in histories(root, BOOK, NOW, "ann"):
        assert step(desk, history) == []
    return desk


def test_history_gives_the_same_indicators_as_watching_the_market(tmp_path: Path) -> None:
    """History has 40 bars, four times what the rule needs; one instrument's bars are built from its trades."""
    minutes = range(300)
    archive(
        tmp_path,
        bars=[bar(BTC, minute, 100 + minute % 17) for minute in minutes],
        trades=[trade(ETH, n, DAY + n * 20 * NS_PER_S, 50 + n % 7) for n in range(900)],
    )
    desk = desk_with_history(tmp_path)
    assert missing_bars(desk) == 0
    assert indicators(desk)[0] == indicators(seen(tmp_path, DAY + 260 * NS_PER_MIN))[0]
    assert indicators(desk)[1] == indicators(seen(tmp_path, DAY + 259 * NS_PER_MIN))[1]


def test_reports_how_many_bars_are_still_needed(tmp_path: Path) -> None:
    archive(tmp_path, bars=[bar(BTC, minute) for minute in range(293, 299)])
    (history,) = histories(tmp_path, BOOK, NOW, "ann")
    assert (history.instrument, len(history.bars)) == (BTC, 6)
    desk = new_desk(replace(BOOK, instruments=BOOK.instruments[:1]), DAY)
    assert missing_bars(desk) == 10
    step(desk, history)
    assert missing_bars(desk) == 4


def test_rejects_old_history_unless_the_market_was_closed(tmp_path: Path) -> None:
    archive(tmp_path, bars=[bar(BTC, minute) for minute in range(300)])
    monday = NOW + 3 * NS_PER_DAY
    with pytest.raises(ArchiveError, match="too long ago for averages of 10 bars"):
        histories(tmp_path, BOOK, monday, "ann")
    (history,) = histories(tmp_path, replace(BOOK, periods_per_year=252), monday, "ann")
    assert len(history.bars) == 40


def test_rejects_an_archive_without_earlier_prices(tmp_path: Path) -> None:
    archive(tmp_path, bars=[bar(BTC, 0)])
    with pytest.raises(ArchiveError, match="has no market data"):
        histories(tmp_path, BOOK, DAY - 400 * NS_PER_DAY, "ann")
