"""Circuit breakers. `schemas.book.breakers` is their table, and docs/risk.md explains it.

An open breaker is a constraint, which `board` sets and lifts. No breaker blocks an exit or a stop.

The other modules measure. To add a breaker, declare its limit in the table, write a handler that passes what it
measures to `board.breach`, and list that handler in `agents.pipeline`. `slippage` is a short example.
"""
