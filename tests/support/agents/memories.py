"""Fills a book's memory with trades that it did not make."""

import numpy as np

from quorum.agents.desk import Desk
from quorum.agents.memory.situation import MAX_COMPONENT
from quorum.agents.state.memory import DIMENSIONS, TRADE_ROW, StoredTrades
from quorum.schemas.base import NS_PER_MIN


def fill_memory(desk: Desk, count: int, now: int) -> None:
    """Add one random trade for each of the last `count` minutes. They compress worse than real ones."""
    random = np.random.default_rng(1)
    rows = np.zeros(count, TRADE_ROW)
    vectors = random.normal(0, 12, (count, DIMENSIONS)).astype(np.int8)
    vectors[:, 0] = MAX_COMPONENT
    rows["closed_at"] = now - np.arange(count, 0, -1) * NS_PER_MIN + random.integers(0, NS_PER_MIN, count)
    rows["opened_at"] = rows["closed_at"] - random.integers(0, NS_PER_MIN, count)
    rows["return_pct"] = random.normal(0, 1, count)
    rows["pnl"] = rows["return_pct"] * 100
    name = desk.book.instruments[0].id
    desk.memory.closed = StoredTrades(count=count, rows=rows, vectors=vectors, labels=[(name, "long", "calm", (), ())])
    desk.restore(desk.snapshot())
