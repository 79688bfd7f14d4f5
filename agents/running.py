"""Runs a book for its whole life: requests in its journal start it, change its settings and retire it.

Each version of the settings gets a new desk. State is keyed by instrument, so the new desk continues from the last
snapshot even if instruments were added, removed or reordered. A change that would lose or misstate a position is
refused.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from decimal import Decimal
from typing import Any, get_args

import msgspec

from quorum.agents.common.changes import Outstanding, change_refusal, misnamed, retirement_refusal, settings_sha256
from quorum.agents.common.frame import Frame
from quorum.agents.common.money import plain
from quorum.agents.common.snapshot import NEVER
from quorum.agents.desk import Desk
from quorum.agents.risk.breakers.faults import on_stray_fill
from quorum.agents.risk.checks import withdrawable
from quorum.agents.series.evaluate import NO_CODE, Runtime
from quorum.agents.series.warmup import bars_until_warm
from quorum.agents.strategy.locks import locked
from quorum.schemas.base import NS_PER_S, Event, derived_event
from quorum.schemas.book.book import Book, book_of, settings_of
from quorum.schemas.book.model import model_of
from quorum.schemas.errors import BookError, StoppedError
from quorum.schemas.events.control import BookChangeRequested, BookRetirementRequested
from quorum.schemas.events.execution import Booking, OrderAnswer
from quorum.schemas.events.lifecycle import BookChanged, BookChangeRefused, BookRetired
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.fields import MAX_NOTE_CHARS

AUTHOR = "settings"
OF_INSTRUMENTS = {*MARKET_EVENTS, *get_args(OrderAnswer | Booking)}
"""Event types that mean nothing without their instrument."""
RETIRED = "the book has been retired; begin another under a new name"
OVERTAKEN = "the edits of the file would undo a change that came before them; start again to apply them"


class _Saved(msgspec.Struct, frozen=True):
    """A snapshot: the settings, and the state of their desk. Both are empty until the book has settings."""

    settings: str
    desk: bytes
    is_retired: bool = False


class RunningBook:
    """Processes a book's journal from its first entry to its last."""

    def __init__(self, name: str, book: Book | None = None, runtime: Runtime = NO_CODE) -> None:
        """Wait for the first settings in the journal, unless `book` provides them."""
        self.name, self._runtime = name, runtime
        self.desk = None if book is None else Desk(book, runtime)
        self.is_retired = False

    @property
    def due(self) -> int:
        """Time of the next clock tick that the book needs, in ns."""
        return NEVER if self.desk is None or self.is_retired else self.desk.due

    def run_end(self, entries: Sequence[Event], lo: int) -> int:
        """Return the end of the run of entries, starting at `lo`, that `process` takes in one call.

        A run is market data of instruments that the book trades, or a single entry of any type.
        """
        hi = lo
        while hi < len(entries) and type(entries[hi]) in MARKET_EVENTS and self._trades(entries[hi].key):
            hi += 1
        return max(hi, lo + 1)

    def process(self, entries: Sequence[Event]) -> Iterable[Event]:
        """Process a run and return all events that follow from it. Raises StoppedError; the state is then unusable."""
        first, desk = entries[0], self.desk
        if type(first) is BookChangeRequested:
            return self._change(first)
        if type(first) is BookRetirementRequested:
            return self._retire(first)
        if desk is None:
            if first.seq > 1:
                return ()  # its first settings were refused
            raise StoppedError(AUTHOR, first.id, first.seq, "the journal does not begin with the book's settings")
        if type(first) in OF_INSTRUMENTS and not self._trades(first.key):  # sent before the instrument left
            return desk.follow(first, on_stray_fill(desk.risk, first)) if isinstance(first, Booking) else ()
        if type(first) in MARKET_EVENTS:
            return desk.apply_frame(Frame.of_events(entries, desk.view.instruments), first.seq)
        return () if self.is_retired else desk.apply(first)

    def _trades(self, instrument: str) -> bool:
        return not self.is_retired and self.desk is not None and instrument in self.desk.view.index_of

    def _change(self, request: BookChangeRequested) -> Iterable[Event]:
        """Replace the desk by one with the new settings that continues from its state, or refuse the settings."""
        try:
            book = book_of(request.settings)
        except BookError as error:  # the sequencer accepts what its own version can read
            raise StoppedError(AUTHOR, request.id, request.seq, f"{error}; start the version that made them") from None
        before = self.desk
        if before is not None and (alerts := before.risk.refuse(request)):
            return *alerts, self._refused(request, alerts[0].text)
        reason = RETIRED if self.is_retired else misnamed(self.name, book)
        if before is not None and not reason:
            reason = change_refusal(before.book, book, outstanding_in(before), withdrawable(before.view))
        if reason:
            return (self._refused(request, reason),)
        changed = self._answer(BookChanged, request, settings=request.settings, file=request.file)
        if before is None:
            desk = Desk(book, self._runtime)
            desk.risk.state.authority.remember(request)
        elif request.file and settings_of(book) == settings_of(before.book):
            return (changed,)  # only the file is new, so working orders stay
        elif request.replaces_sha256 not in ("", settings_sha256(before.book)):
            before.risk.answered.pop(request.id, None)  # a restored desk must give the alert the same id
            return before.risk.refusal(request, OVERTAKEN), self._refused(request, OVERTAKEN)
        else:
            desk = continued(before, book, self._runtime)
        self.desk = desk
        return desk.follow(request, [changed])

    def _retire(self, request: BookRetirementRequested) -> Iterable[Event]:
        if self.desk is not None and (alerts := self.desk.risk.refuse(request)):
            return *alerts, self._refused(request, alerts[0].text)
        outstanding = outstanding_in(self.desk) if self.desk else {}
        reason = RETIRED if self.is_retired else retirement_refusal(self.name, outstanding)
        if reason:
            return (self._refused(request, reason),)
        self.is_retired = True
        return (self._answer(BookRetired, request),)

    def _refused(self, request: Event, reason: str) -> Event:
        return self._answer(BookChangeRefused, request, reason=reason[:MAX_NOTE_CHARS])

    def _answer(self, kind: type[Event], request: Event, **fields: Any) -> Event:  # noqa: ANN401
        fields |= {"seq": request.seq, "cause": request.id}
        author = f"{self.name}/{AUTHOR}"
        return derived_event(kind, request.id, author, 0, book=self.name, at=request.observed_at, **fields)

    def snapshot(self) -> bytes:
        """Encode the settings and the state."""
        desk = self.desk
        saved = _Saved(settings_of(desk.book), desk.snapshot(), self.is_retired) if desk else _Saved("", b"")
        return msgspec.msgpack.encode(saved)

    def restore(self, data: bytes) -> None:
        """Restore a snapshot. Raises BookError if this version does not support its settings."""
        saved = msgspec.msgpack.decode(data, type=_Saved)
        self.desk, self.is_retired = None, saved.is_retired
        if saved.settings:
            self.desk = Desk(book_of(saved.settings), self._runtime)
            self.desk.restore(saved.desk)


