"""Where live books keep their events, as the programs around them see it: on Kafka, or in a SQLite file.

Commands, feeds and viewers know only this interface. `kafka_log` and `transports.embedded.log` implement it. An export
needs only its base `BookLog`, which `lake.reading.log` implements for a lake.
"""

import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Protocol

from quorum.schemas.base import Event
from quorum.schemas.errors import LogError
from quorum.schemas.topics import CONTROL, FILLS, ORDERS, VERDICTS
from quorum.streams.supervisor.restart_loop import explain_expected_error

if TYPE_CHECKING:
    from quorum.connectors.feeds.protocol import Stream
    from quorum.runs.event_search import Marks, SearchSpan
    from quorum.schemas.events.control import Command
    from quorum.schemas.events.placements import DifferenceFound
    from quorum.streams.ops.command_outcome import CommandOutcome
    from quorum.streams.ops.live_timelines import TimelineFollower
    from quorum.streams.ops.overview import Watcher
    from quorum.streams.transports.raw_records import RawRecord
    from quorum.streams.workers.desk.book_runner import BookRunner


class Publisher(Protocol):
    """Writes events to their topics, in order. Every method raises LogError if an event was not accepted."""

    def send(self, event: Event) -> None:
        """Queue an event. Raises BufferError if too many are waiting."""

    def poll(self, wait_s: float = 0.0) -> None:
        """Wait up to `wait_s` for the queued events to leave."""

    def confirm(self) -> None:
        """Wait until all queued events are stored."""

    def publish(self, events: Iterable[Event]) -> None:
        """Send events, and wait until they are stored."""


class Tail(Protocol):
    """Reads the new events of one topic as they arrive. One thread at a time may use it."""

    def catch_up(self) -> Iterator[list[Event]]:
        """Yield the events up to the topic's present end, in batches."""

    def poll(self, wait_s: float) -> list[Event]:
        """Return the next events, or none after `wait_s`."""

    def close(self) -> None:
        """Disconnect. A later call continues where this one ended."""


class BookLog(ABC):
    """The history of some books, which can be read from its beginning."""

    where: str
    """The log's location, as shown in messages."""

    @abstractmethod
    def events(self, topic: str, book: str) -> Iterator[Event]:
        """Yield a book's events on a topic, oldest first. An event may be repeated."""

    @abstractmethod
    def journal(self, book: str) -> Iterator[list[Event]]:
        """Yield a book's journal in batches."""

    @abstractmethod
    def inputs(self) -> Iterator[RawRecord]:
        """Yield the records of the topics of fills, commands, verdicts and targets, each partition in order.

        Records that came with a book from another log are history, and are left out.
        """

    def inputs_read(self, book: str) -> dict[tuple[str, int], int]:
        """Return the next offset that a book's sequencer reads, by topic and partition, as far as the log tells."""
        return {}


class EventLog(BookLog):
    """The topics of some live books. Methods raise one of `errors` if they cannot be reached."""

    errors: tuple[type[Exception], ...] = (LogError,)
    address: str
    """The value of `--log` that chooses this log."""

    @abstractmethod
    def deployment(self) -> str:
        """Return the unique id of this deployment. Command signatures include it, so they are valid nowhere else."""

    def why_failed(self, service: str, error: BaseException) -> str:
        """Return the message for an expected error that has ended a service; empty for any other, which is a bug."""
        return explain_expected_error(service, error)

    def hazards(self) -> list[str]:
        """Return a sentence for each setting by which this log may lose records, with its remedy."""
        return []

    def admit(self, books: Sequence[str]) -> None:
        """Raise LogError if one of these books has never run here, and the log's settings can lose records."""

    # Writing

    @abstractmethod
    def publisher(self, clock: Callable[[], int] = time.time_ns) -> Publisher:
        """Return a new publisher. `clock` returns the time of writing, in ns."""

    @abstractmethod
    def submit(self, command: Command) -> Callable[[float], CommandOutcome]:
        """Write a command. Return a function that waits until it is journaled or refused, or until a monotonic time."""

    # Reading

    @abstractmethod
    def newest(self, topic: str, book: str = "") -> Iterator[list[Event]]:
        """Yield a book's events on a topic in growing blocks, newest block first, each in order.

        Without `book`, yield all events of a topic that is not divided by book.
        """

    @abstractmethod
    def newest_in_streams(self, streams: Sequence[Stream]) -> Iterator[Event]:
        """Yield recent market data and texts of these streams (event type and key), each one's newest event first."""

    @abstractmethod
    def journal(self, book: str, runner: BookRunner | None = None) -> Iterator[list[Event]]:
        """Yield a book's journal in batches. With `runner`, restore that from the newest snapshot, and begin there."""

    @abstractmethod
    def find[E: Event](self, marks: Marks, span: SearchSpan | None, *types: type[E]) -> Iterator[E]:
        """Yield the events of these types whose encoding contains one of the byte strings `marks`, newest first.

        The types must belong to one topic. `span` is a range of `observed_at` that may be used to narrow the search.
        """

    @abstractmethod
    def tail(self, topic: str, book: str = "", since: int = 0) -> Tail:
        """Return a reader of a topic, or of one book's events on it, from those written at `since`, in ns."""

    @abstractmethod
    def watcher(self, newest: Mapping[str, int] | None = None) -> Watcher:
        """Return a reader of the books' current state. `newest` maps each topic to how many recent records to read."""

    @abstractmethod
    def follower(self, history_s: float) -> TimelineFollower:
        """Return a reader that keeps each book's timeline up to date.

        The timelines have the last `history_s` seconds of market data and texts.
        """

    def verdicts(self, book: str) -> Iterator[Event]:
        """Yield the answers of a book's models in any order, without reading its prices. One may be repeated."""
        return self.events(VERDICTS, book)

    def commands(self, book: str) -> Iterator[Event]:
        """Yield the commands to a book in any order, without reading its prices. One may be repeated."""
        return self.events(CONTROL, book)

    def executions(self, book: str) -> tuple[list[Event], list[DifferenceFound]]:
        """Return a book's orders followed by the real venue's answers, and the inconsistencies found among them."""
        return [*self.events(ORDERS, book), *self.events(FILLS, book)], []
