"""Builds Faust applications that read only committed records, and runs them as part of a worker."""

from __future__ import annotations

import asyncio
import ssl
import threading
from abc import abstractmethod
from collections.abc import Callable
from contextlib import suppress
from logging import LogRecord, getLogger
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import aiokafka
import faust
from aiokafka.abc import AbstractTokenProvider
from aiokafka.errors import KafkaConnectionError
from confluent_kafka import KafkaException
from faust.transport.drivers.aiokafka import AIOKafkaConsumerThread, Consumer, Transport
from faust.types import TP
from faust.types.tuples import ConsumerMessage
from mode import CrashingSupervisor

from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import PARTITIONS
from quorum.streams.kafka.faust import header_decoding
from quorum.streams.kafka.settings import FETCH_WAIT_MS, METADATA_MS, Kafka
from quorum.streams.kafka.tokens import Tokens
from quorum.streams.shutdown import end_process
from quorum.streams.supervision import Part, Threads, Turns, until_stopped

START_S = 60.0
COMMIT_S = 5.0
FINISH_S = 8.0
"""Seconds for an application to finish its record. After `close`, it has as long again to end."""
SESSION_S = 10.0
"""Seconds of silence after which a worker loses its partitions."""
REQUEST_S = SESSION_S + 2
"""Seconds after which a frozen broker is given up; by default 90. A request to join the group may take a session."""
POLL_S = 0.1


class CommittedThread(AIOKafkaConsumerThread):
    """Creates consumers that skip the records of aborted transactions.

    Faust does so only with its `exactly_once` setting, which does not guarantee exactly-once processing. This class
    does so without the setting.
    """

    def _create_worker_consumer(self, transport: Any) -> aiokafka.AIOKafkaConsumer:  # noqa: ANN401
        self.consumer.in_transaction = True
        try:
            consumer = super()._create_worker_consumer(transport)
        finally:
            self.consumer.in_transaction = False
        # Once records have waited for 100 ms, aiokafka fetches without their partition. If the others are quiet, that
        # takes the whole wait, which Faust fixes at 1.5 s: a short pause of an agent would become a long one.
        consumer._fetch_max_wait_ms = FETCH_WAIT_MS  # noqa: SLF001 - Faust has no setting for it
        return consumer

    async def on_thread_stop(self) -> None:
        """Close the consumer. Without a broker, aiokafka raises a fetch's cancellation, and Faust would then hang."""
        try:
            await super().on_thread_stop()
        except asyncio.CancelledError:
            await self._ensure_consumer()._client.close()  # noqa: SLF001 - the step that it has skipped

    def _stopped_set(self) -> None:
        with suppress(RuntimeError):  # after a crash, the thread ends by itself and closes its event loop
            super()._stopped_set()


class CommittedConsumer(Consumer):
    """Reads only committed records."""

    def on_buffer_full(self, tp: TP) -> None:
        """Keep fetching the partition. The consumer then waits for space in the queue; Faust would sleep for 1 s."""

    def wrap(self, tp: TP, offset: int, value: Any) -> ConsumerMessage:  # noqa: ANN401 - Faust passes it on unread
        """Wrap `value`, which holds several records of a partition, in one Faust message at `offset`."""
        generation = self.app.consumer_generation_id
        return ConsumerMessage(*tp, offset, 0.0, 0, None, None, value, None, 0, 0, tp, generation_id=generation)

    def verify_event_path(self, now: float, tp: TP) -> None:
        """Check nothing: Faust's check reports every partition that a worker has just received.

        `streams.kafka.lag` finds desks that have stalled.
        """

    async def on_stop(self) -> None:
        """Commit processed records, within a time limit.

        After a crash, the thread that commits may have ended, and Faust would fail or keep waiting for it.
        """
        with suppress(TimeoutError, *([RuntimeError] if self.crashed else [])):
            await asyncio.wait_for(super().on_stop(), COMMIT_S)


