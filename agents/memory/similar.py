"""Recalls the closed trades that began in a situation like the present one, and weighs how often they won."""

from collections.abc import Sequence
from math import fsum, sqrt

from quorum.agents.memory.history import TradeHistory
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.lessons import RagSettings
from quorum.schemas.events.trades import Neighbour

UNRELATED = 128
"""Distance at which the similarity has fallen to 0. A long and a short are at least 254 apart."""


def similar(closed: TradeHistory, vector: bytes, now: int, rag: RagSettings) -> tuple[Neighbour, ...]:
    """Return the closed trades whose market conditions at entry are most similar to `vector`, nearest first.

    `rag` limits their number, age and distance. Each is weighted by its similarity times half_life / (half_life + age),
    which, unlike an exponential decay, gives the same result on every machine.
    """
    since = now - int(rag.max_age_days * NS_PER_DAY)
    reach = UNRELATED * (1.0 - rag.min_similarity)
    half = rag.half_life_days * NS_PER_DAY

    neighbours = []
    for trade, squared in closed.near(vector, since, rag.max_similar_trades, int(reach * reach)):
        similarity = 1.0 - sqrt(squared) / UNRELATED
        neighbours.append(
            Neighbour(
                number=trade.number,
                instrument=trade.instrument,
                closed_at=trade.closed_at,
                return_pct=trade.return_pct,
                similarity=similarity,
                weight=similarity * (half / (half + max(0, now - trade.closed_at))),
            )
        )
    return tuple(neighbours)


def win_rate(neighbours: Sequence[Neighbour], rag: RagSettings) -> float | None:
    """Return the weighted win rate of similar past trades, to four decimals, or None if there are too few of them."""
    if len(neighbours) < rag.min_similar_trades:
        return None
    won = fsum(each.weight for each in neighbours if each.return_pct > 0.0)
    return round(won / fsum(each.weight for each in neighbours), 4)
