"""`quorum ops drill`: incidents to practise the runbook on. `incidents.py` has one for each page."""

import os

ADDRESS = "QUORUM_DRILL"
"""Variable with the address of the drill that a shell has entered."""
NAMESPACE_PREFIX = "drill-"


def money() -> str:
    """Return what a book's accounts hold. Only a drill's own books, seen from its shell, have play money."""
    is_drill = ADDRESS in os.environ and os.environ.get("QUORUM_KAFKA_NAMESPACE", "").startswith(NAMESPACE_PREFIX)
    return "play money" if is_drill else "REAL MONEY"
