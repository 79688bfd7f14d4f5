"""Which parts of the pipeline a book has no use for. They cost nothing, and a module that is off forgets its state."""

from __future__ import annotations

from quorum.agents.state.risk import ROLLING
from quorum.schemas.book.book import Book
from quorum.schemas.book.breakers import BREAKERS
from quorum.schemas.book.model import model_of

STATEFUL = """
    voting.questions voting.documents voting.screen
    strategy.rule strategy.model strategy.ladders strategy.exits strategy.weights
    risk.expiry risk.custom risk.universe risk.closes
    risk.breakers.rolling risk.breakers.fills risk.breakers.silence risk.breakers.slippage
    memory.trades
""".split()
"""The optional modules that have a state of their own. Each keeps it in `agent.state.<module>`."""


def in_use(book: Book) -> dict[str, bool]:
    """Return whether a book uses each optional module or handler, by its path below `agents`."""
    code, model, breakers = book.strategy.code, model_of(book), book.breakers
    has_ladders = code and not book.has_portfolio
    needs: dict[tuple[str, ...], object] = {
        ("voting.questions",): book.analysts.models,
        ("voting.screen",): book.analysts.screen,
        ("voting.parts",): book.slots,
        ("voting.documents",): book.retrieves,
        ("voting.consensus.on_outcome_measured",): book.consensus.learns,
        ("strategy.rule",): code and not model,
        ("strategy.model",): model,
        ("strategy.ladders",): has_ladders,
        ("strategy.weights", "orders.lifecycle.cancel_overruled"): book.has_portfolio,
        ("strategy.exits", "orders.stops"): book.exits.in_use or has_ladders,
        ("strategy.manual.on_trade_approved", "strategy.manual.on_progress"): book.risk.manual_trades,
        ("strategy.waits.on_position_changed",): book.execution.route,
        ("risk.recheck", "orders.lifecycle.cancel_oversized"): len(book.instruments) > 1 or code,
        ("strategy.waits",): len(book.instruments) > 1 or code or book.risk.hours or book.waits_for_votes,
        ("risk.constraints.on_vote",): book.waits_for_votes,
        ("risk.expiry", "strategy.rolls"): any(each.expiry for each in book.instruments),
        ("risk.universe", "strategy.gap.close_leavers", "orders.lifecycle.cancel_leavers"): book.has_members,
        ("risk.closes", "strategy.gap.on_day_end"): book.strategy.flat_before_close_min,
        ("risk.custom",): book.risk.code,
        ("risk.breakers.rolling",): breakers.uses(ROLLING),
        ("risk.breakers.rates.on_verdict",): breakers.max_failed_verdicts_pct,
        ("risk.breakers.rates.on_vote",): breakers.uses(["disagreement"]),
        ("risk.breakers.rates.on_venue_answer",): breakers.uses(["rejected_orders"]),
        ("orders.schedules",): book.execution.style != "market",
        ("memory.trades",): book.keeps_trades,
        ("rollout.rounds", "voting.outcomes.start"): book.rollout.candidates,
    }
    for module in filter(None, (row.module for row in BREAKERS.values())):
        needs[(f"risk.breakers.{module}",)] = breakers.uses(
            name for name, row in BREAKERS.items() if row.module == module
        )
    return {path: bool(need) for paths, need in needs.items() for path in paths}
