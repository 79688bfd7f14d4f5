"""The venue changes its rules, suspends or delists an instrument, or breaks an endpoint, while positions are open."""

from collections.abc import Callable, Iterator, Sequence
from decimal import Decimal
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.executor.messages import Kill
from quorum.agents.step import step
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import VenueError
from quorum.schemas.events.control import BookResumed, KillSwitchPulled, WriteOffRequested
from quorum.schemas.events.execution import OrderRejected, PositionAdjusted
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.placements import DifferenceFound, PlacementChanged
from quorum.schemas.venue import Placement, Quote, Refusal
from quorum.testkit.venue.alpaca import Alpaca
from quorum.testkit.venue.direct import DirectVenue
from quorum.testkit.venue.engine import MatchingEngine
from tests.support.agents.builders import BTC, ETH
from tests.support.agents.executor.case import every_kind
from tests.support.agents.executor.invariants import check_agreement, is_protected, owned
from tests.support.agents.executor.world import KINDS, Clock, World, market_of
from tests.support.connectors.venues.rig import Rig
from tests.support.connectors.venues.rigs import RIGS
from tests.support.tiers import all_pairs

pytestmark = pytest.mark.slow

D = Decimal


class Case(World):
    """A book that holds 2.345 of BTC and of ETH, with stops at 90."""

    def __init__(self, kind: str = "spot") -> None:
        clock = Clock()
        engine = MatchingEngine([market_of(kind, base) for base in ("BTC", "ETH")], {"USDT": D(100_000)}, clock)
        for key in engine.markets:
            engine.set_price(key, D(100))
        super().__init__(engine, DirectVenue(engine), clock.advance)
        self.run(1)
        for key in self.markets:
            self.buy(key)

    def buy(self, key: str) -> None:
        self.want("long", key, max_quantity=D("2.345"), stop_price=90.0)
        self.run(5)

    def kill(self, seconds: int = 15) -> None:
        self.tell(KillSwitchPulled, "book", operator="ann")
        self.run(seconds)

    def positions(self) -> list[Decimal]:
        return [self.booked(k) for k in (0, 1)]

    def refusals(self) -> int:
        return sum(change.status == "refused" for change in self.written(PlacementChanged))

    def break_calls(self, *methods: str, key: str = "") -> None:
        """Make calls fail, if they are about `key`."""

        def broken(call: Callable[..., object], *arguments: object) -> object:
            if key in str(arguments):
                raise VenueError("broken")
            return call(*arguments)

        vars(self.venue).update({name: partial(broken, getattr(self.venue, name)) for name in methods})


@pytest.fixture(params=[name for name in RIGS if not name.startswith("direct")])
def rig(request: pytest.FixtureRequest) -> Iterator[Rig]:
    with RIGS[request.param]() as rig:
        yield rig


def test_every_adapter_follows_a_new_lot_size_and_a_delisting(rig: Rig) -> None:
    world = World(rig.engine, rig.venue, rig.wait)
    market = rig.market
    lot_size = max(D(1), 2 * market.lot_size)
    world.want("long", max_quantity=lot_size + market.lot_size, stop_price=4900.0)
    world.run(3)
    if not isinstance(rig.dialect, Alpaca):  # it lists no lot size
        world.change(lot_size=lot_size)
        world.want("flat")
        world.run(market.in_flight_s + 20, 2)
        assert rig.engine.position(world.key) == market.lot_size
    rig.engine.delist(world.key)
    if market.kind != "future":  # these test venues need a market to answer
        other = rig.engine.markets["ETH/USD@test"] = replace(market, instrument="ETH/USD@test", base="ETH")
        rig.engine.quotes[other.instrument] = Quote(instrument=other.instrument, bid=D(1), ask=D(1))
    assert rig.venue.markets() == []
    assert rig.venue.holdings().balances


def test_every_adapter_tells_the_client_id_of_a_trade(rig: Rig) -> None:
    order = rig.order()
    rig.place(order)
    (trade,) = rig.venue.trades(rig.instrument, 0)
    assert rig.venue.client_id(rig.instrument, trade.venue_order) == order.id


@every_kind
@pytest.mark.parametrize(
    ("rules", "left"), [({"lot_size": D("0.01")}, D("0.005")), ({"tick_size": D(7)}, 0), ({"max_quantity": D(1)}, 0)]
)
def test_kill_closes_all_that_new_rules_allow(kind: str, rules: dict[str, Any], left: Decimal) -> None:
    case = Case(kind)
    case.change(BTC, **rules)
    case.kill()
    assert [case.engine.position(BTC), case.engine.position(ETH), case.refusals() <= 2] == [left, 0, True]
    assert case.positions() == [0 if "spot" in kind else left, 0]


