"""Counts how the models' requests were answered in a run."""

from __future__ import annotations

from decimal import Decimal

import msgspec

from quorum.schemas.events.verdicts import NOTHING


class Coverage(msgspec.Struct, kw_only=True):
    """How one model's requests were answered. `recorded`, `asked` and `unanswered` add up to `requests`."""

    requests: int = 0
    recorded: int = 0
    asked: int = 0
    """Requests answered by an offline voter, or by a model that was asked for this run."""
    unanswered: int = 0
    over_budget: int = 0
    """Unanswered requests that exceeded the budget."""
    failed: dict[str, int] = {}
    """Requests without a vote, by reason: the unanswered ones, and those whose answer was a refusal or invalid."""
    late: int = 0
    """Votes that came after their question's deadline, and so did not count."""
    first_failure: str = ""
    """Detail of the first failure that has one."""
    versions: dict[str, int] = {}
    """Votes by the version of the model that the provider has reported."""
    calls: int = 0
    """Model calls made for this run. A question may take two calls, and one call may answer several equal questions."""
    cost_usd: Decimal = NOTHING
    """Cost of the calls made for this run."""
    recorded_cost_usd: Decimal = NOTHING
    """Cost of the recorded answers at the time when they were recorded."""


def in_words(reason: str, detail: str = "") -> str:
    """Describe a failure."""
    return f"{reason.replace('_', ' ')}{f': {detail}' if detail else ''}"
