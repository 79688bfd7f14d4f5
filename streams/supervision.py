"""Restarts a part of a worker after any failure, so that it neither stays down nor ends the other parts."""

from __future__ import annotations

import threading
from asyncio import CancelledError
from collections.abc import Callable
from logging import getLogger
from typing import Protocol

from confluent_kafka import KafkaException

from quorum.crashes import note_crash
from quorum.schemas.errors import QuorumError
from quorum.streams.kafka.denials import explain_failure
from quorum.streams.kafka.settings import Kafka
from quorum.streams.monitoring.health import Health

log = getLogger("quorum.worker")


class Part(Protocol):
    """Work that runs in its own thread, such as that of one partition."""

    def run(self, stopping: threading.Event) -> None:
        """Work until `stopping` is set, or raise."""


def supervise(kafka: Kafka, health: Health, name: str, make: Callable[[], Part], stopping: threading.Event) -> None:
    """Run a part until `stopping` is set. After a failure, wait and run a new one, which starts from Kafka's state."""

    def work() -> None:
        part = make()
        health.running(name)
        part.run(stopping)

    health.starting(name)
    restart_on_failure(kafka, health, name, work, stopping)


def restart_on_failure(
    kafka: Kafka,
    health: Health,
    name: str,
    work: Callable[[], None],
    stopping: threading.Event,
    *,
    only: tuple[type[BaseException], ...] = (Exception, SystemExit, CancelledError),
    on_failure: Callable[[str], None] = lambda _: None,
) -> None:
    """Call `work` until it returns or `stopping` is set, with a growing pause after each failure.

    Errors that are not in `only` are raised; `on_failure` receives the reason for the others. A failure of anything but
    the cluster, a file or a setting is a crash: it is logged with its traceback, and the process will not exit with 0.
    """
    while not stopping.is_set():
        try:
            work()
        except only as error:
            if isinstance(error, KafkaException | QuorumError | OSError):
                reason = explain_failure(kafka, name, error)
                log.warning("restarting after a failure", extra={"part": name, "error": reason})
            else:
                reason = f"crashed with {type(error).__name__}"  # its text may quote a secret, which only the log hides
                note_crash(name)
        else:
            return
        on_failure(reason)
        stopping.wait(health.restarting(name, reason))
