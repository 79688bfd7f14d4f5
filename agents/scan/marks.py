"""Equity marks that a scan passed. Their events are built only if a log needs them."""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Decimal
from itertools import repeat

import msgspec
from msgspec.structs import replace

from quorum.agents.common.frame import Floats
from quorum.agents.common.money import ZERO, add, all_exact, multiply
from quorum.agents.state.portfolio import Accounts
from quorum.schemas.base import derived_id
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
        """Yield each tick with its mark. While no price moves, as over a weekend, the book is valued once."""
        accounts, mark, valued_at = self.accounts, None, b""
        for tick, prices in zip(self.journaled(), self.prices, strict=True):
            if mark is None or prices.tobytes() != valued_at:
                mark, valued_at = accounts.marked(tick, prices.data), prices.tobytes()
            else:
                id, at = derived_id(tick.id, accounts.author, 0), tick.observed_at
                mark = replace(mark, id=id, occurred_at=at, observed_at=at, seq=tick.seq, cause=tick.id)
            yield tick, mark

    def equities(self) -> Iterator[Decimal]:
        """Return the equity of each mark, without building its event."""
        if self.accounts.rates:
            return (marked.equity for _, marked in self.events())
        values = [ZERO] * len(self.times)
        for k, units in zip(self.accounts.invested, self.accounts.units, strict=True):
            values = [*map(add, values, map(multiply, repeat(units), all_exact(self.prices[:, k].tolist())))]
        return map(add, repeat(self.accounts.cash), values)
