"""The account's owner trades, deposits and withdraws beside the book, through the real desk."""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.executor.entry_checks import BESIDE_OWNER
from quorum.agents.executor.messages import Kill
from quorum.schemas.events.execution import FundingPaid, OrderFilled, OrderRejected, OrderRequested
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.placements import OtherHoldingChanged
from quorum.schemas.venue import Placement
from quorum.streams.workers.executor.live_executor import _problem_of
from quorum.testkit.venue.account import AcceptedOrder
from tests.support.agents.builders import BTC
from tests.support.agents.executor.case import Case, every_kind, move_stop
from tests.support.agents.executor.invariants import check_agreement, check_ownership
from tests.support.agents.executor.owner import D, kill, long, status


@pytest.mark.slow
@every_kind
@pytest.mark.parametrize("change", [-5, -2, -1, 3])
@pytest.mark.parametrize("is_down", [False, True])
def test_the_owners_trade_is_never_the_books(kind: str, change: int, is_down: bool) -> None:
    case = long(kind, 5)
    case.engine.trade_manually(BTC, "buy" if change > 0 else "sell", D(abs(change)))
    if is_down:
        case.restart()
    case.run(130)
    assert status(case) == (2, [(2, 90)], None)
    assert [alert.severity for alert in case.written(AlertRaised)] == ["warning"] * (change < 0)
    kill(case)
    assert [case.held(), case.stops()] == [5 + change, []]
    check_agreement(case)
    check_ownership(case)


@pytest.mark.parametrize("kind", ["spot", "perpetual", "margin"])
def test_a_trade_beyond_the_owners_holding_closes_only_what_the_book_has(kind: str) -> None:
    case = long(kind, 5)
    case.engine.cancel(*case.engine.open_orders())
    case.engine.trade_manually(BTC, "sell", D(6))
    case.run(15)
    assert status(case) == (1, [(1, 90)], "invariant")
    if kind != "spot":
        case.engine.trade_manually(BTC, "sell", D(4))
        case.run(15)
        assert status(case) == (0, [], "invariant")
    kill(case)
    assert case.held() == (0 if kind == "spot" else -3)


@pytest.mark.parametrize("is_sold", [False, True])
def test_deposits_withdrawals_and_resting_orders_do_not_halt_the_book(is_sold: bool) -> None:
    case = long(owners=1)
    case.transfer("BTC", 7)
    case.transfer("USDT", -3000)
    terms: dict[str, Any] = {"side": "buy", "order_type": "limit", "quantity": D(1), "limit_price": D(50), "send_by": 0}
    case.engine.submit([Placement(id="0123456789abcdef" * 2, instrument=BTC, **terms)])
    if is_sold:  # before any reconciliation has seen the deposit
        case.engine.trade_manually(BTC, "sell", D(8))
    case.run(130)
    case.restart()
    case.run(15)
    assert status(case) == (2, [(2, 90)], None)
    assert 1 + sum(each.quantity for each in case.written(OtherHoldingChanged)) == case.held() - 2
    case.want("flat")
    case.run(3)
    case.want("long", max_quantity=D(1), stop_price=90.0)
    case.run(3)
    assert status(case) == (1, [(1, 90)], None)


def test_a_change_of_the_balance_is_a_warning() -> None:
    case = long()
    case.transfer("USDT", -3000)
    case.run(200)
    assert [[alert.severity for alert in case.written(AlertRaised)], case.differences()] == [["warning"], ["balance"]]


def test_a_withdrawal_of_the_books_coins_halts_it_until_they_are_written_off() -> None:
    case = long(owners=1)
    case.engine.cancel(*case.engine.open_orders())
    case.transfer("BTC", -3)
    case.run(80)
    assert [status(case), "position" in case.differences()] == [(2, [], "invariant"), True]
    cash = case.desk.accounts.cash
    case.write_off(price=100)
    case.run(30)
    assert [case.booked(), case.desk.accounts.cash - cash] == [0, 200]
    assert case.driver
    assert [case.driver.state.rounds_by_mismatch, case.working()] == [{}, {}]


def test_what_a_withdrawal_leaves_gets_a_stop_and_is_not_sold() -> None:
    case = long()
    case.engine.cancel(*case.engine.open_orders())
    case.transfer("BTC", -1)
    case.run(30)
    assert [case.held(), case.stops()] == [1, [(1, 90)]]


def test_kill_sells_what_the_owners_order_does_not_lock() -> None:
    case = long()
    case.engine.cancel(*case.engine.open_orders())
    terms: dict[str, Any] = {"side": "sell", "order_type": "limit", "limit_price": D(150), "send_by": 0}
    case.engine.submit([Placement(id="web_1", instrument=BTC, quantity=D("1.5"), **terms)])
    kill(case)
    case.run(30)
    assert case.held() == D("1.5")
    assert any("other orders" in alert.text for alert in case.written(AlertRaised))


@pytest.mark.parametrize("kind", ["perpetual", "margin"])
def test_no_entry_closes_the_owners_position(kind: str) -> None:
    case = Case(kind)
    case.run(5)
    case.engine.trade_manually(BTC, "sell", D(5))
    case.want("long", max_quantity=D(2), stop_price=90.0)
    case.run(3)
    assert ["owner" in case.written(OrderRejected)[0].reason, case.held()] == [True, -5]


