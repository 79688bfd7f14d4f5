"""`quorum ops worker feed`: publishes market data or texts from a source to Kafka."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

from quorum.schemas.errors import FeedError


def run_feed(names: list[str], path: Path | None, worker: str, port: int, host: str) -> None:
    """Run the feed named in `names` until Ctrl-C. Raises FeedError unless it is exactly one feed in the file."""
    from quorum.connectors.feeds.kinds import open_feed
    from quorum.connectors.feeds.settings import load_feeds, secrets_of
    from quorum.schemas.topics import TOPIC_OF
    from quorum.streams.journal.registry import Registry
    from quorum.streams.kafka.admin import create_topics
    from quorum.streams.kafka.denials import await_rights
    from quorum.streams.kafka.permissions import feed_roles
    from quorum.streams.kafka.settings import kafka_from
    from quorum.streams.live import Worker
    from quorum.streams.monitoring import logs
    from quorum.streams.monitoring.health import Health, serve
    from quorum.streams.processing.feeding import FeedHost
    from quorum.streams.shutdown import stop_on_signal

    if path is None or len(names) != 1:
        raise FeedError("name one feed and the file that defines it: `quorum ops worker feed NAME --feeds feeds.yaml`")
    (name,) = names
    feeds = load_feeds(path)
    if name not in feeds:
        raise FeedError(f"{path}: has no feed {name}; it defines {', '.join(sorted(feeds)) or 'none'}")
    settings = feeds[name]
    feed = open_feed(name, settings)
    kafka = kafka_from()
    shown = worker or f"feed-{name}"
    logs.configure(shown, secrets=[kafka.password, *secrets_of(settings)])
    create_topics(kafka)
    health = Health(shown)
    with ExitStack() as stack:
        stopping = stack.enter_context(stop_on_signal())
        stack.enter_context(serve(health, port, host))
        part = f"feed {name}"
        host_of_it = {part: lambda: FeedHost(kafka, name, feed, health, stale_s=settings.stale_s)}
        if await_rights(kafka, feed_roles(TOPIC_OF[kind] for kind, _ in feed.streams), health, stopping):
            Worker(kafka, Registry(kafka), (), health, name=worker, extra_roles=host_of_it).run(stopping)
