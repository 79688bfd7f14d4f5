"""Sequencers that share their readers get each of their records once and in order, and know when more are waiting."""

from collections import Counter
from collections.abc import Callable
from random import Random
from unittest.mock import patch

import msgspec
import pytest

from quorum.schemas.base import NS_PER_MS, NS_PER_S
from quorum.schemas.errors import KafkaError, RecreatedError
from quorum.schemas.topics import TOPICS
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.sequencer import inputs, sharing
from quorum.streams.workers.sequencer.intake import head_of
from quorum.streams.workers.sequencer.sharing import Readers, Subscription
from tests.support.system.kafka.broker import Broker, Partition
from tests.support.system.kernel import START, Kernel
from tests.support.system.seams import simulated
from tests.support.system.threads import Thread

TICKS = msgspec.structs.replace(TOPICS[0], partitions=2)
TOPICS_READ = (TICKS,)
KEYS = "ABC"
RECORDS = 40


class Stage:
    """A broker, and the readers of one worker."""

    def __init__(self, seed: int) -> None:
        self.kernel = Kernel(seed)
        self.random = Random(seed)
        self.readers = Readers()
        self.broker = Broker(self.kernel)
        del self.broker.topics[TICKS.name][TICKS.partitions :]
        self.keys: list[list[str]] = [[] for _ in range(TICKS.partitions)]
        """Key of each record, by partition. A record without a key is garbage, which every sequencer sees."""

    def write(self, partition: int, at: int) -> None:
        key = self.random.choice([*KEYS, *KEYS, ""])
        value = b'{"type":"TradeTicked","key":"%b","observed_at":%d}' % (key.encode(), at)
        now = self.kernel.now
        self.broker.topics[TICKS.name][partition].append((None, value, None, now // NS_PER_MS), None, now)
        self.keys[partition].append(key)

    def write_backlog(self) -> None:
        for partition in range(TICKS.partitions):
            for age_s in sorted(self.random.choices(range(RECORDS // 2), k=RECORDS), reverse=True):  # some are equal
                self.write(partition, START - age_s * NS_PER_S)

    def run(self, *works: Callable[[], None]) -> None:
        def main() -> None:
            threads = [Thread(self.kernel, target=work) for work in works]
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()

        with simulated(self.broker, {}):
            self.kernel.run(main)


class Follower:
    """Reads like a sequencer, and checks that its offsets always follow the last of its records."""

    def __init__(self, stage: Stage, key: str, first: int = 0) -> None:
        self._stage = stage
        self._key = key
        self.offsets = {TICKS.name: dict.fromkeys(map(str, range(TICKS.partitions)), first)}
        self.times: list[int] = []

    def begin(self) -> None:
        readers = self._stage.readers
        kernel = self._stage.kernel
        self.inputs = Subscription(Kafka(), readers, TOPICS_READ, self.offsets, lambda *_: True, lambda: kernel.now, {})
        self.inputs.connect("earliest")

    def turn(self, wait_s: float = 0.1) -> None:
        before = dict(self.offsets[TICKS.name])
        records = self.inputs.poll(wait_s, 0.0, {self._key})
        self.times += [head_of(record.value).observed_at for record in records]
        for n, keys in enumerate(self._stage.keys):
            start = before.get(str(n), 0)
            end = self.offsets[TICKS.name].get(str(n), 0)
            assert start <= end
            expected = [offset for offset in range(start, end) if keys[offset] in (self._key, "")]
            assert [record.offset for record in records if record.partition == n] == expected

    def catch_up(self) -> None:
        self.inputs.refresh_is_behind()
        while self.inputs.is_behind:
            self.turn()
        assert list(self.offsets[TICKS.name].values()) == [len(keys) for keys in self._stage.keys]


@pytest.mark.parametrize("seed", range(20))
def test_each_sequencer_gets_a_backlog_in_order_from_its_own_offsets(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(inputs, "MAX_RECORDS", 7)
    stage = Stage(seed)
    stage.write_backlog()

    def follow(key: str) -> None:
        follower = Follower(stage, key, stage.random.randrange(10))
        follower.begin()
        while follower.inputs.is_behind:
            follower.turn()
            stage.kernel.sleep(stage.random.random() / 50)
        assert set(follower.offsets[TICKS.name].values()) == {RECORDS}
        assert follower.times == sorted(follower.times)
        follower.inputs.close()

    stage.run(*[lambda key=key: follow(key) for key in KEYS])
    assert not stage.readers.open


@pytest.mark.parametrize("seed", range(5))
def test_records_that_piled_up_during_an_outage_come_in_order(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(inputs, "MAX_RECORDS", 7)
    stage = Stage(seed)

    def follow() -> None:
        follower = Follower(stage, "A")
        follower.begin()
        follower.turn()
        for partition in stage.broker.topics[TICKS.name]:
            partition.leaderless_until = stage.kernel.after(RECORDS * 0.1)
        for n in range(RECORDS):
            stage.write(n % TICKS.partitions, stage.kernel.now)
            stage.kernel.sleep(0.1)
        while sum(follower.offsets[TICKS.name].values()) < RECORDS:
            follower.turn()
        assert follower.times == sorted(follower.times)

    stage.run(follow)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_sequencers_find_one_reader_again_after_pauses_and_failures(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sharing, "MAX_KEPT_BYTES", 40_000)
    stage = Stage(seed)
    counts = Counter[str]()
    kernel = stage.kernel
    random = stage.random
    poll = inputs.InputPartitions.poll
    calm_at = START + 20 * NS_PER_S
    end_at = START + 30 * NS_PER_S

    def unreliable(self: inputs.InputPartitions, wait_s: float, **options: bool) -> object:
        records = poll(self, wait_s)
        if kernel.now < calm_at and random.random() < 0.02:
            counts["failures"] += 1
            raise KafkaError("these records are lost")
        return records

    def produce() -> None:
        while kernel.now < end_at:
            stage.write(random.randrange(TICKS.partitions), kernel.now)
            kernel.sleep(0.05)
        counts["readers"] = len(stage.readers.open)

    def follow(key: str) -> None:
        follower = Follower(stage, key)
        follower.begin()
        while kernel.now < end_at + NS_PER_S:
            try:
                follower.turn()
            except KafkaError:
                follower.inputs.close()
                follower.begin()
            kernel.sleep(3 if kernel.now < calm_at and random.random() < 0.02 else random.random() / 20)
        follower.catch_up()

    monkeypatch.setattr(inputs.InputPartitions, "poll", unreliable)
    stage.run(produce, *[lambda key=key: follow(key) for key in KEYS])
    assert counts["failures"]
    assert counts["readers"] == 1


@pytest.mark.parametrize("seed", range(5))
def test_sequencers_read_added_partitions_from_their_first_record_and_share_a_reader_again(seed: int) -> None:
    stage = Stage(seed)
    readers = list[int]()
    partitions = stage.broker.topics[TICKS.name]

    def produce() -> None:
        for n in range(200):
            if n in (30, 35, 90):
                partitions.append(Partition(TICKS.name, len(partitions)))
                stage.keys.append([])
            stage.write(n % len(partitions), stage.kernel.now)
            stage.kernel.sleep(0.1)
        readers.append(len(stage.readers.open))

    def follow(key: str) -> None:
        follower = Follower(stage, key)
        follower.begin()
        while not readers:
            follower.turn()
        follower.catch_up()
        assert len(follower.offsets[TICKS.name]) == 5

    stage.run(produce, *[lambda key=key: follow(key) for key in KEYS])
    assert readers == [1]


def test_a_sequencer_is_behind_while_another_is_stuck_in_their_reader(monkeypatch: pytest.MonkeyPatch) -> None:
    stage = Stage(1)

    def hang(*_: object, **_options: bool) -> list[object]:
        stage.kernel.sleep(5)
        return []

    def watch() -> None:
        stuck = Follower(stage, "A")
        other = Follower(stage, "B")
        for follower in (stuck, other):
            follower.begin()
        for follower in (stuck, other, stuck, other):
            follower.turn()
        assert (len(stage.readers.open), other.inputs.is_behind) == (1, False)
        monkeypatch.setattr(inputs.InputPartitions, "poll", hang)
        Thread(stage.kernel, target=stuck.turn).start()
        stage.kernel.sleep(2)
        other.turn()
        assert other.inputs.is_behind

    stage.run(watch)


def test_a_failed_read_ends_every_sequencer_that_shares_it() -> None:
    stage = Stage(1)

    def follow() -> None:
        first = Follower(stage, "A")
        other = Follower(stage, "B")
        for follower in (first, other):
            follower.begin()
            follower.turn()
        with patch.object(inputs.InputPartitions, "poll", side_effect=RecreatedError), pytest.raises(RecreatedError):
            first.turn()
        with pytest.raises(KafkaError):  # or it would use its offsets in the new topic
            other.turn()

    stage.run(follow)
