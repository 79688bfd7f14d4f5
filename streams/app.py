"""Quorum's Faust application, and the list of its agents. Each agent has a file in `agents/`, beside this one.

    faust -A quorum.streams.app agents    # list them
    faust -A quorum.streams.app worker    # run them all, on the cluster in QUORUM_KAFKA_BOOTSTRAP

`quorum live` and `quorum ops worker` run the same agents, but each in an application of its own. So each has its own
consumer group and access rights, and is restarted by itself.
"""

from pathlib import Path

import faust

from quorum.streams.agents import build_bars, decide_orders, measure_sentiment, run_strategies
from quorum.streams.transports.kafka.faust.application import make_app, save_on_shutdown
from quorum.streams.transports.kafka.faust.journal import JournalHandler
from quorum.streams.transports.kafka.settings import Kafka, kafka_from
from quorum.streams.workers.feeds.window_handler import WindowHandler


def create_app(
    kafka: Kafka,
    group: str,
    *,
    desk: JournalHandler[decide_orders.DeskRole] | None = None,
    strategies: JournalHandler[run_strategies.StrategyRole] | None = None,
    bars: WindowHandler | None = None,
    sentiment: WindowHandler | None = None,
    worker: str = "",
    data_dir: Path | None = None,
) -> faust.App:
    """Build a Faust application with an agent for each handler that is given. A handler keeps its agent's state.

    `group` is the consumer group. A `worker` with a fixed name gets its partitions back at once after a crash.
    """
    handlers = [handler for handler in (desk, strategies, bars, sentiment) if handler]
    app = make_app(kafka, group, handlers, worker=worker, data_dir=data_dir)

    if desk:
        decide_orders.add_agent(app, desk)
    if strategies:
        run_strategies.add_agent(app, strategies)
    if bars:
        build_bars.add_agent(app, bars)
    if sentiment:
        measure_sentiment.add_agent(app, sentiment)
    return app


def __getattr__(name: str) -> faust.App:
    """Build `app`, with all agents, when the command `faust` asks for it. Importing this module connects nothing."""
    if name != "app":
        raise AttributeError(name)

    kafka = kafka_from()
    desk = JournalHandler(kafka, decide_orders.DeskRole(kafka))
    strategies = JournalHandler(kafka, run_strategies.StrategyRole(kafka))
    bars = build_bars.make_handler(kafka, group="agents")
    sentiment = measure_sentiment.make_handler(kafka, group="agents")
    app = create_app(kafka, "agents", desk=desk, strategies=strategies, bars=bars, sentiment=sentiment)
    save_on_shutdown(app, desk, strategies)
    return app