def continued(before: Desk, book: Book, runtime: Runtime) -> Desk:
    """Return a desk with other settings that continues from the state of `before`."""
    desk = Desk(book, runtime)
    desk.restore(before.snapshot())
    desk.adapt(before.book)
    return desk


def positions_in(desk: Desk) -> dict[str, Decimal]:
    """Return the signed quantity of each open position, by instrument."""
    portfolio = desk.view.portfolio
    return {desk.view.instruments[k]: plain(portfolio.quantity(k)) for k in sorted(portfolio.invested)}


def locked_in(desk: Desk) -> Iterator[str]:
    """Yield the flat instruments in which the strategy awaits a new signal, unless they must stay flat anyway."""
    view = desk.view
    return (view.instruments[k] for k in locked(desk.strategy) if not (view.orders.sides[k] or view.kept_flat_by(k)))


def bars_needed_by(desk: Desk, now: int) -> int:
    """Return how many bars must close after `now` before a desk's rule can decide; 0 if it has failed."""
    runner = desk.strategy.runner
    if runner is None:
        return 0 if model_of(desk.book) else desk.market.bars_needed()  # a desk knows no model's features
    if desk.strategy.state.rule.has_failed:
        return 0
    members = list(map(desk.view.is_member, desk.view.index_of.values()))
    return int(bars_until_warm(runner.graph, *runner.rewind(), now // NS_PER_S)[members].max(initial=0))


def outstanding_in(desk: Desk) -> dict[str, Outstanding]:
    """Return a desk's positions and numbers of working orders, by instrument."""
    state = desk.orders.state
    orders = Counter(order.index for order in state.working.values())
    orders.update(schedule.index for schedule in state.schedules.values() if schedule.child not in state.working)
    return {
        instrument: Outstanding(desk.portfolio.state.quantity(k), orders[k])
        for k, instrument in enumerate(desk.view.instruments)
    }
