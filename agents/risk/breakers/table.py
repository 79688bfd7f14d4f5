"""Gives the pipeline the handlers of the modules that the table of breakers names."""

from __future__ import annotations

from quorum.agents.risk import breakers
from quorum.agents.risk.breakers import *  # noqa: F403 # loads these modules: they are the package's `__all__`
from quorum.agents.state.agent import Handler


def breakers_first(rows: dict[str, tuple[Handler, ...]]) -> dict[str, tuple[Handler, ...]]:
    """Put the modules' handlers before all others of the same event, in the order of the table."""
    for name in reversed(breakers.__all__):
        for kind, handler in getattr(breakers, name).HANDLERS.items():
            rows[kind.__name__] = handler, *rows.get(kind.__name__, ())
    return rows
