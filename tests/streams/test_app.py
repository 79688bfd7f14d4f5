"""Which journal offsets the desk's consumer commits, and what it keeps in memory."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any, ClassVar
from unittest.mock import AsyncMock, Mock

import pytest
from faust.types import TP
from hypothesis import given
from hypothesis import strategies as st

from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import JOURNAL
from quorum.streams.desk.app import DeskAgent, make_app
from quorum.streams.kafka.settings import Kafka

PLACE = TP(JOURNAL, 0)
TURN = 10
"""Number of records between two commits."""


@dataclass(eq=False)
class Message:
    """A record with only the fields that reading and acknowledging need."""

    topic: ClassVar[str] = JOURNAL
    tp: ClassVar[TP] = PLACE
    offset: int
    acked: bool = False


async def positions(offsets: list[int]) -> tuple[list[int], list[int]]:
    """Let the desk's consumer read and acknowledge records at these offsets.

    Return, after every `TURN` records, the offset that it would commit and the number of offsets still in memory.
    """
    app: Any = make_app(Kafka(), Mock())
    app.loop = asyncio.get_running_loop()
    app.finalize()
    app.topics.acks_enabled_for = lambda _: True  # as if the agent were listening
    consumer, fetcher = app.consumer, SimpleNamespace(_stopped=asyncio.Event())
    committed, retained = [], []

    async def getmany(**_: float) -> AsyncIterator[tuple[TP, Message]]:
        for number, offset in enumerate(offsets, start=1):
            yield PLACE, Message(offset)
            if number % TURN == 0:
                consumer._committed_offset |= consumer._filter_committable_offsets([PLACE])
                committed.append(consumer._committed_offset[PLACE])
                retained.append(len(consumer._acked[PLACE]) + len(consumer._acked_index[PLACE]))
        fetcher._stopped.set()

    async def done(message: Message) -> None:
        consumer.ack(message)

    consumer.getmany, consumer.callback = getmany, done
    try:
        await consumer._drain_messages(fetcher)
    finally:
        consumer._thread.thread_loop.close()  # its thread was never started
    return committed, retained


@pytest.mark.slow
@given(st.lists(st.integers(1, 3), min_size=4 * TURN, max_size=12 * TURN))
def test_transaction_markers_neither_delay_commits_nor_use_memory(steps: list[int]) -> None:
    """A marker ends each transaction and takes an offset: records are 2 apart, or more if one was aborted."""
    offsets = [sum(steps[:number]) for number in range(len(steps))]
    committed, retained = asyncio.run(positions(offsets))
    assert committed == [offset + 1 for offset in offsets[TURN - 1 :: TURN]]
    assert not any(retained)


def test_a_desk_saves_no_state_that_another_has_continued(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorum.streams.desk.app.Publisher", Mock())
    agent, desks = DeskAgent(Kafka()), {n: Mock() for n in range(4)}
    agent.partitions.update(desks)

    async def rebalance() -> None:
        app: Any = make_app(Kafka(), agent)
        for assigned, processed in (([0], 1), ([0, 1, 2], 2)):  # a record of 1 was on its way
            await app.on_partitions_assigned.send({TP(JOURNAL, n) for n in assigned})
            agent.process(processed, [])

    asyncio.run(rebalance())
    agent.save()
    assert [n for n, desk in desks.items() if desk.close.called] == [0, 2]


def test_a_consumer_stops_quietly_after_its_thread_has_ended(caplog: pytest.LogCaptureFixture) -> None:
    async def stop() -> None:
        app: Any = make_app(Kafka(), Mock())
        app.loop = asyncio.get_running_loop()
        app.finalize()
        consumer, thread = app.consumer, app.consumer._thread
        consumer.commit = lambda **_: thread.commit({PLACE: 1})
        consumer._crash(KafkaError("gone"))
        thread._started.set()
        thread._consumer = AsyncMock(stop=AsyncMock(side_effect=asyncio.CancelledError))  # as without a broker
        await thread._shutdown_thread()
        thread._consumer._client.close.assert_awaited()
        thread.thread_loop.close()
        await consumer.stop()

    asyncio.run(stop())
    assert "Event loop is closed" not in caplog.text


@pytest.mark.parametrize("error", [KafkaError, KeyError])
def test_only_a_bug_in_an_agent_logs_a_traceback(error: type[Exception], caplog: pytest.LogCaptureFixture) -> None:
    async def fail() -> None:
        make_app(Kafka(), Mock())
        logging.getLogger("faust.agents.actor").error("Crashed", exc_info=error("gone"))

    asyncio.run(fail())
    assert bool(caplog.records) == (error is KeyError)


def test_the_desk_tries_every_broker_of_the_list() -> None:
    app: Any = make_app(Kafka(bootstrap="one:1, SSL://two:2,[::1]:3,"), Mock())
    for transport in (app.transport, app.producer_transport):
        assert [(url.host, url.port) for url in transport.url] == [("one", 1), ("two", 2), ("::1", 3)]
