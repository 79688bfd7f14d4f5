"""Sums over a book's instruments whose cost follows what has changed, not the size of the book."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from decimal import MAX_PREC, Context, Decimal

import numpy as np

from quorum.agents.common.frame import Floats
from quorum.agents.common.money import CONTEXT, ZERO

_UNROUNDED = Context(prec=MAX_PREC)
_add, _subtract = _UNROUNDED.add, _UNROUNDED.subtract


class RunningTotal:
    """The sum of one amount per instrument. It is a cache, and no part of a snapshot.

    Only the result is rounded, so it is the same whatever the order of the changes, and after a restart.
    """

    def __init__(self, amount_of: Callable[[int], Decimal | None], count: int) -> None:
        """Take the function from an instrument's index to its amount, and the number of instruments.

        The function returns None for an instrument without a position or orders, whose price then does not matter.
        """
        self._amount_of, self._amounts, self._sum = amount_of, [ZERO] * count, ZERO
        self._prices, self._in_use = np.zeros(count).tobytes(), set[int]()
        self.stale = set(range(count))
        """Instruments whose amount has to be worked out again."""

    def follow(self, prices: Floats, converted_by: Mapping[int, Collection[int]]) -> None:
        """Mark the instruments whose price or rate has moved since the last call."""
        if (latest := prices.tobytes()) != self._prices:  # all orders of a rebalance see the same ones
            moved, self._prices = (prices != np.frombuffer(self._prices)).nonzero()[0].tolist(), latest
            self.stale.update(self._in_use.intersection(moved))
            for k in moved if converted_by else ():
                self.stale.update(converted_by.get(k, ()))

    def value(self, but: Collection[int] = ()) -> Decimal:
        """Return the sum over all instruments but these."""
        amounts, total = self._amounts, self._sum
        for k in sorted(self.stale.difference(but)) if self.stale else ():
            found = self._amount_of(k)
            (self._in_use.discard if found is None else self._in_use.add)(k)
            if (amount := found or ZERO) != amounts[k]:
                total, amounts[k] = _add(_subtract(total, amounts[k]), amount), amount
        self.stale.intersection_update(but)
        self._sum = total
        for k in but:
            total = _subtract(total, amounts[k])
        return CONTEXT.normalize(total) if total else ZERO
