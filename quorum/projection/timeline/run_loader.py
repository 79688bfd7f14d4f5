"""Reads the folder of a run into a timeline.

A run's journal omits market data, so that comes from the run's archive, provided that it is on this machine and has not
changed. Otherwise the prices sampled for the report stand in, and the timeline says so.
"""

from contextlib import suppress
from itertools import repeat
from pathlib import Path

import msgspec
import numpy as np

from quorum.agents.ingestion.indicators import bars_needed
from quorum.agents.state.snapshot import NEVER
from quorum.archive.layout import MARKET_KINDS
from quorum.archive.reader.archive import open_archive
from quorum.archive.reader.row_tally import RowTally, change_between, rows_now
from quorum.archive.rows_read import RowsRead
from quorum.market.frame import TRADE, WIDTH, Frame, Ints
from quorum.projection.timeline.timeline import Timeline, seq_of
from quorum.runs.log import DERIVED_TOPICS, JOURNAL, matches_sums
from quorum.runs.replay_inputs import Replayed, WarmUp, local_places
from quorum.runs.rundir import SUMMARY, RunDir
from quorum.runtime.garbage_collection import gc_paused
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError, QuorumError
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.topics import EVENT_TYPES

MAX_MARKET_EVENTS = 10_000_000
"""Most market events that are held in memory, at about 100 bytes each."""
SAMPLED = (
    "Only fills and one price per mark are known, because {}. While a position is open, equity, PnL and drawdown may"
    " therefore be far off. Cash, positions and orders are exact."
)
CHANGED = "The log does not match its checksums, so nothing shown here can be trusted. Run `quorum audit RUN`."
NO_VOTES = "This run logged only its decisions. Replay it with --log full to see texts, prompts and votes."


class _Facts(RowsRead, frozen=True, kw_only=True):
    market_events: int
    journal_entries: int
    warm_up: WarmUp | None = None


class _Summary(msgspec.Struct):
    run: _Facts
    caveats: list[str] = []


def read_timeline(folder: Path) -> Timeline:
    """Return the timeline of a run. Raises ArchiveError if its log is missing or damaged."""
    run = RunDir(folder)
    timeline = Timeline(run.book())
    with gc_paused():
        has_log = run.log_mode() != "none"
        entries = sorted(run.events(JOURNAL, *EVENT_TYPES), key=seq_of) if has_log else []
        derived = [event for topic in DERIVED_TOPICS if has_log for event in run.events(topic, *EVENT_TYPES)]
        if not entries and not derived:
            raise ArchiveError(f"{folder}: this run kept no log; replay it with --log full")
        events = sorted((*entries, *derived), key=seq_of)
        timeline.last_seq = events[-1].seq
        timeline.has_votes = run.log_mode() == "full"
        if not timeline.has_votes:
            timeline.first_seq = events[0].seq
            timeline.caveats.append(NO_VOTES)
        if not matches_sums(folder):
            timeline.caveats.append(CHANGED)
        add_events(timeline, events)
        timeline.is_session = bool(timeline.market)
        if timeline.is_session:  # a live session, which has a summary if it was read from a lake
            with suppress(OSError, *UNREADABLE):
                timeline.caveats += msgspec.json.decode((folder / SUMMARY).read_bytes(), type=_Summary).caveats
        elif why_not := _add_archived(timeline, run, entries):
            timeline.caveats.append(SAMPLED.format(why_not))
            _add_sampled(timeline, run, events)
        with suppress(ArchiveError):  # a run that failed has none
            timeline.buy_and_hold = run.curve("buy_and_hold")
            if not timeline.is_session:
                timeline.add_derived_marks(run.curve("equity"))
        timeline.state_at(timeline.last_seq)  # builds the checkpoints
    return timeline


def add_events(timeline: Timeline, events: list[Event]) -> None:
    """Add events of any type. Journal records must be in order, and later than those added before."""
    timeline.add(event for event in events if type(event) not in MARKET_EVENTS)
    if market := [event for event in events if type(event) in MARKET_EVENTS]:
        instruments = tuple(dict.fromkeys(event.key for event in market))
        timeline.add_market(Frame.of_events(market, instruments), np.array([event.seq for event in market]))


