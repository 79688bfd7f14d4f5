"""All market data of a replay as columns, and how a session's data compares with a reference."""

from __future__ import annotations

from typing import NamedTuple

import msgspec
import numpy as np

from quorum.agents.frame import BAR, Frame, Ints
from quorum.storage.archive.records import RANKS

FRAME_ROWS = 65_536


class Market(NamedTuple):
    """Market rows in order of time, with the rank of each among the events of its time."""

    frame: Frame
    ranks: Ints

    def count_before(self, at: int, rank: int) -> int:
        """Return the number of rows that come before an event."""
        times = self.frame.observed_at
        lo = int(times.searchsorted(at))
        if lo == len(times) or times.item(lo) > at:
            return lo
        return lo + int(self.ranks[lo : times.searchsorted(at, "right")].searchsorted(rank, "right"))

    def select(self, rows: Ints, instruments: tuple[str, ...]) -> Market:
        """Return those of these rows that concern `instruments`, indexed by them."""
        frame = self.frame
        places = np.array([instruments.index(each) if each in instruments else -1 for each in frame.instruments])
        rows = rows[places[frame.instrument[rows]] >= 0]
        kind, instrument, number, occurred_at, observed_at = (column[rows] for column in frame.columns[:-1])
        ids = tuple(frame.ids[row] for row in rows.tolist()) if frame.ids else ()
        chosen = Frame(instruments, kind, places[instrument], number, occurred_at, observed_at, frame.values[rows], ids)
        return Market(chosen, self.ranks[rows])


class Compared(msgspec.Struct, frozen=True):
    """Numbers of market events."""

    shared: int
    different: int
    """Shared events whose prices or sizes differ."""
    only_reference: int
    only_live: int


def ranked(frame: Frame) -> Market:
    """Return rows with the rank that they have in a backtest."""
    return Market(frame, np.full(len(frame), RANKS["ticks"]))


def on_time(live: Frame, reference: Frame) -> tuple[Market, Compared]:
    """Return the session's rows at the reference's times and in its order. Rows that it lacks keep their times."""
    keys = np.concatenate([_identities(reference), _identities(live)], axis=1)
    order = np.lexsort(keys)  # stable, so a live row follows its twin in the reference
    earlier, later, count = order[:-1], order[1:], len(reference)
    is_pair = (keys[:, earlier] == keys[:, later]).all(axis=0) & (earlier < count) & (later >= count)
    theirs, ours = earlier[is_pair], later[is_pair] - count
    times, places = live.observed_at.copy(), np.full(len(live), count)
    times[ours], places[ours] = reference.observed_at[theirs], theirs
    moved = Frame(live.instruments, *live.columns._replace(observed_at=times), live.ids)
    different = int((live.values[ours] != reference.values[theirs]).any(axis=1).sum())
    market = ranked(moved).select(np.lexsort((places, times)), live.instruments)
    return market, Compared(len(ours), different, count - len(ours), len(live) - len(ours))


def _identities(frame: Frame) -> Ints:
    interval_ns = np.where(frame.kind == BAR, frame.values[:, 5], 0).astype(np.int64)
    return np.stack([frame.kind, frame.instrument, interval_ns, frame.number, frame.occurred_at])
