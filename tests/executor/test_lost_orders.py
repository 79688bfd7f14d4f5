"""`orders` has lost the requests of working orders, and `fills` is whole."""

from __future__ import annotations

from decimal import Decimal

import pytest

from quorum.agents.executor import log
from quorum.agents.executor.reconcile import KEEP_STOP
from quorum.schemas.base import Event
from quorum.schemas.events.execution import OrderCanceled, OrderFilled
from quorum.schemas.events.placements import DifferenceFound
from quorum.streams.executor.driver import compare
from quorum.streams.executor.topics import _find_orphans
from tests.agents.builders import BTC
from tests.executor.test_duties import Case, every_kind
from tests.executor.test_moved_stops import move_stop
from tests.executor.world import Topics


@pytest.fixture(autouse=True)
def read_as_from_kafka(monkeypatch: pytest.MonkeyPatch) -> None:
    def read(self: Topics) -> list[Event]:
        return [*self.world.orders, *_find_orphans(self.world.orders, self.world.fills)[0]]

    monkeypatch.setattr(Topics, "read", read)


def lose(case: Case, kept: int = 0) -> Case:
    del case.orders[kept:]
    case.restart()
    case.run(90)
    return case


def advice(case: Case) -> set[str]:
    found, _ = compare("book", case.account, case.venue, case.topics.read(), case.engine.clock)
    return {each.advice for each in found if each.halts}


@every_kind
def test_nobody_is_told_to_cancel_the_only_stop(kind: str) -> None:
    case = lose(Case(kind).long())
    assert {each.advice for each in case.written(DifferenceFound)} == advice(case) == {KEEP_STOP}
    assert case.stops() == [(2, 90)]


@every_kind
@pytest.mark.parametrize("is_moved", [False, True])
def test_the_difference_outlasts_the_stop(kind: str, is_moved: bool) -> None:
    case = Case(kind).long()
    if is_moved:
        move_stop(case)
        case.cancel("stop", "moved")
    lose(case, 2 * is_moved)
    case.engine.cancel(*case.engine.open_orders())
    case.run(90)
    case.order("second")
    assert advice(case) == {KEEP_STOP}
    assert case.last("second").startswith("OrderRejected book and venue differ")


@every_kind
def test_an_exit_follows_the_cancel_and_the_book_can_trade_again(kind: str) -> None:
    case = lose(Case(kind).long())
    case.exit()
    case.run(90)
    if kind != "perpetual":  # there, the exit does not wait, and the executor then cancels the stop
        case.engine.cancel(*case.engine.open_orders())
    case.run(12)
    assert (case.held(), advice(case)) == (Decimal(0), set())
    case.run(90)
    case.stop("new stop", protects="second")
    case.order("second")
    assert (case.stops(), advice(case)) == ([(2, 90)], set())


@every_kind
def test_a_stop_that_fills_ends_the_difference(kind: str) -> None:
    case = lose(Case(kind).long())
    case.move(80)
    case.run(90)
    assert (case.held(), advice(case)) == (Decimal(0), set())


@every_kind
def test_a_late_restore_gives_the_stop_back(kind: str) -> None:
    case = Case(kind).long()
    archived = list(case.orders)
    lose(case).orders.extend(archived)
    case.restart()
    case.run(15)
    assert (len(case.engine.orders), advice(case)) == (2, set())
    case.exit()
    assert (case.held(), case.stops()) == (Decimal(0), [])


def resting(kind: str, side: str = "buy") -> Case:
    case = Case(kind)
    if side == "buy":
        case.stop()
    case.order(side=side, limit_price=Decimal(99 if side == "buy" else 101))
    return case


def canceled(case: Case) -> list[str]:
    return sorted(each.order for each in case.written(OrderCanceled))


@every_kind
@pytest.mark.parametrize("is_gone", [False, True])
def test_a_lost_entry_is_canceled_and_ends_once(kind: str, is_gone: bool) -> None:
    case = resting(kind)
    if is_gone:
        case.engine.cancel(*case.engine.open_orders())
    lose(case)
    assert (case.engine.resting, canceled(case), advice(case)) == ({}, ["entry", "stop"], set())
    case.cancel("stop")
    case.run(90)
    lose(case, 1).order("second")
    assert (case.held(), canceled(case)) == (Decimal(2), ["entry", "stop"])


