"""A replay of a lake omits and counts the records that the live system refused."""

from collections.abc import Sequence
from pathlib import Path

import pytest
from msgspec.structs import replace

from quorum.archive.reader.archive import open_archive
from quorum.connectors.store.protocol import FolderStore
from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event, market_id
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.codec import encode
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.operations import RecordRefused
from quorum.schemas.events.texts import TweetPosted
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.sequencer.intake import Intake
from tests.support.lake.lakes import START_NS, fill, kafka_record
from tests.support.replay.archives import sequence

KEY = "BTC/USDT@binance"
BOOK = Book(name="btc", instruments=(Instrument(id=KEY),))


def tick(number: int, price: float = 100.0, late_s: int = 0, key: str = KEY) -> TradeTicked:
    at = START_NS + number * NS_PER_S
    return TradeTicked(
        id=market_id(key, "trade", number),
        key=key,
        occurred_at=at,
        observed_at=at + late_s * NS_PER_S,
        price=price,
        size=1,
    )


def lake_of(root: Path, events: Sequence[Event], *, written_s: int = 60, live: bool = True) -> Path:
    """Write events of one topic partition as an archiver does, with dead letters if a sequencer was `live`."""
    written = START_NS + written_s * NS_PER_S
    intake = Intake([BOOK])
    letters = list[RecordRefused]()
    for offset, event in enumerate(events):
        topic = "tweets" if isinstance(event, TweetPosted) else "ticks"
        result = intake.accept(RawRecord(topic, 0, offset, written // NS_PER_MS, encode(event)), written)
        if isinstance(result, RecordRefused):
            letters += result, replace(result, observed_at=written + 1)  # of two sequencers
    store = FolderStore(root)
    topic = "tweets" if isinstance(events[0], TweetPosted) else "ticks"
    fill(store, topic, 0, [(0, len(events), [kafka_record(offset, event) for offset, event in enumerate(events)])])
    if live and letters:
        fill(
            store, "dead-letters", 0, [(0, len(letters), [kafka_record(n, letter) for n, letter in enumerate(letters)])]
        )
    return root


def prices(root: Path) -> tuple[list[float], dict[str, int], int]:
    source = open_archive(root, BOOK)
    found = [row[5] for row in sequence(source)]
    return found, source.refused, source.contradicting


def test_keeps_the_first_written_of_conflicting_records_like_the_live_system(tmp_path: Path) -> None:
    """The second record has the earlier observation time, so it comes first in replay order."""
    wrong = replace(tick(2, 999.0), observed_at=tick(1).observed_at, occurred_at=tick(1).observed_at)
    root = lake_of(tmp_path, [tick(1), tick(2, 101.0), wrong, tick(3, 102.0)])
    assert prices(root) == ([100.0, 101.0, 102.0], {"conflict": 1}, 0)


def test_keeps_the_first_observed_of_conflicting_records_without_a_sequencer(tmp_path: Path) -> None:
    root = lake_of(tmp_path, [tick(1), tick(2, 101.0), tick(2, 999.0, late_s=1), tick(3, 102.0)], live=False)
    assert prices(root) == ([100.0, 101.0, 102.0], {}, 1)


def test_omits_stale_and_future_records_like_the_live_system(tmp_path: Path) -> None:
    root = lake_of(tmp_path, [tick(-2000), tick(1, 101.0), tick(500)])
    assert prices(root) == ([101.0], {"invalid": 1, "stale": 1}, 0)


def test_keeps_records_of_instruments_that_no_live_book_traded(tmp_path: Path) -> None:
    root = lake_of(tmp_path, [tick(1), tick(1, 7.0, key="ETH/USDT@binance")])
    source = open_archive(root, Book(name="eth", instruments=(Instrument(id="ETH/USDT@binance"),)))
    assert ([row[5] for row in sequence(source)], source.refused) == ([7.0], {})


@pytest.mark.parametrize("live", [True, False])
def test_keeps_the_first_version_of_a_text_that_was_resent(live: bool, tmp_path: Path) -> None:
    at = START_NS
    first = TweetPosted(id="1", key="BTC", occurred_at=at, observed_at=at + 1, author="a", text="up")
    root = lake_of(
        tmp_path / "tweets", [first, replace(first, text="down", observed_at=at + 1 + (not live))], live=live
    )
    lake_of(root, [tick(1)], live=False)
    assert [text.text for text in open_archive(root, BOOK).texts()] == ["up"]  # type: ignore[attr-defined]
