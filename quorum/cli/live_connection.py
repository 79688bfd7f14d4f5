"""How commands reach the live system: the connection, the running books, and sending a command to one."""

import time
from typing import TYPE_CHECKING, Any

from quorum.cli.log_search import log_of
from quorum.cli.printing import fail, say
from quorum.display.output import printable
from quorum.runtime.command_envelope import envelope
from quorum.schemas.errors import QuorumError

if TYPE_CHECKING:
    from quorum.agents.desk import Desk
    from quorum.schemas.book.book import Book
    from quorum.schemas.events.control import Command
    from quorum.streams.transports.kafka.settings import Kafka

NOT_YET = 7
"""Exit code: the command was sent, but no sequencer has journaled it yet."""
NOT_TAKEN = 5
"""Exit code: the command is in the journal, but the book's desk has not processed it yet."""
NOT_CLOSED = 6
"""Exit code: the desk is closing orders and positions, but some are still open."""
EXIT_CODES = {
    "done": 0,
    "refused": QuorumError.exit_code,
    "sent": NOT_YET,
    "journaled": NOT_TAKEN,
    "closing": NOT_CLOSED,
}
"""By the status of a command's outcome."""


def cluster() -> Kafka:
    """Read the QUORUM_KAFKA_* settings and configure human-readable logs. Raises KafkaError on an invalid setting."""
    from quorum.streams.supervisor.monitoring import logs
    from quorum.streams.transports.kafka.settings import kafka_from

    kafka = kafka_from()
    logs.configure_command(secrets=[kafka.password])
    return kafka


def running_book(name: str) -> Book:
    """Return the settings of a running book. Raises QuorumError if there is none of that name."""
    from quorum.streams.workers.sequencer.registry import loaded_registry

    return loaded_registry(log_of(name)).book(name)


def running_desk(name: str) -> Desk | None:
    """Return a running book's present state; None if it has not started. Raises QuorumError like `running_book`."""
    from quorum.streams.ops.changes import restore_runner

    running_book(name)
    return restore_runner(log_of(name), name).running.desk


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
    sentence = done.sentence(event, wait_s, event_log.address)
    if done.status == "refused":
        raise QuorumError(sentence)
    if done.status != "done":
        fail(printable(sentence), code=EXIT_CODES[done.status])
    say(sentence)
    return done.seq
