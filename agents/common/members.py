"""Which instruments are members of a book's universe at a time, as a table that kernels read. Times are in s.

The table is sorted, and has `index * ERA_S + time` for each time at which an instrument joins or leaves. It is empty if
all instruments are members at all times.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from quorum.agents.common.frame import Ints
from quorum.agents.common.kernels import kernel
from quorum.schemas.book.book import Book
from quorum.schemas.book.instrument import ERA_S


def members_of(book: Book) -> Ints:
    """Return a book's table."""
    dated = enumerate(book.instruments) if book.has_members else ()
    return np.array([k * ERA_S + at for k, each in dated for at in each.member_times], np.int64)


@kernel
def is_outside(members: Ints, k: Any, at: Any) -> Any:  # noqa: ANN401 - numbers, or arrays of them
    """Return whether the `k`-th instrument is no member at a time."""
    return (np.searchsorted(members, k * ERA_S + at, side="right") % 2 == 0) & (len(members) > 0)
