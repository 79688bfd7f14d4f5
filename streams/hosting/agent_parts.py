"""Runs each Faust agent of `streams.app` as a part of Quorum's worker, in an application of its own."""

import asyncio
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Literal

from faust.exceptions import ConsumerNotStarted

from quorum.schemas.book.book import Book
from quorum.schemas.errors import KafkaError
from quorum.streams.app import create_app
from quorum.streams.ops.status import about_prices
from quorum.streams.supervisor.restart_loop import Turns
from quorum.streams.transports.kafka.faust.journal import JournalHandler
from quorum.streams.transports.kafka.faust.running import FaustPart
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.desk.worker import DeskAgent
from quorum.streams.workers.feeds.windows import Windows
from quorum.streams.workers.feeds.workers import ProcessedRole, WindowHandler
from quorum.streams.workers.strategy.agent import StrategyAgent


class DeskPart(FaustPart):
    """The role `desk`."""

    def __init__(
        self, kafka: Kafka, name: str, books: Sequence[Book] = (), clock: Callable[[], int] = time.time_ns
    ) -> None:
        self._agent = DeskAgent(kafka, books, clock)
        handler = JournalHandler(kafka, self._agent)
        super().__init__(partial(create_app, kafka, "desk", desk=handler, worker=name), handler)

    def next_offsets(self) -> dict[int, int | None]:
        """Return the next offset to process of each assigned journal partition; None before its first record.

        Any thread may call this.
        """
        app = self.app
        if app is None:
            return {}
        try:
            assigned = [each.partition for each in app.consumer.assignment()]
        except ConsumerNotStarted:
            return {}
        desks = self._agent.partitions
        return {n: desks[n].offset if n in desks else None for n in assigned}

    def missing_prices(self) -> str:
        """Return which books of this desk lack prices; empty if none does. Any thread may call this."""
        desks = filter(None, map(self._agent.partitions.get, self.next_offsets()))
        return "; ".join(
            f"{book}: {about_prices(value)}" for desk in desks for book, value in desk.blind.copy().items()
        )

    def restart(self, reason: str) -> None:
        """End the Faust application with an error, so that the worker starts another. Any thread may call this.

        A desk that is processing a record is not restarted: it would have to start again with that record.
        """
        app = self.app
        if app is not None and self._agent.is_idle:
            asyncio.run_coroutine_threadsafe(app.crash(KafkaError(reason)), app.loop)


class StrategyPart(FaustPart):
    """The role `strategy`, in a worker that has no sequencer."""

    def __init__(self, kafka: Kafka, name: str, clock: Callable[[], int] = time.time_ns) -> None:
        self._agent = StrategyAgent(kafka, clock)
        handler = JournalHandler(kafka, self._agent)
        super().__init__(partial(create_app, kafka, "strategy", strategies=handler, worker=name), handler)

    def turns(self) -> Turns:
        try:
            yield from super().turns()
        finally:
            self._agent.close()


class ProcessingPart(FaustPart):
    """The role `bars` or `sentiment`."""

    def __init__(
        self,
        kafka: Kafka,
        role: ProcessedRole,
        *,
        worker: str = "",
        start: Literal["earliest", "latest"],
        windows: Callable[[], Windows] | None = None,
    ) -> None:
        """`start` is where a role begins on its first run; `windows` replaces the role's own."""
        group = f"{role}-positions"
        handler = WindowHandler(kafka, role, group=group, start=start, windows=windows)
        agent: dict[str, Any] = {role: handler}
        super().__init__(partial(create_app, kafka, group, worker=worker, **agent), handler)
