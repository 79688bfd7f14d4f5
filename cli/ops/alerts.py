"""`quorum ops alerts`: checks a routes file. Also runs the role that delivers alerts, for workers and `quorum live`."""

from __future__ import annotations

import os
import sys
import time
from functools import cache
from logging import getLogger
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, get_args

import typer

from quorum.cli.options import refuse_options
from quorum.schemas.errors import KafkaError, QuorumError

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorum.schemas.topics import Role
    from quorum.streams.kafka.settings import Kafka
    from quorum.streams.monitoring.health import Health
    from quorum.streams.supervision import Part


def alerts(
    ctx: typer.Context,
    path: Annotated[Path, typer.Argument(metavar="ROUTES.yaml", help="Channels, routes and quiet hours.")],
    book: Annotated[str, typer.Option(help="Show the routes of this book.")] = "",
    test: Annotated[bool, typer.Option("--test", help="Send a test alert to each channel.")] = False,
    channel: Annotated[str, typer.Option(help="With --test: only this channel.")] = "",
) -> None:
    """Show where each kind of alert would go now, or test the channels.

    Needs no Kafka, and secrets only for --test. A test ignores quiet hours, and exits with 1 if a channel fails. In
    PagerDuty it opens an incident, which you must resolve. See docs/operations.md.

    \b
    Examples:
      quorum ops alerts examples/alerts.yaml
      quorum ops alerts alerts.yaml --test --channel team
    """
    if test:
        refuse_options(ctx, "--test", "book")
        _send_test(path, channel)
    else:
        refuse_options(ctx, "showing routes without --test", "channel")
        _show_routes(path, book)


def _show_routes(path: Path, book: str) -> None:
    from rich.table import Table

    from quorum.cli.console import Console
    from quorum.connectors.alerts.routes import load_routes
    from quorum.schemas.events.notices import NoticeKind, Severity
    from quorum.streams.alerts.outbox import notice_of

    routes, now = load_routes(path), time.time_ns()
    table = Table("kind", *get_args(Severity), box=None, pad_edge=False)
    for kind in get_args(NoticeKind):
        cells = []
        for notice in (notice_of("", kind, severity, "", at=now, book=book) for severity in get_args(Severity)):
            names = [f"{name}{' (held)' * routes.holds(notice, name, now)}" for name in routes.channels_for(notice)]
            cells.append(", ".join(names) or "nobody")
        table.add_row(kind, *cells)
    Console().print(table)


def _send_test(path: Path, channel: str) -> None:
    from quorum.connectors.alerts.channels import open_channel
    from quorum.connectors.alerts.message import message_of
    from quorum.connectors.alerts.routes import load_routes
    from quorum.streams.alerts.outbox import notice_of

    routes, now, failed = load_routes(path), time.time_ns(), False
    if channel and channel not in routes.channels:
        raise QuorumError(f"{path}: there is no channel {channel!r}; the channels are {', '.join(routes.channels)}")
    notice = notice_of(f"test/{now}", "other", "warning", "This is a test of the channel. Nothing is wrong.", at=now)
    for name in [channel] if channel else routes.channels:
        try:
            open_channel(routes.channels[name])(message_of(notice, now))
            sys.stdout.write(f"{name}: accepted; check that it has arrived\n")
        except QuorumError as error:
            sys.stdout.write(f"{name}: FAILED: {error}\n")
            failed = True
    if failed:
        raise typer.Exit(1)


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
