"""An entry on its way through risk: its size, its expected fill, and how long that may take."""

from __future__ import annotations

from decimal import Decimal

import msgspec

from quorum.agents.common.levels import entry_price
from quorum.agents.common.money import ZERO
from quorum.agents.common.rejections import Denial
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.events.decisions import Checked, Clamp, Route, Target, TradeApproved, TradeProposed
from quorum.schemas.events.execution import Side

SCALINGS = ("conviction", "confidence_threshold", "fraction")
"""Clamps that follow from the signal and not from a limit."""
BARS_TO_FILL = 2
"""Minimum time for an entry to fill, in bars. On a simulated venue, an entry that arrives within a bar fills at its
close."""

LEAST_MOVE_TICKS = 0.1
"""A price that moves less per bar stands still. That suggests a halt or a stuck feed rather than a safe market."""
SIDE_OF: dict[Target, int] = {"long": 1, "short": -1, "flat": 0}


def fill_timeout_s(limits: RiskSettings, bar_s: int) -> int:
    """Return how long a market entry may take to fill, from the time of its price."""
    return max(limits.max_price_age_s, BARS_TO_FILL * bar_s)


def before_close(expires_at: int, closes_at: int) -> int:
    """Return an entry's expiry, but at most the last instant before its venue closes. 0 means that it never closes."""
    return min(expires_at, closes_at - 1) if closes_at else expires_at


class Sizing(msgspec.Struct, kw_only=True):
    """An entry that is being cut to its limits, or a trade that awaits a person's confirmation."""

    proposal: str
    index: int
    side: Side
    quantity: Decimal
    price: Decimal
    clamps: list[Clamp] = []
    max_notional: Decimal = ZERO
    stop_price: Decimal | None = None
    target_price: Decimal | None = None
    stop_distance: Decimal | None = None
    target_distance: Decimal | None = None
    expires_at: int = 0
    limit_price: Decimal | None = None
    trigger_price: Decimal | None = None
    stop_pct: Decimal | None = None
    target_pct: Decimal | None = None
    either_side: bool = False
    wanted: Decimal = ZERO
    """Notional before any limit."""
    order_pct: float = 0.0
    """The setting under which it was sized."""
    manual: TradeProposed | None = None
    """The proposal, if an operator requested it. If its target is flat, this is the size of an exit."""
    closes: Decimal = ZERO
    """Quantity that a manual trade closes first."""
    routes: tuple[Route, ...] = ()
    checks: tuple[Checked, ...] = ()
    collar_price: Decimal | None = None
    closes_at: int = 0
    adds_to: Decimal = ZERO
    """Quantity that is already held on its side."""

    @property
    def adds(self) -> bool:
        """Whether the entry adds to a position."""
        return bool(self.adds_to)

    @property
    def request(self) -> str:
        """Id of the `TradeRequested`; empty for the strategy's trades."""
        return self.manual.request if self.manual else ""


def expected_fill(entry: TradeProposed | TradeApproved | Sizing, market: float | Decimal, side: int) -> float:
    """Return the price at which an entry is expected to fill."""
    return entry_price(float(market), entry.limit_price, side, entry.trigger_price)


def passed_level(entry: TradeProposed | TradeApproved | Sizing, market: float, side: int) -> Denial | None:
    """Return a denial if an entry would fill beyond its own stop or target, else None."""
    stop, target = (None if level is None else float(level) for level in (entry.stop_price, entry.target_price))
    price = expected_fill(entry, market, side)
    if stop is not None and side * (price - stop) <= 0.0:
        return Denial("the price has passed the stop", "stop_price", str(stop), str(price))
    if target is not None and side * (target - price) < 0.0:
        return Denial("the price has passed the target", "target_price", str(target), str(price))
    return None