@every_kind
def test_a_resting_stop_outlasts_new_rules_and_its_successor_follows_them(kind: str) -> None:
    case = Case(kind)
    stops = list(case.engine.resting.values())
    case.change(BTC, lot_size=D("0.01"), tick_size=D(4))
    case.run(16 * 60, 10)
    assert list(case.engine.resting.values()) == stops
    assert [(each.about, each.halts) for each in case.written(DifferenceFound)] == [("market", False)]
    case.engine.cancel(stops[0])
    case.run(15)
    assert [is_protected(case, BTC), case.refusals()] == [True, 0]


def test_a_position_below_a_new_minimum_keeps_its_stop_and_is_not_dust() -> None:
    case = Case()
    case.change(BTC, min_notional=D(1000))
    case.restart()
    case.kill()
    assert [case.positions(), case.written(PositionAdjusted), len(case.engine.resting)] == [[D("2.345"), 0], [], 1]


@all_pairs({"kind": list(KINDS), "trouble": ["delisted", "suspended", "silent"], "restarts": [False, True]})
def test_trouble_stays_with_its_instrument_which_can_be_written_off(kind: str, trouble: str, restarts: bool) -> None:
    case = Case(kind)
    if trouble == "silent":
        case.break_calls("quote", "place", "cancel", "find", "open_orders", "trades", "funding", key=ETH)
    else:
        case.change(ETH, status=trouble)
    if restarts:
        case.restart()
    case.run(16 * 60 if trouble == "suspended" else 300, 5)
    assert [(alert.key, alert.severity) for alert in case.written(AlertRaised)] == [(ETH, "critical")]
    case.want("flat", ETH)
    case.run(200, 5)
    case.want("flat", BTC)
    case.run(5)
    case.buy(BTC)
    assert [len(case.engine.fills), is_protected(case, BTC)] == [4, True]
    case.kill()
    assert case.positions() == [0, D("2.345")]
    case.write_off(ETH)
    case.run(5)
    case.restart()
    case.run(20)
    assert [case.positions(), case.working()] == [[0, 0], {}]
    case.tell(BookResumed, "book", operator="ann")
    case.buy(BTC)
    assert case.positions() == [D("2.345"), 0]


@every_kind
@pytest.mark.parametrize("trouble", ["delisted", "suspended"])
def test_an_exit_waits_for_its_market_to_return(kind: str, trouble: str) -> None:
    case = Case(kind)
    case.change(ETH, status=trouble)
    case.kill(300)
    assert case.refusals() <= 14
    case.change(ETH, status="trading")
    case.run(75)
    assert [case.positions(), case.engine.resting, case.written(OrderRejected)] == [[0, 0], {}, []]
    check_agreement(case)


@every_kind
@pytest.mark.parametrize("method", ["markets", "quote", "open_orders", "trades", "funding", "holdings"])
def test_kill_closes_although_a_read_is_broken(kind: str, method: str) -> None:
    case = Case(kind)
    case.break_calls(method)
    case.run(70)
    case.kill(40)
    assert [owned(case, BTC), owned(case, ETH), len(case.engine.fills)] == [0, 0, 4]


@every_kind
def test_kill_closes_without_a_desk_and_spares_later_entries(kind: str) -> None:
    case = Case(kind)
    assert case.driver
    kill = Kill(case.engine.clock())
    case.driver.submit(kill)
    for _ in range(12):
        case.execute()
        case.advance(1)
    assert [owned(case, BTC), owned(case, ETH), case.engine.resting] == [0, 0, {}]
    case.run(2)
    case.buy(BTC)
    case.driver.submit(kill)
    case.run(30)
    assert case.positions() == [D("2.345"), 0]
    check_agreement(case)


@every_kind
def test_kill_leaves_the_stop_of_a_suspended_market_in_place(kind: str) -> None:
    case = Case(kind)
    case.change(ETH, status="suspended")
    case.restart()
    case.kill(90)
    assert (is_protected(case, ETH), case.refusals()) == (True, 0)


def test_kill_reduces_a_perpetual_although_no_stop_can_be_canceled() -> None:
    case = Case("perpetual")
    case.change(BTC, lot_size=D(1))
    case.break_calls("cancel")
    assert case.driver
    case.driver.submit(Kill(case.engine.clock()))
    case.run(40)
    assert case.positions() == [D("0.345"), 0]


