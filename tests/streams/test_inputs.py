"""Input positions during a backlog: a worker that resumes from them neither loses nor repeats a record."""

from __future__ import annotations

import msgspec
import pytest

from quorum.schemas.base import NS_PER_MS, NS_PER_S
from quorum.schemas.topics import TOPICS
from quorum.streams.journal.inputs import Inputs
from quorum.streams.kafka.settings import Kafka
from tests.system.kafka.broker import Broker
from tests.system.kernel import START, Kernel
from tests.system.seams import simulated

TICKS = msgspec.structs.replace(TOPICS[0], partitions=2)
RECORDS = 40


@pytest.mark.parametrize("seed", range(20))
def test_backlog_positions_follow_the_last_record_returned(seed: int) -> None:
    broker = Broker(kernel := Kernel(seed))
    for partition in broker.topics[TICKS.name][: TICKS.partitions]:
        for age_s in sorted(kernel.rng.choices(range(RECORDS // 2), k=RECORDS), reverse=True):  # some are equal
            value = b'{"observed_at":%d}' % (START - age_s * NS_PER_S)
            partition.append((None, value, None, START // NS_PER_MS), None, START)

    def read() -> None:
        offsets: dict[str, dict[str, int]] = {}
        inputs = Inputs(Kafka(), [TICKS], offsets, lambda *_: True)
        inputs.begin("earliest")
        expected = dict.fromkeys(map(str, range(TICKS.partitions)), 0)
        while inputs.is_behind:
            for record in inputs.poll(0.0, 0.0):
                assert record.offset == expected[str(record.partition)]
                expected[str(record.partition)] += 1
            assert offsets[TICKS.name] == expected
        assert set(expected.values()) == {RECORDS}

    with simulated(broker, {}):
        kernel.run(read)
