"""The events of one book in log order, indexed by id and type, with checkpoints of its state.

Events may be added in any order and more than once, as they arrive from several topics.
"""

from array import array
from bisect import bisect_left, bisect_right, insort
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Sequence
from decimal import Decimal
from itertools import chain
from operator import attrgetter, itemgetter
from typing import TYPE_CHECKING, Any

import numpy as np
from msgspec.structs import replace

from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import add, plain, subtract
from quorum.market.frame import Floats, Frame, Ints
from quorum.projection.candles import Curve
from quorum.projection.projection import Projection
from quorum.projection.state import BookState
from quorum.projection.timeline.market import PriceHistory
from quorum.projection.timeline.valuation import Valuation, decoded_book
from quorum.runs.log import DERIVED_TOPICS
from quorum.runtime.thread_priority import yield_to_urgent_threads
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.control import ClockTicked, Command
from quorum.schemas.events.decisions import NewsDiscarded, NewsFlagged, NewsVetted
from quorum.schemas.events.documents import PassagesRequested, PassagesRetrieved
from quorum.schemas.events.execution import OrderAnswer, OrderRequested
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.schemas.events.verdicts import (
    QuestionAsked,
    VerdictFailed,
    VerdictGiven,
)
from quorum.schemas.topics import TOPIC_OF

if TYPE_CHECKING:
    from quorum.projection.timeline.spilled_events import Shelf

CHECKPOINT_EVENTS = 256
"""Number of events between checkpoints, and so the most that `state_at` applies."""
RECENT_HEADS = 16
BULKY = (
    *(TweetPosted, NewsPublished, NewsVetted, NewsDiscarded, NewsFlagged),
    *(QuestionAsked, VerdictGiven, VerdictFailed, PassagesRequested, PassagesRetrieved),
)
"""Events that are kept only from `first_seq` on. Decisions and their results are kept from the book's start."""
OLD_PERIODS = 2_000
"""Number of equal periods whose lowest and highest equity stay in memory once the marks are on the shelf."""
_FLOW = ("books", "portfolio", "signals", "verdict-requests", "proposals", "risk-decisions", "orders", "alerts")
_STAGE = {kind: _FLOW.index(topic) + 1 if topic in DERIVED_TOPICS else 0 for kind, topic in TOPIC_OF.items()}
_BY_TRUST = (*_FLOW, *"journal control fills targets verdicts funding actions series news tweets".split())
"""Ids are unique within a topic only. A tweet that claims the id of an order must not be taken for it."""
seq_of = attrgetter("seq")


def log_order(event: Event) -> tuple[int, int]:
    """Return an event's sort key: by the input that caused it, with the input first and its results in processing
    order.
    """
    return event.seq, _STAGE[type(event)]


def _extended(curve: Curve, marks: Sequence[EquityMarked]) -> Curve:
    times = np.append(curve[0], np.array([x.observed_at for x in marks], np.int64))
    order = times.argsort(kind="stable")
    return times[order], np.append(curve[1], [float(x.equity) for x in marks])[order]


def _thinned(curve: Curve) -> Curve:
    """Reduce a long curve to its ends and each period's extremes, so that later drawdowns stay the same."""
    times, equity = curve
    if len(times) <= 4 * OLD_PERIODS:
        return curve
    periods = (times - times[0]) // ((times[-1] - times[0]) // OLD_PERIODS + 1)
    order = np.lexsort((equity, periods))
    firsts = np.flatnonzero(np.diff(periods, prepend=-1))
    kept = np.unique(np.hstack([0, order[firsts], order[firsts - 1], len(times) - 1]))
    return times[kept], equity[kept]


