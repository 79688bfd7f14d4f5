"""Targets reach a book on Kafka over HTTP, and its refusals come back."""

import time

from quorum.schemas.events.decisions import PositionWanted
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.api.targets import BOOK, COIN, URL
from tests.support.integration.served import serving_live


def test_the_newest_target_counts_and_an_older_one_is_refused(kafka: Kafka) -> None:
    with serving_live(kafka, BOOK) as server:
        client = server.client("strategy")
        now = time.time_ns()
        for size, bar_end, words in ((0.5, now, "accepted"), (0, now - 1, "a newer answer")):
            body = {"bar_end": bar_end, "targets": [{"instrument": COIN, "legs": [{"size": size}]}]}
            assert words in client.post(f"{URL}?wait_s=60", json=body).text
    signals = KafkaLog(kafka).events("signals", BOOK.name)
    assert {each.position for each in signals if isinstance(each, PositionWanted)} == {0.5}