def _is_unexplained(record: LogRecord) -> bool:
    """Return whether an agent's failure needs its traceback. The supervisor explains those of Kafka in a sentence."""
    return not (record.exc_info and isinstance(record.exc_info[1], KafkaError | KafkaException))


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
    header_decoding.install()
    getLogger("faust.agents.actor").addFilter(_is_unexplained)
    app = faust.App(
        kafka.name(group),
        broker=[f"aiokafka://{address}" for address in kafka.brokers],
        broker_credentials=_credentials(kafka),
        datadir=data_dir,
        topic_disable_leader=True,
        topic_allow_declare=False,
        topic_partitions=PARTITIONS,
        consumer_group_instance_id=f"{kafka.name(group)}-{worker}" if worker else None,
        broker_session_timeout=SESSION_S,
        broker_heartbeat_interval=SESSION_S / 5,
        broker_request_timeout=REQUEST_S,
        consumer_metadata_max_age_ms=METADATA_MS,
        stream_wait_empty=False,
        web_enabled=False,
        agent_supervisor=CrashingSupervisor,
        producer_acks=-1,
        **settings,
    )
    app.transport = transport(app.conf.broker_consumer, app)
    return app


class FaustPart(Part):
    """A Faust application as a part of a worker. Each turn runs its event loop for a moment."""

    app: faust.App | None = None
    """The application while it runs. Any thread may read it."""

    @abstractmethod
    def make_app(self, data_dir: Path | None = None) -> faust.App:
        """Build the application. `data_dir` is a temporary folder for Faust's files."""

    @abstractmethod
    def close(self) -> None:
        """Stop all output. Another thread calls this if the application does not end in time."""

    def save(self) -> None:
        """Save what the next worker needs, after the application was stopped without a failure."""

    def turns(self) -> Turns:
        """Run the application. Raises KafkaError if it ends by itself."""
        ended = threading.Event()
        try:
            with TemporaryDirectory(prefix="quorum-faust-") as folder, asyncio.Runner() as runner:
                app = runner.run(self._build(Path(folder)))
                try:
                    runner.run(asyncio.wait_for(app.start(), START_S))
                    self.app = app
                    with until_stopped():
                        while not app.crashed:
                            yield 0
                            runner.run(asyncio.sleep(POLL_S))
                except TimeoutError:
                    raise KafkaError(f"{app.conf.id} has not started within {START_S:g} s; check the broker") from None
                finally:
                    self.app, reason = None, app.crash_reason
                    Threads().start("faust-end", self._force_end, ended)
                    runner.run(app.stop())
        finally:
            ended.set()
        if reason is not None:
            raise KafkaError(f"{app.conf.id} has stopped: {type(reason).__name__}: {reason}")
        self.save()

    async def _build(self, data_dir: Path) -> faust.App:
        app = self.make_app(data_dir)
        app.in_worker, app.loop = True, asyncio.get_running_loop()
        app.finalize()
        return app

    def _force_end(self, ended: threading.Event) -> None:
        """If `close` does not help, exit the process: nothing else ends the threads that Faust waits for."""
        if not ended.wait(FINISH_S):
            self.close()
        if not ended.wait(FINISH_S):
            end_process("a Faust application hangs, so this process exits; its supervisor has to restart it")


class _TokenProvider(AbstractTokenProvider):  # type: ignore[misc] # aiokafka has no types
    """Gives aiokafka a token for each connection. When a broker ends an expired session, it connects again."""

    def __init__(self, tokens: Tokens, extensions: dict[str, str]) -> None:
        self._tokens, self._extensions = tokens, extensions

    async def token(self) -> str:
        try:
            return (await asyncio.to_thread(self._tokens.current)).value
        except KafkaError as error:
            raise KafkaConnectionError(str(error)) from None  # which aiokafka retries

    def extensions(self) -> dict[str, str]:
        return self._extensions


def _credentials(kafka: Kafka) -> faust.auth.Credentials | None:
    """Return the cluster's credentials in Faust's form. Raises OSError if a file is missing."""
    context = None
    if kafka.security.endswith("ssl"):
        context = ssl.create_default_context(cafile=kafka.ca_file or None)
        if kafka.certificate_file:
            context.load_cert_chain(kafka.certificate_file, kafka.key_file or None)
    if tokens := kafka.tokens():
        return faust.auth.OAuthCredentials(oauth_cb=_TokenProvider(tokens, kafka.extensions()), ssl_context=context)
    if kafka.security.startswith("sasl"):
        return faust.SASLCredentials(
            username=kafka.username, password=kafka.password, mechanism=kafka.sasl_mechanism, ssl_context=context
        )
    return None if context is None else faust.SSLCredentials(context)