class Timeline:
    """One book's log, indexed for looking up its events and its state at any journal record. Not thread-safe."""

    def __init__(self, book: Book, shelf: Shelf | None = None) -> None:
        """Start empty, with the book's first settings. `forget_before` moves old decisions to the shelf."""
        self.book = self._first_book = book
        """The newest settings."""
        self.events: list[Event] = []
        """All events except market data, clock events and those on the shelf."""
        self.market = PriceHistory()
        self.first_seq = 1
        self.last_seq = 0
        """Last journal record that the desk has processed. Whoever fills the timeline sets it."""
        self.warm_at = 0
        """When the book had, or will have, the bars that its rule needs, in ns; 0 if unknown."""
        self.locked: tuple[str, ...] = ()
        """The instruments that a live desk has last reported as locked."""
        self.began_warm = True
        """Whether the book's indicators may have seen prices from before the loaded log."""
        self.buy_and_hold: Curve | None = None
        """Known for a completed run."""
        self._old_marks: Curve = np.empty(0, np.int64), np.empty(0)
        self._marks = self._old_marks
        self._marks_version = 0
        self.has_votes = True
        """False if the log omits questions, votes and the answers of the book's rule."""
        self.is_session = False
        """True for a run that is the record of a live book or of `quorum ask`, and so no backtest."""
        self.is_sampled = False
        """True if `market` has only samples of the prices, or only estimates of their journal positions."""
        self.has_all_prices = True
        self.caveats: list[str] = []
        self.changes = Counter[type[Event]]()
        """Grows whenever events of a type are added or forgotten."""
        self._shelf = shelf
        self._shelved_before = 0
        self._by_id: dict[str, dict[str, Event]] = defaultdict(dict)
        self._by_type: dict[type[Event], list[Any]] = defaultdict(list)
        self._answers: dict[str, list[OrderAnswer]] = {}
        self._refused: set[str] = set()
        self._clock_seqs = array("q")
        self._clock_times = array("q")
        self._checkpoints = [(0, Valuation(book, self.market))]
        self._heads: deque[tuple[int, Valuation]] = deque(maxlen=RECENT_HEADS)
        """Checkpoints at the latest values of `last_seq`, which every open page of a live book asks for."""
        self._last_state: tuple[tuple[int, int, int], BookState] | None = None
        """A page asks for one moment in several requests."""

    def add(self, events: Iterable[Event]) -> None:
        """Add events other than market data. Clock events must come in order."""
        for event in sorted(events, key=log_order):
            if type(event) is ClockTicked:
                self._clock_seqs.append(event.seq)
                self._clock_times.append(event.observed_at)
            elif type(event) is TargetsStated and not event.targets:
                continue  # a live strategy answers every bar
            elif self.get(event.id, (TOPIC_OF[type(event)],)) is None:
                self._insert(event)

    def _insert(self, event: Event) -> None:
        self._by_id[TOPIC_OF[type(event)]][event.id] = event
        for events in (self.events, self._by_type[type(event)]):
            if events and event.seq <= events[-1].seq and log_order(event) < log_order(events[-1]):
                insort(events, event, key=log_order)
            else:
                events.append(event)
        if isinstance(event, OrderAnswer):
            insort(self._answers.setdefault(event.order, []), event, key=seq_of)
        elif isinstance(event, AlertRaised) and event.refuses:
            self._refused.add(f"{event.seq}/{event.refuses}")
        elif isinstance(event, BookChanged):
            self.book = decoded_book(self._by_type[BookChanged][-1].settings)
        self._drop_checkpoints(event.seq)
        self.changes[type(event)] += 1

    def add_market(self, frame: Frame, seqs: Ints) -> None:
        """Append market data with its journal positions."""
        self.market.extend(frame, seqs, self.book.features.bar_s * NS_PER_S)
        self._drop_checkpoints(seqs.item(0))

    def _drop_checkpoints(self, seq: int) -> None:
        self._last_state = None
        while len(self._checkpoints) > 1 and self._checkpoints[-1][0] >= seq:
            self._checkpoints.pop()
        while self._heads and self._heads[-1][0] >= seq:
            self._heads.pop()

    def forget_before(self, seq: int) -> None:
        """Free memory before a journal record: drop market data and bulky events, and move the rest to disk."""
        first = self._project(seq)
        first.state(seq, self.time_at(seq), self._clock_at(seq))
        self._checkpoints = [(seq, first)]
        self.first_seq = seq
        self._last_state = None
        self._heads.clear()
        self.market.forget_before(seq)
        old = bisect_left(self._clock_seqs, seq)
        del self._clock_seqs[:old], self._clock_times[:old]
        old = bisect_left(self.events, seq, key=seq_of)
        kept = [event for event in self.events[:old] if type(event) not in BULKY]
        kinds = list[type[Event]](BULKY)
        if self._shelf and self._shelf.put(kept):
            self._old_marks = _thinned(_extended(self._old_marks, [x for x in kept if isinstance(x, EquityMarked)]))
            kept = []
            kinds = [kind for kind in self._by_type if kind is not BookChanged]
            self._shelved_before = seq
            answers = ((order, [each for each in found if each.seq >= seq]) for order, found in self._answers.items())
            self._answers = {order: later for order, later in answers if later}
        self.events[:old] = kept
        for kind in kinds:
            old = bisect_left(self._by_type[kind], seq, key=seq_of)
            for event in self._by_type[kind][:old]:
                del self._by_id[TOPIC_OF[kind]][event.id]
            del self._by_type[kind][:old]
        self.changes.update(BULKY)

    # Events

    def get(self, id: str, topics: Iterable[str] = _BY_TRUST) -> Event | None:
        """Return the event with an id, from the first of the topics that has one."""
        yield_to_urgent_threads()
        for topic in topics:
            if found := self._by_id[topic].get(id) or (self._shelf and self._shelf.get(id, topic)):
                return found
        return None

    def _shelved[E: Event](self, first: int, last: int, kind: type[E], count: int | None = None) -> list[E]:
        if self._shelf is None or first >= self._shelved_before or kind is BookChanged:
            return []
        return self._shelf.between(first, min(last, self._shelved_before), kind, count)

    def at(self, seq: int, id: str) -> Event | None:
        """Return the event with this id among the journal record `seq` and the events that it caused, or None.

        Market events are stored without ids, so if the entry is one, it is returned with `id` as its id.
        """
        if found := next((event for event in reversed(self.between(seq, seq, Event)) if event.id == id), None):
            return found
        for prices in () if self.is_sampled else self.market.values():
            if (row := prices.row_at(seq)) >= 0 and prices.seqs[row] == seq:
                return replace(prices.event(row, self.book.name), id=id)
        return None

    def of[E: Event](self, *types: type[E]) -> list[E]:
        """Return a new list of the events of these types, in log order."""
        events = list(chain.from_iterable(self.between(0, NEVER, kind) for kind in types))
        return events if len(types) == 1 else sorted(events, key=log_order)

    def between[E: Event](self, first: int, last: int, kind: type[E]) -> list[E]:
        """Return the events of a type, or all for `Event`, from one journal record to another, both included."""
        events: list[Any] = self.events if kind is Event else self._by_type[kind]
        found = events[bisect_left(events, first, key=seq_of) : bisect_right(events, last, key=seq_of)]
        return sorted(older + found, key=log_order) if (older := self._shelved(first, last, kind)) else found

    def up_to[E: Event](self, seq: int, count: int, types: Iterable[type[E]]) -> list[E]:
        """Return the last `count` events of these types up to a journal record."""
        found: list[E] = []
        for kind in types:
            yield_to_urgent_threads()
            end = bisect_right(self._by_type[kind], seq, key=seq_of)
            newest = self._by_type[kind][max(0, end - count) : end]
            found += self._shelved(newest[0].seq if end >= count > 0 else 0, seq, kind, -count) + newest
        return sorted(found, key=log_order)[-count:]

    def after[E: Event](self, seq: int, count: int, types: Iterable[type[E]]) -> list[E]:
        """Return the first `count` events of these types after a journal record."""
        found: list[E] = []
        for kind in types:
            start = bisect_right(self._by_type[kind], seq, key=seq_of)
            found += self._shelved(seq + 1, NEVER, kind, count) + self._by_type[kind][start : start + count]
        return sorted((event for event in found if event.seq <= self.last_seq), key=log_order)[:count]

    def answers_to(self, order: str) -> Sequence[OrderAnswer]:
        """Return the venue's answers to an order."""
        return [*(self._shelf.answers_to(order) if self._shelf else ()), *self._answers.get(order, ())]

    def is_refused(self, event: Event) -> bool:
        """Return whether an event is a command, or a strategy's answer, that the book refused."""
        return isinstance(event, (Command, TargetsStated)) and f"{event.seq}/{event.id}" in self._refused

    # Time

    @property
    def now(self) -> int:
        """When the last processed entry was observed, in ns."""
        return self.time_at(self.last_seq)

    def time_at(self, seq: int) -> int:
        """Return when a journal record was observed, in ns."""
        times = [self.market.time_at(seq)]
        if events := bisect_right(self.events, seq, key=seq_of):
            times.append(self.events[events - 1].observed_at)
        elif seq < self.first_seq:
            times += (each.observed_at for each in self._shelved(0, seq, Event, -1))
        return max([self._clock_at(seq), *times])

    @property
    def priced(self) -> tuple[int, int]:
        """When the loaded log has its first and its last price, in ns. Texts and the clock may lie far outside."""
        start = self.time_at(min(self.first_seq, self.last_seq))
        held = self.market.values()
        first = min((each.times.item(0) for each in held), default=start)
        last = max((each.times.item(-1) for each in held), default=self.now)
        return max(start, first), max(start, last)

    def _clock_at(self, seq: int) -> int:
        ticks = bisect_right(self._clock_seqs, seq)
        return self._clock_times[ticks - 1] if ticks else 0

    def moment_of(self, seq: int) -> tuple[int, int]:
        """Return the first and the last of the journal records that the book decided on together with `seq`.

        The last is the clock event that triggered the decision, or `NEVER` if it has yet to come. If the log has no
        ticks for that time, both are `seq`.
        """
        ticks = self._clock_seqs
        before = bisect_left(self._clock_seqs, seq)
        if seq < self.first_seq or not self.has_votes:
            return seq, seq
        return ticks[before - 1] + 1 if before else self.first_seq, ticks[before] if before < len(ticks) else NEVER

    def seq_at(self, at: int) -> int:
        """Return the last journal record observed up to a time, or the first entry if there is none."""
        seqs = range(self.first_seq, self.last_seq + 1)
        return self.first_seq + max(0, bisect_right(seqs, at, key=self.time_at) - 1)

    # State

    def state_at(self, seq: int) -> BookState:
        """Return the book's state after a journal record."""
        moment = (seq, self.time_at(seq), self._clock_at(seq))
        last = self._last_state
        if last is None or last[0] != moment:
            last = self._last_state = moment, self._project(seq).state(*moment)
        return last[1]

    def final_state(self) -> BookState:
        """Return a run's last state, with the profit of the day of its last price.

        The closing mark is at the following midnight, where a new day's count would begin at zero.
        """
        marks = self.up_to(self.last_seq, 1, [EquityMarked])
        seq = min([self.market.seq_by(self.priced[1]), *(x.seq - 1 for x in marks if x.observed_at >= self.priced[1])])
        if seq < self.first_seq:
            return self.state_at(self.last_seq)
        priced = self.state_at(seq)
        last = self.state_at(self.last_seq)
        return replace(last, pnl_today=plain(add(priced.pnl_today, subtract(last.pnl, priced.pnl))))

    def orders_at(self, seq: int) -> list[OrderRequested]:
        """Return the orders that were working after a journal record, as they were requested."""
        events = map(self.get, self._unvalued(seq).orders)
        return [event for event in events if isinstance(event, OrderRequested)]

    def held_at(self, seq: int) -> dict[str, Decimal]:
        """Return the quantity of each open position after a journal record."""
        return {name: each.quantity for name, each in self._unvalued(seq).positions.items()}

    def _unvalued(self, seq: int) -> Projection:
        """Return orders and positions after a journal record. Following the highest equity would take far longer."""
        done, checkpoint = self._checkpoints[max(0, bisect_right(self._checkpoints, seq, key=itemgetter(0)) - 1)]
        projection = checkpoint.projection()
        for event in self.between(done + 1, seq, Event):
            yield_to_urgent_threads()
            if not self.is_refused(event):
                projection.apply(event)
        return projection

    def equity(self) -> Curve:
        """Return the equity curve from the start until now. Old points that are on disk may be thinned out."""
        if (version := self.changes[EquityMarked]) != self._marks_version:
            self._marks = _extended(self._old_marks, self._by_type[EquityMarked])
            self._marks_version = version
        times, equity = self._marks
        cash = self.book_at(1).cash
        last = self._project(self.last_seq).equity(self.last_seq)
        return np.hstack([0, times, times.max(initial=self.now)]), np.hstack([float(cash), equity, float(last)])

    def equity_at(self, times: Sequence[int]) -> Floats:
        """Return the equity at the last prices before some ascending times, in ns. Those prices must be in memory."""
        seqs = [self.seq_at(at) for at in times]
        done = seqs[0]
        valuation = self._project(done)
        values = []
        for seq in seqs:
            yield_to_urgent_threads()
            for event in self.between(done + 1, seq, Event):
                if not self.is_refused(event):
                    valuation.apply(event)
            done = seq
            values.append(float(valuation.equity(seq)))
        return np.array(values)

    def add_derived_marks(self, curve: Curve) -> None:
        """Add the points that a backtest's equity curve has between the marks of its log."""
        times, equity = curve
        is_derived = ~np.isin(times, [mark.observed_at for mark in self._by_type[EquityMarked]])
        is_derived[[0, -1]] = False  # `equity` adds the start and the end
        self._old_marks = times[is_derived], equity[is_derived]
        self._marks_version = -1

    def capital(self, times: Ints) -> Floats:
        """Return the factor by which deposits and withdrawals have scaled equity, at the times of `equity`."""
        factors = np.ones(len(times))
        for change in self.between(2, self.last_seq, BookChanged):
            paid = float(self.book_at(change.seq).cash) - float(self.book_at(change.seq - 1).cash)
            if paid and (after := self._equity_after(change.seq)) > max(paid, 0.0):
                factors[times[:-1].searchsorted(change.observed_at, "right") :] *= after / (after - paid)
        return factors

    def _equity_after(self, seq: int) -> float:
        """Return the equity after a journal record. Once its prices are forgotten, those of the mark before count."""
        if seq >= self.first_seq:
            return float(self._project(seq).equity(seq))
        earned = sum(mark.equity - self.book_at(mark.seq).cash for mark in self.up_to(seq, 1, [EquityMarked]))
        return float(self.book_at(seq).cash + earned)

    def book_at(self, seq: int) -> Book:
        """Return the book's settings after a journal record."""
        changes = self.between(0, seq, BookChanged)
        return decoded_book(changes[-1].settings) if changes else self._first_book

    def _project(self, seq: int) -> Valuation:
        """Apply the events up to a journal record to the nearest checkpoint, and leave new checkpoints on the way."""
        nearest = max(0, bisect_right(self._checkpoints, seq, key=itemgetter(0)) - 1)
        done, checkpoint = self._checkpoints[nearest]
        head = next((each for each in reversed(self._heads) if done < each[0] <= seq), (done, checkpoint))
        applied = len(self.between(done + 1, head[0], Event))
        done = head[0]
        valuation = head[1].copy()
        for event in self.between(done + 1, seq, Event):
            yield_to_urgent_threads()
            if applied >= CHECKPOINT_EVENTS and event.seq > done > self._checkpoints[-1][0]:
                valuation.track_peak(done)
                self._checkpoints.append((done, valuation.copy()))
                applied = 0
            if not self.is_refused(event):
                valuation.apply(event)
            done = event.seq
            applied = applied + 1
        if seq == self.last_seq > (self._heads or self._checkpoints)[-1][0]:
            valuation.track_peak(seq)
            self._heads.append((seq, valuation.copy()))
        return valuation
