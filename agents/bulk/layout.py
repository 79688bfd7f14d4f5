"""Records and array columns that a scan over market events reads and writes.

A compiled loop keeps such a record in registers. Its fields are in the order of the columns that store it.
"""

from __future__ import annotations

from math import inf
from typing import NamedTuple

from quorum.agents.frame import Floats, Ints
from quorum.agents.rules.kernels import inlined


class Arrays(NamedTuple):
    """State of the agents that a scan reads and writes. Unless stated otherwise, there is one row per instrument."""

    rows: Floats
    """Features: see Row."""
    seen: Ints
    """Features: time and identity of the last market event, see `store_seen`."""
    settings: Floats
    """Features: see Settings. One row."""
    signals: Ints
    """Strategy: see Signal."""
    heading: Ints
    """Orders: side that the book will be on once its working orders are done."""
    rules: Ints
    """Strategy: see Rules. One row."""
    prices: Floats
    """Breakers: last price."""
    marks: Floats
    """Breakers: highest equity, and equity at the start of the day. One row."""
    limits: Floats
    """Breakers: see Limits. One row."""
    tripped: Ints
    """Breakers: times until which they are open. One row."""
    exposures: Floats
    """Portfolio: units held, times the multiplier."""


class Bounds(NamedTuple):
    """Prices at which a working order may trade, once the buyer's (seller's) price reaches or passes them."""

    buy_below: float
    sell_below: float
    buy_above: float
    sell_above: float


UNBOUNDED = Bounds(-inf, -inf, inf, inf)


class Watch(NamedTuple):
    """What a simulated venue waits for. A live desk's venue is external, and nothing is watched for it."""

    wake_at: Ints
    """int64[instruments]: time from which every row matters to the venue; NEVER if there is none."""
    bounds: Floats
    """float64[instruments, 4]: see Bounds; infinite if no price matters."""


class NoteBuffer(NamedTuple):
    """Room for the notes of one scan."""

    ticks: Ints
    """int64[notes, 2]: the first two fields of Notes."""
    prices: Floats
    """See Notes."""


class Notes(NamedTuple):
    """Clock ticks that a scan handled between rows, in order. Each marks equity."""

    rows: list[int]
    """Index of the row after each tick."""
    times: list[int]
    prices: Floats
    """float64[notes, instruments]: last prices at each tick."""


@inlined
def bounds_of(bounds: Floats, k: int) -> Bounds:
    """Read an instrument's bounds."""
    return Bounds(bounds[k, 0], bounds[k, 1], bounds[k, 2], bounds[k, 3])


@inlined
def store_seen(
    seen: Ints, k: int, observed_at: int, kind: int, number: int, interval_ns: int, occurred_at: int
) -> None:
    """Write the times and the identity of an instrument's last event, in the order of the SEEN_ columns."""
    seen[k, 0], seen[k, 1], seen[k, 2], seen[k, 3], seen[k, 4] = observed_at, kind, number, interval_ns, occurred_at
