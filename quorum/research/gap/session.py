"""Reads the export of a live book, and finds the session's counterparts of a replay's market data and orders."""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum, auto
from operator import attrgetter
from pathlib import Path
from typing import NamedTuple

import msgspec
import numpy as np

from quorum.archive.reader.event_reader import RANKS
from quorum.market.frame import BAR, Frame, Ints
from quorum.replay.audit.journal import read_journal
from quorum.replay.engine import CLOCK_RANK
from quorum.runs.log import JOURNAL, matches_sums
from quorum.runs.rundir import RunDir
from quorum.schemas.base import Event
from quorum.schemas.book.book import book_of
from quorum.schemas.errors import ArchiveError, DivergedError
from quorum.schemas.events.decisions import ConfirmationRequested
from quorum.schemas.events.execution import FundingPaid, OrderRequested
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.market import MARKET_EVENTS, FundingSettled
from quorum.schemas.topics import TOPIC_OF

FRAME_ROWS = 65_536


class GapStep(IntEnum):
    """The steps from a backtest to its live session.

    Each replaces one more simulated element, such as fees, by the real one.
    """

    BACKTEST = auto()
    DATA = auto()
    COMMANDS = auto()
    VERDICTS = auto()
    INPUT_DELAYS = auto()
    VERDICT_DELAYS = auto()
    ORDER_DELAYS = auto()
    FEE_RATES = auto()
    FUNDING = auto()
    PRICES = auto()
    REJECTIONS = auto()
    REPORTS = auto()


PARTS: dict[str, dict[GapStep, str]] = {
    "data": {GapStep.DATA: "missing, extra and different data"},
    "decisions": {
        GapStep.COMMANDS: "commands and changes of the book",
        GapStep.VERDICTS: "failed and different verdicts",
    },
    "latency": {
        GapStep.INPUT_DELAYS: "late data, clock and backlogs",
        GapStep.VERDICT_DELAYS: "late verdicts and targets",
        GapStep.ORDER_DELAYS: "late orders, cancels and reports",
    },
    "fees": {GapStep.FEE_RATES: "fee rates", GapStep.FUNDING: "funding"},
    "fills": {
        GapStep.PRICES: "fill prices",
        GapStep.REJECTIONS: "rejected orders",
        GapStep.REPORTS: "all else in the venue's reports",
    },
}
"""Fees come before fills: a fee changes the size of later orders, which the recorded fills could not follow.
Prices come before rejections: a worse price moves a stop, after which the venue rejects the exit."""


class SessionData(NamedTuple):
    """Market data sorted by time, with a rank for each row that breaks ties with other events at the same time."""

    frame: Frame
    ranks: Ints

    def count_before(self, at: int, rank: int) -> int:
        """Return the number of market data rows that precede an event at the time `at`, with the tie-breaker `rank`."""
        times = self.frame.observed_at
        lo = int(times.searchsorted(at))
        if lo == len(times) or times.item(lo) > at:
            return lo
        return lo + int(self.ranks[lo : times.searchsorted(at, "right")].searchsorted(rank, "right"))

    def select(self, rows: Ints, instruments: tuple[str, ...]) -> SessionData:
        """Return the given rows, without those of other instruments, and renumbered to the order of `instruments`."""
        frame = self.frame
        places = np.array([instruments.index(each) if each in instruments else -1 for each in frame.instruments])
        rows = rows[places[frame.instrument[rows]] >= 0]
        kind, instrument, number, occurred_at, observed_at = (column[rows] for column in frame.columns[:-1])
        ids = tuple(frame.ids[row] for row in rows.tolist()) if frame.ids else ()
        depth = None if frame.depth is None else frame.depth[rows]
        spreads = None if frame.spreads is None else frame.spreads[rows]
        rest = frame.values[rows], ids, None, depth, spreads
        chosen = Frame(instruments, kind, places[instrument], number, occurred_at, observed_at, *rest)
        return SessionData(chosen, self.ranks[rows])


class ComparedData(msgspec.Struct, frozen=True):
    """Counts of the market events that live and historical data share, differ on, or have on one side only."""

    shared: int
    different: int
    """Shared events whose prices or sizes differ."""
    only_reference: int
    only_live: int


