"""A book takes over 50 shares at Alpaca, with a stop at 95. It is Monday, 15:00, and the price is 100."""

from collections.abc import Iterator
from contextlib import closing
from datetime import date, timedelta
from decimal import Decimal
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.connectors.venues.ccxt_alpaca import AlpacaVenue
from quorum.connectors.venues.credentials import Credentials
from quorum.market.calendar import calendar_of
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.book.hours import TradingHours
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.venue import Quote
from quorum.testkit.venue.alpaca import Alpaca
from quorum.testkit.venue.broker import Broker, TradingDay, stock, time_on
from quorum.testkit.venue.faults import Faults
from quorum.testkit.venue.server import ResponseError, Row, serve
from tests.support.agents.executor.without_log import stand_by
from tests.support.agents.executor.world import ACCOUNT, Clock, World

pytestmark = pytest.mark.slow
D = Decimal
WREN = "WREN@x"
MONDAY = date(2024, 3, 4)
TUESDAY = date(2024, 3, 5)
NEW_YORK = calendar_of(TradingHours(zone="America/New_York", sessions=("09:30-16:00",)))
STOP = [(50, 95)]


class Wire(Alpaca):
    """Alpaca, with IEX's last trade and quote, the listed orders and the answer to a stop as a test sets them."""

    last: Row | None = None
    bid_and_ask: Row | None = None
    listed_as: Row | None = None
    stop_refusal = ""

    def last_trade(self, instrument: str, p: Row) -> Row:
        row = super().last_trade(instrument, p)
        return row | {"trade": row["trade"] | (self.last or {})}

    def _quote(self, instrument: str) -> Row:
        return super()._quote(instrument) | (self.bid_and_ask or {})

    def row(self, order: Any) -> Row:
        row = super().row(order)
        return row | (self.listed_as or {}) if order.status == "open" else row

    def place(self, p: Row) -> Row:
        if self.stop_refusal and p.get("stop_price"):
            raise ResponseError(422, {"code": 42210000, "message": self.stop_refusal})
        return super().place(p)


class Account(World):
    engine: Broker
    wire: Wire

    def restart(self) -> None:
        super().restart()
        assert self.driver
        self.driver.state.instruments[WREN].calendar = NEW_YORK

    def order(self, name: str, **fields: Any) -> None:
        now = self.engine.clock()
        envelope = {"id": name, "key": WREN, "occurred_at": now, "observed_at": now, "seq": len(self.orders) + 1}
        usual = {"instrument": WREN, "side": "buy", "quantity": D(50), "role": "entry", "order_type": "market"}
        self.has_handwritten_orders = True
        self.orders.append(OrderRequested(**envelope | usual | fields, approval="a"))

    def protect(self, name: str = "stop", **fields: Any) -> None:
        usual = {"side": "sell", "role": "stop", "order_type": "stop", "trigger_price": D(95), "protects": "entry"}
        self.order(name, **usual | fields, reduce_only=True)

    def take_over(self) -> None:
        self.protect()
        self.order("entry", takeover_price=D(100))
        self.run(12, 2)

    def skip_to(self, at: int) -> None:
        self.advance((at - self.engine.clock()) / NS_PER_S)
        self.engine.catch_up()

    def open_at(self, price: int, day: date = TUESDAY) -> None:
        self.skip_to(time_on(day, 9, 30))
        self.engine.set_price(WREN, D(price))

    def state(self) -> tuple[Decimal, list[object]]:
        """Return the account's shares and stops."""
        stops = [each for each in self.engine.resting.values() if each.placement.trigger_price]
        return self.engine.position(WREN), [(each.left, each.placement.trigger_price) for each in stops]

    def halts(self) -> list[str]:
        return [each.about for each in self.written(DifferenceFound) if each.halts]

    def differences(self) -> list[tuple[str, bool]]:
        return [(each.about, each.halts) for each in self.written(DifferenceFound)]


