"""Sends an operator's command to `control` and follows it: into the journal, to the desk, and until it takes effect."""

from __future__ import annotations

import time
from collections.abc import Iterator
from decimal import Decimal
from itertools import islice
from typing import TypeVar

import msgspec
from confluent_kafka import Message

from quorum.schemas.base import Event
from quorum.schemas.checks import check
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.control import (
    Command,
    KillSwitchPulled,
    TextAccepted,
    TextRejected,
    TradeConfirmed,
    TradeDeclined,
    TradeRequested,
    WriteOffRequested,
)
from quorum.schemas.events.decisions import TradeRejected
from quorum.schemas.events.lifecycle import BookChangeRefused
from quorum.schemas.events.operations import AlertRaised, RecordRefused
from quorum.schemas.topics import TOPIC_OF
from quorum.streams.kafka.lag import bounds_of
from quorum.streams.kafka.publisher import Publisher
from quorum.streams.kafka.reading import Reader, newest_first
from quorum.streams.kafka.records import JournalRecord, read_own
from quorum.streams.kafka.settings import Kafka, partition_of
from quorum.streams.kafka.wire import BOOKS, CONTROL, DEAD_LETTERS, FILL_TOPICS, JOURNAL, ORDERS, PROGRESS
from quorum.streams.ops.bookview import BookView
from quorum.streams.ops.operators import signed
from quorum.streams.ops.outcome import Outcome
from quorum.streams.ops.overview import NEWEST, PORTFOLIO, Watcher

E = TypeVar("E", bound=Event)
POLL_S = 0.2
NOT_SENT = "the command was not sent"
MAX_ANSWER_BLOCKS = 4
"""Number of blocks, about 8,800 offsets, searched for the answer to a command."""
ALERTS = TOPIC_OF[AlertRaised]
FOLLOWED = {topic: NEWEST[topic] for topic in (BOOKS, PROGRESS, ORDERS, *FILL_TOPICS, ALERTS)}


def command(kafka: Kafka, unsigned: Command, wait_s: float, *, sign: bool = True) -> Outcome:
    """Sign a command for the book `given.key`, send it, and wait up to `wait_s` for its effect.

    A sent command remains valid: a sequencer that starts later reads it. Raises RefusedError for an invalid command,
    and KafkaError if the cluster does not accept it. Without `sign`, no key on this machine is used.
    """
    event = signed(unsigned, kafka) if sign else unsigned
    check(event, event.observed_at)
    until = time.monotonic() + wait_s
    partition = partition_of(event.key)
    try:
        bounds = bounds_of(kafka, [(JOURNAL, partition), (DEAD_LETTERS, 0)])
    except KafkaError as error:
        raise KafkaError(f"{NOT_SENT}; try again: {error}") from None
    Publisher(kafka).publish([event])
    starts = {place: high for place, (_, high) in bounds.items()}
    for message in _records(kafka, starts, until):
        found = (_in_journal if message.topic() == kafka.name(JOURNAL) else _refusal)(message, event.id)
        if found is not None:
            return found if found.refused else wait_for_effect(kafka, event, found.seq, until)
    return Outcome()


def wait_for_effect(kafka: Kafka, event: Command, seq: int, until: float) -> Outcome:
    """Follow the book until the command, its journal entry `seq`, has taken effect or the time is up."""
    with Watcher(kafka, FOLLOWED) as watcher:
        while True:
            view = watcher.overview.books.get(event.key) or BookView(book=event.key)
            outcome = Outcome(seq=seq, taken_seq=view.seq or 0, stopped=view.stopped)
            if outcome.is_processed and isinstance(event, KillSwitchPulled):
                outcome = msgspec.structs.replace(outcome, left=_remaining(kafka, view))
            elif outcome.is_processed and isinstance(event, WriteOffRequested):
                held = not _desk_refusal(kafka, event, seq) and positions_of(kafka, view.book).get(event.instrument)
                outcome = msgspec.structs.replace(outcome, left=(f"{held:f} {event.instrument}",) if held else ())
            if (outcome.is_processed and not outcome.left) or time.monotonic() >= until:
                return _answered(kafka, event, outcome) if outcome.is_processed else outcome
            watcher.follow(POLL_S)


