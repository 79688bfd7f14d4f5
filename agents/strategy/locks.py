"""Lists and lifts whatever keeps the strategy out of an instrument until it has a new signal.

What counts as new depends on who signals, so each keeps its own lock. The book's ends with a vote or a turn, that of a
rule or a model once it returns something else, and that of a portfolio with its next weights.
"""

from __future__ import annotations

from collections.abc import Iterable

from quorum.agents.common.authority import TOO_OLD, is_old
from quorum.agents.strategy import model, rule, weights
from quorum.agents.strategy.agent import Strategy
from quorum.schemas.base import Event
from quorum.schemas.events.control import UnlockRequested
from quorum.schemas.events.operations import AlertRaised


def locked(strategy: Strategy) -> list[int]:
    """Return the instruments in which a lock forbids a side that the book could otherwise take."""
    if strategy.portfolio:
        return weights.left_out(strategy)
    state, runner = strategy.state, strategy.runner
    of_file = runner.locked_sides() if runner else [each.locked for each in state.model.answers]
    sides = (signal.locked or side for signal, side in zip(state.signals, of_file, strict=True))
    return [k for k, side in enumerate(sides) if side > 0 or (side and strategy.shortable[k])]


def on_unlock_requested(strategy: Strategy, event: UnlockRequested) -> Iterable[Event]:
    """Let the strategy act on its present signal."""
    if objection := _objection(strategy, event):
        return (strategy.refusal(event, f"nothing was unlocked for {event.operator}: {objection}"),)
    text = f"{event.operator} lets the strategy enter {event.instrument} again without a new signal"
    alert, k = strategy.emit(AlertRaised, event, severity="info", text=text), strategy.lead_of[event.instrument]
    strategy.lock(k, 0)
    for rung in strategy.state.ladders.of[k].rungs:
        rung.from_bar = min(rung.from_bar, strategy.view.bars(k) + 1)
    unlock = weights.unlock if strategy.portfolio else rule.unlock if strategy.runner else model.unlock
    return alert, *unlock(strategy, event, k)


def _objection(strategy: Strategy, event: UnlockRequested) -> str:
    key, k = event.instrument, strategy.lead_of.get(event.instrument)
    if k is None:
        return f"the book does not trade {key}; it trades {', '.join(strategy.index_of)}"
    if is_old(event):  # it could lift the lock of a later stop
        return TOO_OLD
    if key in strategy.state.manual:
        return f"{key} has a manual trade; request `flat` first, and wait until the position is closed"
    return "" if k in locked(strategy) else f"no lock keeps the strategy out of {key}"
