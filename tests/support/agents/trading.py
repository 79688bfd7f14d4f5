"""Helpers that make a desk trade: books with prices, requested orders, positions and refusals."""

from collections.abc import Iterable
from decimal import Decimal
from typing import Any

from quorum.schemas.base import Event
from quorum.schemas.events.decisions import TradeProposed, TradeRejected
from quorum.schemas.events.execution import OrderRequested, OrderRole, Side
from tests.support.agents.answers import filled, rejected, wants
from tests.support.agents.builders import BTC, ETH, bar, clock, make_book, minutes_of, target_book
from tests.support.agents.scene import Scene, all_of, only

LOOSE_LIMITS: dict[str, Any] = {
    "order_pct": 10.0,
    "max_position_pct": 1e6,
    "max_exposure_pct": 1e6,
    "confidence_threshold": 0,
}
"""Limits that never cut an order."""


def risk_scene(price: float = 100.0, *instruments: str | dict[str, Any], **risk: Any) -> Scene:
    """Return a book with 100,000 in cash whose instruments have just closed a bar at `price`."""
    scene = Scene(target_book(instruments or (BTC,), risk=LOOSE_LIMITS | risk))
    scene.send(clock(0), *(bar(1, price, key=i.id) for i in scene.desk.book.instruments))
    return scene


def orders_in(answers: Iterable[Event]) -> dict[OrderRole, OrderRequested]:
    """Return the requested orders by role; fail if a role occurs twice."""
    requests = all_of(OrderRequested, answers)
    orders = {request.role: request for request in requests}
    assert len(orders) == len(requests)
    return orders


def set_position(
    scene: Scene, target: str | float, minutes: float = 1, price: float = 100.0, key: str = BTC, **levels: float | None
) -> Decimal:
    """State a target and fill its orders at `price`; return the position."""
    fill_all(scene, scene.send(wants(minutes, target, key, **levels)), price)
    return scene.held(key)


def rejection_of(answers: list[Event]) -> tuple[str, str, str, str]:
    """Return the only refusal's reason, limit, limit value and actual value; fail if anything was ordered."""
    refusal = only(TradeRejected, answers)
    assert not all_of(OrderRequested, answers)
    return refusal.reason, refusal.limit, refusal.limit_value, refusal.value


# Orders of a fixed quantity


def order_scene(**sections: Any) -> Scene:
    """Return a book with two instruments at 100, whose full position is 10."""
    scene = Scene(target_book([BTC, ETH], risk={"order_quantity": "10"}, **sections))
    scene.send(clock(0), bar(1, 100.0), bar(1, 100.0, key=ETH))
    return scene


def enter(
    scene: Scene, side: str = "long", minutes: float = 1, key: str = BTC, **levels: float | None
) -> dict[OrderRole, OrderRequested]:
    """State a target, by default with a stop and a take-profit; return its orders by role."""
    stop, profit = (90.0, 120.0) if side == "long" else (110.0, 80.0)
    return orders_in(scene.send(wants(minutes, side, key, **{"stop": stop, "take_profit": profit, **levels})))


def leave(scene: Scene, minutes: float = 2) -> OrderRequested:
    """State that the book is to be flat; return its exit."""
    return orders_in(scene.send(wants(minutes, "flat")))["exit"]


def refuse_all(scene: Scene, answers: list[Event]) -> list[Event]:
    """Reject the requested orders until the desk backs off; return its last answers."""
    while orders := all_of(OrderRequested, answers):
        answers = scene.moment(*map(rejected, orders))
    return answers


def abandon(scene: Scene, entry: OrderRequested) -> list[Event]:
    """Reject an entry, and let the strategy want it no longer, so that it is not placed again."""
    return scene.moment(rejected(entry), wants(minutes_of(entry.observed_at), "flat", entry.instrument))


def working(scene: Scene, *roles: OrderRole) -> dict[OrderRole, Side]:
    """Return the sides of working orders that are not being canceled, by role."""
    orders = [x for each in scene.desk.instrument_list for x in (each.orders.working | each.orders.protective).values()]
    terms = [order.params for order in orders if not order.is_canceling]
    return {each.role: "buy" if each.side > 0 else "sell" for each in terms if each.role in roles}


# With a strategy

RISING = [100.0, 101.0, 102.0, 103.0]
FALLING = [100.0, 99.0, 98.0, 97.0]
"""Closes that leave the fast average above or below the slow one. The rule needs four bars here."""


def scene_of(mode: str, fast: str = "ema_cross", models: int = 3, **sections: Any) -> Scene:
    """Return a book in the given mode, before its first bar."""
    strategy = {"mode": mode, "rule": fast, **sections.pop("strategy", {})}
    risk = {"max_price_age_s": 10**6, **sections.pop("risk", {})}
    scene = Scene(make_book(models=models, strategy=strategy, risk=risk, **sections))
    scene.send(clock(0))
    return scene


def targets(answers: Iterable[Event]) -> list[str]:
    """Return the proposed sides."""
    return [proposal.target for proposal in all_of(TradeProposed, answers)]


def fill_all(scene: Scene, answers: Iterable[Event], price: float = 100.0) -> list[Event]:
    """Fill the requested market orders; return the resulting events."""
    return scene.moment(*(filled(o, price) for o in all_of(OrderRequested, answers) if o.order_type == "market"))
