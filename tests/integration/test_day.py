"""One day of data end to end: an exchange feed and a news folder, Kafka, the archiver, the lake, and a replay."""

import asyncio
import json
from contextlib import ExitStack
from pathlib import Path
from random import Random

import msgspec
import pytest

from quorum.connectors.feeds.settings import FilesFeed
from quorum.connectors.store.opening import open_store
from quorum.schemas.base import NS_PER_DAY, NS_PER_MS, NS_PER_S, Event
from quorum.schemas.codec import decode
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.feeds.feed_runner import FeedRunner
from quorum.streams.workers.feeds.file_feed import Files
from tests.support.cli.commands import quorum
from tests.support.connectors.feeds.servers import Binance, Item
from tests.support.integration.feeding import fed
from tests.support.integration.lakes import PLACES, archiving, assert_same, behind, on_kafka, wait_for

pytestmark = pytest.mark.nightly

DAY_NS = 1_704_240_000 * NS_PER_S
"""Start of 2024-01-03 UTC, in nanoseconds."""
TRADES = 2_880
EVERY_MS = NS_PER_DAY // NS_PER_MS // TRADES
KEY = "BTC/USDT@binance"
STORIES = 24
BOOK = """
name: day
archive: {archive}
instruments:
  - {{id: {key}, lot_size: 0.0001, tick_size: 0.01}}
features: {{bar_s: 300, ema_fast: 5, ema_slow: 20}}
models: {{vader: {{kind: vader}}, trend: {{kind: trend}}}}
analysts: {{models: [vader, trend], every_min: 15}}
consensus: {{agree: 1}}
strategy: {{mode: override, override_confidence: 0.0}}
risk: {{order_pct: 10.0, max_position_pct: 25.0, max_exposure_pct: 100.0, max_price_age_s: 300}}
venue: {{max_volume_pct: 10.0}}
"""


def trades() -> list[Item]:
    """Return a day of trades in Binance's format: a random walk with three long swings, so that the book trades."""
    rng = Random(3)
    price = 42_000.0
    rows = []
    for n in range(TRADES):
        price += rng.gauss(0, 9) + (4 if (n // 480) % 2 else -4)
        at = DAY_NS // NS_PER_MS + n * EVERY_MS
        trade = {"e": "trade", "E": at, "T": at, "s": "BTCUSDT", "t": 3_000_000 + n, "p": f"{price:.2f}"}
        rows.append(trade | {"q": f"{rng.uniform(0.01, 2):.4f}", "m": rng.random() < 0.5})
    return rows


def stories(path: Path) -> None:
    words = ("rallies to a record high, investors delighted", "plunges, fears of a crash grow", "trades sideways")
    with path.open("w") as file:
        for hour in range(STORIES):
            story = {"ts": DAY_NS // NS_PER_S + hour * 3_600 + 61, "source": "wire", "url": f"https://wire.test/{hour}"}
            file.write(json.dumps(story | {"title": f"Bitcoin {words[hour % 3]} ({hour})", "text": "Bitcoin."}) + "\n")


class PastHost(FeedRunner):
    """Stamps events as if that day were today: observed 50 ms after they occurred."""

    def _send(self, event: Event) -> None:
        super()._send(msgspec.structs.replace(event, observed_at=event.occurred_at + 50 * NS_PER_MS))


def count_records(kafka: Kafka, topic: str) -> int:
    return sum(high - low for (name, _), (low, high) in bounds_of(kafka, PLACES).items() if name == topic)


def feed_the_day(kafka: Kafka, folder: Path) -> None:
    """Publish the day from both sources. The exchange disconnects midway, and the gap is filled over REST."""
    day = trades()
    files = FilesFeed(path=str(folder), publish="news", keys={"BTC": ("bitcoin",)})

    async def scenario() -> None:
        server = Binance(day, "spot", publish=("trades",))
        async with server.serving():
            with fed(kafka, server.feed(), PastHost):
                await server.publish(0, 1_000)
                await asyncio.to_thread(wait_for, "trades come", lambda: count_records(kafka, "ticks") == 1_000)
                await server.cut()
                await server.miss(1_000, 1_700)
                await asyncio.to_thread(wait_for, "the gap is filled", lambda: count_records(kafka, "ticks") == 1_700)
                await server.publish(1_700, TRADES)
                await asyncio.to_thread(wait_for, "the rest comes", lambda: count_records(kafka, "ticks") == TRADES)

    stories(folder / "wire.jsonl")
    with fed(kafka, Files("wire", files), PastHost):
        asyncio.run(scenario())
        wait_for("the news come", lambda: count_records(kafka, "news") == STORIES)


def replayed(book: Path, archive: str, out: Path) -> bytes:
    book.write_text(BOOK.format(archive=json.dumps(archive), key=KEY))
    ended = quorum("replay", book, "--from", "2024-01-03", "--to", "2024-01-04", "--out", out, "--force")
    assert ended.code == 0, ended.err
    return (out / "log" / "SHA256SUMS").read_bytes()


def as_files(kafka: Kafka, root: Path) -> str:
    """Write the records on Kafka as JSON lines, a second archive format for the same replay."""
    rows: dict[Path, list[dict[str, object]]] = {}
    for topic, name in (("ticks", "trades.jsonl"), ("news", "news.jsonl")):
        for place, partition in PLACES:
            for record in on_kafka(kafka, topic, partition) if place == topic else ():
                row = msgspec.to_builtins(decode(record.value or b""))
                row.pop("type")
                if topic == "ticks":
                    row["number"] = int(row.pop("id").rpartition("/")[2])
                    row["side"] = {"buy": 1, "sell": -1}[row["side"]]
                rows.setdefault(root / topic / "year=2024" / "month=01" / "day=03" / name, []).append(row)
    for path, found in rows.items():
        path.parent.mkdir(parents=True)
        found.sort(key=lambda row: row["observed_at"])  # type: ignore[arg-type,return-value]
        path.write_text("".join(json.dumps(row) + "\n" for row in found))
    return str(root)


def test_a_day_of_feed_data_replays_identically_from_lake_and_kafka(
    kafka: Kafka, s3_lake: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("QUORUM_CACHE_DIR", str(tmp_path / "cache"))
    (tmp_path / "wire").mkdir()
    with ExitStack() as stack:
        stack.enter_context(archiving(kafka, open_store(s3_lake)))
        feed_the_day(kafka, tmp_path / "wire")
        wait_for("all is archived", lambda: not behind(kafka, s3_lake))
    assert assert_same(kafka, s3_lake) == TRADES + STORIES
    assert quorum("ops", "lake", "verify", s3_lake).code == 0
    sums = replayed(tmp_path / "lake.yaml", s3_lake, tmp_path / "of-the-lake")
    assert sums == replayed(tmp_path / "files.yaml", as_files(kafka, tmp_path / "files"), tmp_path / "of-kafka")
    log = tmp_path / "of-the-lake" / "log"
    assert (log / "orders.jsonl").read_bytes(), "somebody traded"
    assert b"investors delighted" in (log / "verdict-requests.jsonl").read_bytes(), "the models were shown the news"
