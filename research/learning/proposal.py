"""Decides whether a retrained model is worth a trial. The trial, not this, decides whether it votes."""

from __future__ import annotations

from collections.abc import Mapping

from quorum.research.learning.evaluation.scores import DECIDING, Table


def objection(tables: Mapping[str, Table], new: str, old: str) -> str:
    """Return why the model `new` should not be proposed instead of `old`, or an empty string."""
    leads = {kind: tables[kind][old]["lead"] for kind in DECIDING if kind in tables}
    for kind, lead in leads.items():
        if lead.high < 0:
            return f"is clearly behind in {DECIDING[kind]} on examples of kind {kind}"
    if tables["serving"][new]["valid"].high < tables["serving"][old]["valid"].low:
        return "gives clearly fewer valid answers"
    return "" if any(lead.value > 0 for lead in leads.values()) else "is ahead in nothing"
