"""The `rag` section of a book: its memory of similar trades."""

from __future__ import annotations

from typing import Annotated

from quorum.schemas.book.settings import Section, Share, within

Neighbours = Annotated[int, within(1, 100, always=True)]
Days = Annotated[float, within(0.001, 10_000, always=True)]


class RagSettings(Section, frozen=True, kw_only=True):
    """Holds an entry back if the most similar closed trades have lost too often."""

    min_similar_trades: Neighbours = 3
    """With fewer similar trades, the memory has no opinion and the entry passes."""
    min_weighted_win_rate: Share = 0.5
    """An entry is rejected below this. 0 only records what the memory finds."""
    max_similar_trades: Neighbours = 10
    min_similarity: Annotated[float, within(0.01, 1, always=True)] = 0.5
    half_life_days: Days = 30.0
    """Age at which a trade has half the weight of a new one."""
    max_age_days: Days = 120.0
    """Older trades do not count. A rejected entry adds no evidence, so this is what ends a refusal."""
    max_trades: Annotated[int, within(1, 150_000, always=True)] = 100_000
    """Number of closed trades that the book keeps. The oldest go first. A snapshot must fit into one Kafka record."""
    show_to_models: bool = False
    """Put the similar trades into every question."""