def _answered(kafka: Kafka, event: Command, outcome: Outcome) -> Outcome:
    """Add the desk's answer to the outcome of a command that it has processed."""
    refused = _desk_refusal(kafka, event, outcome.seq)
    if refused or not isinstance(event, TradeRequested | TradeConfirmed):
        return msgspec.structs.replace(outcome, refused=refused)
    return outcome.with_decisions(event, emitted_at(kafka, TOPIC_OF[TradeRejected], event.key, outcome.seq))


def _desk_refusal(kafka: Kafka, event: Command, seq: int) -> str:
    """Return why a command that the desk has processed had no effect; empty if it had."""
    for alert in _answers(kafka, AlertRaised, event, seq):
        if alert.refuses or isinstance(event, TextAccepted | TextRejected):  # these alert only if they come too late
            return alert.text
    if isinstance(event, TradeDeclined) and not any(_answers(kafka, TradeRejected, event, seq)):
        return f"confirmation {event.confirmation} is not open: it was answered, has lapsed, or is unknown"
    return next((answer.reason for answer in _answers(kafka, BookChangeRefused, event, seq)), "")


def _answers(kafka: Kafka, kind: type[E], event: Command, seq: int) -> Iterator[E]:
    """Yield the events of a type that a command has caused. `seq` is its journal entry."""
    emitted = emitted_at(kafka, TOPIC_OF[kind], event.key, seq)
    return (each for each in emitted if isinstance(each, kind) and each.cause == event.id)


def emitted_at(kafka: Kafka, topic: str, book: str, seq: int) -> Iterator[Event]:
    """Yield the events on a topic that followed from a book's journal entry `seq`."""
    blocks = newest_first(kafka, topic, 0 if topic == ALERTS else partition_of(book))
    for block in islice(blocks, MAX_ANSWER_BLOCKS):
        events = (read_own(message, Event) for message in block)
        own = [each for each in events if each is not None and each.book == book]
        yield from (each for each in own if each.seq == seq)
        if any(0 < each.seq < seq for each in own):
            return


def _remaining(kafka: Kafka, view: BookView) -> tuple[str, ...]:
    """Return the book's remaining positions and working orders as text."""
    held = [f"{quantity:f} {name}" for name, quantity in sorted(positions_of(kafka, view.book).items())]
    orders = len(view.projection.orders)
    return (*held, f"{orders} working order{'s' if orders > 1 else ''}") if orders else tuple(held)


def positions_of(kafka: Kafka, book: str) -> dict[str, Decimal]:
    """Return the quantity of each instrument that a book holds, regardless of when the position last changed."""
    flat_at, newest = 0, dict[str, PositionChanged]()
    for block in newest_first(kafka, PORTFOLIO, partition_of(book)):
        for message in block:
            event = read_own(message, Event)
            if event is None or event.book != book:
                continue
            if isinstance(event, EquityMarked) and not event.gross_exposure:
                flat_at = max(flat_at, event.seq)
            elif isinstance(event, PositionChanged) and (
                event.instrument not in newest or event.seq >= newest[event.instrument].seq
            ):
                newest[event.instrument] = event
        if flat_at:
            break  # the book was flat, so older positions are closed
    return {name: event.quantity for name, event in newest.items() if event.quantity and event.seq > flat_at}


def _records(kafka: Kafka, starts: dict[tuple[str, int], int], until: float) -> Iterator[Message]:
    """Yield the records from these offsets on, until the time is up."""
    with Reader(kafka, starts, group="operator", reset="earliest") as reader:
        while time.monotonic() < until:
            yield from reader.gather(POLL_S, 1_000)


def _in_journal(message: Message, event_id: str) -> Outcome | None:
    _, heads = JournalRecord.of(message).heads() or (None, ())
    return next((Outcome(seq=head.seq) for head in heads if head.id == event_id), None)


def _refusal(message: Message, event_id: str) -> Outcome | None:
    """Return the refusal of the event, if this is its dead letter: the letter's key is the id of the event."""
    letter = read_own(message, RecordRefused)
    if letter is not None and letter.key == event_id[:100] and letter.position.startswith(f"{CONTROL}/"):
        return Outcome(refused=letter.reason)
    return None
