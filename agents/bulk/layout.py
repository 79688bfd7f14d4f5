"""Records and array columns that a scan over market events reads and writes.

A compiled loop keeps such a record in registers. Its fields are in the order of the columns that store it.
"""

from __future__ import annotations

from math import inf
from typing import NamedTuple

import numpy as np

from quorum.agents.agent import NEVER
from quorum.agents.frame import Floats, Ints
from quorum.agents.rules.kernels import inlined
from quorum.agents.rules.records import Shown

KEEP, REFUSED = 3, 4
"""More results of a question that was asked ahead: the bias stays as it is, or the question must be asked again."""
MARKED, ASKED = 1, 2
"""Bits of what a clock tick between rows does: it marks equity, it asks the scheduled questions."""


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


class Ask(NamedTuple):
    """A question about one instrument that was asked ahead, and its result. A row of `Answers.asks`."""

    at: int
    instrument: int
    seen_at: int
    """Time of the market event that the question cites. The next three fields identify this event."""
    kind: int
    number: int
    interval_ns: int
    bias: int
    """Result of the vote; KEEP if there was no consensus, REFUSED if more than a vote may follow."""
    strong: int
    settled_at: int
    last_at: int
    """Time at which the last of its verdicts was observed."""


class Answers(NamedTuple):
    """Questions by time, then instrument, followed by a sentinel that is never asked."""

    asks: Ints
    """int64[asks + 1, 10]: see Ask."""
    shown: Floats
    """float64[asks + 1, 9]: see Shown."""

    @classmethod
    def blank(cls, count: int) -> Answers:
        """Return room for `count` questions, all of them sentinels."""
        return cls(np.full((count + 1, len(Ask._fields)), NEVER), np.zeros((count + 1, len(Shown._fields))))


class Foresight(NamedTuple):
    """Copies of the fields of Arrays and Record that questions depend on."""

    rows: Floats
    seen: Ints
    settings: Floats
    asked_at: Ints
    asked_price: Floats


class Record(NamedTuple):
    """Answers, and the state that a question with such an answer changes."""

    asks: Ints
    """See Answers."""
    shown: Floats
    """See Answers."""
    asked_at: Ints
    """Analysts: time of the last event of each instrument at its last question."""
    asked_price: Floats
    """Analysts: price of each instrument at its last question."""
    lapses: Ints
    """Strategy: time at which each instrument's bias expires."""
    bias_ttl: int
    """Strategy: lifetime of a bias, in ns."""


class NoteBuffer(NamedTuple):
    """Room for the notes of one scan."""

    ticks: Ints
    """int64[notes, 4]: the first four fields of Notes."""
    prices: Floats
    """See Notes."""
    seen_at: Ints
    """See Notes."""
    regimes: Ints
    """See Notes."""


class Notes(NamedTuple):
    """Clock ticks that a scan handled between rows, in order."""

    rows: list[int]
    """Index of the row after each tick."""
    times: list[int]
    bits: list[int]
    """MARKED, ASKED or both."""
    asked: list[int]
    """Index of the next question in `Answers` after each tick."""
    prices: Floats
    """float64[notes, instruments]: last prices at each tick."""
    seen_at: Ints
    """int64[notes, instruments]: time of each instrument's last market event at each tick."""
    regimes: Ints
    """int64[notes, instruments]: each instrument's regime at the ticks that ask questions."""


@inlined
def ask_of(asks: Ints, a: int) -> Ask:
    """Read a question."""
    r = asks[a]
    return Ask(r[0], r[1], r[2], r[3], r[4], r[5], r[6], r[7], r[8], r[9])


@inlined
def shown_of(shown: Floats, a: int) -> Shown:
    """Read the numbers that a question shows."""
    r = shown[a]
    return Shown(r[0], r[1], r[2], r[3], r[4], r[5], r[6], r[7], r[8])


@inlined
def store_question(answers: Answers, a: int, at: int, k: int, seen: Ints, shown: Shown) -> None:
    """Write a question about the `k`-th instrument, without its result."""
    r, s = answers.asks[a], answers.shown[a]
    r[0], r[1], r[2], r[3], r[4], r[5] = at, k, seen[k, 0], seen[k, 1], seen[k, 2], seen[k, 3]
    s[0], s[1], s[2], s[3], s[4], s[5], s[6], s[7], s[8] = shown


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
