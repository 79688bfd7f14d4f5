"""Runs the role that delivers alerts, for `quorum live --alerts` and `quorum ops worker alerts`."""

from __future__ import annotations

import os
from functools import cache
from logging import getLogger
from pathlib import Path
from typing import TYPE_CHECKING

from quorum.schemas.errors import KafkaError

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorum.schemas.topics import Role
    from quorum.streams.kafka.settings import Kafka
    from quorum.streams.monitoring.health import Health
    from quorum.streams.supervision import Part


class Alerting:
    """The parts of a process that delivers alerts."""

    def __init__(self, path: Path, kafka: Kafka) -> None:
        """Raises QuorumError if the file is invalid or a secret is missing."""
        from quorum.connectors.alerts.channels import open_channels
        from quorum.connectors.alerts.routes import load_routes
        from quorum.connectors.alerts.transports import url_in
        from quorum.streams.alerts.courier import Dispatch
        from quorum.streams.alerts.links import Links

        routes = load_routes(path)
        self._kafka, self._links = kafka, routes.links and Links(kafka, routes.links)
        heartbeat = url_in(routes.heartbeat_env) if routes.heartbeat_env else ""
        self._dispatch = Dispatch(routes, open_channels(routes), heartbeat_url=heartbeat)
        if self._links:
            self._dispatch = self._dispatch._replace(link=self._links.link)
        self.acts_as: list[Role] = ["alerts", "operator"] if self._links else ["alerts"]
        self.secrets = [value for name, value in os.environ.items() if name.startswith("QUORUM_ALERT_")]

    def parts(self, health: Health, worker: str) -> dict[str, Callable[[], Part]]:
        """Return the factory of each part, by name."""
        from quorum.streams.alerts.worker import Sentinel, alerts_role

        sentinel = Sentinel(self._kafka, self._dispatch)
        health.probe("sentinel", lambda: sentinel.reason)
        parts: dict[str, Callable[[], Part]] = {
            "alerts": lambda: alerts_role(self._kafka, self._dispatch, health, worker),
            "sentinel": lambda: sentinel,
        }
        if links := self._links:
            parts["links"] = lambda: links
        return parts


def run_alerts(path: Path, worker: str, port: int, host: str) -> None:
    """Deliver alerts until Ctrl-C. Unlike other roles, this one starts without Kafka, to report that it is missing."""
    from quorum.streams.alerts.worker import PROBE_S
    from quorum.streams.journal.registry import Registry
    from quorum.streams.kafka.admin import create_topics
    from quorum.streams.kafka.denials import await_rights
    from quorum.streams.kafka.settings import kafka_from
    from quorum.streams.live import Worker
    from quorum.streams.monitoring import logs
    from quorum.streams.monitoring.health import Health, serve
    from quorum.streams.shutdown import stop_on_signal

    kafka = kafka_from()
    alerting, health = Alerting(path, kafka), Health(worker or "alerts")
    logs.configure(worker or "alerts", secrets=[kafka.password, *alerting.secrets])
    parts = alerting.parts(health, worker)
    deliver = parts["alerts"]

    @cache
    def await_kafka() -> None:
        while not stopping.is_set():
            try:
                create_topics(kafka)
                await_rights(kafka, alerting.acts_as, health, stopping)
                return
            except KafkaError as error:
                getLogger("quorum.alerts").warning("waiting for Kafka", extra={"error": str(error)})
                stopping.wait(PROBE_S)

    def deliver_when_ready() -> Part:
        await_kafka()
        return deliver()

    with stop_on_signal() as stopping, serve(health, port, host):
        Worker(kafka, Registry(kafka), (), health, extra_roles=parts | {"alerts": deliver_when_ready}).run(stopping)
