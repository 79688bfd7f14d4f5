"""Quorum's Faust application: its agents, the offsets that they commit, and how it stops."""

import asyncio
import logging
import subprocess
import sys
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from aiokafka import ConsumerRecord
from faust.types import TP

from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.codec import encode
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.market import BarClosed
from quorum.schemas.topics import JOURNAL
from quorum.streams.agents import build_bars
from quorum.streams.agents.decide_orders import DeskRole
from quorum.streams.agents.run_strategies import StrategyRole
from quorum.streams.app import create_app
from quorum.streams.transports.kafka.faust.fetching import Fetch
from quorum.streams.transports.kafka.faust.journal import JournalHandler
from quorum.streams.transports.kafka.records import JournalFrame
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import SequencerCheckpoint
from quorum.streams.workers.feeds.window_handler import WindowHandler
from quorum.streams.workers.feeds.window_processor import PartitionState
from quorum.streams.workers.feeds.windows import Watermark
from tests.support.lake.processed.trades import AT, trade
from tests.support.streams.windows import KEY, tick

PLACE = TP(JOURNAL, 0)


def make_app(kafka: Kafka, role: Any) -> Any:
    return create_app(kafka, "desk", desk=JournalHandler(kafka, role))


@asynccontextmanager
async def agent_of(app: Any, name: str) -> AsyncIterator[Any]:
    """Run an agent in Faust's test context, without a broker."""
    app.finalize()
    app.flow_control.resume()
    with closing(app.consumer._thread.thread_loop):  # Faust leaves the loop of a thread that never ran open
        async with app.agents[name].test_context() as agent:
            yield agent


def fetch_of(place: TP, values: dict[int, bytes]) -> Fetch:
    """Return a fetch with these values, by offset."""
    records = [ConsumerRecord(*place, offset, 0, 0, None, value, None, 0, 0, ()) for offset, value in values.items()]
    return Fetch(place, 0, min(values), records, max(values) + 1)


def test_the_command_faust_lists_the_agents(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "faust", "-A", "quorum.streams.app", "agents"]
    listed = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True).stdout
    for name in ("decide_orders", "run_strategies", "build_bars", "measure_sentiment"):
        assert name in listed


@pytest.mark.parametrize(("handler_name", "agent_name"), [("desk", "decide_orders"), ("strategies", "run_strategies")])
def test_a_journal_agent_commits_what_it_has_processed_and_skips_what_it_does_not_need(
    handler_name: str, agent_name: str
) -> None:
    seen: list[int] = []

    def handle_fetch(_partition: int, records: Iterable[JournalFrame]) -> int:
        seen.extend(each.offset for each in records)
        return 90

    handler = JournalHandler(Kafka(), Mock(handle_fetch=handle_fetch))
    consumer = handler.consumer = AsyncMock()

    async def run() -> None:
        handlers: dict[str, Any] = {handler_name: handler}
        async with agent_of(create_app(Kafka(), "group", **handlers), agent_name) as agent:
            await agent.put(fetch_of(PLACE, {4: b"a", 6: b"b"}))  # a transaction's marker has the offset 5
            assert list(agent.results.values()) == [90]
        await handler.commit()
        await handler.commit()

    asyncio.run(run())
    assert seen == [4, 6]
    consumer.skip_to.assert_awaited_once_with(PLACE, 90)
    consumer.commit_offsets.assert_awaited_once_with({PLACE: 7}, "")


@pytest.mark.parametrize(("generation", "is_used"), [(0, True), (7, False)])
def test_the_agent_of_bars_publishes_a_finished_minute_unless_a_rebalance_has_overtaken_its_fetch(
    generation: int, is_used: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    ticks = {n: encode(tick(trade(KEY, n, n * NS_PER_MIN // 4))) for n in range(8)}
    fetched = fetch_of(TP("ticks", 0), ticks)._replace(generation=generation)
    published: list[Event] = []
    monkeypatch.setattr(
        "quorum.streams.workers.feeds.window_handler.KafkaPublisher", lambda _: Mock(send=published.append)
    )
    monkeypatch.setattr("quorum.streams.workers.feeds.window_handler.SETTLE_S", 0)
    monkeypatch.setattr(
        WindowHandler, "_read_partition_states", lambda *_: {("ticks", 0): PartitionState(-1, Watermark(), 0, 8)}
    )
    monkeypatch.setattr(WindowHandler, "_read_end_offsets", lambda _: {("ticks", 0): 8})
    handler = build_bars.make_handler(Kafka(), group="group", start="earliest")

    async def run() -> None:
        app = create_app(Kafka(), "group", bars=handler)
        await handler.recover({fetched.topic_partition}, 0)
        async with agent_of(app, "build_bars") as agent:
            await agent.put(fetched)

    asyncio.run(run())
    assert [(type(each), each.occurred_at) for each in published] == [(BarClosed, AT + NS_PER_MIN)] * is_used


def test_a_desk_saves_no_state_that_another_has_continued(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorum.streams.agents.decide_orders.KafkaPublisher", Mock())
    monkeypatch.setattr("quorum.streams.agents.decide_orders.decide_on", Mock())
    role = DeskRole(Kafka())
    desks = {n: Mock() for n in range(4)}
    role.partitions.update(desks)

    for assigned, processed in (({0}, 1), ({0, 1, 2}, 2)):  # a record of 1 was on its way
        role.on_assigned(assigned)
        role.handle_fetch(processed, [])
    role.save()
    assert [n for n, desk in desks.items() if desk.save_all_snapshots.called] == [0, 2]


def test_a_strategy_worker_lets_go_of_a_partition_that_it_loses_while_it_recovers(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    role = StrategyRole(Kafka())
    started: list[Mock] = []

    def start_strategies(*_: object) -> Mock:
        started.append(Mock())
        return started[-1]

    def read_checkpoint(_kafka: Kafka, partition: int) -> tuple[int, SequencerCheckpoint]:
        if partition == 7:
            role.on_assigned({1})
            assert not started[-1].close.called, "they would start their processes after their end"
        return 5, SequencerCheckpoint()

    monkeypatch.setattr("quorum.streams.agents.run_strategies.Strategies", start_strategies)
    monkeypatch.setattr("quorum.streams.agents.run_strategies.newest_checkpoint_with_offset", read_checkpoint)
    role.on_assigned({1, 2, 7})
    for partition in (1, 2, 7, 7, 1):  # a second fetch of 7 was on its way
        role.handle_fetch(partition, [])

    assert [strategies.close.call_count for strategies in started] == [0, 1, 1]
    assert [strategies.built_in.feed.call_count for strategies in started] == [2, 1, 1]
    assert list(role.partitions) == [1]


def test_a_consumer_stops_quietly_after_its_thread_has_ended(caplog: pytest.LogCaptureFixture) -> None:
    async def stop() -> None:
        app: Any = make_app(Kafka(), Mock())
        app.loop = asyncio.get_running_loop()
        app.finalize()
        consumer = app.consumer
        thread = app.consumer._thread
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
    async def build() -> Any:  # or Faust would open an event loop of its own
        return make_app(Kafka(bootstrap="one:1, SSL://two:2,[::1]:3,"), Mock())

    app = asyncio.run(build())
    for transport in (app.transport, app.producer_transport):
        assert [(url.host, url.port) for url in transport.url] == [("one", 1), ("two", 2), ("::1", 3)]
