"""Posts from X to a real Kafka: the topic equals what was posted, despite a disconnect and a restart."""

import asyncio

import pytest

from quorum.schemas.events.texts import TweetPosted
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.feeds.feed_runner import newest_events
from tests.support.connectors.feeds.text_sources import TOKENS, XSource
from tests.support.integration.feeding import fed, published, wait_for_published

pytestmark = pytest.mark.nightly

COUNT = 300


@pytest.fixture(autouse=True)
def _tokens(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, token in TOKENS.items():
        monkeypatch.setenv(name, token)


def test_publishes_every_post_once_despite_a_disconnect_and_a_restart(kafka: Kafka) -> None:
    async def scenario() -> XSource:
        source = XSource(COUNT)
        async with source.listening():
            with fed(kafka, source.feed(), stale_s=25.0):
                await source.publish(0, 100)
                await source.repeat(90, 100)
                await wait_for_published(kafka, "tweets", 100)
                await source.cut()
                await source.miss(100, 150)
                await source.publish(150, 160)
                await wait_for_published(kafka, "tweets", 160)
            await source.miss(160, 280)  # while no feed is running
            with fed(kafka, source.feed(), stale_s=25.0):
                await source.publish(280, COUNT)
                await wait_for_published(kafka, "tweets", COUNT)
        return source

    source = asyncio.run(scenario())
    events = published(kafka, "tweets")
    assert [event.id for event in events] == list(source.expected)
    for event, item in zip(events, source.items, strict=True):
        assert isinstance(event, TweetPosted)
        assert (event.author, event.occurred_at) == (item.who, item.at_ns)
        assert event.text == item.text
    newest, _ = newest_events(KafkaLog(kafka), [(TweetPosted, "BTC")])
    assert newest[TweetPosted, "BTC"].id == source.expected[-1]
