"""What was known of a published series when a bar closed. Live, its numbers arrive as events; in a replay, with frames.

An instrument's value is the one about the latest time. A revision replaces it from the moment it is published, and a
revision of an older value changes nothing. So it does no harm to apply the latest numbers a second time.
"""

from __future__ import annotations

import numpy as np

from quorum.agents.common.frame import EVERY_INSTRUMENT, Floats, Ints, Published
from quorum.agents.common.kernels import kernel
from quorum.schemas.base import NS_PER_S

VALUE, ABOUT, READ_UNTIL = range(3)
"""Columns of what is known of a series, by instrument: the value, and the time in s that it is about, or 0 without one.
The first row also has the second from which `Published` numbers are still to be applied."""
NOTHING_PUBLISHED = Published(np.empty(0, np.int64), np.empty(0, np.int64), np.empty(0, np.int64), np.empty(0))


@kernel
def publish(known: Floats, instrument: int, occurred_at: int, value: float) -> None:
    """Apply a number for one instrument, or for `EVERY_INSTRUMENT`."""
    about = float(occurred_at) / NS_PER_S
    for k in range(max(instrument, 0), len(known) if instrument == EVERY_INSTRUMENT else instrument + 1):
        if about >= known[k, ABOUT]:
            known[k, VALUE], known[k, ABOUT] = value + 0.0, about  # a snapshot keeps no -0.0


@kernel
def values_at(times: Ints, instruments: Ints, known: Floats, rows: Published, n: int, default: float) -> Floats:
    """Apply the rows from `n` on as time passes, and return each instrument's value at its time."""
    values = np.empty(len(times))
    for i in range(len(times)):
        while n < len(rows.value) and rows.observed_at[n] <= times[i]:
            publish(known, rows.instrument[n], rows.occurred_at[n], rows.value[n])
            known[0, READ_UNTIL], n = rows.observed_at[n] // NS_PER_S, n + 1
        values[i] = known[instruments[i], VALUE] if known[instruments[i], ABOUT] else default
    return values


def first_unread(known: Floats, rows: Published) -> int:
    """Return the row at which `values_at` continues."""
    return int(rows.observed_at.searchsorted(int(known[0, READ_UNTIL]) * NS_PER_S))
