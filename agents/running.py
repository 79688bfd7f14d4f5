"""Runs a book for its whole life: requests in its journal start it, change its settings and retire it.

Each version of the settings gets a new desk. State is keyed by instrument, so the new desk continues from the last
snapshot even if instruments were added, removed or reordered. A change that would lose or misstate a position is
refused.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from decimal import Decimal, localcontext
from typing import Any, cast

import msgspec

from quorum.agents import agenda
from quorum.agents.commands.positions import is_locked
from quorum.agents.commands.stage import authorize
from quorum.agents.desk import Desk
from quorum.agents.orders import stage as orders
from quorum.agents.policy.setting_changes import (
    Outstanding,
    change_refusal,
    name_refusal,
    retirement_refusal,
    settings_sha256,
)
from quorum.agents.risk.limits import withdrawable
from quorum.agents.settings import new_desk, with_new_settings
from quorum.agents.skipping import SearchPace
from quorum.agents.skipping_live import end_of_ticks, skip_quiet
from quorum.agents.state.snapshot import NEVER
from quorum.agents.step import advance_to, step
from quorum.ledger.money import CONTEXT, plain, total
from quorum.schemas.base import Event, derived_event
from quorum.schemas.book.book import Book, book_of, settings_of
from quorum.schemas.errors import BookError, StoppedError
from quorum.schemas.events.control import BookChangeRequested, BookRetirementRequested
from quorum.schemas.events.execution import Booking
from quorum.schemas.events.lifecycle import BookChanged, BookChangeRefused, BookRetired
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.fields import MAX_NOTE_CHARS

AUTHOR = "settings"
RETIRED = "the book has been retired; begin another under a new name"


class _Saved(msgspec.Struct, frozen=True):
    """A snapshot: the settings, and the state of their desk. Both are empty until the book has settings."""

    settings: str
    desk: bytes
    is_retired: bool = False
    began_at: int = 0


class RunningBook:
    """Processes a book's journal from its first entry to its last."""

    def __init__(self, name: str, book: Book | None = None) -> None:
        """Wait for the first settings in the journal, unless `book` provides them."""
        self.name = name
        self.desk = None if book is None else new_desk(book)
        self._settings = "" if book is None else settings_of(book)
        """As they were journaled. A later release may encode the same book with more settings."""
        self.is_retired = False
        self._pace = SearchPace(instrument_count=1)

    @property
    def due(self) -> int:
        """Time of the next clock event that the book needs, in ns."""
        return NEVER if self.desk is None or self.is_retired else self.desk.decision_due_at

    def skip_quiet_ticks(self, records: Sequence[Event], until: Callable[[], int] = lambda: NEVER) -> Iterator[Event]:
        """Apply the quiet ticks among the next journal records in bulk, and yield all other records.

        `records` must continue the journal without a gap. The caller must pass each yielded record to `process` before
        it takes the next. The last record is always yielded. A skipped tick causes no event and closes no bar.
        It was observed before the time `until()`, which a caller with a timer of its own may move at any record.
        """
        last = len(records) - 1
        lo = 0
        while last - lo >= self._pace.fewest_skipped:
            # The record after a run of ticks may replace the desk, or retire the book.
            desk = None if self.is_retired else self.desk
            hi = end_of_ticks(desk, records, lo, last) if desk else lo
            if desk and hi > lo:
                if self._pace.instrument_count != len(desk.instruments):
                    self._pace = SearchPace(len(desk.instruments))
                yield from skip_quiet(desk, records[lo:hi], self._pace, until)
            yield records[hi]
            lo = hi + 1
        yield from records[lo:]

    def process(self, record: Event) -> list[Event]:
        """Apply the next journal record to the book, and return the events that it causes, such as orders.

        Raises StoppedError if that fails. The book's state is then unusable.
        """
        if isinstance(record, BookChangeRequested | BookRetirementRequested):
            return self._apply_request(record)
        desk = self.desk
        if desk is None:
            if record.seq > 1:
                return []  # its first settings were refused
            raise StoppedError(AUTHOR, record.id, record.seq, "the journal does not begin with the book's settings")

        # Prices of a removed instrument may still be on their way. A retired book still books its late fills.
        is_removed_instrument = type(record) in MARKET_EVENTS and record.key not in desk.instruments
        if is_removed_instrument or (self.is_retired and not isinstance(record, Booking)):
            desk.clear_output()
            return []
        return step(desk, record)

    def _apply_request(self, request: BookChangeRequested | BookRetirementRequested) -> list[Event]:
        """Change the settings or retire the book, if the request is authorized. The first settings always are."""
        desk = self.desk
        if desk:
            desk.clear_output()
            advance_to(desk, request)
            if not authorize(desk, request):
                # `authorize` has emitted an alert with its reason.
                refusal = cast("AlertRaised", desk.events[0])
                return [refusal, self._refused(request, refusal.text)]
        if isinstance(request, BookChangeRequested):
            return list(self._change(request))
        return list(self._retire(request))

    def _change(self, request: BookChangeRequested) -> Iterable[Event]:
        """Replace the desk by one with the new settings that continues from its state, or refuse the settings."""
        try:
            book = book_of(request.settings)
        except BookError as error:  # the sequencer accepts what its own version can read
            raise StoppedError(AUTHOR, request.id, request.seq, f"{error}; start the version that made them") from None

        old_desk = self.desk
        reason = RETIRED if self.is_retired else name_refusal(self.name, book)
        if old_desk is not None and not reason:
            reason = change_refusal(
                old_desk.book, book, outstanding_by_instrument(old_desk), withdrawable_cash(old_desk)
            )
        if reason:
            return (self._refused(request, reason),)

        changed = self._answer(BookChanged, request, settings=request.settings, file=request.file)
        is_from_edited_file = bool(request.file)  # a starting process sends the edits of the book's YAML file
        if old_desk is None:
            desk = _first_desk(book, request)
        elif is_from_edited_file and settings_of(book) == settings_of(old_desk.book):
            return (changed,)  # the edits change no setting, so the desk and its working orders stay
        elif not self._is_based_on_current_settings(request, old_desk.book):
            # Another change came first, and these settings would undo it.
            old_desk.refuse("settings_overtaken")
            refusal = cast("AlertRaised", old_desk.events[-1])
            return *old_desk.events, self._refused(request, refusal.text)
        else:
            desk = with_new_settings(old_desk, book)
        self.desk = desk
        self._settings = request.settings
        return changed, *desk.events

    def _is_based_on_current_settings(self, request: BookChangeRequested, book: Book) -> bool:
        """Return whether a request replaces the settings that are in force, or does not say which it replaces."""
        # The sender may have hashed the settings as they were journaled, or as this release encodes them.
        current_digests = settings_sha256(self._settings), settings_sha256(settings_of(book))
        return not request.replaces_sha256 or request.replaces_sha256 in current_digests

    def _retire(self, request: BookRetirementRequested) -> Iterable[Event]:
        """End the book for good, or refuse that while it has positions or orders."""
        outstanding = outstanding_by_instrument(self.desk) if self.desk else {}
        reason = RETIRED if self.is_retired else retirement_refusal(self.name, outstanding)
        if reason:
            return (self._refused(request, reason),)
        self.is_retired = True
        return (self._answer(BookRetired, request),)

    def _refused(self, request: Event, reason: str) -> Event:
        """Build the event that refuses a request to change or retire the book."""
        return self._answer(BookChangeRefused, request, reason=reason[:MAX_NOTE_CHARS])

    def _answer(self, kind: type[Event], request: Event, /, **fields: Any) -> Event:  # noqa: ANN401
        """Build the event of the class `kind` that answers a request, at the request's time and `seq`."""
        fields |= {"seq": request.seq, "cause": request.id}
        author = f"{self.name}/{AUTHOR}"
        return derived_event(kind, request.id, author, 0, book=self.name, at=request.observed_at, **fields)

    def snapshot(self) -> bytes:
        """Encode the settings and the state."""
        desk = self.desk
        saved = _Saved(self._settings, desk.snapshot(), self.is_retired, desk.began_at) if desk else _Saved("", b"")
        return msgspec.msgpack.encode(saved)

    def restore(self, data: bytes) -> None:
        """Restore a snapshot. Raises BookError if this version does not support its settings."""
        saved = msgspec.msgpack.decode(data, type=_Saved)
        self.desk = None
        self._settings = saved.settings
        self.is_retired = saved.is_retired
        if saved.settings:
            self.desk = new_desk(book_of(saved.settings), saved.began_at)
            self.desk.restore(saved.desk)


