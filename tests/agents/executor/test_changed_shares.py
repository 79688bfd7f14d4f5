"""A broker splits a stock, and nobody has told the book. The book holds 10 shares at 100, with a stop 10 % away."""

from decimal import Decimal
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.executor.messages import Kill
from quorum.agents.executor.state import VenueInventory
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.control import BookResumed, KillSwitchPulled
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.placements import DifferenceFound, OtherHoldingChanged
from quorum.streams.workers.executor.live_executor import _problem_of
from quorum.testkit.venue.direct import DirectVenue
from quorum.testkit.venue.engine import MatchingEngine
from tests.support.agents.executor.world import Clock, World, market_of
from tests.support.tiers import all_pairs

D = Decimal
AAA = "AAA/USDT@x"
BBB = "BBB/USDT@x"
CENT = D("0.01")
BROKERS: dict[str, dict[str, Any]] = {"alpaca": {"locks_position": True, "is_one_sided": True}, "ib": {}}
every_broker = pytest.mark.parametrize("broker", BROKERS)


class Stock(World):
    def __init__(self, broker: str = "alpaca", shares: int = 10, owners: int = 0) -> None:
        clock = Clock()
        markets = [market_of("margin", base, lot_size=D(1), **BROKERS[broker]) for base in ("AAA", "BBB")]
        engine = MatchingEngine(markets, {"USDT": D(100_000)}, clock)
        for key in engine.markets:
            engine.set_price(key, D(100))
        venue = DirectVenue(engine)
        self.faults = venue.faults
        super().__init__(engine, venue, clock.advance)
        self.run(1)
        if owners:
            engine.trade_manually(AAA, "buy" if owners > 0 else "sell", D(abs(owners)))
        side, stop, target = ("long", 90.0, 130.0) if shares > 0 else ("short", 110.0, 70.0)
        self.want(side, max_quantity=D(abs(shares)), stop_price=stop, take_profit_price=target)
        self.run(15)
        assert self.position() == shares

    def split(self, ratio: str, stop: str = "adjusted", step: str = "1", *, is_seen: bool = True) -> None:
        """Change shares, stop and price at once. Less than `step` is paid out."""
        engine = self.engine
        factor = D(ratio)
        self.split_at = engine.clock() - NS_PER_S
        engine.account.positions[AAA].quantity = engine.position(AAA) * factor // D(step) * D(step)
        replacements = []
        for order in engine.open_orders(AAA):
            old = order.placement
            trigger = ((old.trigger_price or 0) / factor).quantize(CENT)
            new = replace(old, quantity=old.quantity * factor // 1, trigger_price=trigger)
            if stop == "adjusted":
                order.placement = new
            elif stop != "untouched":
                engine.cancel(order)
                replacements += [replace(new, id="the broker's")] * (stop == "replaced")
        price = (100 / factor).quantize(CENT)
        engine.set_price(AAA, price)
        engine.submit(replacements)
        if is_seen:
            self.tell(TradeTicked, AAA, price=float(price), size=1.0)

    def book_late(self, ratio: str) -> None:
        self.tell(
            CorporateActionTaken, AAA, self.engine.clock() - self.split_at, action="split", per_share=float(ratio)
        )
        self.run(40, 2)

    def position(self) -> Decimal | int:
        return self.booked()

    def at_venue(self) -> tuple[Any, list[Any]]:
        return self.engine.position(AAA), [(o.left, o.placement.trigger_price) for o in self.engine.open_orders(AAA)]

    def problem(self) -> str:
        assert self.driver
        return _problem_of(self.driver)

    def kill(self) -> VenueInventory:
        assert self.driver
        at = self.engine.clock()
        self.driver.submit(Kill(at))
        self.tell(KillSwitchPulled, "book", operator="ann")
        self.run(15)
        assert self.driver.state.inventory.read_at >= at
        return self.driver.state.inventory


@all_pairs(
    {
        "broker": list(BROKERS),
        "stop": ["adjusted", "replaced", "canceled"],
        "is_down": [False, True],
        "ratio, shares, owners": [
            ("4", 10, 0),
            ("1.5", 11, 5),
            ("0.1", 25, 0),
            ("0.1", 10, 200),
            ("1.05", 20, 0),
            ("4", -10, 0),
            ("0.1", -20, 0),
        ],
    }
)
def test_nothing_changes_at_the_venue_and_a_kill_names_it(
    broker: str, stop: str, is_down: bool, ratio: str, shares: int, owners: int
) -> None:
    case = Stock(broker, shares, owners)
    case.split(ratio, stop)
    held, stops = case.at_venue()
    orders = len(case.engine.orders)
    if is_down:
        case.restart()
    case.run(30, 2)
    [found] = case.written(DifferenceFound)
    [alert] = case.written(AlertRaised)
    assert f"holds {shares}, the venue {held}" in found.text
    assert (alert.severity, "NO STOP" in alert.text, found.text in case.problem()) == ("critical", not stops, True)
    case.restart()
    left = case.kill()
    assert (case.at_venue(), len(case.engine.orders), case.position()) == ((held, stops), orders, shares)
    assert (
        left.book_positions_and_orders[0],
        len(left.book_positions_and_orders),
        left.other_positions_and_orders,
    ) == (f"{held} {AAA}", 1 + len(stops), ())


@every_broker
def test_an_exit_on_the_first_new_price_waits_and_then_sells_all_the_shares(broker: str) -> None:
    case = Stock(broker)
    case.split("4")
    case.want("flat")
    case.run(30, 2)
    assert case.at_venue() == (40, [(40, D("22.5"))])
    case.book_late("4")
    assert (case.at_venue(), case.position(), case.kill().book_positions_and_orders) == ((0, []), 0, ())


@all_pairs(
    {
        "broker": list(BROKERS),
        "stop": ["adjusted", "canceled"],
        "is_late": [False, True],
        "ratio, shares, owners, step, new_shares, trigger": [
            ("4", 10, 0, "1", 40, "22.5"),
            ("4", -10, 0, "1", -40, "27.5"),
            ("0.1", 25, 7, "1", 2, "900"),
            ("1.5", 11, 5, "1", 16, "60"),
            ("1.05", 10, 0, "0.1", 10, "85.71"),
        ],
    }
)
def test_a_listed_split_restates_the_stop_even_after_the_halt(
    broker: str,
    stop: str,
    is_late: bool,
    ratio: str,
    shares: int,
    owners: int,
    step: str,
    new_shares: int,
    trigger: str,
) -> None:
    case = Stock(broker, shares, owners)
    if not is_late:
        case.tell(CorporateActionTaken, AAA, action="split", per_share=float(ratio))
        case.run(4, 2)
    case.split(ratio, stop, step)
    held = case.engine.position(AAA)
    case.run(30, 2)
    if is_late:
        case.book_late(ratio)
    assert (case.position(), case.at_venue()) == (new_shares, (held, [(abs(new_shares), D(trigger))]))
    assert (case.problem(), len(case.written(DifferenceFound))) == ("", is_late)
    left = case.kill()
    assert (case.at_venue(), left.book_positions_and_orders, bool(left.other_positions_and_orders)) == (
        (held - new_shares, []),
        (),
        held != new_shares,
    )


@every_broker
@pytest.mark.parametrize("feed_is_first", [False, True])
@pytest.mark.parametrize(
    ("ratio", "stop", "price"), [("4", "adjusted", 22), ("0.5", "adjusted", 170), ("4", "untouched", 25)]
)
def test_a_stop_that_sold_new_shares_during_a_downtime_is_booked_after_the_split(
    broker: str, feed_is_first: bool, ratio: str, stop: str, price: int
) -> None:
    case = Stock(broker)
    case.advance(3600)
    case.split(ratio, stop, is_seen=False)
    case.engine.set_price(AAA, D(price))
    case.advance(3600)
    case.restart()
    case.run(0 if feed_is_first else 30, 2)
    case.book_late(ratio)
    assert (case.position(), case.at_venue(), case.written(DifferenceFound)) == (0, (0, []), [])
    assert sum(each.quantity * each.price for each in case.written(OrderFilled)[1:]) == 10 * D(ratio) * price
    assert not case.desk.breakers.restrictions


def test_a_stop_that_a_crash_has_filled_during_a_downtime_waits_only_a_minute_for_a_split() -> None:
    case = Stock()
    case.engine.set_price(AAA, D(50))
    case.advance(3600)
    case.restart()
    case.run(80, 2)
    assert (case.position(), case.written(DifferenceFound)) == (0, [])


def test_after_a_write_off_the_shares_are_the_owners_and_the_book_trades_again() -> None:
    case = Stock()
    case.split("4")
    case.run(30, 2)
    case.write_off(price=100)
    case.run(4)
    left = case.kill()
    assert (case.position(), left.book_positions_and_orders, left.other_positions_and_orders) == (0, (), (f"40 {AAA}",))
    case.tell(BookResumed, "book", operator="ann")
    case.want("long", max_quantity=D(5), stop_price=20.0)
    case.run(90, 2)
    assert (case.at_venue(), case.problem()) == ((45, [(5, 20)]), "")


@pytest.mark.parametrize("is_down", [False, True])
def test_the_shares_that_an_unadjusted_stop_leaves_do_not_become_the_owners(is_down: bool) -> None:
    case = Stock()
    case.split("4", "untouched")
    for _ in range(2):
        if is_down:
            case.restart()
        case.run(70, 2)
    assert (case.position(), case.kill().book_positions_and_orders, case.written(OtherHoldingChanged)) == (
        0,
        (f"30 {AAA}",),
        [],
    )
    case.engine.trade_manually(AAA, "sell", D(30))
    case.run(30, 2)
    assert (case.kill().book_positions_and_orders, case.problem()) == ((), "")


@pytest.mark.parametrize("stop", ["adjusted", "replaced"])
def test_nothing_is_bought_back_after_the_kept_stop_has_sold_the_new_shares(stop: str) -> None:
    case = Stock("ib")
    case.split("4", stop)
    case.run(30, 2)
    case.engine.set_price(AAA, D(22))
    case.run(30, 2)
    case.kill()
    case.write_off()
    case.run(30, 2)
    assert (case.at_venue(), len(case.engine.fills), case.position(), case.problem()) == ((0, []), 2, 0, "")


@pytest.mark.parametrize(("ratio", "bought"), [("4", 3), ("0.1", 0)])
def test_other_instruments_trade_on_unless_equity_may_be_overstated(ratio: str, bought: int) -> None:
    case = Stock()
    case.split(ratio)
    case.run(30, 2)
    case.want("long", BBB, max_quantity=D(3), stop_price=90.0)
    case.run(5)
    assert case.engine.position(BBB) == bought


@pytest.mark.parametrize("owners", [0, 5])
def test_a_holding_that_vanishes_keeps_its_stop(owners: int) -> None:
    case = Stock(owners=owners)
    case.engine.account.positions[AAA].quantity = D(0)
    assert len(case.kill().book_positions_and_orders) == 1
    assert (case.at_venue(), "holds 10, the venue 0" in case.problem()) == ((0, [(10, 90)]), True)


def test_a_renamed_stock_is_reported_with_its_quantity() -> None:
    case = Stock()
    case.change(status="delisted")
    case.run(300, 2)
    assert any("holds 10, the venue 0" in each.text for each in case.written(AlertRaised))


def test_a_split_of_the_owners_shares_alone_halts_nothing() -> None:
    case = Stock(owners=5)
    case.want("flat")
    case.run(70, 2)
    case.split("4")
    case.restart()
    case.run(30, 2)
    assert (case.written(DifferenceFound), case.kill().other_positions_and_orders) == ([], (f"20 {AAA}",))


def test_holdings_that_cannot_be_read_hold_up_no_exit() -> None:
    case = Stock()
    case.faults.inject("lost_before", "account", times=1000)
    case.want("flat")
    case.run(8)
    assert case.at_venue() == (0, [])
