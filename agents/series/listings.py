"""Holds back the bar of a routed symbol's first listing until the bars of its other listings are in. Times are in s.

Those bring the fills and the price of the venue that has the position, which the rule must know when it decides. Unlike
`steps`, this adds, merges and drops no bar, and no symbol waits for another.
"""

from __future__ import annotations

import numpy as np

from quorum.agents.common.bars import routing_deadline
from quorum.agents.common.frame import BAR, Columns, Floats, Ints
from quorum.agents.common.kernels import inlined, kernel
from quorum.agents.series import bars as b
from quorum.agents.series.bars import DUE, extend, finish, prices_of
from quorum.schemas.base import NS_PER_S


@inlined
def _release(forming: Floats, k: int, table: Floats, n: int, row: float) -> int:
    forming[k, DUE] = 0.0
    return finish(forming, k, table, n, row, float(n)) if forming[k, b.IS_OPEN] != 0.0 else n


@kernel
def gathered(bars: Floats, frame: Columns, forming: Floats, leads: Ints) -> tuple[Floats, Ints]:
    """Return the bars at the rows that release them, and the waits as `steps.aligned` does.

    `leads` has each instrument's first listing. A bar that ticks have built does not wait, as its fills are known.
    """
    table, n = np.empty((len(bars) + len(forming), b.WIDTH)), 0
    waits = np.empty((len(bars), 2), np.int64)
    for i in range(len(bars)):
        k, row = int(bars[i, b.INSTRUMENT]), bars[i, b.ROW]
        n, lead = _release(forming, k, table, n, row), leads[k]
        extend(forming, k, prices_of(bars, i), bars[i, b.TIME])
        forming[k, DUE] = routing_deadline(frame.observed_at[int(row)]) // NS_PER_S
        if k != lead or frame.kind[int(row)] != BAR:
            n = _release(forming, k, table, n, row)
        if not ((leads == lead) & (forming[:, b.TIME] < forming[lead, b.TIME])).any():
            n = _release(forming, lead, table, n, row)
        dues = forming[:, DUE][forming[:, DUE] > 0.0]
        waits[i, 0], waits[i, 1] = row, dues.min() if len(dues) else 0.0
    return table[:n], waits


@kernel
def overdue(forming: Floats, now: int) -> Floats:
    """Release the bars whose wait is over."""
    table, n = np.empty((len(forming), b.WIDTH)), 0
    for k in range(len(forming)):
        if forming[k, DUE] <= now:
            n = _release(forming, k, table, n, 0.0)
    return table[:n]
