"""Circuit breakers. `schemas.book.breakers` is their table, and docs/risk.md explains it.

An open breaker is a constraint, which `board` sets and lifts. No breaker blocks an exit or a stop.

The other modules measure. A module that a row of the table names lists the events that it takes in `HANDLERS`, and
passes what it measures to `board.breach`. CONTRIBUTING.md has an example.
"""

from quorum.schemas.book.breakers import BREAKERS

__all__ = list(dict.fromkeys(row.module for row in BREAKERS.values() if row.module))
