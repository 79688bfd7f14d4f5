"""Constants of sizing, and how long an entry may take to fill."""

from quorum.schemas.book.risk import RiskSettings

MAX_LEVERAGE = 10
"""A position beyond this many times a full one is a price, a quantity or a percentage by mistake."""
SCALINGS = ("conviction", "confidence_threshold", "fraction")
"""The names of the clamps that follow from the signal and not from a limit."""
MIN_BARS_TO_FILL = 2
"""The least time that an entry gets to fill. On a simulated venue, one that arrives within a bar fills at its close."""

LEAST_MOVE_TICKS = 0.1
"""A price that moves less per bar stands still. That suggests a halt or a stuck feed rather than a safe market."""
SIDE_OF: dict[str, int] = {"long": 1, "short": -1, "flat": 0}


def fill_timeout_s(limits: RiskSettings, bar_s: int) -> int:
    """Return the seconds within which a market entry must fill, counted from the time of the price it was sized on."""
    return max(limits.max_price_age_s, MIN_BARS_TO_FILL * bar_s)


def expiry_before_close(expires_at: int, closes_at: int) -> int:
    """Return an entry order's expiry time, moved to just before the market's close if it would be later."""
    never_closes = closes_at == 0
    return expires_at if never_closes else min(expires_at, closes_at - 1)
