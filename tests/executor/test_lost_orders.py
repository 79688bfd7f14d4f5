"""`orders` has lost the requests of an open position, and `fills` is whole."""

from __future__ import annotations

from decimal import Decimal

import pytest

from quorum.agents.executor.reconcile import KEEP_STOP
from quorum.schemas.base import Event
from quorum.schemas.events.placements import DifferenceFound
from quorum.streams.executor.driver import compare
from quorum.streams.executor.topics import _without_orphans
from tests.executor.test_duties import Case, every_kind
from tests.executor.test_moved_stops import move_stop
from tests.executor.world import Topics


@pytest.fixture(autouse=True)
def read_as_from_kafka(monkeypatch: pytest.MonkeyPatch) -> None:
    def read(self: Topics) -> list[Event]:
        return [*self.world.orders, *_without_orphans(self.world.orders, self.world.fills)[0]]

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
