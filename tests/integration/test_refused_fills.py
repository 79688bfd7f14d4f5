"""A refused fill halts its book, also if that is not in the partition whose sequencer writes the dead letters."""

import json
from itertools import count

from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.topics import FILLS
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.workers.sequencer.registry import Registry
from tests.support.agents.builders import make_book
from tests.support.integration.forging import forge
from tests.support.integration.sequencer import ALPHA, KEYS, entries, sequencing
from tests.support.patience import wait_for

LIMITS = {"max_order_notional": 1e6, "max_position_notional": 1e6, "max_orders_per_day": 9, "max_daily_loss": 1e6}
NAME = next(name for name in map("own{}".format, count()) if partition_of(name) != partition_of(ALPHA.name))
OWN = make_book(KEYS, name=NAME, accounts={"x": {"kind": "own", **LIMITS}})


def test_an_invalid_a_misaddressed_and_an_unreadable_fill_reach_the_journal_as_halts(kafka: Kafka) -> None:
    def halts(book):
        return [(entry.key, entry.unbooked) for entry in entries(kafka, book) if type(entry) is DifferenceFound]

    fill = {"type": "OrderFilled", "key": KEYS[0], "side": "buy", "quantity": "14"}
    invalid, misaddressed = (json.dumps(fill | {"id": book, "book": book}).encode() for book in (NAME, "typo"))
    with sequencing(kafka, Registry(KafkaLog(kafka), [ALPHA, OWN]), ALPHA.name, NAME):
        wait_for(lambda: bool(entries(kafka, NAME) and entries(kafka, ALPHA.name)))
        forge(kafka, FILLS, 0, invalid, misaddressed, b"{")
        wait_for(lambda: len(halts(NAME)) == 3)
    assert halts(NAME) == [(KEYS[0], 14), (KEYS[0], 14), (NAME, None)]
    assert halts(ALPHA.name) == []
