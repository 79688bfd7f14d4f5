"""Turns the bytes of a Kafka message into headers, an event or journal records. No bytes make these functions raise.

Whoever may write to a topic chooses every byte of a message, so all readers go through this module. What it skips is
logged, once per ten seconds with a count; the lake keeps every message. `wire.py` defines a *frame*.
"""

from collections.abc import Callable, Sequence
from logging import getLogger
from typing import Any, NamedTuple, cast

from confluent_kafka import Message

from quorum.schemas.base import Event
from quorum.schemas.checks import check_bounds
from quorum.schemas.codec import UNREADABLE, decode, decode_trusted
from quorum.schemas.errors import RefusedError
from quorum.schemas.events.operations import StateSaved
from quorum.schemas.topics import JOURNAL
from quorum.schemas.wire import Headers
from quorum.streams.supervisor.monitoring.logs import Repeats
from quorum.streams.transports.kafka.wire import ALREADY_JOURNALED, SequencerCheckpoint, read_frame
from quorum.streams.transports.raw_records import RecordHead, read_head

LOST_HEADERS: Headers = [("unreadable-headers", None)]
"""Takes the place of a record's headers if one of their names is not UTF-8, because no client returns them then."""
log = getLogger("quorum.records")
log.addFilter(Repeats(exempt=""))


def report_skipped(message: Message, description: str) -> None:
    """Log that a message, or something in it, is skipped. `description` says what, as in "a record that is not ..."."""
    location = f"{message.topic()}/{message.partition()}/{message.offset()}"
    log.warning("skipped %s at %s; check who can write to that topic", description, location)


def headers_in(messages: Sequence[Message]) -> list[Headers | None]:
    """Return the headers of each Kafka message. Headers with a name that is not UTF-8 become `LOST_HEADERS`."""
    # For an invalid name, the client returns a half-built list with an exception set, and keeps that list for the next
    # call. Using it would crash the interpreter. A call from `map` always raises; one from optimized bytecode may not.
    # `map` is also fast: no Python code runs for a message whose headers are readable.
    unread_headers = map(Message.headers, messages)

    headers: list[Any] = []
    while len(headers) < len(messages):
        try:
            headers.extend(unread_headers)
        except SystemError, UnicodeDecodeError:
            # `extend` has kept the headers before the bad message, and the next pass continues after it.
            bad_message = messages[len(headers)]
            bad_message.set_headers(LOST_HEADERS)
            report_skipped(bad_message, "headers whose names are not UTF-8")
            headers.append(LOST_HEADERS)
    return headers


def header_of(message: Message, name: str) -> bytes | None:
    """Return the last value of a header; None if there is none."""
    return cast("bytes | None", dict(headers_in([message])[0] or ()).get(name))


def is_already_journaled(message: Message) -> bool:
    """Return whether a record is a copy of a journal record, and a sequencer must therefore skip it."""
    return header_of(message, ALREADY_JOURNALED) is not None


def read_trusted[E: Event](message: Message, event_type: type[E]) -> E | None:
    """Decode a Kafka message that one of Quorum's workers wrote, without a limit on its size.

    Return None unless it is a valid event of `event_type`. An invalid message is logged.
    """
    value = message.value()
    if value is None:
        return None  # a tombstone, which deletes a key of a compacted topic
    try:
        event = _decode_any_serializer(value)
        if not isinstance(event, StateSaved):  # a snapshot may exceed the size limit of its field
            check_bounds(event)
    except (*UNREADABLE, RefusedError):
        report_skipped(message, "a record that is not an event")
        return None
    return event if isinstance(event, event_type) else None


def _decode_any_serializer(value: bytes) -> Event:
    """Decode an event in Quorum's canonical JSON or, failing that, in any form that the sequencer accepts."""
    try:
        return decode_trusted(value)
    except UNREADABLE:  # a user's own executor or strategy may use any serializer that the sequencer accepts
        return decode(value)


class JournalFrame(NamedTuple):
    """A Kafka message of the journal's topic, read by confluent-kafka or by Faust. It has many journal records."""

    partition: int
    offset: int
    value: bytes
    headers: Sequence[tuple[str, Any]]

    @classmethod
    def of(cls, message: Message) -> JournalFrame:
        """Return the frame in a message of confluent-kafka."""
        headers = headers_in([message])[0] or ()
        return cls(message.partition() or 0, message.offset() or 0, message.value() or b"", headers)

    def records(self) -> list[Event] | None:
        """Return the frame's journal records; None if no sequencer wrote it, or this version cannot read one."""
        decoded = read_frame(self.partition, self.value, self.headers)
        if decoded is None:
            return None
        _checkpoint, records = decoded
        return records

    def heads(
        self, decode_head: Callable[[bytes], RecordHead] = read_head
    ) -> tuple[SequencerCheckpoint, list[RecordHead]] | None:
        """Return the frame's checkpoint, and the type, id, book, `seq` and time of each of its journal records.

        This works whichever version of Quorum wrote the records. Return None if no sequencer wrote the frame.
        """
        return read_frame(self.partition, self.value, self.headers, decode_head)


def journal_records_of(message: Message) -> list[Event]:
    """Return the journal records in a message of the journal's topic. Log and skip one that no sequencer wrote."""
    records = JournalFrame.of(message).records()
    if records is None:
        report_skipped(message, "a record that is not a journal record")
    return records or []


def events_of(message: Message, topic: str) -> list[Event]:
    """Return the events in a Kafka message of any topic; none if it is unreadable."""
    if topic == JOURNAL:
        return journal_records_of(message)
    event = read_trusted(message, Event)
    return [event] if event else []


def heads_of(message: Message) -> list[RecordHead]:
    """Return the type, id, book, `seq` and time of each journal record in a message; none if no sequencer wrote it."""
    decoded = JournalFrame.of(message).heads()
    if decoded is None:
        return []
    _checkpoint, heads = decoded
    return heads


def checkpoint_of(message: Message) -> SequencerCheckpoint | None:
    """Return the sequencer's checkpoint from a message of the journal's topic.

    If no sequencer wrote the message, log it and return None.
    """
    decoded = JournalFrame.of(message).heads()
    if decoded is None:
        report_skipped(message, "a record that is not a journal record")
        return None
    checkpoint, _heads = decoded
    return checkpoint
