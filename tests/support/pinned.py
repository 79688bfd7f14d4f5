"""The size, limits and times that the books of benchmarks and tests share, so that no default moves their figures."""

from collections.abc import Mapping
from typing import Any

from quorum.schemas.book.code import Code
from quorum.strategies.library import library

SECTIONS: dict[str, dict[str, Any]] = {
    "risk": {"order_pct": 10.0, "max_position_pct": 25.0, "max_exposure_pct": 100.0, "max_price_age_s": 300},
    "venue": {"latency_ms": 100, "max_volume_pct": 10.0},
    "breakers": {"cooldown_min": 60},
    "text": {"max_age_s": 3600, "window_min": 60, "crash_move_pct": 2.0},
    "analysts": {"every_min": 15, "on_news": True, "deadline_s": 30},
    "strategy": {"bias_ttl_min": 60},
}
OFF = {
    "risk": ["max_orders_per_day"],
    "breakers": [
        "max_drawdown_pct",
        "max_daily_loss_pct",
        "flash_move_pct",
        "max_losing_streak",
        "max_rejected_orders_pct",
    ],
}
"""What a book with real money must also state."""
GUARDED = (
    "risk={order_pct: 20, max_position_pct: 25, max_exposure_pct: 50, max_orders_per_day: 100}",
    "breakers={max_drawdown_pct: 20, max_daily_loss_pct: 2, max_losing_streak: 8, max_rolling_loss_pct: 5}",
    "breakers.max_rejected_orders_pct=25",
    "venue.max_volume_pct=10",
    "instruments.0.shortable=false",
)
"""Values of `--set` that put limits and breakers on a book from `quorum new --rule`."""
ON_MINUTES = ("breakers.flash_move_pct=5", "breakers.max_move_pct=10")
"""The breakers on sudden moves that go with them on bars of a minute."""


def pinned(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return a book's settings with the shared values wherever it has none of its own."""
    book = {"mark_every_min": 60, **settings}
    for name, values in SECTIONS.items():
        book[name] = dict.fromkeys(OFF.get(name, ())) | values | book.get(name, {})
    if "order_pct" not in settings.get("risk", {}) and has_own_size(book):
        del book["risk"]["order_pct"]
    book["instruments"] = [{"min_notional": 10} | each for each in book["instruments"]]
    book["models"] = {name: {"latency_ms": 200} | each for name, each in book.get("models", {}).items()}
    if book.get("accounts"):
        book = {"cash": 100_000} | book | {"strategy": {"rule": "ema_cross"} | book["strategy"]}
    return book


def has_own_size(book: Mapping[str, Any]) -> bool:
    """Return whether a portfolio's weights size a book's orders, so that `order_pct` would be idle."""
    rule = book.get("strategy", {}).get("rule")
    code = library().get(rule) if isinstance(rule, str) else rule
    return rule == "portfolio_vote" or (isinstance(code, Code) and code.has_portfolio)
