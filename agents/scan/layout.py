"""Records and array columns that a scan over market events reads and writes.

A compiled loop keeps such a record in registers. Its fields are in the order of the columns that store it.
"""

from __future__ import annotations

from math import inf
from typing import NamedTuple

from quorum.agents.common.frame import Floats, Ints
from quorum.agents.common.kernels import inlined
from quorum.agents.common.periods import Periods
from quorum.agents.common.records import DAY_START, Limits


class Arrays(NamedTuple):
    """State of the agents that a scan reads and writes. Unless stated otherwise, there is one row per instrument."""

    rows: Floats
    """Market: see Features."""
    seen: Ints
    """Market: time and identity of the last market event, see `store_seen`."""
    settings: Floats
    """Market: see Settings. One row."""
    wake: Ints
    """Strategy: from how many closed bars on a bar needs a decision, and the side of the EMA cross."""
    ema_bars: int
    """Strategy: number of closed bars from which the EMA cross takes a side."""
    prices: Floats
    """Market: last price, a column of `rows`."""
    marks: Floats
    """Risk: highest equity, and equity at the start of the day. One row."""
    limits: Floats
    """Risk: see Limits. One row."""
    tripped: Ints
    """Risk: times until which the breakers on drawdown and daily loss are open. One row."""
    exposures: Floats
    """Portfolio: units held, times the multiplier."""
    fills_at: Ints
    """Risk: see `Risk.fills_at`."""
    ended_moment: Ints
    """Risk: see `FillsState.ended_moment`. One row."""
    foreign: Floats
    """Portfolio: see `PortfolioState.foreign`."""
    periods: Periods
    """Market: which sessions make a bar."""


class Terms(NamedTuple):
    """What an instrument's rows are checked against. It does not change until an agent answers."""

    wake_bar: int
    ema_side: int
    ema_bars: int
    limits: Limits
    open_until: tuple[int, int]
    day_start: float
    ended_moment: int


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


class MarkBuffer(NamedTuple):
    """Room for the mark ticks of one scan."""

    ticks: Ints
    """int64[ticks, 2]: the first two fields of MarkTicks."""
    prices: Floats
    """See MarkTicks."""


class MarkTicks(NamedTuple):
    """Clock ticks that a scan handled between rows, in order. Each marks equity."""

    rows: list[int]
    """Index of the row after each tick."""
    times: list[int]
    prices: Floats
    """float64[ticks, instruments]: last prices at each tick."""


@inlined
def terms_of(k: int, state: Arrays) -> Terms:
    """Read the terms for an instrument's rows."""
    limits, until = Limits(state.limits[0], state.limits[1], state.limits[2]), (state.tripped[0], state.tripped[1])
    return Terms(
        state.wake[k, 0], state.wake[k, 1], state.ema_bars, limits, until, state.marks[DAY_START], state.ended_moment[0]
    )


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
