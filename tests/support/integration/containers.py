"""Brokers of a replicated cluster in Docker containers, for machines without a JDK."""

import signal
import threading
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from deploy.kafka.broker import FAST_START, STOP_S, Broker, wait_for_answer
from quorum.schemas.errors import KafkaError

IMAGE = "apache/kafka:4.4.0@sha256:833b867a9585a141da455dc2b57431c65cbccb27f11c91f694444cca9f777e0f"
_CREATING = threading.Lock()
"""The first container also starts the one that cleans up after a crash."""


class ContainerBroker(Broker):
    """A broker on the host's network, so brokers and clients use the same addresses as without Docker."""

    def __init__(self, stack: ExitStack, folder: Path, *, settings: Mapping[str, str] | None = None) -> None:
        """The container keeps its records until `stack` removes it."""
        super().__init__(folder, settings=settings)
        self._stack = stack
        self._container: Any = None

    @property
    def pid(self) -> int:
        if self._container is None:
            return 0
        self._container.reload()
        return int(self._container.attrs["State"]["Pid"])

    def start(self) -> None:
        from testcontainers.core.container import DockerContainer  # noqa: PLC0415 - the import looks for an engine

        if self._container is None:
            container = DockerContainer(IMAGE, network_mode="host").with_env("CLUSTER_ID", self.peers[0].cluster_id)
            container.with_env("KAFKA_HEAP_OPTS", FAST_START[0])
            for name, value in (self.properties() | {"log.dirs": "/var/lib/kafka/data"}).items():
                container.with_env(f"KAFKA_{name.upper().replace('.', '_')}", value)
            with _CREATING:
                self._container = self._stack.enter_context(container).get_wrapped_container()
        else:
            self._container.start()
        wait_for_answer(self.bootstrap, self._check_alive)

    def send_signal(self, number: signal.Signals) -> None:
        if self.pid:
            self._container.kill(number.name)

    def stop(self) -> None:
        if self.pid:
            self._container.stop(timeout=int(STOP_S))

    def kill(self) -> None:
        if self.pid:
            self._container.kill()
            self._container.wait()

    def read(self, name: str) -> str:
        return str(self._container.exec_run(["cat", f"/var/lib/kafka/data/{name}"]).output.decode())

    def _check_alive(self) -> None:
        if not self.pid:
            raise KafkaError(f"the broker exited during startup: {self._container.logs(tail=4).decode()}")
