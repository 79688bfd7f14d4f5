"""The Faust agent `build_bars`: builds bars of 1 minute, 5 minutes and 1 hour from the trades in `ticks`.

    recover    on assignment, seek to the first tick of the oldest interval that is not published yet
    process    add the fetched ticks to their intervals, and build the bars of those that are over
    commit     publish the bars, wait until the broker has them, and only then commit the offsets

A trade belongs to the interval in which it occurred. One that arrives after its bar was published is counted as late,
and changes nothing. The steps are shared with `measure_sentiment`, in `workers/feeds/window_handler.py`.
"""

import asyncio
from collections.abc import AsyncIterator, Callable

import faust

from quorum.streams.transports.kafka.faust.application import commit_regularly, input_of, seek_on_assignment
from quorum.streams.transports.kafka.faust.fetching import Fetch
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.feeds.window_handler import WindowHandler
from quorum.streams.workers.feeds.window_processor import FirstStart
from quorum.streams.workers.feeds.windows import Windows, bar_windows


def make_handler(
    kafka: Kafka, *, group: str, start: FirstStart = "latest", windows: Callable[[], Windows] | None = None
) -> WindowHandler:
    """Build the state of `build_bars`, which reads the topic `ticks`.

    `group` is the consumer group, and `start` is where it begins on its first run. `windows` replaces the usual bars.
    """
    return WindowHandler(kafka, "bars", ["ticks"], windows or bar_windows, group=group, start=start)


def add_agent(app: faust.App, handler: WindowHandler) -> None:
    """Add the Faust agent `build_bars` to an application."""
    # 1. Recover. The open intervals are not stored: their ticks are read again.
    seek_on_assignment(app, handler.topics, handler.recover)

    @app.agent(input_of(app, handler), name="build_bars")
    async def build_bars(ticks: faust.StreamT[Fetch]) -> AsyncIterator[int]:
        """Build bars of 1 minute, 5 minutes and 1 hour from ticks."""
        async for fetch in ticks:
            async with handler.fetch_lock:
                # 2. Process. This is a generator, so the work is done in the thread that publishes.
                bars = handler.process(fetch)

                # 3. Commit: first the bars, which the broker must confirm.
                await asyncio.to_thread(handler.publish_and_confirm, bars)
            yield fetch.end_offset

    # Then the offsets. After a crash between the two, the bars are published again with the same ids.
    commit_regularly(app, handler)