def ranked(frame: Frame) -> SessionData:
    """Assign market rows the tie-breaking rank that they have in a backtest, among events with the same time."""
    return SessionData(frame, np.full(len(frame), RANKS["ticks"]))


def on_time(live: Frame, reference: Frame) -> tuple[SessionData, ComparedData]:
    """Return live market data with the arrival times and order of the historical data.

    Unmatched rows keep their times.
    """
    theirs, ours = _twins(live, reference)
    count = len(reference)
    times = live.observed_at.copy()
    places = np.full(len(live), count)
    times[ours] = reference.observed_at[theirs]
    places[ours] = theirs
    ends = live.occurred_at.copy()
    ends[ours] = reference.occurred_at[theirs]
    moved = Frame(
        live.instruments,
        *live.columns._replace(occurred_at=ends, observed_at=times),
        live.ids,
        depth=live.depth,
        spreads=live.spreads,
    )
    different = int((live.values[ours] != reference.values[theirs]).any(axis=1).sum())
    market = ranked(moved).select(np.lexsort((places, times)), live.instruments)
    return market, ComparedData(len(ours), different, count - len(ours), len(live) - len(ours))


def _twins(live: Frame, reference: Frame) -> tuple[Ints, Ints]:
    """Return the rows of the reference and of the session that are the same events.

    An id that a producer has chosen has no number, so the session's ticks with such ids are known by time and values.
    """
    is_named = np.isin(np.arange(len(live)), [row for row, id in enumerate(live.ids) if id]) & (live.kind != BAR)
    named = np.flatnonzero(is_named)
    numbered = np.flatnonzero(~is_named)
    theirs, ours = _pairs(_identities(reference, reference.number), _identities(live, live.number)[:, numbered])
    if not len(named):
        return theirs, ours
    rest = np.setdiff1d(np.arange(len(reference)), theirs)
    sides = (reference, rest), (live, named)
    more = _pairs(*(_identities(frame, *frame.values.view(np.int64).T)[:, rows] for frame, rows in sides))
    return np.concatenate([theirs, rest[more[0]]]), np.concatenate([numbered[ours], named[more[1]]])


def _identities(frame: Frame, *columns: Ints) -> Ints:
    interval_ns = np.where(frame.kind == BAR, frame.values[:, 5], 0).astype(np.int64)
    at = np.where(frame.kind == BAR, frame.number, frame.occurred_at)  # an archive ends a bar when its session does
    return np.stack([frame.kind, frame.instrument, interval_ns, at, *columns])


def _pairs(first: Ints, second: Ints) -> tuple[Ints, Ints]:
    """Return the indexes of the equal columns of two arrays. Repeated columns are paired in their order."""
    keys = np.concatenate([first, second], axis=1)
    count = first.shape[1]
    order = np.lexsort(keys)  # stable, so in a run of equal columns, those of `first` come first
    runs = np.diff(keys[:, order], prepend=-1).any(axis=0).cumsum()
    later = np.flatnonzero(order >= count)
    earlier = later - np.bincount(runs[order < count], minlength=len(runs) + 1)[runs[later]]
    is_pair = order[earlier] < count
    return order[earlier[is_pair]], order[later[is_pair]] - count


Timed = tuple[int, int, Event]
"""When a replay journals an event, its rank among the events of that time, and the event."""
ORDER_KIND = "instrument", "side", "role"
NOT_LIVE = "is not an exported live session; to compare two backtests, name both"


