"""Law: at every venue, a price that is old, or from before the open, triggers nothing and prices no entry."""

from collections.abc import Iterator
from decimal import Decimal

import pytest

from quorum.market.calendar import calendar_of
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.hours import TradingHours
from quorum.schemas.venue import Quote
from tests.support.agents.executor.case import buy
from tests.support.agents.executor.invariants import owned
from tests.support.agents.executor.world import World
from tests.support.connectors.venues.rig import Rig
from tests.support.connectors.venues.rigs import RIGS, TIERED

UNDATED = ("binance", "any-ccxt", "kraken", "ib")
"""These venues give a live order book without a time."""
DATED = [TIERED[name] for name in RIGS if name not in UNDATED]
BELOW_STOP = 4800
ABOVE_TAKE_PROFIT = 5300


@pytest.fixture
def rig(name: str) -> Iterator[Rig]:
    with RIGS[name]() as rig:
        yield rig


@pytest.fixture
def world(rig: Rig) -> World:
    """It is noon, and the price is 5,000."""
    world = World(rig.engine, rig.venue, rig.wait)
    world.run(1)
    return world


def show(rig: Rig, price: int, age_s: int) -> None:
    """Have the market data show an earlier price, while orders trade at the present one."""
    at = rig.engine.now() - age_s * NS_PER_S
    rig.engine.stale_quotes[rig.instrument] = Quote(
        instrument=rig.instrument, bid=Decimal(price), ask=Decimal(price), at=at
    )


def set_hours(world: World, *sessions: str) -> None:
    assert world.driver
    world.driver.state.instruments[world.key].calendar = calendar_of(TradingHours(sessions=sessions))


@pytest.mark.parametrize("name", DATED)
def test_an_old_price_triggers_nothing(rig: Rig, world: World) -> None:
    buy(world)
    placed = len(rig.engine.orders)

    def assert_ignored(age_s: int, prices: tuple[int, ...] = (ABOVE_TAKE_PROFIT, BELOW_STOP)) -> None:
        for price in prices:
            show(rig, price, age_s)
            world.run(24, 12)
            assert (owned(world, world.key), len(rig.engine.orders)) == (2, placed)
            age_s += 24

    assert_ignored(age_s=10)  # from before the position
    rig.wait(900)
    assert_ignored(age_s=600)  # from its time, but too old

    # The market closes at 12:30, and opens again at 13:00. A stop that cannot rest is watched at all hours.
    set_hours(world, "12:00-12:30", "13:00-16:00")
    rig.wait(3600 - rig.engine.clock() // NS_PER_S % 3600)
    has_stops = world.markets[world.key].has_stops
    assert_ignored(1, (ABOVE_TAKE_PROFIT, BELOW_STOP) if has_stops else (ABOVE_TAKE_PROFIT,))

    # A present price does trigger.
    rig.engine.stale_quotes.clear()
    rig.move(ABOVE_TAKE_PROFIT)
    world.run(8, 2)
    assert owned(world, world.key) == 0


@pytest.mark.parametrize("name", DATED)
def test_an_entry_waits_for_a_present_price_and_an_exit_does_not(rig: Rig, world: World) -> None:
    show(rig, 4950, age_s=600)
    buy(world)
    assert not rig.engine.orders

    rig.engine.stale_quotes.clear()
    world.run(4, 2)
    assert owned(world, world.key) == 2

    show(rig, 4950, age_s=600)
    world.want("flat")
    world.run(4)
    assert owned(world, world.key) == 0


@pytest.mark.parametrize("name", [TIERED[name] for name in UNDATED])
def test_a_price_without_a_time_counts_as_of_its_answer(rig: Rig, world: World) -> None:
    assert rig.venue.quote(rig.instrument).at is None
    buy(world)
    rig.move(ABOVE_TAKE_PROFIT)
    world.run(8, 2)
    assert owned(world, world.key) == 0


@pytest.mark.parametrize("name", [TIERED[name] for name in ("binanceusdm", "alpaca", "metatrader")])
@pytest.mark.parametrize("skew_s", [-600, 600])
def test_a_venues_clock_makes_no_price_older_or_newer(rig: Rig, skew_s: int) -> None:
    rig.engine.skew_ns = skew_s * NS_PER_S
    rig.move(5000)
    rig.venue.access()
    assert rig.venue.quote(rig.instrument).at == rig.engine.clock()
