"""Configures a Faust application for Quorum's cluster, and connects its life cycle to the handlers of its agents."""

import asyncio
import ssl
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from contextlib import suppress
from logging import LogRecord, getLogger
from pathlib import Path
from typing import Any, cast

import faust
from aiokafka.abc import AbstractTokenProvider
from aiokafka.errors import KafkaConnectionError
from confluent_kafka import KafkaException
from faust.types import TP
from mode import CrashingSupervisor

from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import PARTITIONS
from quorum.streams.transports.kafka.faust import fetching, header_decoding
from quorum.streams.transports.kafka.faust.fetching import SESSION_S, FetchConsumer, Fetched, FetchTransport, OneWorker
from quorum.streams.transports.kafka.settings import METADATA_MS, Kafka
from quorum.streams.transports.kafka.tokens import Tokens

REQUEST_S = SESSION_S + 2
"""Seconds after which a frozen broker is given up; by default 90. A request to join the group may take a session."""
COMMIT_EVERY_S = 1.0
SHARED = {"broker_max_poll_records": 50, "stream_buffer_maxsize": 1}
"""Faust's settings for workers that divide the partitions. Records wait on the broker, and then arrive together."""
ALONE = {"broker_max_poll_records": 5_000, "stream_buffer_maxsize": 8, "PartitionAssignor": OneWorker}
"""Those for a worker that reads all partitions, while the others stand by."""


class Handler(ABC):
    """The work and the state behind one Faust agent."""

    reads_alone = False
    """Whether one worker must have all partitions. It then chooses its own `start_offsets`."""

    def __init__(self, topics: Sequence[str]) -> None:
        """`topics` are named as on the cluster."""
        self.topics = topics
        self.consumer: FetchConsumer | None = None
        """The application's consumer, once it has been assigned partitions."""
        self.turn = asyncio.Lock()
        """Held while a fetch is processed."""

    @abstractmethod
    async def process(self, fetched: Fetched) -> int:
        """Process a fetch, publish what follows from it, and return the next offset that is needed."""

    @abstractmethod
    async def commit(self) -> None:
        """Commit the offsets of the finished work."""

    @abstractmethod
    def close(self) -> None:
        """Stop all output. Any thread may call this."""

    async def start_offsets(self, _places: set[TP], _generation: int) -> Mapping[TP, int]:
        """Return where to read the assigned partitions from. Those left out start at the committed offset."""
        return {}

    def on_assigned(self, _places: set[TP]) -> None:  # noqa: B027 - optional
        """Note which partitions this worker has after a rebalance."""

    def interrupt(self) -> None:  # noqa: B027 - optional
        """End the present turn early, because the application stops."""

    def save(self) -> None:  # noqa: B027 - optional
        """Save what the next worker needs, after the application was stopped without a failure."""


def make_app(
    kafka: Kafka, group: str, handlers: Sequence[Handler], *, worker: str = "", data_dir: Path | None = None
) -> faust.App:
    """Build an application, still without agents, that reads only committed records.

    An agent that raises ends the application; Faust's default would acknowledge the record and continue.
    """
    header_decoding.install()
    getLogger("faust.agents.actor").addFilter(_is_unexplained)
    alone = [each.reads_alone for each in handlers]
    settings: Mapping[str, Any] = ALONE if any(alone) else SHARED
    app = faust.App(
        kafka.name(group),
        broker=[f"aiokafka://{address}" for address in kafka.brokers],
        broker_credentials=_credentials(kafka),
        datadir=data_dir,
        topic_disable_leader=True,
        topic_allow_declare=False,
        topic_partitions=PARTITIONS,
        consumer_auto_offset_reset="none" if all(alone) else "earliest",
        consumer_group_instance_id=f"{kafka.name(group)}-{worker}" if worker else None,
        broker_session_timeout=SESSION_S,
        broker_heartbeat_interval=SESSION_S / 5,
        broker_request_timeout=REQUEST_S,
        consumer_metadata_max_age_ms=METADATA_MS,
        stream_wait_empty=False,
        web_enabled=False,
        agent_supervisor=CrashingSupervisor,
        producer_acks=-1,
        Topic=_Topics,
        **settings,
    )

    async def start_offsets(assigned: set[TP], generation: int) -> dict[TP, int]:
        offsets: dict[TP, int] = {}
        for handler in handlers:
            offsets |= await handler.start_offsets(_own(handler, assigned), generation)
        return offsets

    app.transport = FetchTransport(start_offsets, app.conf.broker_consumer, app)
    return app


class _Topics(faust.Topic):
    def get_topic_name(self) -> str:
        """Name all topics. Faust raises for several, so `faust agents` could not list an agent that reads two."""
        return ", ".join(self.topics)


def input_of(app: faust.App, handler: Handler) -> faust.TopicT:
    """Return the Faust topic that a handler's agent reads. Faust neither decodes its records nor commits them."""
    return app.topic(*handler.topics, value_type=bytes, value_serializer="raw", acks=False)


def attach(app: faust.App, handler: Handler) -> None:
    """Register a handler's rebalance callbacks, and commit its offsets periodically, on revocation and at shutdown."""
    hooks: Any = _Hooks(handler)

    @app.timer(COMMIT_EVERY_S)  # type: ignore[untyped-decorator]
    async def commit() -> None:
        await hooks.commit()

    # Faust keeps receivers after their application has ended, so only the timer may keep the handler alive.
    app.on_partitions_assigned.connect(hooks.take_over, weak=True)
    app.on_partitions_revoked.connect(hooks.commit, weak=True)
    app.on_before_shutdown.connect(hooks.end, weak=True)


class _Hooks:
    def __init__(self, handler: Handler) -> None:
        self._handler = handler

    async def take_over(self, app: faust.App, assigned: set[TP], **_: object) -> None:
        self._handler.consumer = cast("FetchConsumer", app.consumer)
        self._handler.on_assigned(_own(self._handler, assigned))

    async def commit(self, *_: object, **__: object) -> None:
        await self._handler.commit()

    async def end(self, app: faust.App, **_: object) -> None:
        """Start no further turn. The wait is limited, because after a crash the committing thread may be gone."""
        self._handler.interrupt()
        with suppress(TimeoutError):
            async with asyncio.timeout(fetching.COMMIT_S):
                if not app.crashed:
                    await self._handler.commit()
                await self._handler.turn.acquire()


def save_on_shutdown(app: faust.App, *handlers: Handler) -> None:
    """Let handlers save their states when Faust's own worker stops. Under Quorum's worker, `FaustPart` does that."""

    @app.service
    class Saver(faust.Service):
        async def on_stop(self) -> None:
            for handler in handlers:
                if not app.crashed:
                    await asyncio.to_thread(handler.save)
                await asyncio.to_thread(handler.close)


def _own(handler: Handler, places: set[TP]) -> set[TP]:
    return {place for place in places if place.topic in handler.topics}


def _is_unexplained(record: LogRecord) -> bool:
    """Return whether an agent's failure needs its traceback. The supervisor explains those of Kafka in a sentence."""
    return not (record.exc_info and isinstance(record.exc_info[1], KafkaError | KafkaException))


class _TokenProvider(AbstractTokenProvider):  # type: ignore[misc] # aiokafka has no types
    """Gives aiokafka a token for each connection. When a broker ends an expired session, it connects again."""

    def __init__(self, tokens: Tokens, extensions: dict[str, str]) -> None:
        self._tokens = tokens
        self._extensions = extensions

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
