"""What a book may spend on models."""

from __future__ import annotations

from decimal import Decimal

from quorum.schemas.book.settings import Amount, Section


class Caps(Section, frozen=True, kw_only=True):
    """Spending limits in USD. Each call is checked at its worst-case cost before it is made. A missing limit is off."""

    per_call_usd: Amount | None = None
    per_hour_usd: Amount | None = None
    per_day_usd: Amount | None = None
    """Limit per UTC day. Hours are clock hours, too."""
    per_run_usd: Amount | None = None
    """Limit since the start of the replay or of the gateway process."""


class BudgetSettings(Caps, frozen=True, kw_only=True):
    """Spending limits for all models together, and per model. An alert is raised at 80 % of a limit."""

    per_day_usd: Amount | None = Decimal(10)
    """Limited by default, so that a forgotten setting cannot cause unlimited costs."""
    models: dict[str, Caps] = {}
