"""Fills a book's memory with trades that it did not make."""

import numpy as np

from quorum.agents.desk import Desk
from quorum.agents.memory.situation import LIMIT
from quorum.agents.state.memory import DIMENSIONS, FACTS, StoredTrades
from quorum.schemas.base import NS_PER_MIN


def fill_memory(desk: Desk, count: int, now: int) -> None:
    """Add one random trade for each of the last `count` minutes. They compress worse than real ones."""
    random = np.random.default_rng(1)
    facts = np.zeros(count, FACTS)
    vectors = random.normal(0, 12, (count, DIMENSIONS)).astype(np.int8)
    vectors[:, 0] = LIMIT
    facts["closed_at"] = now - np.arange(count, 0, -1) * NS_PER_MIN + random.integers(0, NS_PER_MIN, count)
    facts["opened_at"] = facts["closed_at"] - random.integers(0, NS_PER_MIN, count)
    facts["return_pct"] = random.normal(0, 1, count)
    facts["pnl"] = facts["return_pct"] * 100
    name = desk.book.instruments[0].id
    desk.memory.closed = StoredTrades(
        count=count, facts=facts, vectors=vectors, labels=[(name, "long", "calm", (), ())]
    )
    desk.restore(desk.snapshot())
