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
    """Run a part until `stopping` is set. After a failure, wait and run a new one, which starts from Kafka's state.

    A failure of anything but the cluster, a file or a setting is a crash: it is logged with its traceback, and the
    process will not exit with 0.
    """
    health.starting(name)
    while not stopping.is_set():
        try:
            part = make()
            health.running(name)
            part.run(stopping)
        except (KafkaException, QuorumError, OSError) as error:
            reason = explain_failure(kafka, name, error)
            log.warning("restarting after a failure", extra={"part": name, "error": reason})
        except (Exception, SystemExit, CancelledError) as error:  # noqa: BLE001 - no part may end the others
            reason = f"crashed with {type(error).__name__}"  # its text may quote a secret, which only the log hides
            note_crash(name)
        else:
            return
        stopping.wait(health.restarting(name, reason))
