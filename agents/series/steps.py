"""Puts the bars of a universe into steps, so that a rule never compares a new price with an old one. Times are in s.

A step is taken once the bars of all members are in. If one is missing, the step is taken when that bar is overdue, or
when a later bar arrives. A late bar counts towards the next step. Other instruments take no part: their bars only keep
their indicators warm.
"""

from __future__ import annotations

import numpy as np

from quorum.agents.common.bars import LATE_BAR_S
from quorum.agents.common.calendar import Calendar
from quorum.agents.common.frame import BAR, Columns, Floats, Ints
from quorum.agents.common.kernels import inlined, kernel
from quorum.agents.common.members import is_outside
from quorum.agents.common.periods import (
    MONTH_S,
    Periods,
    close_of,
    latest_start,
    period_of,
    period_of_bars,
    periods_of,
    rows_of,
    start_of,
)
from quorum.agents.common.snapshot import NEVER
from quorum.agents.series import bars as b
from quorum.agents.series.bars import DUE, GRACE, HAS_ENDED, LAG, MISSED, WAS_MEMBER, extend, finish, prices_of
from quorum.schemas.base import NS_PER_S
from quorum.schemas.zones import DAY_S

MAX_MISSED = 3
"""Steps that a live feed may miss in a row. After that, nobody waits for it until it sends a bar again."""
SHORTEST_MONTH_S = 28 * DAY_S


def grid_of(calendars: tuple[Calendar | None, ...], bar_s: int) -> tuple[Periods, int]:
    """Return the periods that steps follow, and the least length of a step. Shorter bars follow the days' sessions."""
    length_s = period_of_bars(bar_s)
    least_s = length_s if length_s % MONTH_S else length_s // MONTH_S * SHORTEST_MONTH_S
    return periods_of(calendars, max(length_s, DAY_S)), least_s


@inlined
def _start(sessions: Ints, at: float, bar_s: int) -> float:
    """Return the start of the step of a bar that opened at this time."""
    is_uneven = len(sessions) > 0 and bar_s >= SHORTEST_MONTH_S
    return float(latest_start(sessions, int(at)) if is_uneven else start_of(at, bar_s))


@inlined
def _close(sessions: Ints, start: float, bar_s: int) -> int:
    return close_of(sessions, int(start), bar_s) if bar_s >= DAY_S else int(start) + bar_s


@inlined
def _is_member(forming: Floats, members: Ints, k: int, start: float) -> bool:
    return not (forming[k, HAS_ENDED] != 0.0 or (len(members) > 0 and is_outside(members, k, int(start))))


@kernel
def _begin(forming: Floats, members: Ints, periods: Periods, start: float, bar_s: int, due: float) -> tuple[int, float]:
    """Begin a step. Return the number of bars that it awaits, and when they are overdue: at `due` or later.

    A bar is expected as long after its close as the instrument's last one came. Only the very first step waits for an
    instrument's first bar, and a closed market prolongs no wait.
    """
    awaited = 0
    for k in range(len(forming)):
        is_known = forming[k, b.CLOSE] != 0.0 or forming[k, b.DONE_UNTIL] == 0.0
        is_silent = forming[k, GRACE] != 0.0 and forming[k, MISSED] >= MAX_MISSED
        takes_part = _is_member(forming, members, k, start) or forming[k, WAS_MEMBER] > forming[k, HAS_ENDED]
        if is_known and takes_part and not is_silent:
            sessions = periods.sessions[rows_of(periods, k)]
            close = _close(sessions, start, bar_s) if period_of(sessions, int(start), bar_s, bar_s)[1] else 0
            due, forming[k, DUE], awaited = max(due, close + forming[k, LAG] + forming[k, GRACE]), 1.0, awaited + 1
    for k in range(len(forming)):
        forming[k, DUE] *= due
    return awaited, due


@kernel
def _take(forming: Floats, members: Ints, table: Floats, n: int, row: float, start: float, bar_s: int) -> int:
    """Close the bar at `start` for every member that has a price, and once more for one that has just left.

    A missing bar repeats the last close. Returns the next row of the table.
    """
    step = float(n)
    for k in range(len(forming)):
        price, has_bar = forming[k, b.CLOSE], forming[k, b.IS_OPEN] != 0.0
        is_member = _is_member(forming, members, k, start)
        if price != 0.0 and (is_member or has_bar or forming[k, WAS_MEMBER] != 0.0):
            extend(forming, k, (price, price, price, price, 0.0), start)
            forming[k, b.TIME], forming[k, MISSED] = start, 0.0 if has_bar else forming[k, MISSED] + 1.0
            n = finish(forming, k, table, n, row, step)
            table[n - 1, b.ABSENT] = not is_member
        forming[k, b.DONE_UNTIL], forming[k, DUE], forming[k, WAS_MEMBER] = start + bar_s, 0.0, is_member
    return n


