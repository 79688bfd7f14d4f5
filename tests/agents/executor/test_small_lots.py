"""Fills near the venue's minimum order, which is 5 USDT or 0.0001 BTC here, through the real desk."""

from collections.abc import Sequence
from decimal import Decimal
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.execution import OrderCanceled, OrderFilled, OrderRequested, PositionAdjusted
from quorum.schemas.events.market import BarClosed, TradeTicked
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.venue import OrderReport, Placement, Refusal
from quorum.testkit.venue.direct import DirectVenue
from quorum.testkit.venue.engine import MatchingEngine
from tests.support.agents.builders import BTC
from tests.support.agents.executor.invariants import check_agreement
from tests.support.agents.executor.world import ACCOUNT, Clock, World, market_of
from tests.support.strategies.rules import rule_file

D = Decimal


class Case(World):
    def __init__(
        self, kind: str = "spot", style: str = "", fee_in: str = "quote", lot: str = "0.00001", **book: Any
    ) -> None:
        clock = Clock()
        market = market_of(kind, lot_size=D(lot), min_quantity=D(0 if "spot" in kind else "0.0001"))
        engine = MatchingEngine([market], {"USDT": D(10_000)}, clock, fee_in=fee_in)
        engine.set_price(BTC, D(50_000), D("50000.01"))
        execution = {"style": style, "lifetime_s": 5} if style else {}
        account = replace(ACCOUNT, max_daily_loss=D(1))
        super().__init__(engine, DirectVenue(engine), clock.advance, account, execution=execution, **book)
        self.run(3)

    def buy(self, quantity: str = "0.016", **terms: Any) -> Case:
        self.want("long", max_quantity=D(quantity), stop_price=49_000.0, **terms)
        self.move(50_000, 3)
        return self

    def move(self, price: int, seconds: int = 30) -> None:
        self.engine.set_price(BTC, D(price), price + D("0.01"))
        for _ in range(seconds):
            self.tell(TradeTicked, BTC, price=float(price), size=1.0)
            self.tell(ClockTicked, "book")
            self.run(1)

    def fill(self, quantity: str) -> None:
        (entry,) = (order for order in self.engine.open_orders() if order.placement.side == "buy")
        self.engine.fill(entry, D(quantity))

    def stops(self) -> list[str]:
        return [order.status for order in self.engine.orders.values() if order.placement.order_type == "stop"]

    def dust(self) -> list[Decimal]:
        return [-event.quantity for event in self.written(PositionAdjusted) if event.reason == "dust"]


class Adding(Case):
    """A rule buys `quantity` in eighths, each with its own stop. A bar's volume tells it how many to hold."""

    def __init__(self, kind: str = "spot", style: str = "", fee_in: str = "quote", quantity: str = "0.016") -> None:
        rule = rule_file(
            "return Want(bar.volume / 800, stop=49_000, take_profit=51_000) if bar.volume >= 100 else last"
        )
        book: dict[str, Any] = {"strategy": {"rule": rule}, "features": {"bar_s": 5}}
        super().__init__(kind, style, fee_in, risk={"order_quantity": quantity}, **book)
        self.run(2)  # to the end of a bar

    def add(self, eighths: int) -> None:
        prices: dict[str, Any] = dict.fromkeys(("open", "high", "low", "close"), 50_000.0)
        self.tell(BarClosed, BTC, volume=100.0 * eighths, interval_ns=5 * NS_PER_S, **prices)
        self.move(50_000, 3)

    def move(self, price: int, seconds: int = 30) -> None:
        """Move the venue's price and advance the clock. The desk gets no trades, so the rule sees no new bars."""
        self.engine.set_price(BTC, D(price), price + D("0.01"))
        for _ in range(seconds):
            self.tell(ClockTicked, "book")
            self.run(1)

    def buy_all(self) -> Adding:
        for eighths in range(1, 9):
            self.add(eighths)
            self.move(50_000, 2)
        return self

    def fill_limits(self, *quantities: str) -> None:
        """Fill a part of each limit entry, and let the rest expire."""
        for eighths, quantity in enumerate(quantities, 4):
            self.add(eighths)
            self.fill(quantity)
            self.move(50_000, 7)
        self.move(50_050, 45)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["spot", "spot with OCO", "perpetual"])
@pytest.mark.parametrize("price", [48_900, 51_100])
@pytest.mark.parametrize("first", ["0.00009", "0.005"])
def test_small_lots_are_sold_together_at_their_stop_or_target(kind: str, price: int, first: str) -> None:
    case = Adding(kind, "limit")
    case.fill_limits(first, *["0.00009"] * 4)
    case.move(price)
    assert (case.engine.position(BTC), case.dust(), case.working()) == (D(0), [], {})
    assert [order.role for order in case.written(OrderRequested)].count("exit") == 1
    check_agreement(case)


def test_small_lots_are_sold_if_the_executor_dies_while_it_asks_for_the_exit() -> None:
    case = Adding(style="limit")
    case.fill_limits("0.00009", "0.00009")
    case.dies_after = lambda event: isinstance(event, OrderCanceled)
    case.move(48_900)
    assert case.driver is None
    case.dies_after = lambda _: False
    case.restart()
    case.move(48_900)
    assert (case.engine.position(BTC), case.dust()) == (D(0), [])