def _first_desk(book: Book, request: BookChangeRequested) -> Desk:
    """Build the desk of a new book, at the time of the request with its first settings."""
    desk = new_desk(book, request.observed_at)
    advance_to(desk, request)
    desk.authority.remember(request)  # so that nobody can replay a signed request
    orders.remember_if_real_executor(desk, request)
    agenda.mark_all_dirty(desk)
    return desk


def open_positions(desk: Desk) -> dict[str, Decimal]:
    """Return the signed quantity of each open position, by instrument."""
    return {
        instrument.name: plain(instrument.position.quantity)
        for instrument in desk.instrument_list
        if instrument.position.quantity
    }


def unbooked_quantities(desk: Desk) -> dict[str, Decimal | None]:
    """Return, by instrument, the signed total of the reported fills that the book has not booked.

    The venue's position may exceed the book's by that much. It is None where the quantity of such a fill is unknown.
    """
    quantities_by_instrument: dict[str, list[Decimal | None]] = {}
    for doubt in desk.breakers.position_doubts.values():
        quantities_by_instrument.setdefault(doubt.key, []).append(doubt.quantity)

    return {
        name: None if None in quantities else plain(total(filter(None, quantities)))
        for name, quantities in quantities_by_instrument.items()
    }


def locked_symbols(desk: Desk) -> Iterator[str]:
    """Yield the flat symbols that need a new signal to be entered again, as after a stop, by their primary listing."""
    for instrument in desk.instrument_list:
        if instrument.primary is not instrument or not is_locked(desk.book, instrument):
            continue

        # While a restriction such as the kill switch keeps a symbol flat, a new signal would not help.
        must_stay_flat = bool(desk.restriction_on(instrument, "close"))
        if not must_stay_flat:
            yield instrument.name


def outstanding_by_instrument(desk: Desk) -> dict[str, Outstanding]:
    """Return each instrument's position and number of working orders, its stops and take-profits included."""
    outstanding = {}
    for instrument in desk.instrument_list:
        order_count = len(instrument.orders.working) + len(instrument.orders.protective)
        outstanding[instrument.name] = Outstanding(instrument.position.quantity, order_count)
    return outstanding


def withdrawable_cash(desk: Desk) -> Decimal:
    """Return the cash that new settings may take out of the book."""
    with localcontext(CONTEXT):
        return withdrawable(desk)