def _add_archived(timeline: Timeline, run: RunDir, entries: list[Event]) -> str:
    """Add the run's market data at the positions that its journal leaves free, or return why that is impossible."""
    try:
        summary = msgspec.json.decode((run.root / SUMMARY).read_bytes(), type=_Summary)
    except (OSError, *UNREADABLE):
        return "the run did not complete"
    facts = summary.run
    timeline.caveats += summary.caveats
    if timeline.has_votes and facts.journal_entries != facts.market_events + len(entries):
        return "the journal is not complete"
    if facts.market_events > MAX_MARKET_EVENTS:
        return f"the run has over {MAX_MARKET_EVENTS:,} market events"
    frames = _archived_frames(run, timeline.book, facts)
    if frames is None:
        return "the run's archive is not on this machine or has changed"
    if timeline.has_votes:
        free = np.setdiff1d(np.arange(facts.journal_entries) + 1, [entry.seq for entry in entries], assume_unique=True)
    else:
        free = _by_time(np.concatenate([frame.observed_at for frame in frames])[: facts.market_events], timeline.events)
        timeline.is_sampled = True
    for frame in frames:
        seqs = free[: len(frame)]
        free = free[len(frame) :]
        if len(seqs):  # an interrupted run ends before its archive
            timeline.add_market(frame.cut(0, len(seqs)), seqs)
    timeline.last_seq = facts.journal_entries
    if not facts.warm_up:
        timeline.began_warm = False
        timeline.warm_at = max((_warm_at(timeline.book, each.times) for each in timeline.market.values()), default=0)
    return ""


def _archived_frames(run: RunDir, book: Book, facts: _Facts) -> list[Frame] | None:
    """Return the market data that the run read. A bucket is never opened, because the folder may be a stranger's."""
    replayed = Replayed.read(run.root)
    if replayed is None:
        return None
    for place in local_places(replayed.archive, run.root):
        try:
            archive = open_archive(place, book, replayed.start_ns, replayed.end_ns, covered=facts.covered)
            frames = list(archive.frames())
            tally = RowTally(archive)
            for frame in frames:
                tally.add_prices(frame)
            if not change_between(facts, rows_now(archive, facts, tally), MARKET_KINDS):
                return frames
        except QuorumError, OSError:
            continue
    return None


def _warm_at(book: Book, times: Ints) -> int:
    if not isinstance(book.strategy.rule, str):
        return 0  # such a rule has indicators of its own, and its first answer is in the log
    _, firsts = np.unique(times // (book.features.bar_s * NS_PER_S), return_index=True)
    needed = bars_needed(book)
    return times.item(firsts[needed - 1]) if needed <= len(firsts) else times.item(-1) + 1


def _by_time(times: Ints, events: list[Event]) -> Ints:
    """Return estimated positions for market events: in the gap before the first logged event that could know each."""
    seqs, known_at = np.array([(event.seq, event.observed_at) for event in events]).T
    gap = known_at.searchsorted(times)
    in_gap = np.arange(len(times)) - gap.searchsorted(gap)
    estimated: Ints = np.minimum(np.append(0, seqs)[gap] + 1 + in_gap, np.append(seqs, NEVER)[gap])
    return estimated


def _add_sampled(timeline: Timeline, run: RunDir, events: list[Event]) -> None:
    """Add the report's prices, and those of fills, so that no position is valued at a price from before it opened."""
    samples = [(fill.observed_at, fill.key, float(fill.price)) for fill in timeline.of(OrderFilled)]
    with suppress(ArchiveError):  # a run that failed has no prices
        for name, (times, prices) in run.prices().items():
            samples += zip(times.tolist(), repeat(name), prices.tolist())
    timeline.is_sampled = True
    timeline.has_all_prices = False
    if samples:
        at, names, sampled = map(np.array, zip(*sorted(samples), strict=True))
        instruments, index = np.unique(names, return_inverse=True)
        values = np.pad(sampled[:, None], ((0, 0), (0, WIDTH - 1)))
        frame = Frame(tuple(instruments.tolist()), np.full(len(at), TRADE), index, at, at, at, values)
        seqs = _by_time(at, events)
        timeline.add_market(frame, seqs)
        timeline.last_seq = max(timeline.last_seq, seqs.item(-1))
