"""Daily books whose instruments join and leave."""

from typing import Any

from tests.support.cli.markets import dates

DAYS = dates("2024-01-01", 60)
DAILY: dict[str, Any] = {
    "features": {"bar_s": 86_400},
    "mark_every_min": 1440,
    "risk": {"order_pct": 20, "max_exposure_pct": 50, "max_price_age_s": 172_800},
    "venue": {
        "latency_ms": 0,
        "slippage_bps": 0,
        "borrow_pct": 0,
        "debit_pct": 0,
        "funding_pct": 0,
        "max_volume_pct": None,
    },
}


def member(name: str, *days: int) -> dict[str, Any]:
    """Return an instrument that joins and leaves on these days, in turn."""
    named = [*(DAYS[day] for day in days), ""]
    return {"id": name, "member": [f"{joined}/{left}" for joined, left in zip(named[::2], named[1::2], strict=False)]}
