"""Builds Faust applications that read only committed records, and runs them as part of a worker."""

from __future__ import annotations

import asyncio
import ssl
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import aiokafka
import faust
from faust.transport.drivers.aiokafka import AIOKafkaConsumerThread, Consumer, Transport
from faust.types import TP
from faust.types.tuples import ConsumerMessage
from mode import CrashingSupervisor

from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import PARTITIONS
from quorum.streams.kafka.faust import batches
from quorum.streams.kafka.settings import Kafka
from quorum.streams.shutdown import end_process

START_S = 60.0
COMMIT_S = 5.0
FINISH_S = 8.0
"""Seconds for an application to finish its record. After `close`, it has as long again to end."""
SESSION_S = 10.0
"""Seconds of silence after which a worker loses its partitions."""
POLL_S = 0.1


class CommittedThread(AIOKafkaConsumerThread):
    """Creates consumers that skip the records of aborted transactions.

    Faust does so only with its `exactly_once` setting, which does not guarantee exactly-once processing. This class
    does so without the setting.
    """

    def _create_worker_consumer(self, transport: Any) -> aiokafka.AIOKafkaConsumer:  # noqa: ANN401
        self.consumer.in_transaction = True
        try:
            return super()._create_worker_consumer(transport)
        finally:
            self.consumer.in_transaction = False


class CommittedConsumer(Consumer):
    """Reads only committed records."""

    def _new_consumer_thread(self) -> AIOKafkaConsumerThread:
        return CommittedThread(self, loop=self.loop, beacon=self.beacon)

    def on_buffer_full(self, tp: TP) -> None:
        """Keep fetching the partition. The consumer then waits for space in the queue; Faust would sleep for 1 s."""

    def wrap(self, tp: TP, offset: int, value: Any) -> ConsumerMessage:  # noqa: ANN401 - Faust passes it on unread
        """Return a message whose value stands for several records."""
        generation = self.app.consumer_generation_id
        return ConsumerMessage(*tp, offset, 0.0, 0, None, None, value, None, 0, 0, tp, generation_id=generation)

    def verify_event_path(self, now: float, tp: TP) -> None:
        """Check nothing: Faust's check reports every partition that a worker has just received.

        `streams.kafka.lag` finds desks that have stalled.
        """

    async def on_stop(self) -> None:
        """Commit processed records, within a time limit.

        After a crash, the thread that commits may have ended, and Faust would keep waiting for it.
        """
        with suppress(TimeoutError):
            await asyncio.wait_for(super().on_stop(), COMMIT_S)


def make_app(
    kafka: Kafka,
    group: str,
    transport: Callable[[list[Any], faust.App], Transport],
    *,
    worker: str = "",
    data_dir: Path | None = None,
    **settings: Any,  # noqa: ANN401 - Faust's own
) -> faust.App:
    """Build an application without agents.

    With a fixed `worker` name, the worker gets its partitions back immediately after a crash. An agent that raises ends
    the application; Faust's default would acknowledge the record and continue.
    """
    batches.install()
    app = faust.App(
        kafka.name(group),
        broker=f"aiokafka://{kafka.bootstrap}",
        broker_credentials=_credentials(kafka),
        datadir=data_dir,
        topic_disable_leader=True,
        topic_allow_declare=False,
        topic_partitions=PARTITIONS,
        consumer_group_instance_id=f"{kafka.name(group)}-{worker}" if worker else None,
        broker_session_timeout=SESSION_S,
        broker_heartbeat_interval=SESSION_S / 5,
        stream_wait_empty=False,
        web_enabled=False,
        agent_supervisor=CrashingSupervisor,
        producer_acks=-1,
        **settings,
    )
    app.transport = transport([app.conf.broker_consumer[0]], app)
    return app


def run_app(
    make: Callable[[Path], faust.App],
    stopping: threading.Event,
    *,
    close: Callable[[], None],
    started: Callable[[faust.App], None] = lambda _: None,
) -> None:
    """Run an application until `stopping` is set. Raises KafkaError if it ends by itself.

    `make` receives a temporary folder for Faust's files. `started` receives the application once it runs. `close` is
    called if the application does not end in time, and must stop all its output. If that does not help, the process
    exits, because nothing else ends the threads that Faust waits for.
    """
    ended = threading.Event()

    def force_end() -> None:
        if not ended.wait(FINISH_S):
            close()
        if not ended.wait(FINISH_S):
            end_process("a Faust application hangs, so this process exits; its supervisor has to restart it")

    async def run(data_dir: Path) -> None:
        app = make(data_dir)
        app.in_worker = True
        app.loop = asyncio.get_running_loop()
        app.finalize()
        try:
            async with asyncio.timeout(START_S):
                await app.start()
            started(app)
            while not stopping.is_set() and not app.crashed:  # noqa: ASYNC110 - set by threads, which cannot wake the loop
                await asyncio.sleep(POLL_S)
        except TimeoutError:
            raise KafkaError(f"{app.conf.id} has not started within {START_S:g} s; check the broker") from None
        finally:
            reason = app.crash_reason
            threading.Thread(target=force_end, name="faust-end", daemon=True).start()
            await app.stop()
        if reason is not None:
            raise KafkaError(f"{app.conf.id} has stopped: {type(reason).__name__}: {reason}")

    try:
        with TemporaryDirectory(prefix="quorum-faust-") as folder:
            asyncio.run(run(Path(folder)))
    finally:
        ended.set()


def _credentials(kafka: Kafka) -> faust.auth.Credentials | None:
    """Return the cluster's credentials in Faust's form. Raises OSError if a file is missing."""
    context = None
    if kafka.security.endswith("ssl"):
        context = ssl.create_default_context(cafile=kafka.ca_file or None)
        if kafka.certificate_file:
            context.load_cert_chain(kafka.certificate_file, kafka.key_file or None)
    if kafka.security.startswith("sasl"):
        return faust.SASLCredentials(
            username=kafka.username, password=kafka.password, mechanism=kafka.sasl_mechanism, ssl_context=context
        )
    return None if context is None else faust.SSLCredentials(context)
