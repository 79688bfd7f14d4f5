"""Folds a run's log into everything that its outputs need, in one pass.

A replay hands its events over as it writes them, and an audit reads them from the files, in the same order. Events are
forgotten once no order can follow from them, and fills, round trips, marks and predictions wait in temporary files.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from decimal import localcontext
from heapq import merge
from itertools import chain, islice
from operator import attrgetter
from types import MethodType
from typing import Any, get_args

from quorum.ledger.money import CONTEXT
from quorum.projection.handlers import handlers_of
from quorum.projection.wording.evidence import LINKS, OrderReason
from quorum.reports.league.calls import Calls
from quorum.reports.measures.decisions import Decisions
from quorum.reports.measures.equity_marks import Marking
from quorum.reports.measures.exposure import PositionChanges
from quorum.reports.measures.trades import Bookings, RoundTripBuilder
from quorum.reports.measures.trading_watch import TradingWatch
from quorum.runs.log import DECISION_INPUTS, JOURNAL
from quorum.runs.rundir import RunDir
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.decisions import ConsensusReached, PositionWanted
from quorum.schemas.events.execution import (
    EXTERNAL,
    Booking,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    OrderRequested,
)

TOPICS = JOURNAL, *DECISION_INPUTS, "books", "alerts", "orders", "portfolio", "risk-decisions", "proposals", "signals"
"""The order among the events of one journal record."""
RECENT = 256
"""Least number of the latest events of a topic, and of round trips, that stay in memory."""
_SEQ = attrgetter("seq")


def _handlers(*folds: object) -> dict[type[Event], list[Callable[[Any], None]]]:
    """Return the methods of these folds that take each type of event."""
    handlers: dict[type[Event], list[Callable[[Any], None]]] = defaultdict(list)
    for fold in folds:
        for kind, method in handlers_of(type(fold)).items():
            handlers[kind].append(MethodType(method, fold))
    return handlers


class Tally:
    """Accumulates all of a run's statistics in one pass over its events. Raises ArchiveError if the log is damaged."""

    def __init__(self, run: RunDir, book: Book) -> None:
        self.book = book
        self._run = run
        self.watch = TradingWatch()
        self.decisions = Decisions()
        self.marking = Marking()
        self.calls = Calls(book=book)
        self.trading = RoundTripBuilder(book)
        self.bookings = Bookings(book)
        self.exposure = PositionChanges(book)
        self.orders = 0
        self._handlers = _handlers(
            *self.watch.folds, self.decisions, self.marking, self.marking.holdings, self, self.calls
        )
        self._of_equity = _handlers(self.marking, self.marking.holdings)
        if book.has_portfolio or isinstance(book.strategy.rule, str):
            del self._handlers[PositionWanted]
        self._known: dict[str, dict[str, Any]] = {topic: {} for topic in LINKS}
        """Events that a fill may still lead back to, by topic and id, oldest first."""
        self._known_as = {kind: self._known[topic] for topic, kinds in LINKS.items() for kind in kinds}
        self._booked: dict[str, Any] = {}
        """Bookings and corporate actions whose position has not come yet."""
        self._known_as |= dict.fromkeys((*get_args(Booking), CorporateActionApplied), self._booked)
        self._working: set[str] = set()
        self._signals: dict[str, ConsensusReached] = {}
        """The last one of each instrument."""
        self._recent = self._forget_at = RECENT + len(book.instruments) * (2 + len(book.asked))

    @classmethod
    def read(cls, run: RunDir) -> Tally:
        """Compute a run's statistics from the files of its log."""
        tally = cls(run, run.book())
        kinds = dict.fromkeys((*tally._handlers, *tally._known_as))
        absent = (JOURNAL,) if run.log_mode() == "decisions" else DECISION_INPUTS
        tally._apply(merge(*(run.events(topic, *kinds) for topic in TOPICS if topic not in absent), key=_SEQ))
        return tally

    def follow(self, written: Mapping[str, Iterable[Event]]) -> None:
        """Add the next events, given by topic, to the statistics. They must already be in the log's files."""
        self._apply(sorted(chain.from_iterable(written.get(topic, ()) for topic in TOPICS), key=_SEQ))

    def follow_unlogged(self, event: Event) -> None:
        """Add an event of a run without a log to what its summary needs: the watch and the equity curve."""
        self.watch.apply(event)
        for handle in self._of_equity[type(event)]:
            handle(event)

    def _apply(self, events: Iterable[Event]) -> None:
        handlers = self._handlers
        known_as = self._known_as
        with localcontext(CONTEXT):
            for event in events:
                if (kind := type(event)) in known_as:
                    known_as[kind].setdefault(event.id, event)
                for handle in handlers[kind]:
                    handle(event)

    def on_consensus_reached(self, event: ConsensusReached) -> None:
        self._signals[event.instrument] = event

    def on_order_requested(self, event: OrderRequested) -> None:
        self.orders += 1
        self._working.add(event.id)

    def on_order_ended(self, event: OrderRejected | OrderCanceled | OrderExpired) -> None:
        self._working.discard(event.order)

    def on_corporate_action_applied(self, event: CorporateActionApplied) -> None:
        self.trading.actions[event.key].append(event)

    def on_position_changed(self, event: PositionChanged) -> None:
        if (booked := self._booked.pop(event.cause, None)) is None:
            raise ArchiveError(
                f"{self._run.root}: the position {event.id} refers to a fill that is missing from the journal"
            )
        reason = OrderReason.of(booked.order, self._find) if type(booked) is OrderFilled else OrderReason("")
        if reason.order and not booked.leaves_quantity:
            self._working.discard(booked.order)
        self.trading.add(booked, event, reason)
        self.exposure.add(self.bookings.add(booked, event, reason))

    def _find(self, topic: str, id: str) -> Event | None:
        """Return an event from memory. One that was forgotten too early costs a search of its file."""
        known: dict[str, Event | None] = self._known[topic]
        if id not in known:
            known[id] = None if id.startswith(EXTERNAL) else self._run.pick(topic, [id], *LINKS[topic]).get(id)
        return known[id]

    def on_equity_marked(self, event: EquityMarked) -> None:
        if sum(map(len, self._known.values())) > self._forget_at:
            self._forget()

    def _forget(self) -> None:
        """Keep only the latest events, the last votes, and what led to working orders and open positions."""
        kept: dict[str, dict[str, Event | None]] = {topic: {} for topic in LINKS}

        def keep(topic: str, id: str) -> Event | None:
            return kept[topic].setdefault(id, self._known[topic][id]) if id in self._known[topic] else None

        entries = (trip.entries.orders for trip in self.trading.open())
        for order in chain(sorted(self._working), *(each[:1] + each[-1:] for each in entries)):
            OrderReason.of(order, keep)
        for signal in self._signals.values():
            keep("signals", signal.id)
            for vote in signal.votes:
                keep(JOURNAL, vote.verdict)
        for topic, known in self._known.items():
            kept[topic].update(islice(known.items(), max(0, len(known) - self._recent), None))
            known.clear()
            known.update(kept[topic])
        self.trading.forget(filter(None, self._known["orders"].values()), self._recent)
        self._forget_at = 2 * sum(map(len, kept.values())) + self._recent