@inlined
def _most_rows(bars: Floats, instruments: int) -> int:
    steps, latest = 1, 0.0
    for i in range(len(bars)):
        steps, latest = steps + int(bars[i, b.TIME] > latest), max(latest, bars[i, b.TIME])
    return steps * instruments + len(bars)


@kernel
def aligned(
    bars: Floats, frame: Columns, forming: Floats, members: Ints, periods: Periods, bar_s: int
) -> tuple[Floats, Ints]:
    """Return the bars in steps, and the waits: each row at which one begins or ends, with its due time or 0.

    An instrument's first bar gets a step of its own if it comes just after the others. `grid_of` returns the last two
    arguments.
    """
    newest, done, due, awaited = 0.0, 0.0, 0.0, 0
    for k in range(len(forming)):
        newest, done = max(newest, forming[k, b.TIME]), max(done, forming[k, b.DONE_UNTIL])
        due, awaited = max(due, forming[k, DUE]), awaited + int(forming[k, DUE] != 0.0)
    table, n = np.empty((_most_rows(bars, len(forming)), b.WIDTH)), 0
    waits, w = np.empty((len(bars), 2), np.int64), 0
    for i in range(len(bars)):
        k, row = int(bars[i, b.INSTRUMENT]), bars[i, b.ROW]
        observed_at, sessions = frame.observed_at[int(row)], periods.sessions[rows_of(periods, k)]
        start = _start(sessions, bars[i, b.TIME], bar_s)
        now, close = float(-(-observed_at // NS_PER_S)), _close(sessions, start, bar_s)
        is_punctual = frame.kind[int(row)] == BAR and observed_at == frame.occurred_at[int(row)]
        forming[k, GRACE] = 0.0 if is_punctual else float(LATE_BAR_S)
        if forming[k, WAS_MEMBER] == 0.0 and not _is_member(forming, members, k, start):
            for column in range(b.WIDTH):
                table[n, column] = bars[i, column]
            table[n, b.STEP], table[n, b.ABSENT], forming[k, b.CLOSE] = n, 1.0, bars[i, b.CLOSE]
            n += 1
        else:
            if newest != 0.0 and done <= newest < start:
                n, done = _take(forming, members, table, n, row, newest, bar_s), newest + bar_s
            if start > newest:
                awaited, due = _begin(forming, members, periods, start, bar_s, now + forming[k, GRACE])
                newest = start
            has_joined_late = forming[k, b.CLOSE] == 0.0 and newest == start < done
            extend(forming, k, prices_of(bars, i), start)
            forming[k, b.TIME] = max(start, forming[k, b.TIME])
            if has_joined_late:
                n = finish(forming, k, table, n, row, float(n))
            if start == newest and forming[k, DUE] != 0.0:
                forming[k, DUE], awaited = 0.0, awaited - 1
            if start >= done and start == newest and awaited == 0:
                n, done = _take(forming, members, table, n, row, start, bar_s), start + bar_s
        forming[k, LAG] = max(now, _close(sessions, bars[i, b.TIME], bar_s)) - close if close else 0.0
        waits[w, 0], waits[w, 1] = row, due if awaited else 0.0
        w += int(w == 0 or waits[w, 1] != waits[w - 1, 1])
    return table[:n], waits[:w]


def due_at(forming: Floats) -> int:
    """Return when the first wait for a missing bar ends, in ns, or NEVER."""
    dues = forming[forming[:, DUE] > 0.0, DUE]
    return int(dues.min()) * NS_PER_S if len(dues) else NEVER


def rows_before_overdue(waits: Ints, observed_at: Ints, hi: int) -> list[int]:
    """Return the last row of each wait of `aligned` that ends in vain before row `hi` has been read."""
    rows, dues_s = waits.T
    last = observed_at.searchsorted(dues_s * NS_PER_S, "right") - 1
    return list(last[(dues_s > 0) & (last < np.append(rows[1:], hi))].tolist())


def overdue(building: Floats, forming: Floats, members: Ints, bar_s: int) -> Floats:
    """Take the step that is waiting, and return its bars. One that ticks or parts are `building` is closed as it is."""
    table, start = np.empty((len(forming), b.WIDTH)), float(forming[:, b.TIME].max())
    is_begun = (forming[:, DUE] != 0.0) & (building[:, b.IS_OPEN] != 0.0) & (building[:, b.TIME] < start + bar_s)
    for k in np.flatnonzero(is_begun).tolist():
        extend.plain(forming, k, prices_of.plain(building, k), start)
        building[k, b.IS_OPEN] = 0.0
    return table[: _take(forming, members, table, 0, 0.0, start, bar_s)]