@every_kind
@pytest.mark.parametrize("depth", [1, 2])
def test_what_a_lost_entry_has_filled_is_the_books_and_an_exit_closes_it(kind: str, depth: int) -> None:
    case = resting(kind)
    case.engine.set_price(BTC, Decimal(98), depth=Decimal(depth))
    lose(case)
    assert [(each.order, each.leaves_quantity) for each in case.written(OrderFilled)] == [("entry", Decimal(2 - depth))]
    assert {each.advice for each in case.written(DifferenceFound)} == advice(case) == {KEEP_STOP}
    case.move(98)
    case.exit(quantity=Decimal(depth))
    case.run(15)
    assert (case.held(), case.engine.resting, canceled(case)[-1], advice(case)) == (Decimal(0), {}, "stop", set())


def test_a_lost_short_entry_is_booked_on_its_side() -> None:
    case = resting("perpetual", "sell")
    case.engine.set_price(BTC, Decimal(102), depth=Decimal(1))
    lose(case).exit(side="buy", quantity=Decimal(1))
    case.move(102)
    assert (case.held(), case.engine.resting, canceled(case)) == (Decimal(0), {}, ["entry"])


@every_kind
def test_the_rest_of_a_lost_entry_is_canceled_and_its_stop_stays(kind: str) -> None:
    case = resting(kind)
    case.move(99, "1")
    lose(case)
    assert (len(case.engine.resting), case.stops(), canceled(case)) == (1, [(1, 90)], ["entry"])


@pytest.mark.parametrize("is_amended", [False, True])
def test_a_lost_stop_is_canceled_once_its_position_is_closed(is_amended: bool) -> None:
    case = Case("perpetual").able(amends_stops=is_amended).long()
    move_stop(case)
    case.cancel("stop", "moved")
    lose(case).exit()
    case.run(15)
    assert (case.held(), case.engine.resting, len(canceled(case)), advice(case)) == (Decimal(0), {}, 2, set())


@every_kind
def test_a_lost_entry_does_not_end_while_it_may_still_arrive(kind: str) -> None:
    case = Case(kind)
    case.faults.inject("lost_before", "place")
    case.order(limit_price=Decimal(99))
    case.orders.clear()
    case.restart()
    case.run(2)
    assert not canceled(case)
    case.run(90)
    assert canceled(case) == ["entry"]


def test_the_cancel_of_an_order_that_never_came_is_answered_for_good() -> None:
    case = Case()
    case.cancel("entry")
    case.order()
    assert (canceled(case), case.held()) == (["entry"], Decimal(0))


@every_kind
def test_a_lost_stop_that_has_filled_lacks_no_trades_after_a_restore(kind: str) -> None:
    case = Case(kind).long()
    archived = list(case.orders)
    lose(case)
    case.move(80, "1")
    case.orders.extend(archived)
    case.restart()
    case.move(80)
    case.run(90)
    assert (case.held(), case.engine.resting, advice(case)) == (Decimal(0), {}, set())
    case.cancel("stop")  # to the desk, half of it is still open
    assert canceled(case) == ["stop"]


def test_a_lost_stop_that_has_partly_filled_ends_with_its_position() -> None:
    case = lose(Case("perpetual").long())
    case.move(80, "1")
    case.engine.set_price(BTC, Decimal(80))
    case.exit(quantity=Decimal(1))
    case.run(90)
    assert (case.held(), "stop" in canceled(case), advice(case)) == (Decimal(0), True, set())


def test_a_repeated_cancel_of_a_long_forgotten_order_gets_no_second_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log, "MAX_SEEN", 2)
    monkeypatch.setattr(log, "MAX_PAST", 2)
    case = Case()
    for name in "abc":
        case.order(name, limit_price=Decimal(99))
        case.cancel(name)
    case.orders += list(case.orders)
    case.run(90)
    assert canceled(case) == ["a", "b", "c"]


@every_kind
def test_a_cancel_still_counts_when_its_order_is_restored_behind_it(kind: str) -> None:
    case = resting(kind)
    archived, case.driver = list(case.orders), None
    case.orders.clear()
    case.cancel("entry")
    case.orders.extend(archived)
    case.restart()
    case.run(15)
    assert (case.engine.resting, canceled(case)) == ({}, ["entry"])


@every_kind
def test_a_lost_stop_that_trades_is_not_said_to_have_opened_anything(kind: str) -> None:
    case = lose(Case(kind).long())
    case.move(89)
    case.run(30)
    [found] = [each for each in case.written(DifferenceFound) if each.about == "trades"]
    assert (case.held(), "reduced" in found.advice) == (Decimal(0), True)