class LiveSession:
    """A live session in memory, from its first settings to its last journal record."""

    def __init__(self, folder: Path) -> None:
        """Raise ArchiveError if the folder is not a live session, and DivergedError if its log was altered."""
        self._run = RunDir(folder)
        newest = self._run.book()
        journal = folder / "log" / f"{JOURNAL}.jsonl"
        if not journal.is_file():
            raise ArchiveError(f"{folder}: {NOT_LIVE}")
        if not matches_sums(folder):
            raise DivergedError(f"{folder}: its log does not match log/SHA256SUMS; export the book again")
        changes = self.derived(BookChanged)
        self.books = {change.seq: book_of(change.settings) for change in changes} or {0: newest}
        """All versions of the settings, by the journal record from which they applied."""
        self.first_seq, self.book = next(iter(self.books.items()))
        if any(book.conversions for book in self.books.values()):
            raise ArchiveError(f"{folder}: a session in several currencies cannot be compared with its backtest")
        self.instruments = {each.id: each for book in self.books.values() for each in book.instruments}
        self.entries: list[Event] = []
        """The journal without its market data."""
        self.start = self.end = 0
        frames, ranks = zip(*self._split(read_journal(journal)), strict=True)
        self.market = SessionData(Frame.joined(frames, tuple(self.instruments)), np.concatenate(ranks))
        if not len(self.market.frame):
            raise ArchiveError(f"{folder}: {NOT_LIVE}")
        self.orders = self.derived(OrderRequested)
        rates = {rate.id for rate in self.journaled(FundingSettled)}
        self.has_real_funding = any(x.cause not in rates and not x.reason for x in self.journaled(FundingPaid))
        """Whether a real venue charged funding. The simulated one names a rate as the cause of each payment."""
        self.confirmations = {each.id: each for each in self.derived(ConfirmationRequested)}

    def _split(self, journal: Iterable[Event]) -> Iterator[SessionData]:
        """Yield the market data as columns, and keep the other entries."""
        rows: list[Event] = []
        for entry in journal:
            if entry.seq < self.first_seq:
                continue
            self.start = self.start or entry.observed_at
            self.end = entry.observed_at
            if type(entry) not in MARKET_EVENTS:
                self.entries.append(entry)
            elif entry.key in self.instruments:
                rows.append(entry)
            if len(rows) == FRAME_ROWS:
                yield self._columns(rows)
                rows = []
        yield self._columns(rows)

    def _columns(self, rows: Sequence[Event]) -> SessionData:
        return SessionData(Frame.of_events(rows, tuple(self.instruments)), np.array([*map(live_rank, rows)], np.int64))

    def derived[E: Event](self, kind: type[E]) -> list[E]:
        """Return the events of one type that the desk emitted, in order."""
        return sorted(self._run.events(TOPIC_OF[kind], kind), key=attrgetter("seq"))

    def journaled[E: Event](self, kind: type[E]) -> list[E]:
        """Return the journal's entries of one type."""
        return [entry for entry in self.entries if isinstance(entry, kind)]


def live_rank(entry: Event) -> int:
    """Return a tie-breaking rank that keeps live inputs in their recorded order, after simulated events of the same
    time.
    """
    return CLOCK_RANK + entry.seq


def nearest[E: Event](events: Sequence[E], at: int) -> E | None:
    """Return the event that was observed closest to a time, of events in order of time."""
    after = bisect_left(events, at, key=attrgetter("observed_at"))
    return min(events[max(0, after - 1) : after + 1], key=lambda each: abs(each.observed_at - at), default=None)


class Counterparts[E: Event]:
    """Finds the order or question of one replay that corresponds to one of another, even if their ids differ."""

    def __init__(self, events: Iterable[E], *fields: str) -> None:
        """Offer these events, which are in order of time. A counterpart must have the same values in `fields`."""
        self._kind = attrgetter(*fields)
        self._by_id = {event.id: event for event in events}
        self._by_kind: dict[object, list[E]] = defaultdict(list)
        for event in self._by_id.values():
            self._by_kind[self._kind(event)].append(event)

    def find(self, event: E, within_ns: int) -> E | None:
        """Return the event of the other replay that corresponds to `event`, or None.

        It must be equal in the constructor's `fields`. The one with the same id is preferred; otherwise it is the
        nearest in time, if that is at most `within_ns` away.
        """
        found = self._by_id.get(event.id)
        if found is not None and self._kind(found) == self._kind(event):
            return found
        found = nearest(self._by_kind[self._kind(event)], event.observed_at)
        return found if found and abs(found.observed_at - event.observed_at) <= within_ns else None

    def take(self, event: E, within_ns: int) -> E | None:
        """Return the event that corresponds to `event`, like `find`, and remove it so that it matches only once."""
        if found := self.find(event, within_ns):
            self._by_kind[self._kind(found)].remove(self._by_id.pop(found.id))
        return found
