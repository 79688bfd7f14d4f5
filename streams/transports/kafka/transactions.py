"""Writes in transactions, and fences off earlier writers with the same id."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from confluent_kafka import KafkaError as Code
from confluent_kafka import KafkaException, Producer
from confluent_kafka.admin import AclOperation

from quorum.schemas.errors import KafkaError
from quorum.streams.transports.kafka.permissions import TRANSACTION, Right, missing_rights_message
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.tokens import new_client

TIMEOUT_S = 30.0
TRANSACTION_MS = 20_000
"""Milliseconds of silence after which a writer's transaction is aborted."""


def open_transactions(kafka: Kafka, name: str, **settings: Any) -> Producer:  # noqa: ANN401 - librdkafka's own values
    """Return a Kafka producer for the transactional id `name`, and fence off the previous producer with that id.

    That aborts any transaction that the previous one left open. Raises KafkaError if this user may not use the id, and
    KafkaException if the cluster fails.
    """
    full_id = kafka.name(name)
    producer = new_client(
        Producer, kafka.producer(transactional_id=full_id, transaction_timeout_ms=TRANSACTION_MS, **settings)
    )
    try:
        producer.init_transactions(TIMEOUT_S)
    except KafkaException as error:
        if error.args[0].code() == Code.TRANSACTIONAL_ID_AUTHORIZATION_FAILED:
            raise KafkaError(missing_rights_message(kafka, [Right(TRANSACTION, full_id, AclOperation.WRITE)])) from None
        raise
    return producer


@contextmanager
def transaction(producer: Producer) -> Iterator[Producer]:
    """Commit what the block produces. Raises KafkaException or KafkaError, as when another writer has taken over.

    After any failure the producer is of no further use; the next one with its id aborts the transaction.
    """
    with _fatal_error_unwrapped():
        producer.begin_transaction()
        yield producer
        producer.commit_transaction(TIMEOUT_S)


@contextmanager
def aborted_transaction(producer: Producer) -> Iterator[Producer]:
    """Write what the block produces, and then abort it. Raises as `transaction` does."""
    with _fatal_error_unwrapped():
        producer.begin_transaction()
        yield producer
        producer.flush(TIMEOUT_S)  # an abort would drop the records that are not sent yet
        producer.abort_transaction(TIMEOUT_S)


@contextmanager
def _fatal_error_unwrapped() -> Iterator[None]:
    """Raise a producer's fatal error as KafkaError."""
    try:
        yield
    except SystemError as error:  # Python wraps the client's fatal error if a log callback follows it
        raise KafkaError(f"a transaction cannot be written: {error.__cause__}") from None
