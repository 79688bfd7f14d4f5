"""The desk trusts neither a strategy nor an executor. These tests play both."""

from decimal import Decimal
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.desk import Desk
from quorum.agents.step import on_market_data, step
from quorum.market.frame import TRADE
from quorum.schemas.base import Event
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.execution import OrderCanceled, OrderFilled, OrderRequested
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.targets import Leg, Levels, Target, TargetsStated
from tests.support.agents.backtests import at, daily_book, event

A = "A/USD@x"


class Journal:
    """A desk that has seen a price of 100. Each input is a moment of its own, and returns its orders."""

    def __init__(self) -> None:
        self.desk = Desk(daily_book())
        self.alerts = list[str]()
        on_market_data(self.desk, (TRADE, 0, 1, at(1), at(1), [100.0, 1.0], ""))

    def add(self, kind: type[Event], id: str = "", **fields: Any) -> list[OrderRequested]:
        events = []
        for entry in event(kind, 1, **fields), event(ClockTicked, 1):
            events += step(self.desk, replace(entry, id=id or str(self.desk.seq), seq=self.desk.seq + 1))
        self.alerts += [each.severity for each in events if isinstance(each, AlertRaised)]
        return [each for each in events if isinstance(each, OrderRequested)]

    def state(self, *legs: Leg, saw: int = 0, of: str = A) -> list[OrderRequested]:
        targets = (Target(instrument=of, legs=legs),)
        return self.add(TargetsStated, saw=saw or self.desk.seq, targets=targets, unit="fraction")

    def fill(self, order: OrderRequested, id: str = "", price: int = 100) -> list[OrderRequested]:
        money = {"quantity": order.quantity, "price": Decimal(price), "fee": Decimal(0), "leaves_quantity": Decimal(0)}
        return self.add(OrderFilled, id, key=A, order=order.id, side=order.side, **money)


@pytest.mark.parametrize(
    ("legs", "others"),
    [
        ([Leg(size=2)], {}),
        ([Leg(size=float("nan"))], {}),
        ([Leg(size=1), Leg(size=0.5)], {}),
        ([Leg(size=1, limit=90), Leg(size=-1, limit=110)], {}),
        ([Leg(size=1, reduces=True)], {}),
        ([Leg(size=0.5), Leg(size=0, trigger=90)], {}),
        ([Leg(size=1, levels=Levels(trail_pct=100))], {}),
        ([Leg(size=1, levels=Levels(stop_pct=1e-50))], {}),
        ([Leg(size=1, levels=Levels(stop=99, stop_pct=20))], {}),
        ([Leg(size=1)], {"of": "B/USD@x"}),
        ([Leg(size=1)], {"saw": 99}),
        ([Leg(size=1)], {"saw": 1}),
    ],
)
def test_a_malformed_or_superseded_target_causes_no_order_and_says_so(legs: list[Leg], others: dict[str, Any]) -> None:
    journal = Journal()
    journal.state(Leg(size=0))
    assert (journal.state(*legs, **others), journal.alerts) == ([], ["warning"])
    assert journal.state(Leg(size=1))


def test_a_target_that_a_stop_has_overtaken_does_not_revive_the_position() -> None:
    journal = Journal()
    stop, entry = journal.state(Leg(size=1, levels=Levels(stop=99)))
    journal.fill(entry)
    saw = journal.desk.seq
    journal.fill(stop)
    assert (journal.state(Leg(size=1), saw=saw), journal.alerts) == ([], ["info"])
    assert journal.state(Leg(size=1))


def test_a_target_that_is_stated_again_orders_nothing_twice() -> None:
    journal = Journal()
    [entry] = journal.state(Leg(size=1))
    assert journal.state(Leg(size=1)) == journal.fill(entry) == journal.state(Leg(size=1)) == []


def test_a_fill_after_its_orders_end_is_booked_and_what_exceeds_the_goal_is_closed() -> None:
    journal = Journal()
    [first] = journal.state(Leg(size=1))
    [second] = journal.add(OrderCanceled, key=A, order=first.id, reason="maintenance")
    journal.fill(second)
    [sale] = journal.fill(first)
    assert (sale.side, sale.quantity, sale.reduce_only) == ("sell", Decimal(100), True)


def test_an_entry_that_fills_despite_its_cancel_counts_towards_the_next_target() -> None:
    journal = Journal()
    [entry] = journal.state(Leg(size=1))
    journal.state(Leg(size=0))
    [sale] = journal.fill(entry)
    assert journal.state(Leg(size=1)) == journal.add(OrderCanceled, key=A, order=sale.id, reason="as asked") == []


def test_a_repeated_fill_is_booked_once() -> None:
    journal = Journal()
    [entry] = journal.state(Leg(size=1))
    assert journal.fill(entry, "fill") == journal.fill(entry, "fill") == []
    assert journal.desk.accounts.cash == 90_000


def test_a_fill_of_an_unknown_order_blocks_entries() -> None:
    journal = Journal()
    [entry] = journal.state(Leg(size=0.5))
    journal.fill(entry)
    journal.fill(replace(entry, id="unknown", quantity=Decimal(1)))
    assert (journal.state(Leg(size=1)), journal.alerts) == ([], ["critical"])


def test_a_fill_at_an_implausible_price_is_booked_and_blocks_entries() -> None:
    journal = Journal()
    journal.fill(journal.state(Leg(size=0.5))[0], price=10)
    assert journal.desk.accounts.cash == 99_500
    assert (journal.state(Leg(size=1)), journal.alerts) == ([], ["critical"])


def test_accounts_that_do_not_add_up_block_entries() -> None:
    journal = Journal()
    journal.desk.accounts.cash += Decimal("0.01")
    assert (journal.state(Leg(size=1)), journal.alerts) == ([], ["critical"])
