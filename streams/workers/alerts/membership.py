"""Chooses the alerts worker that delivers, and notices workers whose routes differ.

All of them share one outbox, so only the routes of the one that delivers apply. Each puts a checksum of its routes into
its client id, which the others can see in the consumer group.
"""

import time
from collections.abc import Callable
from contextlib import closing, suppress
from logging import getLogger
from zlib import crc32

import msgspec
from confluent_kafka import KafkaException

from quorum.connectors.alerts.routes import Routes
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.restart_loop import Turns, WorkerService
from quorum.streams.transports.kafka.cluster import Cluster
from quorum.streams.transports.kafka.consumer_groups import describe_group
from quorum.streams.transports.kafka.membership import Membership
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.alerts.alerting import NOTICES

GROUP = "alerts"
CLIENT_ID_PREFIX = "routes-"
COMPARE_S = 10.0
DIFFERENT_ROUTES = (
    "the alerts workers have different routes, and only one of them delivers; put all channels and routes into one"
    " file, and restart each worker with it"
)
log = getLogger("quorum.alerts")


class AlertsMembership(Membership):
    """Runs an alerter while this worker has the partition of `notices`. Otherwise the worker stands by."""

    def __init__(
        self, kafka: Kafka, routes: Routes, make_alerter: Callable[[], WorkerService], health: Health, worker: str
    ) -> None:
        client_id = f"{CLIENT_ID_PREFIX}{crc32(msgspec.json.encode(routes, order='sorted')):08x}"
        super().__init__(
            kafka, GROUP, NOTICES, lambda _: make_alerter(), health=health, worker=worker, client_id=client_id
        )

    def turns(self) -> Turns:
        """Take part in the group, and log a warning when its members' routes begin to differ.

        The worker stays ready, or a rolling restart with an edited file would never get past the first worker.
        """
        compared_at_s = time.monotonic()
        had_differed = False
        with closing(super().turns()) as turns:
            for pause_s in turns:
                yield pause_s
                if time.monotonic() - compared_at_s < COMPARE_S:
                    continue
                with suppress(KafkaException):  # the sentinel reports an outage
                    is_different = have_different_routes(self._kafka, Cluster(self._kafka))
                    if is_different and not had_differed:
                        log.warning(DIFFERENT_ROUTES)
                    had_differed = is_different
                compared_at_s = time.monotonic()


def have_different_routes(kafka: Kafka, cluster: Cluster) -> bool:
    """Return whether the running alerts workers differ in their routes. Raises KafkaException.

    A worker that shows no checksum is left out.
    """
    client_ids = {member.client_id for member in describe_group(kafka, cluster, GROUP).members}
    return sum(client_id.startswith(CLIENT_ID_PREFIX) for client_id in client_ids) > 1
