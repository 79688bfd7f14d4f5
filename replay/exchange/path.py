"""The path of a market row: the order in which its prices occurred.

A bar opens, runs to one of its extremes, then to the other, and then to its close. It passes every price on the way,
but none between the last close and its open. A trade or a quote is a single price.
"""

from __future__ import annotations

from typing import Literal, NamedTuple

import msgspec

from quorum.agents.frame import BAR, QUOTE, Frame

MOST_SHORTFALL = 0.1
"""Share of its interval by which a bar may be shorter. A row later than that belongs to another series."""
Phase = Literal["open", "inside", "close"]
"""Part of a row. A trade or a quote has only an open. The close is all that an order sees if it arrives in a bar."""


class Moment(msgspec.Struct, frozen=True, gc=False):
    """A market row in time: its prices occurred from `starts_at` to `last_at`, and were known at `observed_at`."""

    kind: int
    values: list[float]
    starts_at: int
    last_at: int
    occurred_at: int
    observed_at: int

    def time_of(self, phase: Phase) -> int:
        """Return the time that an event in a phase carries. A bar does not say when its extremes occurred."""
        return self.starts_at if phase == "open" else self.occurred_at


class Leg(NamedTuple):
    """A part of a path on which the price moves one way, or stands still."""

    phase: Phase
    start: float
    end: float


def moment_of(frame: Frame, row: int, previous_at: int) -> Moment:
    """Read a row; `previous_at` is when its instrument's row before it occurred.

    A bar starts one interval before it closes, and its last trade came before the close. One that is a little shorter,
    such as February or the day on which clocks go forward, starts when the one before it closed.
    """
    kind, occurred_at, observed_at = frame.kind.item(row), frame.occurred_at.item(row), frame.observed_at.item(row)
    values: list[float] = frame.values[row].tolist()
    if kind == BAR:
        starts_at = occurred_at - int(values[5])
        is_short = 0 < previous_at - starts_at <= MOST_SHORTFALL * values[5]
        return Moment(kind, values, previous_at if is_short else starts_at, occurred_at - 1, occurred_at, observed_at)
    return Moment(kind, values, occurred_at, occurred_at, occurred_at, observed_at)


def opening(moment: Moment) -> Leg:
    """Return the first price of a row."""
    return Leg("open", moment.values[0], moment.values[0])


def ways(bar: Moment) -> tuple[tuple[Leg, ...], tuple[Leg, ...]]:
    """Return the two ways from a bar's open to its close: by its low first, and by its high first."""
    first, high, low, last = bar.values[:4]
    return (
        (Leg("inside", first, low), Leg("inside", low, high), Leg("inside", high, last)),
        (Leg("inside", first, high), Leg("inside", high, low), Leg("inside", low, last)),
    )


def closing(bar: Moment) -> Leg:
    """Return the last price of a bar."""
    return Leg("close", bar.values[3], bar.values[3])


def beyond(bar: Moment, limit: float) -> Leg:
    """Return the worst way on from a limit that arrived inside a bar and that the close is through: to the extreme."""
    _, high, low, last = bar.values[:4]
    return Leg("close", limit, low if last < limit else high)


def prices_for(leg: Leg, moment: Moment, *, buys: bool) -> tuple[float, float]:
    """Return the start and the end of a leg for a buyer or a seller. A buyer pays the ask of a quote."""
    return (moment.values[1], moment.values[1]) if buys and moment.kind == QUOTE else (leg.start, leg.end)
