"""Finds settings that a run never used, each with the reason. A sweep over one of them changes nothing."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from quorum.reports.measures.untraded import BREAKER_SETTINGS
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import BreakerTripped, TradeApproved, TradeProposed, TradeRejected
from quorum.schemas.events.execution import OrderFilled

LEVELS = {"strategy.stop_atr": "stop", "strategy.target_atr": "target"}
"""Settings that place the stop and target of an entry if the vote does not."""
_METHOD_OF = {
    "target_volatility_pct": "volatility",
    "risk_per_trade_pct": "risk_per_trade",
    "kelly_fraction": "kelly",
    "min_kelly_trades": "kelly",
}
_LIMITS = ("max_position_pct", "max_exposure_pct", "max_order_notional", "max_orders_per_day", "max_price_age_s")


class SettingsWatch:
    """Tracks which settings a run used."""

    def __init__(self) -> None:
        """Start with no setting used."""
        self._maker_fills = self._entries = 0
        self._set_otherwise = dict.fromkeys(LEVELS, 0)
        """Number of proposed entries whose level was set by the vote or the rule, by setting."""
        self._met: set[str] = set()
        """Limits that cut or refused an order, and breakers that tripped."""
        self._handlers: dict[type[Event], Callable[[Any], None]] = {
            OrderFilled: self._on_order_filled,
            TradeProposed: self._on_trade_proposed,
            BreakerTripped: lambda event: self._met.add(event.rule),
            TradeApproved: lambda event: self._met.update(clamp.limit for clamp in event.clamps),
            TradeRejected: lambda event: self._met.add(event.limit),
        }

    def apply(self, event: Event) -> None:
        """Process the next event; other types are ignored."""
        handler = self._handlers.get(type(event))
        if handler is not None:
            handler(event)

    def _on_order_filled(self, event: OrderFilled) -> None:
        self._maker_fills += event.liquidity == "maker"

    def _on_trade_proposed(self, event: TradeProposed) -> None:
        if event.target != "flat":
            self._entries += 1
            for place, level in LEVELS.items():
                self._set_otherwise[place] += getattr(event, f"{level}_price") is not None

    def unused(self, book: Book) -> dict[str, str]:
        """Return the settings that this run of the book did not use, each with the reason."""
        found: dict[str, str] = {}
        if not self._maker_fills:
            found["venue.maker_bps"] = "no order rested at the venue, so every fill paid the taker fee"
        if self._entries:
            found |= {
                place: f"every entry had its {LEVELS[place]} from the vote or the rule"
                for place, count in self._set_otherwise.items()
                if count == self._entries
            }
        if book.strategy.mode != "override":
            found["strategy.override_confidence"] = f"strategy.mode is {book.strategy.mode}"
        if book.risk.order_quantity is not None:
            found["risk.order_pct"] = "risk.order_quantity fixes the size"
        for setting, method in _METHOD_OF.items():
            if method != book.risk.sizing:
                found[f"risk.{setting}"] = f"risk.sizing is {book.risk.sizing}"
        for rule, setting in BREAKER_SETTINGS.items():
            if rule not in self._met:
                found[f"breakers.{setting}"] = "that breaker never tripped"
        found |= {f"risk.{limit}": "no entry reached that limit" for limit in _LIMITS if limit not in self._met}
        return found
