"""Stores closed trades in 62 bytes each. As events, 100,000 of them would make a snapshot of 50 MB."""

from bisect import bisect_left
from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from quorum.agents.memory.nearest import nearest
from quorum.agents.state.memory import DIMENSIONS, FACTS, StoredTrades
from quorum.schemas.events.trades import Direction, Situation, TradeClosed


class PastTrade(NamedTuple):
    """The compact record of a closed trade that the book keeps, to compare later entries with it."""

    number: int
    instrument: str
    side: Direction
    opened_at: int
    closed_at: int
    pnl: float
    return_pct: float
    situation: Situation


class TradeHistory:
    """The latest closed trades, oldest first."""

    def __init__(self, stored: StoredTrades, most: int) -> None:
        """Keep at most `most` trades in `stored`. Its arrays become views of buffers with room to grow."""
        self.stored = stored
        self._most = most
        stored.facts = stored.facts.view(FACTS)[-most:]  # a snapshot omits the names of the fields
        self._facts = stored.facts
        self._columns = stored.vectors[-most:].T.copy()
        stored.vectors = self._columns.T
        self._end = len(self)
        self._index_of = {labels: index for index, labels in enumerate(stored.labels)}

    def add(self, trade: TradeClosed) -> None:
        """Append a trade, and drop the oldest if there are too many."""
        stored = self.stored
        situation = trade.situation

        # Full buffers are replaced by ones of twice the length of what is kept.
        if self._end == len(self._facts):
            self._end = len(self)
            self._facts = np.concatenate([stored.facts, np.zeros(self._end + 1, FACTS)])
            self._columns = np.zeros((DIMENSIONS, len(self._facts)), np.int8)
            self._columns[:, : self._end] = stored.vectors.T

        # Each combination of labels is stored once, and a trade has only its index.
        labels = trade.instrument, trade.side, situation.regime, situation.models, situation.patterns
        index = self._index_of.setdefault(labels, len(stored.labels))
        if index == len(stored.labels):
            stored.labels.append(labels)

        pnl = float(trade.pnl)
        facts = trade.opened_at, trade.observed_at, pnl, trade.return_pct, index, situation.hour, situation.weekday
        self._facts[self._end] = facts
        self._columns[:, self._end] = np.frombuffer(situation.vector, np.int8)
        self._end += 1

        kept = slice(max(0, self._end - self._most), self._end)
        stored.count = stored.count + 1
        stored.facts = self._facts[kept]
        stored.vectors = self._columns.T[kept]

    def near(self, vector: bytes, since: int, most: int, within: int) -> list[tuple[PastTrade, int]]:
        """Return up to `most` past trades whose market conditions are nearest to `vector`, with squared distances.

        The nearest comes first. Trades that closed before `since`, in ns, or whose squared distance is above `within`,
        are left out.
        """
        # `nearest` works with places in the buffer, which may still begin with trades that were dropped.
        oldest = self._end - len(self)
        first = self._end - self.count_since(since)
        found = nearest(self._columns, first, self._end, np.frombuffer(vector, np.int8), most, within)
        return [(self[index - oldest], squared) for index, squared in found.tolist()]

    def count_since(self, since: int) -> int:
        """Return the number of trades that closed at `since` or later."""
        return len(self) - bisect_left(self.stored.facts["closed_at"], since)

    def __len__(self) -> int:
        """Return the number of trades that are kept."""
        return len(self.stored.facts)

    def __getitem__(self, index: int) -> PastTrade:
        """Return one trade; 0 is the oldest that is kept."""
        stored = self.stored
        opened_at, closed_at, pnl, return_pct, labels, hour, weekday = stored.facts.item(index)
        instrument, side, regime, models, patterns = stored.labels[labels]
        vector = stored.vectors[index].tobytes()
        situation = Situation(
            regime=regime, hour=hour, weekday=weekday, models=models, patterns=patterns, vector=vector
        )
        # Trades are numbered from 1, including those that were dropped. The index may be negative.
        number = stored.count - len(self) + index % len(self) + 1
        return PastTrade(number, instrument, side, opened_at, closed_at, pnl, return_pct, situation)

    def __iter__(self) -> Iterator[PastTrade]:
        """Yield the trades, oldest first."""
        return (self[index] for index in range(len(self)))
