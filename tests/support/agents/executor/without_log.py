"""Cuts an executor off from its log."""

from decimal import Decimal

from quorum.streams.workers.executor.driver import Standby
from tests.support.agents.executor.case import Case
from tests.support.agents.executor.invariants import check_lives, check_placements
from tests.support.agents.executor.world import MAX_CALLS_AT_ONCE, World

D = Decimal


def cut_off(case: Case) -> Standby:
    """Rest an entry with a stop 9 below its first fill, and take the log from the executor."""
    case.exit("stop", role="stop", order_type="stop", trigger_distance=D(9), protects="entry")
    case.order(limit_price=D(99))
    assert case.driver
    standby = case.driver.standby
    case.driver = None
    return standby


def stand_by(case: World, standby: Standby, seconds: int = 12) -> None:
    for _ in range(seconds):
        case.advance(1)
        assert not all(standby.work() for _ in range(MAX_CALLS_AT_ONCE))


def fill(case: Case, quantity: str = "2") -> None:
    case.engine.fill(case.engine.orders[1], D(quantity))


def assert_logged(case: Case) -> None:
    case.run(30)
    check_lives(case.orders, case.fills)
    check_placements(case.orders, case.fills, case.engine)
    assert not case.differences()
