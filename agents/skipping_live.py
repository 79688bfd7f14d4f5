"""Finds the runs of ticks in a live book's journal, and passes them to the bulk path of `skipping`.

A backtest must journal a clock event as soon as one is due. A live journal already has all of its clock events, so here
a decision that is due ends no run: the desk makes it at the next `ClockTicked`, however late that comes.
"""

from collections.abc import Callable, Iterator, Sequence

from quorum.agents import skipping
from quorum.agents.desk import Desk
from quorum.market.frame import EventFrame
from quorum.schemas.base import Event
from quorum.schemas.events.market import QuoteTicked, TradeTicked

_TICKS = frozenset((TradeTicked, QuoteTicked))


def end_of_ticks(desk: Desk, records: Sequence[Event], lo: int, hi: int) -> int:
    """Return the index of the first record in [lo, hi) that is no tick of the book's instruments, or else `hi`.

    A tick that was observed before the record ahead of it also ends the run, because a frame is sorted by that time.
    """
    instruments = desk.instruments
    now = desk.now
    for index in range(lo, hi):
        record = records[index]
        if type(record) not in _TICKS or record.key not in instruments or record.observed_at < now:
            return index
        now = record.observed_at
    return hi


def skip_quiet(
    desk: Desk, ticks: Sequence[Event], pace: skipping.SearchPace, until: Callable[[], int]
) -> Iterator[Event]:
    """Apply the quiet ticks of a run in bulk, and yield the others. The caller must apply each before it resumes."""
    if len(ticks) < pace.fewest_skipped:
        yield from ticks
        return

    frame = EventFrame(ticks, desk.instrument_ids)
    lo = 0
    while len(ticks) - lo >= pace.fewest_skipped:
        hi = skipping.end_of_bulk(desk, frame, lo, until(), pace.rows_to_search)
        reached = lo
        if hi - lo >= pace.fewest_skipped:
            reached = skipping.skip_ticks(desk, frame, lo, hi, first_seq=ticks[lo].seq)
        if reached > lo:
            desk.clear_output()
        pace.adapt(skipped=reached - lo, searched=hi - lo)

        lo = reached + pace.rows_to_step
        yield from ticks[reached:lo]
    yield from ticks[lo:]
