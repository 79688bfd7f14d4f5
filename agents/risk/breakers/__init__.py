"""Circuit breakers. `schemas.book.breakers` is their table, and docs/risk.md explains it.

An open breaker is a constraint, which `board` sets and lifts. No breaker blocks an exit or a stop.

The other modules measure. A module that a row of the table names lists the events that it takes in `HANDLERS`, and
passes what it measures to `board.breach`. CONTRIBUTING.md has an example.
"""

from importlib import import_module

from quorum.agents.state.agent import Handler
from quorum.schemas.book.breakers import BREAKERS


def breakers_first(rows: dict[str, tuple[Handler, ...]]) -> dict[str, tuple[Handler, ...]]:
    """Put the `HANDLERS` of those modules before all others of the same event, in the order of the table."""
    for module in reversed(dict.fromkeys(row.module for row in BREAKERS.values() if row.module)):
        for kind, handler in import_module(f"{__name__}.{module}").HANDLERS.items():
            rows[kind.__name__] = handler, *rows.get(kind.__name__, ())
    return rows
