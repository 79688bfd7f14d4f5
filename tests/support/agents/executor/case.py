"""An executor at a test venue, with one book whose orders a test sends."""

from collections.abc import Sequence
from decimal import Decimal
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.schemas.events.execution import (
    CancelRequested,
    OrderAnswer,
    OrderRequested,
)
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.venue import OrderReport, Placement, Refusal
from quorum.testkit.venue.direct import DirectVenue
from quorum.testkit.venue.engine import MatchingEngine
from tests.support.agents.builders import BTC
from tests.support.agents.executor.world import ACCOUNT, KINDS, Clock, World, market_of

D = Decimal
every_kind = pytest.mark.parametrize("kind", KINDS)


class Case(World):
    def __init__(self, kind: str = "spot", coins: int = 0, bases: Sequence[str] = ("BTC",), **limits: Any) -> None:
        clock = Clock()
        engine = MatchingEngine([market_of(kind, base) for base in bases], {"USDT": D(10_000), "BTC": D(coins)}, clock)
        for key in engine.markets:
            engine.set_price(key, D(100))
        venue = DirectVenue(engine)
        self.faults = venue.faults
        super().__init__(engine, venue, clock.advance, replace(ACCOUNT, **limits))
        self.run(1)

    def envelope(self, name: str) -> dict[str, Any]:
        now = self.engine.clock()
        return {"id": name, "key": BTC, "occurred_at": now, "observed_at": now, "seq": len(self.orders) + 1}

    def order(self, name: str = "entry", **fields: Any) -> None:
        usual = {"instrument": BTC, "side": "buy", "quantity": D(2), "role": "entry", "approval": "a"}
        usual["order_type"] = "limit" if "limit_price" in fields else "market"
        self.has_handwritten_orders = True
        self.orders.append(OrderRequested(**self.envelope(name) | usual | fields))
        self.run(1)

    def exit(self, name: str = "exit", **fields: Any) -> None:
        self.order(name, **{"side": "sell", "role": "exit", "reduce_only": True} | fields)

    def stop(self, name: str = "stop", at: int = 90, protects: str = "entry") -> None:
        self.exit(name, role="stop", order_type="stop", trigger_price=D(at), protects=protects)

    def cancel(self, name: str, reason: str = "not wanted") -> None:
        self.orders.append(
            CancelRequested(**self.envelope(f"cancel {name}"), instrument=BTC, order=name, reason=reason)
        )
        self.run(3)

    def able(self, **abilities: bool) -> Case:
        self.engine.markets[BTC] = replace(self.engine.markets[BTC], **abilities)
        self.engine.unique_ids = "all" if abilities.get("has_unique_ids") else "none"
        self.restart()
        self.run(1)
        return self

    def long(self) -> Case:
        self.stop()
        self.order()
        return self

    def move(self, price: int, depth: str = "") -> None:
        self.engine.set_price(BTC, D(price), depth=D(depth) if depth else None)
        self.run(12)

    def refuse(self, order_type: str) -> None:
        place = self.venue.place

        def picky(placements: Sequence[Placement]) -> list[OrderReport] | Refusal:
            return Refusal(kind="invalid", reason="no") if placements[0].order_type == order_type else place(placements)

        vars(self.venue)["place"] = picky

    def last(self, name: str = "entry") -> str:
        event = [e for e in self.fills if isinstance(e, OrderAnswer) and e.order == name][-1]
        return f"{type(event).__name__} {getattr(event, 'reason', '')}".strip()

    def stops(self) -> list[tuple[Any, Any]]:
        return [(o.left, o.placement.trigger_price) for o in self.engine.open_orders() if o.placement.side == "sell"]

    def held(self) -> Decimal:
        return self.engine.position(BTC)

    def differences(self) -> list[str]:
        return [event.about for event in self.written(DifferenceFound)]


def buy(world: World, **terms: Any) -> None:
    world.want("long", max_quantity=Decimal(2), stop_price=4900.0, take_profit_price=5200.0, **terms)
    world.run(2)


def outwait(world: World) -> None:
    """Run until a request that was just sent can no longer arrive."""
    world.run(3)
    world.advance(world.markets[world.key].in_flight_s + 5)
    world.run(3)


def close(world: World) -> None:
    world.want("flat")
    world.run(4)


NEW = Decimal(95)


def move_stop(case: Case, *, is_refused: bool = False) -> list[object]:
    """Request a stop at 95 for the one at 90. Return what rested at the venue whenever it was placed."""
    place = case.venue.place
    rested = list[object]()

    def watched(placements: Sequence[Placement]) -> list[OrderReport] | Refusal:
        if placements[0].trigger_price == NEW:
            rested.append(case.stops())
            if is_refused:
                return Refusal(kind="invalid", reason="no")
        return place(placements)

    vars(case.venue)["place"] = watched
    case.exit("new", role="stop", order_type="stop", trigger_price=NEW, protects="entry", replaces="stop")
    case.run(3)
    return rested