def test_dust_of_some_value_raises_an_alert() -> None:
    case = Case()
    case.account = replace(case.account, max_order_notional=D(1000))
    case.change(BTC, lot_size=D(1))
    case.restart()
    case.kill()
    (found,) = case.written(DifferenceFound)
    assert ("worth 34.5 USDT" in found.text, found.halts) == (True, False)


def test_a_write_off_says_that_it_covers_a_sale_whose_trades_are_missing() -> None:
    case = Case("perpetual")
    case.break_calls("trades", key=ETH)
    case.kill(200)
    case.write_off(ETH, 100)
    case.run(5)
    assert "have traded 2.345 whose prices" in case.written(DifferenceFound)[-1].text


def test_an_old_write_off_is_refused() -> None:
    case = Case()
    now = case.engine.clock()
    terms: dict[str, Any] = {"operator": "ann", "instrument": BTC, "price": D(0)}
    old = WriteOffRequested(id="old", key="book", occurred_at=now - 61 * NS_PER_S, observed_at=now, **terms)
    assert [getattr(each, "refuses", "") for each in step(case.desk, old)] == ["old"]


def test_a_write_off_takes_the_stop_from_a_working_venue_and_is_not_repeated() -> None:
    case = Case("perpetual")
    case.write_off(BTC, 95)
    case.run(5)
    assert [order.placement.instrument for order in case.engine.resting.values()] == [ETH]
    case.buy(BTC)
    case.orders += case.orders
    case.restart()
    case.run(80)
    assert [case.positions(), case.engine.position(BTC)] == [[D("2.345")] * 2, D("4.69")]
    check_agreement(case)


def lose_exits(case: Case) -> None:
    """Lose every market order on its way, while stops still arrive."""
    place = case.venue.place

    def broken(placements: Sequence[Placement]) -> object:
        if placements[0].order_type == "market":
            raise VenueError("broken")
        return place(placements)

    vars(case.venue)["place"] = broken


@every_kind
@pytest.mark.parametrize("endpoint", ["find", "trades"])
def test_kill_closes_beside_the_owners_new_holding_although_an_endpoint_is_broken(kind: str, endpoint: str) -> None:
    case = Case(kind)
    case.break_calls(endpoint)
    if "spot" in kind:
        case.transfer("BTC", 3)
    else:
        case.engine.trade_manually(BTC, "buy", D(3))
    case.run(15)
    case.kill(60)
    assert [case.engine.position(key) for key in (BTC, ETH)] == [3, 0]


@every_kind
def test_a_stop_stays_while_no_exit_can_follow(kind: str) -> None:
    case = Case(kind)
    case.engine.trade_manually(BTC, "buy", D(3))
    case.run(15)
    case.break_calls("trades", "holdings")
    case.kill(60)
    assert is_protected(case, BTC)


@every_kind
def test_the_stop_returns_while_the_venue_loses_every_exit(kind: str) -> None:
    case = Case(kind)
    lose_exits(case)
    case.kill(40)
    protected = []
    for _ in range(100):
        case.run(1)
        protected.append(is_protected(case, BTC))
    assert sum(protected) >= (100 if kind == "perpetual" else 75)
    del vars(case.venue)["place"]
    case.run(80)
    assert case.positions() == [0, 0]


@every_kind
def test_the_stop_returns_while_exits_get_lost_and_cannot_be_looked_up(kind: str) -> None:
    case = Case(kind)
    lose_exits(case)
    case.break_calls("find")
    case.kill(100)
    assert is_protected(case, BTC)


def test_a_write_off_waits_for_a_stop_that_still_rests() -> None:
    case = Case("perpetual")
    case.break_calls("cancel")
    case.write_off(ETH, 100)
    case.run(300)
    assert case.positions()[1] == D("2.345")
    del vars(case.venue)["cancel"]
    case.run(30)
    assert [case.positions()[1], [each.placement.instrument for each in case.engine.open_orders()]] == [0, [BTC]]


def test_a_suspension_that_the_venue_calls_busy_does_not_halt_the_other_instruments() -> None:
    case = Case()
    usual = case.venue.place
    busy = Refusal(kind="busy", reason="Market is closed.")
    case.run(70, 5)
    case.change(ETH, status="suspended")
    vars(case.venue)["place"] = lambda orders: busy if orders[0].instrument == ETH else usual(orders)
    case.want("flat", ETH)
    case.run(120)
    (alert,) = case.written(AlertRaised)
    assert "has suspended it" in alert.text
    assert case.refusals() < 15
    vars(case.venue)["place"] = usual
    case.change(ETH, status="trading")
    case.run(70)
    assert case.positions() == [D("2.345"), 0]