@pytest.fixture
def account() -> Iterator[Account]:
    clock = Clock(time_on(MONDAY, 15))
    days = (day for number in range(130) if (day := MONDAY + timedelta(number)).weekday() < 5)
    sessions = [TradingDay(time_on(day, 9, 30), time_on(day, 16)) for day in days]
    broker = Broker([replace(stock("WREN"), instrument=WREN)], {"USD": D(20_000)}, clock, sessions=sessions)
    broker.set_price(WREN, D(100))
    broker.trade_manually(WREN, "buy", D(50))
    clock.advance(1)

    wire = Wire(broker, Faults(broker))
    settings = replace(ACCOUNT, exchange="alpaca", other_holdings={WREN: D(50)})
    keys = Credentials(Alpaca.key, Alpaca.secret)
    with serve(wire.answer) as url, closing(AlpacaVenue(settings, [Instrument(id=WREN)], keys, url, clock)) as venue:
        venue.patience_s = 60
        account = Account(broker, venue, clock.advance, settings, currency="USD")
        account.wire = wire
        yield account


# Old prices


@pytest.mark.parametrize("bid_and_ask", [{}, {"bp": 90.0, "ap": 110.0}], ids=["narrow quotes", "wide quotes"])
def test_a_trade_from_before_the_open_sells_nothing(account: Account, bid_and_ask: Row) -> None:
    account.take_over()
    account.wire.last = {"t": "2024-03-05T13:05:00.000Z", "p": 94.0}
    account.wire.bid_and_ask = bid_and_ask
    account.open_at(100)
    account.run(60, 5)
    assert (account.state(), account.differences()) == ((50, STOP), [])

    # The stop needs no price of ours.
    account.engine.set_price(WREN, D(94))
    assert account.state() == (0, [])


def test_a_bid_at_iex_alone_does_not_show_that_the_stop_is_passed(account: Account) -> None:
    account.take_over()
    account.wire.bid_and_ask = {"bp": 94.8, "ap": 95.5}
    account.run(40, 5)
    assert account.state() == (50, STOP)

    account.wire.bid_and_ask = {"bp": 94.5, "ap": 94.9}
    account.run(40, 5)
    assert account.state() == (0, [])


def test_a_purchase_is_limited_by_todays_quote_and_not_by_yesterdays_trade(account: Account) -> None:
    account.wire.last = {"t": "2024-03-04T20:59:00.000Z", "p": 100.0}
    account.open_at(104)
    account.order("entry", quantity=D(10), max_notional=D(1_100))
    account.run(4)
    assert [(each.quantity, each.price) for each in account.written(OrderFilled)] == [(10, 104)]


# Stops that expire


@pytest.mark.parametrize("night", ["running", "restarted", "without its log"])
def test_a_day_stop_is_renewed_for_the_next_open(account: Account, night: str) -> None:
    account.engine.hard_to_borrow.add(WREN)
    account.take_over()
    assert (account.state(), account.differences()) == ((50, STOP), [("stop", False)])

    for day in (TUESDAY, TUESDAY + timedelta(1)):
        account.skip_to(time_on(day - timedelta(1), 16))
        assert account.state() == (50, [])
        if night == "without its log":
            assert account.driver
            stand_by(account, account.driver.standby)
            assert account.state() == (50, STOP)
        elif night == "restarted":
            account.skip_to(time_on(day, 9))
            account.restart()
        account.run(20, 2)
        assert account.state() == (50, STOP)
        account.open_at(100, day)
        account.run(10, 5)

    account.engine.set_price(WREN, D(94))
    account.run(20, 5)
    assert (account.state(), account.booked(), account.halts()) == ((0, []), 0, [])
    assert [each.placement.order_type for each in account.engine.orders.values()] == ["market", *["stop"] * 3]


def test_a_limit_order_in_a_stock_that_is_hard_to_borrow_is_a_day_order(account: Account) -> None:
    account.engine.hard_to_borrow.add(WREN)
    account.protect()
    account.order("entry", order_type="limit", limit_price=D(99))
    account.run(6)
    account.engine.set_price(WREN, D(99))
    account.run(12, 2)
    assert (account.state(), account.engine.refusals) == ((100, STOP), {"hard_to_borrow": 1})


