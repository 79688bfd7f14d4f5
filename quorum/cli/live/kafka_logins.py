"""Keeps real money off a Kafka cluster on which anyone could write its orders."""

from ipaddress import ip_address
from typing import TYPE_CHECKING

from quorum.cli.printing import warn
from quorum.schemas.errors import KafkaError, QuorumError

if TYPE_CHECKING:
    from quorum.schemas.book.book import Book
    from quorum.streams.transports.kafka.settings import Kafka

ADVICE = "use a testnet, a cluster with logins (docs/security.md#secure-a-cluster), or `quorum live` without Kafka"


def require_logins(kafka: Kafka, book: Book) -> None:
    """Raise QuorumError if a book would begin to trade real money through brokers on a network that need no login.

    A book that has already traded there only gets a warning, because its positions need their executor.
    """
    from quorum.streams.kafka_log import KafkaLog

    has_login = kafka.security.startswith("sasl") or (kafka.security == "ssl" and kafka.certificate_file)
    if not book.has_real_money or has_login or all(map(_is_on_this_machine, kafka.brokers)):
        return
    danger = f"{kafka.bootstrap} has no logins, so whoever reaches it could trade the real money of {book.name}"
    try:
        executions, _ = KafkaLog(kafka).executions(book.name)
    except KafkaError as error:
        raise KafkaError(f"{danger}; only a book that has already traded there may go on, but {error}") from None
    if not executions:
        raise QuorumError(f"{danger}; {ADVICE}")
    warn(f"{danger}. It continues, because it has already traded there; for its successor, {ADVICE}")


def _is_on_this_machine(broker: str) -> bool:
    host = (broker.rpartition(":")[0] or broker).strip("[]")
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
