"""An account at Alpaca goes through splits and dividends, also while its executor is down."""

from collections.abc import Iterator
from datetime import date, timedelta
from decimal import Decimal

import pytest

from quorum.market.calendar import calendar_of
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.hours import TradingHours
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.placements import DifferenceFound
from quorum.testkit.venue.broker import Broker, in_new_york, time_on
from tests.support.agents.executor.world import World
from tests.support.connectors.venues.rigs import RIGS

D = Decimal
pytestmark = pytest.mark.slow


class Account(World):
    engine: Broker

    @property
    def tomorrow(self) -> date:
        return in_new_york(self.engine.now()).date() + timedelta(1)

    def sleep_until(self, day: date, hour: int) -> None:
        self.advance((time_on(day, hour) - self.engine.clock()) / NS_PER_S)
        self.venue.holdings()  # the test venue does what is due when it is called

    def tell_action(self, day: date, action: str, value: float) -> None:
        self.tell(CorporateActionTaken, self.key, self.engine.clock() - time_on(day), action=action, per_share=value)

    def stops(self) -> list[object]:
        return [(each.left, each.placement.trigger_price) for each in self.engine.open_orders(self.key)]


@pytest.fixture
def account() -> Iterator[Account]:
    """It holds 25 shares at 100. Their stop at 90 is no longer the attached one, which Alpaca would not adjust."""
    with RIGS["alpaca"]() as rig:
        rig.engine.set_price(next(iter(rig.engine.markets)), D(100))
        world = Account(rig.engine, rig.venue, rig.wait, currency="USD")
        world.run(1)
        world.want("long", max_quantity=D(25), stop_price=90.0)
        world.run(15, 5)
        rig.engine.cancel(*rig.engine.open_orders(world.key))
        world.run(70, 5)
        assert world.stops() == [(25, 90)]
        yield world


@pytest.mark.parametrize(
    ("new", "old", "price", "shares", "stops"),
    [(4, 1, 25, 100, [(100, D("22.5"))]), (4, 1, 22, 0, []), (1, 10, 1000, 2, [(2, 900)])],
    ids=["replaced stop", "replaced stop that has filled", "cash in lieu"],
)
@pytest.mark.parametrize("feed_delay_s", [0, 30])
def test_a_split_during_a_downtime_is_followed(
    account: Account, new: int, old: int, price: int, shares: int, stops: list[object], feed_delay_s: int
) -> None:
    day = account.tomorrow
    account.engine.split(account.key, day, new, old)
    account.sleep_until(day, 10)
    account.engine.set_price(account.key, D(price))
    account.sleep_until(day, 11)
    account.restart()
    account.run(feed_delay_s, 5)
    account.tell_action(day, "split", new / old)
    account.run(90, 5)
    assert (account.booked(), account.engine.position(account.key), account.stops()) == (D(shares), D(shares), stops)
    was_unexplained = bool(feed_delay_s and shares)
    assert ["may be a split" in each.text for each in account.written(DifferenceFound)] == [True] * was_unexplained


def test_a_dividend_that_is_paid_weeks_and_a_restart_later_is_no_deposit(account: Account) -> None:
    day = account.tomorrow
    cash = account.engine.cash
    account.engine.dividend(account.key, day, D(8), day + timedelta(30))
    account.sleep_until(day, 5)
    account.tell_action(day, "dividend", 8.0)
    account.run(70, 10)
    account.sleep_until(day + timedelta(30), 5)
    account.restart()
    account.run(70, 10)
    assert (account.engine.cash - cash, account.written(DifferenceFound)) == (D(200), [])


@pytest.mark.parametrize(("new", "old", "price", "stop"), [(4, 1, 25, (100, D("22.5"))), (1, 10, 1000, (2, 900))])
def test_a_listed_split_waits_for_the_broker_although_the_old_shares_move_overnight(
    account: Account, new: int, old: int, price: int, stop: object
) -> None:
    hours = TradingHours(zone="America/New_York", sessions=("09:30-16:00",))
    account.driver.state.instruments[account.key].calendar = calendar_of(hours)
    day = account.tomorrow
    account.engine.split(account.key, day, new, old)
    account.sleep_until(day, 0)
    account.tell_action(day, "split", new / old)
    account.run(20, 10)
    account.engine.set_price(account.key, D("100.5"))
    account.run(150, 10)

    account.sleep_until(day, 10)
    account.engine.set_price(account.key, D(price))
    account.run(90, 10)
    assert (account.stops(), account.written(DifferenceFound)) == ([stop], [])
