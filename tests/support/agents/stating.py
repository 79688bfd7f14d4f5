"""States targets of several legs to a book with 100,000 in cash, and describes the orders that follow."""

from collections.abc import Iterable
from typing import Any

from quorum.schemas.base import Event
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.targets import Leg, Levels, Target
from tests.support.agents.answers import accepted, stated
from tests.support.agents.builders import BTC, bar, clock, minutes_of, target_book
from tests.support.agents.scene import Scene, all_of
from tests.support.agents.trading import LOOSE_LIMITS, fill_all


def holding(size: float = 0, instrument: dict[str, Any] | None = None, **sections: Any) -> Scene:
    """Return a book at minute 1 that holds `size` times a full position, which is 100 units at 100."""
    risk = LOOSE_LIMITS | {"max_price_age_s": 10**6} | sections.pop("risk", {})
    scene = Scene(target_book([{"id": BTC, **(instrument or {})}], risk=risk, **sections))
    scene.send(clock(0), bar(1, 100.0))
    if size:
        reach(scene, leg(size))
    return scene


def reach(scene: Scene, *legs: Leg, **fields: Any) -> list[Event]:
    """State a target, accept its orders and fill those at the market; return the desk's answer to the target."""
    events = ask(scene, *legs, **fields)
    scene.send(*map(accepted, all_of(OrderRequested, events)))
    fill_all(scene, events)
    return events


def leg(size: float, limit: float | None = None, trigger: float | None = None, **fields: Any) -> Leg:
    """Return a leg. `fields` are its own and those of its levels."""
    levels = {name: float(fields.pop(name)) for name in Levels.__struct_fields__ if name in fields}
    return Leg(
        size=float(size),
        limit=limit and float(limit),
        trigger=trigger and float(trigger),
        levels=Levels(**levels) if levels else None,
        **fields,
    )


def ask(scene: Scene, *legs: Leg, full_quantity: float | None = None, **fields: Any) -> list[Event]:
    """State a target at the present time; return what the desk emits."""
    target = Target(instrument=BTC, legs=legs, full_quantity=full_quantity, reason=f"target {scene.desk.seq}")
    return scene.send(stated(minutes_of(scene.desk.now), target, **fields))


def trades(events: Iterable[Event]) -> list[str]:
    """Describe the requested entries and exits, as in `entry 50` or `exit 25 at 110`."""
    orders = [each for each in all_of(OrderRequested, events) if each.role in ("entry", "exit")]
    return [f"{each.role} {float(each.quantity):g}{_price_of(each)}" for each in orders]


def _price_of(order: OrderRequested) -> str:
    price = order.trigger_price or order.limit_price
    return f" at {float(price):g}" if price else ""


def stops(events: Iterable[Event]) -> list[float]:
    """Return the prices of the requested stops."""
    return [float(each.trigger_price or 0) for each in all_of(OrderRequested, events) if each.role == "stop"]
