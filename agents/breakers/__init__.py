"""Circuit breakers. `schemas.book.breakers.BREAKERS` is their table, and docs/risk.md explains it.

`board` opens and resets them. `agent`, `market`, `gaps`, `rates` and `slippage` measure what trips them, and `closing`
carries out the action `close`. No breaker blocks an exit or a stop.
"""

from quorum.agents.breakers.agent import Breakers

__all__ = ["Breakers"]
