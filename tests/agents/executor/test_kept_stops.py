"""A position keeps its stop although sales are refused, the stop is edited, or the venue's answers are wrong."""

from decimal import Decimal

import pytest
from msgspec.structs import replace

from quorum.agents.executor.messages import Kill
from quorum.schemas.events.placements import PlacementStarted
from quorum.streams.workers.executor.driver import compare
from tests.support.agents.builders import BTC
from tests.support.agents.executor.case import Case, every_kind, move_stop
from tests.support.agents.executor.invariants import check_placements
from tests.support.agents.executor.simulation import Session
from tests.support.agents.executor.without_log import assert_logged, cut_off, fill, stand_by

D = Decimal


def refused_kill(kind: str) -> Case:
    case = Case(kind).long()
    case.refuse("market")
    assert case.driver
    case.driver.submit(Kill(case.engine.clock()))
    return case


@every_kind
@pytest.mark.parametrize("is_hit", [False, True])
def test_the_stop_rests_between_the_tries_of_a_refused_kill(kind: str, is_hit: bool) -> None:
    case = refused_kill(kind)
    for second in range(60):
        if second == 45:
            assert case.differences() == ["stop"]
            case.restart()
        case.exit(f"exit {second}") if second % 20 == 0 else case.run(1)
        assert case.stops() == [(2, 90)]
    if not is_hit:
        del vars(case.venue)["place"]
    case.move(89 if is_hit else 100)
    assert (case.held(), case.stops()) == (D(0), [])


@every_kind
def test_a_kill_is_still_repeated_if_the_stop_is_refused_too(kind: str) -> None:
    case = refused_kill(kind)
    case.refuse("stop")
    case.run(60)
    del vars(case.venue)["place"]
    case.refuse("stop")
    case.run(11)
    assert (case.held(), case.differences()) == (D(0), ["stop"])


@pytest.mark.parametrize(
    ("kind", "quantity", "trigger"),
    [
        ("perpetual", 1, 90),
        ("perpetual", 3, 90),
        ("spot", 2, 60),
        ("margin", 1, 60),
        ("margin", 2, 60),
        ("margin", 2, 91),
    ],
)
def test_an_edited_stop_is_reported_and_replaced(kind: str, quantity: int, trigger: int) -> None:
    case = Case(kind).long()
    assert case.engine.amend(case.engine.orders[2], D(quantity), D(trigger))
    [found], _ = compare("book", case.account, case.venue, case.topics.read(), case.engine.clock)
    assert found.halts
    case.run(22)
    assert case.stops() == [(2, 90)]
    case.run(120)
    assert (case.differences(), len(case.engine.orders)) == (["stop"], 3)


@pytest.mark.parametrize(
    ("kind", "trigger", "seconds"), [("spot", "89.95", 90), ("margin", "89", 90), ("spot", "60", 10)]
)
def test_rounding_a_dividend_or_one_wrong_list_is_no_edit(kind: str, trigger: str, seconds: int) -> None:
    case = Case(kind).long()
    for level in (trigger, "90"):
        assert case.engine.amend(case.engine.orders[2], D(2), D(level))
        case.run(seconds)
    case.run(30)
    assert (case.differences(), len(case.engine.orders)) == ([], 2)


def test_a_split_is_no_edit() -> None:
    case = Case("margin").long()
    assert case.engine.amend(case.engine.orders[2], D(4), D(45))
    case.run(90)
    assert (case.differences(), case.stops(), len(case.engine.orders)) == (["position"], [(4, 45)], 2)


def test_a_stop_that_cannot_return_is_not_counted_as_a_refused_close() -> None:
    Session(486, partitions=True).run()


def show_positions(case: Case, positions: dict[str, Decimal]) -> None:
    holdings = case.venue.holdings
    vars(case.venue)["holdings"] = lambda: replace(holdings(), positions=positions)


def test_a_stop_that_the_venue_shrinks_with_the_position_is_no_edit() -> None:
    case = Case("perpetual").long()
    show_positions(case, {BTC: D(1)})
    case.engine.amend(case.engine.orders[2], D(1), D(90))
    case.run(90)
    assert (case.differences(), case.stops()) == (["position"], [(1, 90)])


@pytest.mark.parametrize(("kind", "locks"), [("perpetual", False), ("spot", False), ("margin", True)])
def test_a_stop_that_can_open_nothing_stays_while_the_venue_shows_no_position(kind: str, locks: bool) -> None:
    case = Case(kind).able(locks_position=locks).long()
    show_positions(case, {})
    case.run(80)
    move_stop(case)
    assert (case.differences(), case.stops()) == (["position"], [(2, 90)])
    assert case.last("new").startswith("OrderRejected")
    case.move(89)
    assert (case.held(), case.last("stop")) == (D(0), "OrderFilled")


def test_any_other_stop_leaves_and_returns_soon_after_the_position() -> None:
    case = Case("margin").long()
    show_positions(case, {})
    case.run(80)
    assert not case.stops()
    del vars(case.venue)["holdings"]
    case.run(11)
    assert case.stops() == [(2, 90)]


@pytest.mark.parametrize("kind", ["perpetual", "spot"])
@pytest.mark.parametrize("arrives", [False, True])
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("price", [89, 100])
def test_a_lost_stop_is_repeated_at_once_without_the_log(kind: str, arrives: bool, restarts: bool, price: int) -> None:
    case = Case(kind)
    case.change(in_flight_s=70)
    case.restart()
    driver = case.driver
    standby = cut_off(case)
    case.faults.inject("delayed" if arrives else "lost_before", "place", seconds=30)
    fill(case)
    stand_by(case, standby, 4)
    assert case.stops() == [(2, 90)]
    case.engine.set_price(BTC, D(price))
    case.driver = driver
    if restarts:
        case.restart()
    case.run(90)
    assert_logged(case)
    assert (case.held(), case.stops()) == ((D(2), [(2, 90)]) if price == 100 else (D(0), []))


@pytest.mark.parametrize("kind", ["perpetual", "spot"])
@pytest.mark.parametrize("restarts", [0, 1, 2])
@pytest.mark.parametrize("price", [89, 100])
def test_a_repeated_stop_is_found_while_the_lost_one_may_still_arrive(kind: str, restarts: int, price: int) -> None:
    case = Case(kind)
    case.change(in_flight_s=70)
    case.restart()
    driver = case.driver
    standby = cut_off(case)
    assert driver
    case.faults.inject("lost_before", "place")
    fill(case)
    stand_by(case, standby, 4)
    case.engine.set_price(BTC, D(price))
    case.driver = driver
    recorded = len(case.fills)
    case.run(1)
    if restarts:  # the log has taken only the start of the lost stop
        del case.fills[next(i for i, e in enumerate(case.fills) if i >= recorded and type(e) is PlacementStarted) + 1 :]
    for _ in range(restarts):
        case.restart()
        case.run(2)
    check_placements(case.orders, case.fills, case.engine)
    case.run(90)
    case.restart()
    assert_logged(case)
    assert (case.held(), case.stops()) == ((D(2), [(2, 90)]) if price == 100 else (D(0), []))
