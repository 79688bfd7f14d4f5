"""What rests at a real venue, by its executor's records. The desk's working orders only say what should rest there."""

from decimal import Decimal
from typing import NamedTuple

from quorum.agents.executor.life import DONE
from quorum.ledger.money import plain, subtract, total
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.placements import PlacementChanged, PlacementStarted


class RestingPlacement(NamedTuple):
    """One order at the venue, placed for the book's order `order`."""

    order: str
    left: Decimal
    is_open: bool = False


def track(placements: dict[str, RestingPlacement], event: PlacementStarted | PlacementChanged | OrderFilled) -> None:
    """Update the list of open orders at the venue with one of the executor's events."""
    if isinstance(event, PlacementStarted):
        placements[event.id] = RestingPlacement(event.order, event.quantity)
    elif isinstance(event, OrderFilled):
        if placed := placements.get(event.cause):
            placements[event.cause] = placed._replace(left=subtract(placed.left, event.quantity))
    else:
        placed = placements.pop(event.placement, None)
        if event.order and event.quantity:  # only a stop without fills is amended; its start may be too old to be read
            placed = RestingPlacement(event.order, event.quantity)
        if placed and event.status not in DONE:
            placements[event.placement] = placed._replace(is_open=event.status == "open")


def resting(placements: dict[str, RestingPlacement], order: str) -> Decimal:
    """Return the quantity of one of the book's orders that the venue has confirmed as open."""
    return plain(total(each.left for each in placements.values() if each.order == order and each.is_open))
