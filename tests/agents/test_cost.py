"""The desk's work per trade, counted in calls of Python functions, so that the machine and its load play no part."""

from collections.abc import Iterable
from cProfile import Profile
from typing import Any

import pytest

from quorum.schemas.base import Event
from quorum.schemas.events.execution import CancelRequested, OrderRequested
from quorum.schemas.events.targets import Leg, Levels, Target, Unit
from tests.support.agents.answers import accepted, canceled, filled, stated, vote
from tests.support.agents.builders import bar
from tests.support.agents.running import WIDE, Stage
from tests.support.agents.scene import all_of, tick_of
from tests.support.profiles import python_calls

RISK = WIDE | {"order_pct": 0.5, "max_orders_per_day": 10_000}
MOST_CALLS_PER_TRADE = 588
"""For an entry and its exit in a live book, with their bars, targets and fills."""


class Counted:
    """A book whose instruments all trade at the same moments, at a venue that answers at once."""

    def __init__(self, instruments: int, **sections: Any) -> None:
        self.names = [f"N{n}/USD@x" for n in range(instruments)]
        self.stage = Stage(*self.names, **sections | {"risk": RISK | sections.get("risk", {})})
        self.profile = Profile()
        self.orders = dict[str, OrderRequested]()

    def moment(self, events: Iterable[Event], price: float) -> None:
        stage = self.stage
        answers = list[Event]()
        for event in events:
            answers += self.profile.runcall(stage.record, event)
        while stage.running.due <= stage.desk.now:
            answers += self.profile.runcall(stage.record, tick_of(stage.desk))
        orders = all_of(OrderRequested, answers)
        self.orders |= {order.id: order for order in orders}
        reports: list[Event] = [filled(x, price) if x.order_type == "market" else accepted(x) for x in orders]
        reports += [canceled(self.orders[each.order]) for each in all_of(CancelRequested, answers)]
        if reports:
            self.moment(reports, price)

    def trade(self, minute: int, size: float, unit: Unit = "fraction", stop: float | None = None) -> None:
        price = 100.0 + minute
        leg = Leg(size=size, levels=Levels(stop=stop) if stop else None)
        events: list[Event] = [bar(minute, price, key=name) for name in self.names]
        if self.stage.desk.has_voters:
            events += [vote(minute, "BUY" if size > 0 else "SELL", key=name) for name in self.names]
        else:
            events += [stated(minute, *(Target(instrument=name, legs=(leg,)) for name in self.names), unit=unit)]
        self.moment(events, price)

    def calls(self) -> int:
        return python_calls(self.profile)


BOOKS: dict[str, dict[str, Any]] = {
    "plain": {},
    "weights": {},
    "votes": {"models": 1, "strategy": {"rule": "none", "mode": "consensus"}},
    "loss breakers": {"breakers": {"max_drawdown_pct": 50.0, "max_daily_loss_pct": 50.0}},
    "net limit": {"risk": {"max_net_exposure_pct": 400.0}},
    "open orders": {"risk": {"max_open_orders": 1_000}},
    "wider stops": {"risk": {"sizing": "risk_per_trade"}, "features": {"atr": 2}},
}


@pytest.mark.parametrize("name", BOOKS)
def test_an_order_costs_no_more_among_many_positions(name: str) -> None:
    def calls_per_order(instruments: int) -> float:
        book = Counted(instruments, **BOOKS[name])
        for minute, (size, stop) in enumerate([(1.0, 90.0), (1.0, 80.0), (0.5, 80.0), (-1.0, 120.0)], 2):
            if name == "weights":
                book.trade(minute, size / 200, "weight")
            else:
                book.trade(minute, size, stop=stop)
        assert all(book.stage.held(each) < 0 for each in book.names)
        return book.calls() / len(book.orders)

    few = calls_per_order(16)
    many = calls_per_order(64)
    assert many < 1.02 * few


def test_a_trade_stays_within_its_budget_of_calls() -> None:
    book = Counted(1)
    for minute in range(2, 42):
        book.trade(minute, 1.0 - minute % 2)
    assert len(book.orders) == 40
    assert book.calls() / 20 <= MOST_CALLS_PER_TRADE
