"""The Faust agent `measure_sentiment`: scores the tone of each hour's news and tweets.

    recover    on assignment, seek to the first text of the oldest interval that is not published yet
    process    add the fetched texts to their intervals, and score those that are over
    commit     publish the scores, wait until the broker has them, and only then commit the offsets

A text belongs to the hour in which it was observed, not the one in which it was written. The steps are shared with
`build_bars`, in `workers/feeds/window_handler.py`.
"""

import asyncio
from collections.abc import AsyncIterator, Callable

import faust

from quorum.streams.transports.kafka.faust.application import commit_regularly, input_of, seek_on_assignment
from quorum.streams.transports.kafka.faust.fetching import Fetch
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.feeds.window_handler import WindowHandler
from quorum.streams.workers.feeds.window_processor import FirstStart
from quorum.streams.workers.feeds.windows import Windows, sentiment_windows


def make_handler(
    kafka: Kafka, *, group: str, start: FirstStart = "latest", windows: Callable[[], Windows] | None = None
) -> WindowHandler:
    """Build the state of `measure_sentiment`, which reads the topics `tweets` and `news`.

    `group` is the consumer group, and `start` is where it begins on its first run.
    `windows` builds the object that groups texts into intervals and scores them. A caller passes it to use other
    scorers than the default.
    """
    return WindowHandler(kafka, "sentiment", ["tweets", "news"], windows or sentiment_windows, group=group, start=start)


def add_agent(app: faust.App, handler: WindowHandler) -> None:
    """Add the Faust agent `measure_sentiment` to an application."""
    # To recover, the open intervals' texts are read again, because the intervals are not stored.
    seek_on_assignment(app, handler.topics, handler.recover)

    @app.agent(input_of(app, handler), name="measure_sentiment")
    async def measure_sentiment(texts: faust.StreamT[Fetch]) -> AsyncIterator[int]:
        """Measure the tone of each hour's news and tweets, and yield the offset after each fetch that is done."""
        async for fetch in texts:
            async with handler.fetch_lock:
                # This is a generator, so the work is done in the thread that publishes.
                scores = handler.process(fetch)

                # The broker must have the scores before the texts' offsets may be committed.
                await asyncio.to_thread(handler.publish_and_confirm, scores)
            yield fetch.end_offset

    # The offsets are committed on a timer. After a crash before that, the scores are published again with the same ids.
    commit_regularly(app, handler)
