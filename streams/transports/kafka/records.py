"""Turns the bytes of a record into headers, an event or journal records. No bytes make these functions raise.

Whoever may write to a topic chooses every byte of a record, so all readers go through this module. What it skips is
logged, once per ten seconds with a count; the lake keeps every record.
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
from quorum.streams.transports.raw_records import EntryHead, read_head

LOST_HEADERS: Headers = [("unreadable-headers", None)]
"""Takes the place of a record's headers if one of their names is not UTF-8, because no client returns them then."""
log = getLogger("quorum.records")
log.addFilter(Repeats(exempt=""))


def report_skipped(message: Message, what: str) -> None:
    """Log that a record, or a part of it, is skipped."""
    place = f"{message.topic()}/{message.partition()}/{message.offset()}"
    log.warning("skipped %s at %s; check who can write to that topic", what, place)


def headers_in(messages: Sequence[Message]) -> list[Headers | None]:
    """Return the headers of each record. No Python code runs for a record whose headers are readable."""
    found: list[Any] = []
    # For an invalid name, the client returns a half-built list with an exception set, and keeps that list for the next
    # call. Using it would crash the interpreter. A call from `map` always raises; one from optimized bytecode may not.
    remaining = map(Message.headers, messages)
    while len(found) < len(messages):
        try:
            found.extend(remaining)
        except SystemError, UnicodeDecodeError:
            message = messages[len(found)]
            message.set_headers(LOST_HEADERS)
            report_skipped(message, "headers whose names are not UTF-8")
            found.append(LOST_HEADERS)
    return found


def header_of(message: Message, name: str) -> bytes | None:
    """Return the last value of a header; None if there is none."""
    return cast("bytes | None", dict(headers_in([message])[0] or ()).get(name))


def is_already_journaled(message: Message) -> bool:
    """Return whether a record is a copy of a journal record, and a sequencer must therefore skip it."""
    return header_of(message, ALREADY_JOURNALED) is not None


def read_trusted[E: Event](message: Message, kind: type[E]) -> E | None:
    """Decode a record that one of Quorum's workers wrote, without a limit on its size.

    Return None unless it is a valid event of the type `kind`.
    """
    value = message.value()
    if value is None:
        return None  # deletes a key of a compacted topic
    try:
        event = _decoded(value)
        if not isinstance(event, StateSaved):  # a state may exceed the bound of its field
            check_bounds(event)
    except (*UNREADABLE, RefusedError):
        report_skipped(message, "a record that is not an event")
        return None
    return event if isinstance(event, kind) else None


def _decoded(value: bytes) -> Event:
    try:
        return decode_trusted(value)
    except UNREADABLE:  # a user's own executor or strategy may use any serializer that the sequencer accepts
        return decode(value)


class JournalRecord(NamedTuple):
    """A Kafka record of the journal, whether confluent-kafka or Faust has read it. It may contain many entries."""

    partition: int
    offset: int
    value: bytes
    headers: Sequence[tuple[str, Any]]

    @classmethod
    def of(cls, message: Message) -> JournalRecord:
        """Return the journal record in a message."""
        headers = headers_in([message])[0] or ()
        return cls(message.partition() or 0, message.offset() or 0, message.value() or b"", headers)

    def entries(self) -> list[Event] | None:
        """Return the entries; None if no sequencer wrote the record, or this version cannot read one of them."""
        frame = read_frame(self.partition, self.value, self.headers, decode_trusted)
        return None if frame is None else frame[1]

    def heads(
        self, read: Callable[[bytes], EntryHead] = read_head
    ) -> tuple[SequencerCheckpoint, list[EntryHead]] | None:
        """Return the record's `SequencerCheckpoint`, and the type, id, book, number and time of each entry.

        This works whichever version of Quorum wrote the entries. Return None if no sequencer wrote the record.
        """
        return read_frame(self.partition, self.value, self.headers, read)


def entries_of(message: Message) -> list[Event]:
    """Return the entries of a journal record; none if it is not a sequencer's."""
    entries = JournalRecord.of(message).entries()
    if entries is None:
        report_skipped(message, "a record that is not a journal record")
    return entries or []


def events_of(message: Message, topic: str) -> list[Event]:
    """Return the events in a record of any topic; none if it is unreadable."""
    if topic == JOURNAL:
        return entries_of(message)
    return [event] if (event := read_trusted(message, Event)) else []


def heads_of(message: Message) -> list[EntryHead]:
    """Return the type, id, book, number and time of each entry in a journal record; none if no sequencer wrote it."""
    frame = JournalRecord.of(message).heads()
    return [] if frame is None else frame[1]


def position_of(message: Message) -> SequencerCheckpoint | None:
    """Return the books' last entry numbers and the input offsets from a journal record's header.

    Return None if no sequencer wrote the record.
    """
    frame = JournalRecord.of(message).heads()
    if frame is None:
        report_skipped(message, "a record that is not a journal record")
    return None if frame is None else frame[0]
