"""Quorum's Faust application and all its agents.

    faust -A quorum.streams.app agents    # list them
    faust -A quorum.streams.app worker    # run them all, on the cluster in QUORUM_KAFKA_BOOTSTRAP

`quorum live` and `quorum ops worker` run the same agents, but each in an application of its own. So each has its own
consumer group and access rights, and is restarted by itself.

Ingestion, consensus, circuit breakers and risk are stages of one agent, not four agents. A risk check must see every
fill and every tripped breaker before it approves the next order. With topics between the stages, the result would
depend on timing, and no audit could reproduce it. To scale, start more workers: they divide the books among them.

A journal record reaches its decision through `DeskAgent.process`, which finds its book, and `BookRunner.feed`, which
applies it with `agents.step`.

An agent gets all records of a fetch as one value, because Faust handles only a few thousand values a second.
"""

from collections.abc import AsyncIterator
from pathlib import Path

import faust

from quorum.streams.transports.kafka.faust.application import Handler, attach, input_of, make_app, save_on_shutdown
from quorum.streams.transports.kafka.faust.fetching import Fetched
from quorum.streams.transports.kafka.faust.journal import JournalHandler
from quorum.streams.transports.kafka.settings import Kafka, kafka_from
from quorum.streams.workers.desk.worker import DeskAgent
from quorum.streams.workers.feeds.workers import WindowHandler
from quorum.streams.workers.strategy.agent import StrategyAgent


def create_app(  # noqa: C901 - one paragraph for each agent
    kafka: Kafka,
    group: str,
    *,
    desk: Handler | None = None,
    strategies: Handler | None = None,
    bars: Handler | None = None,
    sentiment: Handler | None = None,
    worker: str = "",
    data_dir: Path | None = None,
) -> faust.App:
    """Build an application with an agent for each handler that is given. Agents yield the next offset they need.

    `group` is the consumer group. A `worker` with a fixed name gets its partitions back at once after a crash.
    """
    handlers = [each for each in (desk, strategies, bars, sentiment) if each]
    app = make_app(kafka, group, handlers, worker=worker, data_dir=data_dir)
    for handler in handlers:
        attach(app, handler)

    if desk:

        @app.agent(input_of(app, desk), name="decide_orders")
        async def decide_orders(journal: faust.StreamT[Fetched]) -> AsyncIterator[int]:
            """Turn each book's journal into orders: ingestion, consensus, circuit breakers, risk."""
            async for records in journal:
                yield await desk.process(records)

    if strategies:

        @app.agent(input_of(app, strategies), name="run_strategies")
        async def run_strategies(journal: faust.StreamT[Fetched]) -> AsyncIterator[int]:
            """Show each book's bars to its strategy, and publish the target positions."""
            async for records in journal:
                yield await strategies.process(records)

    if bars:

        @app.agent(input_of(app, bars), name="build_bars")
        async def build_bars(stream: faust.StreamT[Fetched]) -> AsyncIterator[int]:
            """Build bars of 1 minute, 5 minutes and 1 hour from ticks."""
            async for ticks in stream:
                yield await bars.process(ticks)

    if sentiment:

        @app.agent(input_of(app, sentiment), name="measure_sentiment")
        async def measure_sentiment(stream: faust.StreamT[Fetched]) -> AsyncIterator[int]:
            """Measure the tone of each hour's news and tweets."""
            async for texts in stream:
                yield await sentiment.process(texts)

    return app


def __getattr__(name: str) -> faust.App:
    """Build `app`, with all agents, when the command `faust` asks for it. Importing this module connects nothing."""
    if name != "app":
        raise AttributeError(name)
    kafka = kafka_from()
    desk = JournalHandler(kafka, DeskAgent(kafka))
    strategies = JournalHandler(kafka, StrategyAgent(kafka))
    bars = WindowHandler(kafka, "bars", group="agents")
    sentiment = WindowHandler(kafka, "sentiment", group="agents")
    app = create_app(kafka, "agents", desk=desk, strategies=strategies, bars=bars, sentiment=sentiment)
    save_on_shutdown(app, desk, strategies)
    return app
