"""Equity marks that a scan passed. Their events are built only if a log needs them."""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Decimal
from itertools import repeat

import msgspec

from quorum.agents.common.money import ONE, add, exact, multiply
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
        for tick, prices in zip(self.journaled(), self.prices.tolist(), strict=True):
            yield tick, marked(tick, prices)

    def equities(self) -> Iterator[Decimal]:
        """Return the equity of each mark, without building its event."""
        if self.accounts.rates:
            return (marked.equity for _, marked in self.events())
        equities: Iterator[Decimal] = repeat(self.accounts.cash, len(self.times))
        for k, quantity, _, multiplier in self.accounts.held:
            prices = map(exact, self.prices[:, k].tolist())
            units = prices if multiplier == ONE else map(multiply, prices, repeat(multiplier))
            equities = map(add, equities, map(multiply, repeat(quantity), units))
        return equities
