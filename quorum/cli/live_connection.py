"""How commands reach the live system: the connection, the running books, and sending a command to one."""

import os
import socket
import time
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any, Literal

from quorum.cli.printing import fail, say, tell
from quorum.display.output import printable
from quorum.runtime.command_envelope import envelope
from quorum.schemas.errors import KafkaError, QuorumError

if TYPE_CHECKING:
    from quorum.agents.desk import Desk
    from quorum.schemas.book.book import Book
    from quorum.schemas.events.control import Command
    from quorum.streams.event_log import EventLog
    from quorum.streams.transports.embedded.log import EmbeddedLog
    from quorum.streams.transports.kafka.settings import Kafka

NOT_YET = 7
"""Exit code: the command was sent, but no sequencer has journaled it yet."""
NOT_TAKEN = 5
"""Exit code: the command is in the journal, but the book's desk has not processed it yet."""
NOT_CLOSED = 6
"""Exit code: the desk is closing orders and positions, but some are still open."""
TELLTALE_TOPICS = "risk-decisions", "verdict-requests", "paper-fills", "paper-accounts"
"""A broker with one of these is Quorum's. Any other system may have topics called `orders` or `alerts`."""


def cluster() -> Kafka:
    """Read the QUORUM_KAFKA_* settings and configure human-readable logs. Raises KafkaError on an invalid setting."""
    from quorum.streams.supervisor.monitoring import logs
    from quorum.streams.transports.kafka.settings import kafka_from

    kafka = kafka_from()
    logs.configure_command(secrets=[kafka.password])
    return kafka


def is_kafka_chosen() -> bool:
    """Return whether the environment names a cluster. Commands then go there, and never to an embedded log."""
    return any(os.environ.get(f"QUORUM_KAFKA_{name}") for name in ("BOOTSTRAP", "NAMESPACE"))


def log_of(book: str) -> EventLog:
    """Return the event log of a live book: its embedded one if there is one, or else Kafka's.

    If the environment names a Kafka cluster, it is always Kafka's.
    """
    return live_logs(book)[0]


def live_logs(book: str = "") -> list[EventLog]:
    """Return the event logs in which to look for a live book, or for all books if `book` is empty; at least one.

    If the environment names a Kafka cluster, that is the only one. Otherwise they are this user's embedded
    logs, and a broker on this machine if it has Quorum's topics. Raises QuorumError if only paper books of other
    names exist, or if there is neither a paper book nor a way to Kafka.
    """
    if is_kafka_chosen():
        return [kafka_log()]
    from quorum.connectors.extras import not_installed
    from quorum.files.user_folders import books_folder

    own: list[EventLog] = [*_embedded_logs(book)]
    if own and book:
        return own
    if (broker := _local_broker()) == "ours":
        return [*own, kafka_log()]
    if others := _embedded_logs(""):
        if broker == "silent":
            tell("a local broker does not answer, and is left out; if it has books, set QUORUM_KAFKA_BOOTSTRAP")
        if book:
            raise QuorumError(f"no book {book!r} is running; running books: {', '.join(each.book for each in others)}")
        return own
    no_book = f"there is no book in {books_folder()}"
    if find_spec("confluent_kafka") is None:
        raise QuorumError(f"{no_book}, and for books on Kafka, {not_installed('confluent_kafka')}")
    if broker == "foreign":
        advice = "start a book, or name its cluster in QUORUM_KAFKA_BOOTSTRAP and QUORUM_KAFKA_NAMESPACE"
        raise KafkaError(f"{no_book}, and the local broker lacks Quorum's topics; {advice}")
    return [kafka_log()]


def _embedded_logs(book: str) -> list[EmbeddedLog]:
    from quorum.streams.supervisor.monitoring import logs
    from quorum.streams.transports.embedded.log import EmbeddedLog

    logs.configure_command()
    return [each for each in [EmbeddedLog.of(book)] if each.store.exists] if book else EmbeddedLog.all()


def _local_broker() -> Literal["none", "ours", "foreign", "silent"]:
    """Return what listens at Kafka's default address. A `silent` one may be busy, need a login, or be no broker."""
    from quorum.streams.transports.kafka.settings import kafka_from

    kafka = kafka_from()
    host, _, port = kafka.bootstrap.rpartition(":")
    with socket.socket() as probe:
        if find_spec("confluent_kafka") is None or probe.connect_ex((host, int(port))):
            return "none"
    from quorum.streams.transports.kafka.cluster import ABSENT, ABSENT_TIMEOUT_S, Cluster

    refused = Cluster(kafka).refused(map(kafka.name, TELLTALE_TOPICS), ABSENT_TIMEOUT_S)
    if len(refused) < len(TELLTALE_TOPICS):
        return "ours"
    return "foreign" if ABSENT in refused.values() else "silent"


def running_book(name: str) -> Book:
    """Return the settings of a running book. Raises QuorumError if there is none of that name."""
    from quorum.streams.workers.sequencer.registry import loaded_registry

    return loaded_registry(log_of(name)).book(name)


def running_desk(name: str) -> Desk | None:
    """Return a running book's present state; None if it has not started. Raises QuorumError like `running_book`."""
    from quorum.streams.ops.changes import present_state

    running_book(name)
    return present_state(log_of(name), name).running.desk


def command_of(verb: str, book: str, operator: str, subject: str = "", /, **fields: object) -> Command:
    """Return the event of a command. `subject` is the instrument, the model or the ID that it is about."""
    from quorum.schemas.commands import COMMANDS

    kind, field = COMMANDS[verb]
    values: dict[str, Any] = envelope(book, verb, operator) | fields | ({field: subject} if field else {})
    return kind(**values)


def send(event: Command, wait_s: float) -> int:
    """Send a command to a live book, wait for its effect, print the result, and return its journal `seq`.

    Raises QuorumError if the command was refused. Exits with `NOT_YET`, `NOT_TAKEN` or `NOT_CLOSED` if `wait_s` seconds
    were not enough.
    """
    from msgspec.structs import replace

    from quorum.streams.ops.commands import command

    event_log = log_of(event.key)
    now = time.time_ns()  # a book refuses old commands, and a prompt or these imports may have taken long
    done = command(event_log, replace(event, occurred_at=now, observed_at=now), wait_s)
    sentence = done.sentence(event, wait_s)
    if done.status == "refused":
        raise QuorumError(sentence)
    if done.status != "done":
        fail(printable(sentence), code={"sent": NOT_YET, "journaled": NOT_TAKEN, "closing": NOT_CLOSED}[done.status])
    say(sentence)
    return done.seq


def kafka_log() -> EventLog:
    """Return the log on the cluster that QUORUM_KAFKA_* names."""
    from quorum.streams.kafka_log import KafkaLog

    return KafkaLog(cluster())
