"""A live book that a kill can still close after it has stopped.

    running ─ a record fails, or is missing ─▶ stopped ─ an authorized kill ─▶ winding down, for good

A stopped book goes back to its last good state and emits nothing, so a mended journal or release can continue it. It
only sets the venue's reports and the commands aside. A kill books those reports, and from then on `wind_down.py` closes
what is open. All of this follows from the journal, so a restart and an audit come to the same orders.
"""

from collections.abc import Iterator, Sequence

import msgspec
from msgspec.structs import replace

from quorum.agents.running import RunningBook
from quorum.agents.step import stop_error
from quorum.agents.wind_down import has_anything_open, wind_down
from quorum.schemas.alerts.catalog import alert_fields
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import StoppedError
from quorum.schemas.events.control import (
    BookChangeRequested,
    BookRetirementRequested,
    ClockTicked,
    Command,
    KillSwitchPulled,
    WriteOffRequested,
)
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.execution import Booking, OrderAnswer, OrderEnd, PositionAdjusted
from quorum.schemas.events.operations import AlertRaised, Failure
from quorum.schemas.events.placements import DifferenceFound, OtherHoldingChanged

VenueReport = Booking | OrderAnswer | DifferenceFound | OtherHoldingChanged | CorporateActionTaken
"""The records that say what an account holds, and what has become of its orders."""
ClosingCommand = KillSwitchPulled | WriteOffRequested | BookRetirementRequested
"""The commands that a book still obeys while it winds down."""
MIN_KEPT_RECORDS = 20_000
STATE_BYTES_PER_KEPT_RECORD = 10
"""The state to go back to is encoded anew after that many records, or fewer if the host takes a snapshot.

A large state costs more to encode, so it gets more records. That keeps the cost at a few percent of a backlog of ticks.
"""


class Stop(msgspec.Struct):
    """Why a book has stopped, and what has happened since."""

    failure: Failure
    in_doubt: list[str] = []
    """The instruments in which the account may hold more than the book knows."""
    winds_down_from: int = 0
    """The first journal record that the book has processed again; 0 until then."""


class _Saved(msgspec.Struct):
    """What a snapshot has besides the fields of a `RunningBook`."""

    stop: Stop | None = None