@pytest.mark.parametrize("kind", ["perpetual", "margin"])
def test_a_stop_and_an_exit_do_not_both_trade_when_the_owner_has_just_opened_a_position(kind: str) -> None:
    case = long(kind)
    cancel = case.venue.cancel
    place = case.venue.place

    def after_the_owner(call: Callable[..., object], *arguments: object) -> object:
        if case.held() == 2:
            case.engine.trade_manually(BTC, "buy", D(5))
            case.engine.set_price(BTC, D(89))
        return call(*arguments)

    vars(case.venue).update(cancel=partial(after_the_owner, cancel), place=partial(after_the_owner, place))
    kill(case)
    assert [case.held(), case.booked()] == [5, 0]


def test_the_book_pays_only_its_share_of_funding() -> None:
    case = long("perpetual", 6)
    case.driver = None
    case.engine.pay_funding(BTC, D("0.01"))
    case.advance(60)
    case.engine.trade_manually(BTC, "sell", D(6))
    case.advance(60)
    case.engine.pay_funding(BTC, D("0.02"))
    case.restart()
    case.run(70)
    assert [each.amount for each in case.written(FundingPaid)] == [2, 4]


def forged(case: Case, order: str, quantity: int) -> None:
    terms = {"side": "sell", "quantity": D(quantity), "price": D(100), "fee": D(0), "leaves_quantity": D(0)}
    case.fills.append(OrderFilled(**case.envelope("forged") | terms, order=order))


@every_kind
@pytest.mark.parametrize("quantity", [2, 9])
def test_a_false_fill_neither_takes_a_stop_away_nor_leads_to_a_trade(kind: str, quantity: int) -> None:
    case = long(kind, 5)
    forged(case, "nobody", quantity)
    case.run(80)
    case.restart()
    kill(case)
    assert [case.held(), case.stops(), set(case.differences())] == [7, [(2, 90)], {"stop"}]
    assert case.driver
    case.driver.submit(Kill(case.engine.clock()))
    case.run(15)
    assert [case.held(), case.stops()] == [5, []]


def test_the_desk_does_not_book_a_trade_of_others_that_would_open_a_position() -> None:
    case = long(owners=5)
    case.driver = None
    forged(case, "external/1", 3)
    kill(case)
    exits = [(order.side, order.quantity) for order in case.written(OrderRequested) if order.role == "exit"]
    assert [status(case), exits] == [(2, [(2, 90)], "invariant"), [("sell", 2)]]


def one_sided() -> Case:
    case = Case("margin")
    case.engine.markets[BTC] = replace(case.engine.markets[BTC], lookup_s=1)
    return case.able(locks_position=True, is_one_sided=True)


def owners_order(case: Case, side: Any = "buy") -> AcceptedOrder:
    """Rest an order without the check for wash trades, which Alpaca skips for brackets."""
    terms: dict[str, Any] = {"order_type": "limit", "limit_price": D(50 if side == "buy" else 150), "send_by": 0}
    return case.engine._accept(Placement(id="web_1", instrument=BTC, side=side, quantity=D(1), **terms))


@pytest.mark.parametrize("rests", [False, True])
def test_nothing_is_opened_beside_an_order_that_would_keep_the_stop_out(rests: bool) -> None:
    case = one_sided()
    case.run(5)
    if rests:
        case.order(limit_price=D(99))
    order = owners_order(case)
    case.run(1) if rests else case.order()
    assert (case.last().partition(" ")[2], case.engine.open_orders(), case.held()) == (BESIDE_OWNER, [order], D(0))
    case.engine.cancel(order)
    case.run(3)
    case.order("second")
    assert (case.held(), case.differences()) == (D(2), [])


@pytest.mark.parametrize("side", ["buy", "sell"])
def test_a_stop_that_an_order_keeps_out_raises_one_alert_and_follows_its_cancel(side: str) -> None:
    case = one_sided()
    case.order()
    order = owners_order(case, side)
    case.stop()
    for seconds in (3, 90):
        case.run(seconds)
        assert case.differences() == ["stop"]
    assert f"your open order 2 ({side} 1)" in case.written(AlertRaised)[-1].text
    assert case.driver
    assert f"your open order 2 ({side} 1)" in _problem_of(case.driver)
    case.engine.cancel(order)
    case.run(3)
    assert not _problem_of(case.driver)
    assert (case.held(), case.stops()) == (D(2), [(2, 90)])


@pytest.mark.parametrize(("change", "left"), [(Case.exit, []), (move_stop, [(2, 95)])])
def test_no_stop_is_taken_down_that_could_not_be_placed_again(change: Callable[[Case], object], left: object) -> None:
    case = one_sided().long()
    case.run(3)
    order = owners_order(case)
    change(case)
    case.run(30)
    assert (case.stops(), case.differences()) == ([(2, 90)], ["stop"])
    case.engine.cancel(order)
    case.run(11)
    assert (case.stops(), bool(case.held())) == (left, bool(left))
