"""Equity marks that a scan passed. Their events are built only if a log needs them."""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Decimal
from itertools import repeat

import msgspec

from quorum.agents.common.money import ZERO, add, all_exact, multiply
from quorum.agents.frame import Floats
from quorum.agents.state.portfolio import Accounts
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.control import ClockTicked, clock_tick


class MarkedSpan(msgspec.Struct, frozen=True, gc=False):
    """Clock ticks that mark equity, with no booking between them."""

    accounts: Accounts
    times: list[int]
    seqs: list[int]
    prices: Floats
    """float64[ticks, instruments]: last prices at each tick."""

    @property
    def entries(self) -> int:
        """Number of journal entries."""
        return len(self.times)

    def journaled(self) -> Iterator[ClockTicked]:
        """Return the ticks."""
        return map(clock_tick, repeat(self.accounts.book), self.times, self.seqs)

    def events(self) -> Iterator[tuple[ClockTicked, EquityMarked]]:
        """Yield each tick with its mark."""
        marked = self.accounts.marked
        for tick, prices in zip(self.journaled(), self.prices, strict=True):
            yield tick, marked(tick, prices.data)

    def equities(self) -> Iterator[Decimal]:
        """Return the equity of each mark, without building its event."""
        if self.accounts.rates:
            return (marked.equity for _, marked in self.events())
        values = [ZERO] * len(self.times)
        for k, units in zip(self.accounts.held, self.accounts.units, strict=True):
            values = [*map(add, values, map(multiply, repeat(units), all_exact(self.prices[:, k].tolist())))]
        return map(add, repeat(self.accounts.cash), values)
