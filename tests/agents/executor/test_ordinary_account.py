"""The desk, the executor and Alpaca's adapter at an ordinary account with 10,000 dollars. Each stock starts at 100."""

from collections.abc import Iterator
from contextlib import closing
from datetime import date
from decimal import Decimal
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from quorum.connectors.venues.ccxt_alpaca import AlpacaVenue
from quorum.connectors.venues.credentials import Credentials
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.events.execution import OrderRejected, OrderRequested
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.targets import Leg, Levels, Target, TargetsStated
from quorum.testkit.venue.alpaca import Alpaca
from quorum.testkit.venue.broker import Broker, TradingDay, stock, time_on
from quorum.testkit.venue.faults import Faults
from quorum.testkit.venue.server import ResponseError, serve
from tests.support.agents.executor.world import ACCOUNT, Clock, World

pytestmark = pytest.mark.slow
MONDAY = date(2024, 3, 4)
TUESDAY = date(2024, 3, 5)
ALPACA = replace(ACCOUNT, exchange="alpaca")


class Stocks(World):
    engine: Broker

    def weigh(self, at: Any = None, levels: Levels | None = None, **weights: float) -> None:
        self.state("weight", **{name: (Leg(size=size, at=at, levels=levels),) for name, size in weights.items()})

    def state(self, unit: str, **legs: tuple[Leg, ...]) -> None:
        self.feed()
        targets = tuple(Target(instrument=f"{name}@x", legs=each) for name, each in legs.items())
        self.tell(TargetsStated, "book", targets=targets, unit=unit, saw=self.desk.seq)

    def feed(self) -> None:
        for key, quote in self.engine.quotes.items():
            self.tell(TradeTicked, key, price=float(quote.bid), size=1.0)

    def move(self, depth: Decimal | None = None, **prices: int) -> None:
        for name, price in prices.items():
            self.engine.set_price(f"{name}@x", Decimal(price), depth=depth)

    def trade(self, seconds: int = 12, step_s: int = 2) -> None:
        for _ in range(0, seconds, step_s):
            self.run(step_s, step_s)
            self.feed()

    def skip_to(self, at: int) -> None:
        self.advance((at - self.engine.clock()) / 1e9)

    def held(self) -> list[int]:
        return [int(self.engine.position(key)) for key in self.markets]

    def alerts(self) -> list[str]:
        return [each.text for each in self.written(AlertRaised) if each.severity != "info"]

    def check_at_rest(self, **refusals: int) -> None:
        """Check that nothing more is ordered, and that the book is neither refused nor halted."""
        ordered = len(self.written(OrderRequested))
        self.trade(120, 40)
        assert (len(self.written(OrderRequested)), self.engine.refusals) == (ordered, refusals)
        assert (self.written(OrderRejected), self.open_breaker(), self.engine.cash >= 0) == ([], "", True)


@pytest.fixture
def world() -> Iterator[Stocks]:
    clock = Clock(time_on(MONDAY, 15, 30))
    markets = [replace(stock(name), instrument=f"{name}@x") for name in "ABC"]
    sessions = [TradingDay(time_on(day, 9, 30), time_on(day, 16)) for day in (MONDAY, TUESDAY)]
    broker = Broker(markets, {"USD": Decimal(10_000)}, clock, sessions=sessions)
    for key in broker.markets:
        broker.set_price(key, Decimal(100))
    instruments = [Instrument(id=key) for key in broker.markets]
    keys = Credentials(Alpaca.key, Alpaca.secret)
    with (
        serve(Alpaca(broker, Faults(broker)).answer) as url,
        closing(AlpacaVenue(ALPACA, instruments, keys, url, clock)) as venue,
    ):
        book: dict[str, Any] = {"cash": "10000", "currency": "USD", "calendar": "XNYS", "features": {"bar_s": 86_400}}
        book |= {"strategy": {"rule": "external", "stop_atr": None}}
        book |= {"risk": {"max_position_pct": 100, "max_exposure_pct": 100, "max_price_age_s": 86_400}}
        book |= {"calendars": {"XNYS": {"zone": "America/New_York", "sessions": ["09:30-16:00"]}}}
        venue.patience_s = 60
        yield Stocks(broker, venue, clock.advance, ALPACA, **book)


@pytest.mark.parametrize("sale_takes_s", [0, 90], ids=["sized at the old prices", "sized at the new prices"])
def test_a_rotation_into_a_gap_spends_what_its_sale_frees(world: Stocks, sale_takes_s: int) -> None:
    """The sale leaves 9,802 dollars, which pay for 93 shares at 105."""
    world.weigh(C=1)
    world.trade()
    world.weigh("open", A=0.5, B=0.5, C=0)
    for minute in 15, 27:
        world.skip_to(time_on(TUESDAY, 9, minute))
        world.run(2)
    assert not world.engine.resting, "an ordinary account has no auction orders"
    world.skip_to(time_on(TUESDAY, 9, 30))
    world.move(A=105, B=105)
    world.trade(sale_takes_s, 10)
    world.move(C=98)
    world.trade(60, 4)
    assert (world.held(), world.alerts()) == ([46, 46, 0], [])
    world.check_at_rest()


def test_a_purchase_waits_for_a_slow_sale_that_pays_for_it(world: Stocks) -> None:
    world.transfer("USD", -5_000)
    world.weigh(C=0.405)
    world.trade()
    world.move(Decimal(0), C=100)
    world.weigh(A=0.405, C=0)
    world.trade(100, 5)
    assert world.held() == [0, 0, 40]
    world.move(C=100)
    world.trade(30)
    assert (world.held(), world.alerts()) == ([40, 0, 0], [])
    world.check_at_rest()


