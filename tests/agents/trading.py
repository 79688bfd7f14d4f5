"""Helpers that make a desk trade: books with prices, requested orders, positions and refusals."""

from __future__ import annotations

from collections.abc import Iterable
from decimal import Decimal
from typing import Any

from quorum.agents.common.records import BARS, EMA_FAST, EMA_SLOW
from quorum.agents.desk import Desk
from quorum.agents.risk.agent import Risk
from quorum.schemas.base import Event
from quorum.schemas.events.decisions import TradeProposed, TradeRejected
from quorum.schemas.events.execution import OrderRequested, OrderRole, Side
from tests.agents.answers import approval, filled, proposal
from tests.agents.builders import BTC, ETH, bar, clock, make_book
from tests.agents.scene import Scene, all_of

LOOSE_LIMITS: dict[str, Any] = {
    "order_pct": 10.0,
    "max_position_pct": 1e6,
    "max_exposure_pct": 1e6,
    "confidence_threshold": 0,
}
"""Limits that never cut an order."""


def risk_scene(price: float = 100.0, *instruments: str | dict[str, Any], **risk: Any) -> Scene:
    """Return a book with 100,000 in cash whose instruments have just closed a bar at `price`."""
    scene = Scene(make_book(instruments or (BTC,), risk=LOOSE_LIMITS | risk))
    scene.send(clock(0), *(bar(1, price, key=i.id) for i in scene.desk.book.instruments))
    return scene


def risk_of(scene: Scene) -> Risk:
    """Return the desk's risk agent."""
    return scene.desk.risk


def orders_in(answers: Iterable[Event]) -> dict[OrderRole, OrderRequested]:
    """Return the requested orders by role; fail if a role occurs twice."""
    requests = all_of(OrderRequested, answers)
    orders = {request.role: request for request in requests}
    assert len(orders) == len(requests)
    return orders


def set_position(
    scene: Scene, target: str, minutes: float = 1, price: float = 100.0, key: str = BTC, **overrides: Any
) -> Decimal:
    """Move the book to a position; return its quantity."""
    fill_all(scene, scene.send(proposal(minutes, target, price, key, **overrides)), price)
    return scene.desk.portfolio.state.quantity(scene.desk.view.index_of[key])


def rejection_of(answers: Iterable[Event]) -> tuple[str, str, str, str]:
    """Return a refusal's reason, limit, limit value and actual value; fail if there are other answers."""
    [refusal] = answers
    assert isinstance(refusal, TradeRejected)
    return refusal.reason, refusal.limit, refusal.limit_value, refusal.value


# Orders without a strategy or limits


def order_scene() -> Scene:
    """Return a book with two instruments at 100 that does not trade on its own."""
    scene = Scene(make_book([BTC, ETH]))
    scene.send(clock(0), bar(1, 100.0), bar(1, 100.0, key=ETH))
    return scene


def approve_entry(
    scene: Scene, side: str, quantity: str, minutes: float = 1, key: str = BTC, **levels: str | None
) -> dict[OrderRole, OrderRequested]:
    """Approve an entry, by default with a stop and a target price; return its orders by role."""
    stop, target = ("90", "120") if side == "buy" else ("110", "80")
    prices = {"stop_price": stop, "target_price": target} | levels
    decimals: dict[str, Any] = {name: None if level is None else Decimal(level) for name, level in prices.items()}
    return orders_in(scene.send(approval(minutes, side, quantity, key=key, **decimals)))


def approve_exit(scene: Scene, side: str, quantity: str, minutes: float = 2) -> OrderRequested:
    """Approve an exit; return its order."""
    return orders_in(scene.send(approval(minutes, side, quantity, reduce_only=True)))["exit"]


def working(scene: Scene, *roles: OrderRole) -> dict[OrderRole, Side]:
    """Return the sides of working orders that are not being canceled, by role."""
    orders = [order for order in scene.desk.orders.state.working.values() if order.role in roles]
    return {order.role: order.side for order in orders if not order.canceling}


# With a strategy

RISING, FALLING = [100.0, 101.0, 102.0, 103.0], [100.0, 99.0, 98.0, 97.0]
"""Closes that leave the fast average above or below the slow one. The rule needs four bars here."""


def scene_of(mode: str, fast: str = "ema_cross", models: int = 3, **sections: Any) -> Scene:
    """Return a book in the given mode, before its first bar."""
    strategy = {"mode": mode, "rule": fast, **sections.pop("strategy", {})}
    risk = {"max_price_age_s": 10**6, **sections.pop("risk", {})}
    scene = Scene(make_book(models=models, strategy=strategy, risk=risk, **sections))
    scene.send(clock(0))
    return scene


def set_ema_side(desk: Desk, side: int, bars: int = 4) -> None:
    """Put the first instrument's fast average above (1), below (-1) or on (0) the slow one, after `bars` bars."""
    desk.view.market.rows[0, [BARS, EMA_FAST, EMA_SLOW]] = bars, 100.0 + side, 100.0


def targets(answers: Iterable[Event]) -> list[str]:
    """Return the proposed sides."""
    return [proposal.target for proposal in all_of(TradeProposed, answers)]


def fill_all(scene: Scene, answers: Iterable[Event], price: float = 100.0) -> list[Event]:
    """Fill the requested market orders; return the resulting events."""
    return scene.send(*(filled(o, price) for o in all_of(OrderRequested, answers) if o.order_type == "market"))
