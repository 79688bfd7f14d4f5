"""An open position of 100 units at 100, with an ATR of 2 and a stop 10 away."""

from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from quorum.schemas.base import Event
from quorum.schemas.book.exits import ExitSettings
from quorum.schemas.events.execution import OrderRequested
from tests.support.agents.answers import accepted, filled, vote
from tests.support.agents.builders import bar, clock, make_book, make_input
from tests.support.agents.scene import Scene, all_of
from tests.support.agents.trading import fill_all, orders_in
from tests.support.strategies.rules import rule_file

TRAIL = {"trail_atr": 5}
RULE = rule_file("return Want(bar.volume / 100, stop=bar.low - 9)")
"""Reads its size in percent from the volume."""


class Position(Scene):
    def __init__(self, exits: dict[str, Any], action: str = "BUY", fills: str | None = None, **risk: Any) -> None:
        strategy = {"stop_atr": 5, "rule": RULE if not exits else "none"}
        risk |= {"order_quantity": "200" if not exits else "100"}
        super().__init__(make_book(strategy=strategy, exits=exits, risk=risk))
        self.minute = 4
        self.send(clock(0), *(bar(minute, 100.0, 101.0, 99.0, volume=50.0) for minute in range(1, 5)))
        orders = orders_in(self.send(vote(4, action)))
        self.stop = orders["stop"]
        self.entry = orders["entry"]
        answers = self.send(accepted(self.stop), filled(self.entry, 100, fills))
        self.send(*map(accepted, all_of(OrderRequested, answers)))  # a nearer trail moves the stop at once

    def at(self, price: float, **fields: Any) -> list[Event]:
        self.minute += 1
        return self.send(bar(self.minute, float(price), **fields))

    def resized(self, percent: float, price: float = 100) -> list[Event]:
        """Close a bar on which `RULE` wants this size, and keeps its stop."""
        return self.at(price, low=99.0, volume=float(percent))

    def trade_at(self, price: float, **fields: Any) -> list[str]:
        """Close a bar, and let the venue carry out what is requested."""
        answers = self.at(price, **fields)
        self.send(*map(accepted, all_of(OrderRequested, answers)))
        fill_all(self, answers, price)
        return sent(answers)

    def command(self, kind: type[Event], **fields: Any) -> list[Event]:
        return self.send(make_input(kind, self.minute, "book", operator="ann", **fields))

    def use(self, exits: ExitSettings, **others: Any) -> list[Event]:
        return self.change(replace(self.desk.book, exits=exits, **others))

    def is_quiet(self, event: Event) -> bool:
        """Send market data, and return whether it needed no clock event."""
        self.send(event)
        return self.journal[-1].id == event.id


def sent(answers: Iterable[Event]) -> list[str]:
    return [f"{order.purpose} {order.trigger_price or order.quantity}" for order in all_of(OrderRequested, answers)]