class StoppableBook(RunningBook):
    """A book that stops at a record which it cannot process, and then waits for a kill."""

    def __init__(self, name: str, book: Book | None = None) -> None:
        """Wait for the first settings in the journal, unless `book` provides them."""
        super().__init__(name, book)
        self.stop: Stop | None = None
        self._good_state = b""
        self._records_since_good_state: list[Event] = []
        self._set_aside: list[Event] = []
        """The venue's reports and the commands since the stop."""

    @property
    def is_winding_down(self) -> bool:
        """Whether the book has stopped, and a kill has made it process records again."""
        return self.stop is not None and self.stop.winds_down_from > 0

    def decisions(self, records: Sequence[Event]) -> Iterator[tuple[Event, list[Event] | StoppedError]]:
        """Apply journal records without a gap. Yield each with its events, or with the error that has stopped the book.

        Quiet ticks are left out, as is all between a stop and its kill. Raises StoppedError if winding down fails too.
        The book must then be given no more records.
        """
        done = 0
        if self.stop is None:
            self._keep(records)
            try:
                for record in self.skip_quiet_ticks(records):
                    done = record.seq - records[0].seq
                    yield record, self.process(record)
                    done += 1
            except Exception as error:  # noqa: BLE001 - whatever has failed, the positions must remain closable
                failed = records[done]
                stopped = error if isinstance(error, StoppedError) else stop_error(failed, error)
                self._stop_before(failed, stopped)
                yield failed, stopped
                if isinstance(failed, VenueReport):  # it would fail again
                    done += 1

        if self.stop is not None:
            yield from self._decisions_after_stop(self.stop, records[done:])

    # Stopping

    def _keep(self, records: Sequence[Event]) -> None:
        """Keep what it takes to rebuild the state before any of these records, which are about to be applied."""
        max_records = max(MIN_KEPT_RECORDS, len(self._good_state) // STATE_BYTES_PER_KEPT_RECORD)
        if not self._good_state or len(self._records_since_good_state) > max_records:
            self.snapshot()
        self._records_since_good_state += records

    def _stop_before(self, failed: Event, error: StoppedError) -> None:
        """Stop the book, and undo whatever the record that has `failed` did to its state."""
        good_records = [record for record in self._records_since_good_state if record.seq < failed.seq]
        try:
            self.restore(self._good_state)
            for record in self.skip_quiet_ticks(good_records):
                self.process(record)
        except Exception:  # noqa: BLE001 - the operator needs the first error
            raise error from None

        self.stop = Stop(_failure_of(error))
        if isinstance(failed, OrderEnd | PositionAdjusted | CorporateActionTaken):
            self.stop.in_doubt.append(failed.key)

    def stop_at_gap(self, error: StoppedError) -> None:
        """Stop the book because journal records are missing, unless it has stopped before."""
        stop = self.stop = self.stop or Stop(_failure_of(error))

        # The gap may hide fills. Those of stops and exits have only reduced a position, and no exit can reverse what is
        # left, because each is reduce-only. But an entry may have opened something that only its stop protects.
        for instrument in self.desk.instrument_list if self.desk else ():
            has_entry = any(order.params.role == "entry" for order in instrument.orders.working.values())
            if has_entry and instrument.name not in stop.in_doubt:
                stop.in_doubt.append(instrument.name)

    # Winding down

    def _decisions_after_stop(self, stop: Stop, records: Sequence[Event]) -> Iterator[tuple[Event, list[Event]]]:
        """Set records aside until the book is killed. From then on, yield each with its events."""
        for record in records:
            if stop.winds_down_from:
                yield from self._wind_down_or_undo(stop, [record])
            elif self._is_killed_by(record):
                yield from self._wind_down_or_undo(stop, [*self._take_set_aside(record.seq), record])
            elif isinstance(record, VenueReport | Command):
                self._set_aside.append(record)

    def _is_killed_by(self, record: Event) -> bool:
        """Return whether a record is a kill that the book obeys, or the book was carrying one out when it stopped."""
        desk = self.desk
        if desk is None or self.is_retired:
            return False
        if type(record) is KillSwitchPulled and record not in desk.recent_inputs:
            return not desk.authority.why_refused(desk.book, record)
        return "kill switch" in desk.breakers.restrictions and self._has_anything_open

    @property
    def _has_anything_open(self) -> bool:
        return self.desk is not None and any(map(has_anything_open, self.desk.instrument_list))

    def _take_set_aside(self, kill_seq: int) -> list[Event]:
        """Remove and return the commands that were set aside, and then the venue's reports."""
        commands = [record for record in self._set_aside if isinstance(record, Command)]
        # A paper account may skip the records before the kill, so nothing on `orders` may bear the number of one.
        reports = [replace(record, seq=kill_seq) for record in self._set_aside if not isinstance(record, Command)]
        self._set_aside = []
        return [*commands, *reports]

    def _wind_down_or_undo(self, stop: Stop, records: Sequence[Event]) -> list[tuple[Event, list[Event]]]:
        """Apply all of these records and return each with its events, or apply none and raise StoppedError."""
        last = records[-1]
        may_change_orders = type(last) is ClockTicked and self._has_anything_open
        state_before = self.snapshot() if may_change_orders or isinstance(records[0], VenueReport | Command) else b""
        stop.winds_down_from = stop.winds_down_from or last.seq
        try:
            return [(record, self._wind_down(stop, record)) for record in records]
        except Exception as error:
            if state_before:  # the last progress report must list what is really open
                self.restore(state_before)
            if isinstance(error, StoppedError):
                raise
            raise stop_error(last, error) from error

    def _wind_down(self, stop: Stop, record: Event) -> list[Event]:
        """Apply a record as far as it helps to close the book, and return its events."""
        if type(record) is ClockTicked and self.desk and not self.is_retired:
            return wind_down(self.desk, record, stop.in_doubt)
        if isinstance(record, VenueReport):
            return self.process(record)
        if not isinstance(record, Command):
            return []
        is_obeyed = isinstance(record, ClosingCommand) and record.seq >= stop.winds_down_from
        return self.process(record) if is_obeyed else [self._refusal_of(record)]

    def _refusal_of(self, command: Command) -> Event:
        """Build the event that refuses a command because the book has stopped."""
        fields = alert_fields("book_has_stopped")
        if isinstance(command, BookChangeRequested | BookRetirementRequested):
            return self._refused(command, fields["text"])
        return self._answer(AlertRaised, command, refuses=command.id, **fields)

    # Snapshots

    def snapshot(self) -> bytes:
        """Encode the settings and the state. A book that has stopped has no sound snapshot until it winds down."""
        data = super().snapshot()
        if self.stop is not None:
            data = msgspec.msgpack.encode(msgspec.msgpack.decode(data) | {"stop": self.stop})
        self._good_state = data
        self._records_since_good_state = []
        return data

    def restore(self, data: bytes) -> None:
        """Restore a snapshot. Raises BookError if this version does not support its settings."""
        super().restore(data)
        self.stop = msgspec.msgpack.decode(data, type=_Saved).stop
        self._good_state = data
        self._records_since_good_state = []
        self._set_aside = []


def _failure_of(error: StoppedError) -> Failure:
    return Failure(seq=error.seq, agent=error.agent, error=error.reason)