def test_a_day_stop_that_stays_listed_after_its_day_is_replaced(account: Account) -> None:
    account.wire.listed_as = {"status": "done_for_day", "expires_at": "2024-03-04T21:00:00Z"}
    account.take_over()
    account.skip_to(time_on(MONDAY, 16, 10))
    account.run(60, 5)
    assert (account.state(), len(account.engine.orders)) == ((50, STOP), 3)


def test_a_stop_is_renewed_a_month_before_alpaca_would_cancel_it(account: Account) -> None:
    account.take_over()
    for days, order_count in ((58, 2), (63, 3)):
        account.open_at(100, MONDAY + timedelta(days))
        account.restart()
        account.run(30, 5)
        assert (account.state(), len(account.engine.orders)) == ((50, STOP), order_count)

    account.skip_to(account.engine.clock() + 60 * NS_PER_DAY)
    assert (account.state(), account.differences(), account.engine.refusals) == ((50, STOP), [], {})


def test_a_stop_under_review_is_still_open(account: Account) -> None:
    account.wire.listed_as = {"status": "pending_review"}
    account.take_over()
    assert (account.state(), account.differences()) == ((50, STOP), [])


# Refused stops


@pytest.mark.parametrize("refusal", ["stop price must be less than current price", "market is closed"])
@pytest.mark.parametrize(("opening_price", "expected"), [(100, (100, STOP)), (94, (50, []))])
def test_a_stop_that_is_refused_at_night_waits_for_the_open(
    account: Account, refusal: str, opening_price: int, expected: object
) -> None:
    """The book has bought these shares, so three refusals in the session would sell them."""
    account.engine.hard_to_borrow.add(WREN)
    account.protect()
    account.order("entry")
    account.run(12, 2)

    account.wire.stop_refusal = refusal
    account.skip_to(time_on(MONDAY, 16))
    account.run(30, 5)
    account.run(1500, 150)
    assert (account.state(), account.engine.resting) == ((100, []), {})
    assert account.differences() == [("stop", False)] * 2, "that it is a day order, and that it is refused"

    account.wire.stop_refusal = ""
    account.open_at(opening_price)
    account.run(6)
    assert account.state() == expected


@pytest.mark.parametrize(("ending", "expected"), [("taken", (50, STOP)), ("reached", (0, [])), ("back", (50, []))])
def test_a_holding_whose_stop_is_refused_stays_and_halts_the_book(
    account: Account, ending: str, expected: object
) -> None:
    account.wire.stop_refusal = "no"
    account.take_over()
    account.restart()
    account.run(120, 5)
    assert (account.state(), set(account.halts())) == ((50, []), {"stop"})

    if ending == "taken":
        account.wire.stop_refusal = ""
    elif ending == "reached":
        account.engine.set_price(WREN, D(94))
    else:
        account.write_off(price=100)
    account.run(70, 5)
    assert (account.state(), account.booked()) == (expected, 50 if ending == "taken" else 0)


def test_an_alert_says_when_a_holding_has_neither_a_stop_nor_a_price(account: Account) -> None:
    account.wire.stop_refusal = "no"
    account.take_over()
    account.engine.stale_quotes[WREN] = Quote(instrument=WREN, bid=D(100), ask=D(100), at=account.engine.now())
    account.run(480, 20)
    assert account.differences() == [("stop", True), ("stop", False)]


@pytest.mark.parametrize(
    "own_order", [{"side": "sell", "stop_price": "90"}, {"side": "buy", "limit_price": "90"}], ids=["stop", "purchase"]
)
def test_a_holding_that_could_get_no_stop_is_not_taken_over(account: Account, own_order: Row) -> None:
    account.wire.place({"symbol": "WREN", "qty": "50", "time_in_force": "gtc"} | own_order)
    account.take_over()
    assert (account.written(OrderFilled), account.differences()) == ([], [("stop", False)])
