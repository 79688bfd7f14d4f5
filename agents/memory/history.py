"""Stores closed trades in 62 bytes each, and finds those that began in a situation like a given one.

As events, 100,000 trades would make a snapshot of 50 MB.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from math import fsum, sqrt
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from quorum.agents.state.memory import DIMENSIONS, TRADE_ROW, StoredTrades
from quorum.market.frame import Ints
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.lessons import RagSettings
from quorum.schemas.events.trades import Direction, Neighbour, Situation, TradeClosed

UNRELATED_DISTANCE = 128
"""At this distance between two situations, their similarity is 0. A long and a short are at least 254 apart."""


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
    """The latest closed trades, oldest first.

    The arrays of `stored` are views of two buffers with room to grow. A buffer may still begin with dropped trades.
    """

    def __init__(self, stored: StoredTrades, max_trades: int) -> None:
        """Wrap the saved arrays of closed trades, and drop all but the latest `max_trades`."""
        self.stored = stored
        self._max_trades = max_trades

        stored.rows = stored.rows.view(TRADE_ROW)[-max_trades:]  # a snapshot omits the names of the fields
        self._row_buffer = stored.rows

        # The search for similar trades wants each trade's vector as a column. `stored` sees the same memory as rows.
        self._vector_buffer = stored.vectors[-max_trades:].T.copy()
        stored.vectors = self._vector_buffer.T

        self._buffer_used = len(self)
        self._index_by_labels = {labels: index for index, labels in enumerate(stored.labels)}

    def add(self, trade: TradeClosed) -> None:
        """Append a closed trade, and drop the oldest if there are too many."""
        stored = self.stored
        situation = trade.situation
        if self._buffer_used == len(self._row_buffer):
            self._grow_buffers()

        # To save space, each combination of labels is stored once, and a trade has only its index.
        labels = trade.instrument, trade.side, situation.regime, situation.models, situation.patterns
        if labels not in self._index_by_labels:
            self._index_by_labels[labels] = len(stored.labels)
            stored.labels.append(labels)

        self._row_buffer[self._buffer_used] = (
            trade.opened_at,
            trade.observed_at,  # when it closed
            float(trade.pnl),
            trade.return_pct,
            self._index_by_labels[labels],
            situation.hour,
            situation.weekday,
        )
        self._vector_buffer[:, self._buffer_used] = np.frombuffer(situation.vector, np.int8)
        self._buffer_used += 1
        stored.count += 1

        # The saved state sees only the latest trades. Older ones stay in the buffers until those are replaced.
        latest = slice(max(0, self._buffer_used - self._max_trades), self._buffer_used)
        stored.rows = self._row_buffer[latest]
        stored.vectors = self._vector_buffer.T[latest]

    def _grow_buffers(self) -> None:
        """Copy the trades that are kept into new buffers of twice their number, so that appending stays cheap."""
        trade_count = len(self)
        self._row_buffer = np.concatenate([self.stored.rows, np.zeros(trade_count + 1, TRADE_ROW)])
        self._vector_buffer = np.zeros((DIMENSIONS, len(self._row_buffer)), np.int8)
        self._vector_buffer[:, :trade_count] = self.stored.vectors.T
        self._buffer_used = trade_count

    def most_similar(self, situation_vector: bytes, now: int, rag: RagSettings) -> tuple[Neighbour, ...]:
        """Return the closed trades whose situation at entry is most like the given one, nearest first.

        The settings `rag` limit their number, age and distance. Each gets a weight by its similarity and its age.
        """
        recent_count = self.count_since(now - int(rag.max_age_days * NS_PER_DAY))
        max_distance = UNRELATED_DISTANCE * (1.0 - rag.min_similarity)
        matches = nearest(
            self._vector_buffer,
            start=self._buffer_used - recent_count,
            end=self._buffer_used,
            query=np.frombuffer(situation_vector, np.int8),
            max_count=rag.max_similar_trades,
            max_squared_distance=int(max_distance * max_distance),
        )

        dropped_count = self._buffer_used - len(self)  # the buffer still begins with these trades
        half_life_ns = rag.half_life_days * NS_PER_DAY
        neighbours = []
        for buffer_index, squared_distance in matches.tolist():
            trade = self[buffer_index - dropped_count]
            similarity = 1.0 - sqrt(squared_distance) / UNRELATED_DISTANCE
            # Unlike an exponential decay, this one gives the same result on every machine.
            age_decay = half_life_ns / (half_life_ns + max(0, now - trade.closed_at))
            neighbour = Neighbour(
                number=trade.number,
                instrument=trade.instrument,
                closed_at=trade.closed_at,
                return_pct=trade.return_pct,
                similarity=similarity,
                weight=similarity * age_decay,
            )
            neighbours.append(neighbour)
        return tuple(neighbours)

    def count_since(self, since: int) -> int:
        """Return the number of trades that closed at `since` or later."""
        return len(self) - bisect_left(self.stored.rows["closed_at"], since)

    def __len__(self) -> int:
        """Return the number of trades that are kept."""
        return len(self.stored.rows)

    def __getitem__(self, index: int) -> PastTrade:
        """Decode one closed trade from the arrays. The index 0 is the oldest that is kept, and -1 the newest."""
        stored = self.stored
        opened_at, closed_at, pnl, return_pct, labels_index, hour, weekday = stored.rows.item(index)
        instrument, side, regime, models, patterns = stored.labels[labels_index]
        vector = stored.vectors[index].tobytes()
        situation = Situation(
            regime=regime, hour=hour, weekday=weekday, models=models, patterns=patterns, vector=vector
        )

        # Trades are numbered from 1, including those that were dropped.
        dropped_count = stored.count - len(self)
        number = dropped_count + index % len(self) + 1
        return PastTrade(number, instrument, side, opened_at, closed_at, pnl, return_pct, situation)

    def __iter__(self) -> Iterator[PastTrade]:
        """Yield the trades, oldest first."""
        return (self[index] for index in range(len(self)))


def weighted_win_rate(similar_trades: Sequence[Neighbour], min_trades: int) -> float | None:
    """Return the weighted win rate of similar past trades, to four decimals, or None if there are too few of them."""
    if len(similar_trades) < min_trades:
        return None
    winners_weight = fsum(trade.weight for trade in similar_trades if trade.return_pct > 0.0)
    total_weight = fsum(trade.weight for trade in similar_trades)
    return round(winners_weight / total_weight, 4)


def nearest(
    columns: NDArray[np.int8], start: int, end: int, query: NDArray[np.int8], max_count: int, max_squared_distance: int
) -> Ints:
    """Find the vectors nearest to `query` among `columns[:, start:end]`, where each column is one vector.

    Return rows of (column index, squared distance), nearest first. In a tie, the later column comes first. Distances
    are integers, so every machine finds the same ones. All vectors are read: decision 17 says why there is no index.
    """
    differences = columns[:, start:end].astype(np.int32) - query[:, None]
    squared_distances = (differences * differences).sum(axis=0)

    # The indices are reversed, so that the stable sort puts the later of two equal ones first.
    in_range = np.flatnonzero(squared_distances <= max_squared_distance)[::-1]
    by_distance = squared_distances[in_range].argsort(kind="stable")
    closest = in_range[by_distance[:max_count]]
    return np.column_stack((start + closest, squared_distances[closest]))