@pytest.mark.parametrize(("cash", "held"), [(7_050, [40, 30, 0]), (4_050, [40, 0, 0])])
def test_entries_end_at_the_buying_power_until_the_next_target(world: Stocks, cash: int, held: list[int]) -> None:
    world.transfer("USD", cash - 10_000)
    world.weigh(A=0.405, B=0.405)
    world.trade()
    assert world.held() == held
    assert f"B@x: an entry of {40 - held[1]} is dropped, because the account's buying power is 50" in world.alerts()
    world.check_at_rest()
    world.transfer("USD", 10_000 - cash)
    world.weigh(A=0.405, B=0.405)
    world.trade()
    assert world.held() == [40, 40, 0]


def test_a_short_sale_leaves_the_reserve_of_three_percent(world: Stocks) -> None:
    world.engine.multiplier = 2
    world.transfer("USD", -7_500)
    world.weigh(A=-0.9)
    world.trade()
    assert [fill.quantity for fill in world.engine.fills] == [48, 1]  # 5,000 / 103, and then 200 / 103
    world.check_at_rest()


def test_a_reversal_is_two_orders(world: Stocks) -> None:
    world.engine.multiplier = 2
    for weight in 0.405, -0.405:
        world.weigh(A=weight)
        world.trade()
    assert [(fill.side, fill.quantity) for fill in world.engine.fills] == [
        ("buy", Decimal(40)),
        ("sell", Decimal(40)),
        ("sell", Decimal(40)),
    ]
    world.check_at_rest()


def test_a_stock_that_cannot_be_borrowed_is_tried_once(world: Stocks) -> None:
    world.engine.multiplier = 2
    world.engine.unshortable = {"A@x"}
    world.weigh(A=-0.405, B=-0.405)
    world.trade()
    assert (world.held(), "cannot be sold short" in world.alerts()[0]) == ([0, -40, 0], True)
    world.check_at_rest(short=1)


def test_an_entry_that_is_refused_as_a_day_trade_is_tried_once(world: Stocks) -> None:
    refusal = {"code": 40310100, "message": "trade denied due to pattern day trading protection"}
    vars(world.engine)["submit"] = submit = Mock(side_effect=ResponseError(403, refusal))
    world.weigh(A=0.4)
    world.trade()
    world.check_at_rest()
    assert (submit.call_count, "pattern day trading" in world.alerts()[0]) == (1, True)


def stops_of(world: Stocks) -> list[tuple[Decimal, Decimal | None]]:
    return [(each.left, each.placement.trigger_price) for each in world.engine.open_orders()]


def add_without_sellers(world: Stocks) -> None:
    """Hold 20 shares with a stop, and run until an add of 20 waits at the broker in its place."""
    world.weigh(None, Levels(stop_pct=10), A=0.205)
    world.trade()
    world.move(Decimal(0), A=100)
    world.weigh(None, Levels(stop_pct=10), A=0.405)
    for _ in range(8):
        if [each.placement.side for each in world.engine.open_orders()] == ["buy"]:
            return
        world.run(1)
    raise AssertionError("the add is not sent")


def test_a_rebalance_with_stops_sells_and_buys_and_every_share_has_its_stop(world: Stocks) -> None:
    for weights in {"A": 0.205, "B": 0.705}, {"A": 0.705, "B": 0.205}:
        world.weigh(None, Levels(stop_pct=10), **weights)
        world.trade()
    assert world.held() == [70, 20, 0]
    assert sum(left for left, _ in stops_of(world)) == 90
    assert not world.alerts()
    world.check_at_rest()


@pytest.mark.parametrize("is_restarted", [False, True])
def test_the_stop_returns_within_seconds_if_an_add_does_not_fill(world: Stocks, is_restarted: bool) -> None:
    add_without_sellers(world)
    if is_restarted:
        world.restart()
    seen = []
    for _ in range(12):
        world.run(1)
        seen.append(stops_of(world))
    assert [(Decimal(20), Decimal(90))] in seen
    assert world.held()[0] == 20


def test_a_stop_that_is_reached_while_it_makes_way_for_an_add_closes_the_position(world: Stocks) -> None:
    add_without_sellers(world)
    world.move(Decimal(0), A=85)
    world.run(4)
    assert [each.placement.side for each in world.engine.open_orders()] == ["sell"]
    world.move(A=85)
    world.trade()
    assert world.held()[0] == 0


def test_a_purchase_that_does_not_fill_is_canceled_even_after_a_restart(world: Stocks) -> None:
    world.move(Decimal(0), A=100)
    world.weigh(A=0.405)
    world.run(3)
    (first,) = world.engine.open_orders()
    world.restart()
    world.run(4)
    assert (first.is_for_the_day, first.status) == (True, "canceled")
    world.move(A=100)
    world.trade()
    assert world.held() == [40, 0, 0]


def test_the_stop_returns_when_a_limit_exit_does_not_fill(world: Stocks) -> None:
    world.state("fraction", A=(Leg(size=1, levels=Levels(stop_pct=10)), Leg(size=0, limit=102.0, reduces=True)))
    world.trade()
    world.move(Decimal(0), A=102)
    resting = []
    for _ in range(24):
        world.run(1)
        resting += [each.placement.order_type for each in world.engine.open_orders()]
    assert (resting.count("limit"), resting.count("stop")) == (4, 20)