def test_a_lot_that_would_be_unsellable_at_its_stop_is_not_bought() -> None:
    case = Case(fee_in="received").buy("0.00011")
    case.move(50_000)
    assert not case.engine.orders


def test_what_the_stops_of_adds_leave_is_written_off_only_as_a_whole() -> None:
    case = Adding(fee_in="received", quantity="0.0016").buy_all()
    case.move(50_000, 45)
    case.move(48_900)
    assert case.dust() == [case.engine.position(BTC)]
    check_agreement(case)


def test_tiny_fills_leave_a_large_stop_alone_until_they_can_have_their_own() -> None:
    case = Case().buy(limit_price=49_990.0)
    for quantity, stops in (("0.01", 1), ("0.00002", 1), ("0.00002", 1), ("0.00008", 2)):
        case.fill(quantity)
        case.run(11)
        assert case.stops() == ["open"] * stops


def test_a_small_fill_after_three_large_ones_gets_its_stop_when_the_entry_ends() -> None:
    case = Case().buy("0.0154", limit_price=49_990.0)
    for quantity, stops in (("0.005", 1), ("0.005", 2), ("0.005", 3), ("0.0002", 3), ("0.0002", 4)):
        case.fill(quantity)
        case.run(11)
        assert case.stops() == ["open"] * stops


def test_a_perpetual_that_is_too_small_to_close_halts_the_book_at_its_stop() -> None:
    case = Adding("perpetual", "limit")
    case.fill_limits("0.00009")
    case.move(48_900)
    (found,) = case.written(DifferenceFound)
    assert found.text == "the position of 0.00009 has reached its stop, but the venue's minimum order is 0.0001"
    assert (case.open_breaker(), case.dust()) == ("invariant", [])


def test_the_alert_about_a_refused_stop_says_how_much_is_closed() -> None:
    case = Adding()
    place = case.venue.place

    def capped(placements: Sequence[Placement]) -> list[OrderReport] | Refusal:
        is_sixth = placements[0].order_type == "stop" and len(case.stops()) == 5
        return Refusal(kind="invalid", reason="too many") if is_sixth else place(placements)

    vars(case.venue)["place"] = capped
    case.buy_all().move(50_000, 60)
    assert case.written(DifferenceFound)[0].text.startswith("0.002 of the 0.012 held is being closed")
    sold = [each.quantity for each in case.written(OrderFilled) if each.side == "sell"]
    assert sold == [D("0.002"), D("0.01")], "the desk closes the rest, as after any stop"


@pytest.mark.parametrize(
    ("fee_in", "lot", "trips"), [("received", "0.00001", 2), ("received", "0.0000002", 12), ("quote", "0.00001", 12)]
)
def test_round_trips_that_the_first_live_days_loss_limit_allows(fee_in: str, lot: str, trips: int) -> None:
    case = Case(fee_in=fee_in, lot=lot)
    for _ in range(12):
        case.buy("0.00016").want("flat")
        case.run(5)
    assert len(case.engine.fills) == 2 * trips


def test_an_alert_about_an_inactive_stop_does_not_hide_that_the_rest_is_too_small() -> None:
    case = Case("perpetual").buy("0.001")
    listed = case.venue.open_orders
    vars(case.venue)["open_orders"] = lambda key: [replace(each, is_inactive=True) for each in listed(key)]
    case.run(15)
    (stop,) = case.engine.open_orders()
    case.engine.fill(stop, stop.left - Decimal("0.00009"))
    case.engine.cancel(stop)
    case.run(15)
    case.move(48_900)
    inactive, small = case.written(DifferenceFound)
    assert ("inactive" in inactive.text, "minimum" in small.text) == (True, True)


@pytest.mark.parametrize("stop_atr", [None, 50])
def test_a_ladder_ends_although_rounding_leaves_less_than_the_minimum(stop_atr: int | None) -> None:
    rule = rule_file(
        "if bar.close == 50_001:\n"
        "    return [Want(1), Want(0.9, limit=50_100), Want(0.5, limit=50_500), Want(0, limit=51_000)]\n"
        "return [Want(0.5, limit=50_600), Want(0, limit=51_000)] if bar.close == 50_201 else last"
    )
    case = Case(
        strategy={"rule": rule, "stop_atr": stop_atr}, features={"bar_s": 5}, risk={"order_quantity": "0.00303"}
    )
    for price in (50_000, 50_001, 50_000, 50_200, 50_200, 50_201, 50_201, 50_700, 50_700, *[51_100] * 5):
        case.engine.set_price(BTC, D(price))
        prices: dict[str, Any] = dict.fromkeys(("open", "high", "low", "close"), float(price))
        case.tell(BarClosed, BTC, volume=1.0, interval_ns=5 * NS_PER_S, **prices)
        case.tell(ClockTicked, "book")
        case.run(5)
    assert case.dust() == [D("0.00001")]
    check_agreement(case)
