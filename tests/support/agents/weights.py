"""Steps a portfolio through bars, and describes its orders."""

from collections.abc import Iterable

from quorum.schemas.base import Event, base_of
from quorum.schemas.events.execution import OrderRequested
from tests.support.agents.builders import (
    ETH,
    bar,
    clock,
)
from tests.support.agents.scene import Scene, all_of


def step(scene: Scene, minute: float, btc: float = 100.0, eth: float = 100.0) -> list[Event]:
    """Restart the desk, and close a bar of both instruments."""
    scene.restart()
    return scene.moment(bar(minute, eth, key=ETH), bar(minute, btc), clock(minute))


def orders(events: Iterable[Event]) -> list[str]:
    return [f"{each.side} {each.quantity} {base_of(each.key)}" for each in all_of(OrderRequested, events)]
