"""Exchange data through the real ccxt to a real Kafka: the topic equals the recording, even after disconnects."""

import asyncio
import json
import os
import sys
from pathlib import Path

import pytest

from quorum.schemas.base import NS_PER_MS
from quorum.schemas.events.market import QuoteTicked, TradeTicked
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.kafka.settings import ENVIRONMENT, Kafka
from quorum.streams.workers.feeds.feed_runner import newest_events
from tests.support.connectors.feeds.servers import Binance, Item, binance_ticks
from tests.support.integration.feeding import fed, published, wait_for_published
from tests.support.integration.session import ROOT
from tests.support.realdata import MISSING_DATA, REAL_DATA

pytestmark = pytest.mark.nightly

TICKS = REAL_DATA / "ticks" / "binance_usdm_btcusdt_20240808.raw.gz"
KEY_VARIABLE = "QUORUM_TEST_FEED_KEY"
KEY = "BTC/USDT:USDT@binanceusdm"
COUNT = 3_000


@pytest.fixture
def recording(monkeypatch: pytest.MonkeyPatch) -> dict[str, list[Item]]:
    path: Path = TICKS
    if not path.exists():
        pytest.skip(f"{MISSING_DATA}{path.name}, expected at {path}")
    monkeypatch.setenv(KEY_VARIABLE, "a-key-of-a-test")
    return {stream: binance_ticks(path, f"btcusdt@{stream}", COUNT) for stream in ("trade", "bookTicker")}


def test_trades_match_the_recording_after_a_disconnect_and_a_restart(
    kafka: Kafka, recording: dict[str, list[Item]]
) -> None:
    trades = recording["trade"]

    async def scenario() -> None:
        server = Binance(trades, "usdm", publish=("trades",), api_key_env=KEY_VARIABLE)
        async with server.serving():
            with fed(kafka, server.feed()):
                await server.publish(0, 500)
                await server.repeat(400, 500)
                await server.swap(500)
                await wait_for_published(kafka, "ticks", 502)
                await server.cut()
                await server.miss(502, 1_900)  # more than the exchange's newest 1,000
                await wait_for_published(kafka, "ticks", 1_900)
                await server.publish(1_900, 2_000)
                await wait_for_published(kafka, "ticks", 2_000)
            await server.cut()
            await server.miss(2_000, 2_600)  # while no feed is running
            with fed(kafka, server.feed()):
                await wait_for_published(kafka, "ticks", 2_600)
                await server.publish(2_600, COUNT)
                await wait_for_published(kafka, "ticks", COUNT)

    asyncio.run(scenario())
    events = published(kafka, "ticks")
    assert [event.id for event in events] == [f"{KEY}/trade/{trade['t']}" for trade in trades]
    for event, trade in zip(events, trades, strict=True):
        assert isinstance(event, TradeTicked)
        assert (event.price, event.size) == (float(trade["p"]), float(trade["q"]))
        assert event.side == ("sell" if trade["m"] else "buy")
        assert event.occurred_at == trade["T"] * NS_PER_MS
    newest, ids = newest_events(KafkaLog(kafka), [(TradeTicked, KEY), (QuoteTicked, KEY)])
    assert {stream: each.id for stream, each in newest.items()} == {(TradeTicked, KEY): events[-1].id}
    assert ids == [event.id for event in events]


@pytest.mark.nightly
def test_quotes_match_the_recording(kafka: Kafka, recording: dict[str, list[Item]]) -> None:
    quotes = recording["bookTicker"]

    async def scenario() -> None:
        server = Binance(quotes, "usdm", publish=("quotes",))
        async with server.serving():
            with fed(kafka, server.feed()):
                await server.publish(0, COUNT)
                await wait_for_published(kafka, "ticks", COUNT)

    asyncio.run(scenario())
    events = published(kafka, "ticks")
    assert [event.id for event in events] == [f"{KEY}/quote/{quote['u']}" for quote in quotes]
    for event, quote in zip(events, quotes, strict=True):
        assert isinstance(event, QuoteTicked)
        values = (event.bid, event.bid_size, event.ask, event.ask_size)
        assert values == tuple(float(quote[name]) for name in "bBaA")
        assert event.occurred_at == quote["T"] * NS_PER_MS


@pytest.mark.nightly
def test_worker_feed_publishes_until_terminated_and_logs_no_key(
    kafka: Kafka, recording: dict[str, list[Item]], tmp_path: Path
) -> None:
    async def scenario() -> bytes:
        server = Binance(recording["trade"], "usdm", publish=("trades",), api_key_env=KEY_VARIABLE)
        async with server.serving():
            settings = server.feed()._settings
            fields = {
                name: getattr(settings, name) for name in ("exchange", "symbols", "urls", "options", "api_key_env")
            }
            path = tmp_path / "feeds.yaml"
            path.write_text(json.dumps({"feeds": {"binance": {"kind": "exchange"} | fields}}), encoding="utf-8")
            settings_of_kafka = {"BOOTSTRAP": kafka.bootstrap, "NAMESPACE": kafka.namespace}
            environment = os.environ | {ENVIRONMENT + name: value for name, value in settings_of_kafka.items()}
            command = (sys.executable, "-m", "quorum.cli", "ops", "worker", "feed", "binance", "--feeds", str(path))
            process = await asyncio.create_subprocess_exec(
                *command, cwd=ROOT, env=environment, stderr=asyncio.subprocess.PIPE
            )
            try:
                await server.publish(0, 100)
                await wait_for_published(kafka, "ticks", 100)
            finally:
                process.terminate()
                _, output = await process.communicate()
            assert process.returncode == 0
            return output

    output = asyncio.run(scenario())
    expected = [f"{KEY}/trade/{each['t']}" for each in recording["trade"][:100]]
    assert [event.id for event in published(kafka, "ticks")] == expected
    assert b"a-key-of-a-test" not in output
