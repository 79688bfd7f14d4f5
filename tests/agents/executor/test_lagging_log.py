"""An executor whose log lacks its last records, as after a restore. The account also holds coins of its owner."""

from decimal import Decimal
from typing import Any

import pytest

from quorum.agents.executor.messages import Kill
from quorum.agents.executor.order_mismatches import LOST_FILLS_ADVICE
from quorum.schemas.codec import decode, encode
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.venue import Placement
from tests.support.agents.builders import BTC
from tests.support.agents.executor.case import Case


@pytest.fixture(params=["spot", "margin", "future with OCO"])
def case(request: pytest.FixtureRequest) -> Case:
    """Return a long position without a stop, at a venue that has no reduce-only and takes a client id twice."""
    coins = 10 if request.param == "spot" else 0
    case = Case(request.param, coins, other_holdings={BTC: Decimal(coins)})
    case.engine.unique_ids = "none"
    case.order()
    return case


def owned(case: Case, key: str) -> Decimal:
    return case.held() - case.account.other_holdings[key]


def forget(case: Case, orders: int, fills: int) -> None:
    del case.orders[orders:], case.fills[fills:]
    case.restart()
    case.run(15)


@pytest.mark.parametrize("is_order_lost", [False, True])
@pytest.mark.parametrize("is_hit", [False, True])
def test_nothing_is_added_to_a_forgotten_stop(case: Case, is_order_lost: bool, is_hit: bool) -> None:
    kept = len(case.fills)
    case.stop()
    forget(case, 2 - is_order_lost, kept)
    case.exit()
    assert (len(case.engine.orders), case.stops(), case.differences()) == (2, [(2, 90)], ["order"])
    if is_hit:
        case.move(80)
    else:
        case.engine.cancel(*case.engine.open_orders())
    case.run(15)
    assert (owned(case, BTC), case.stops(), len(case.engine.fills)) == (Decimal(0), [], 2)


def test_a_forgotten_exit_is_not_repeated(case: Case) -> None:
    case.stop()
    kept = len(case.fills)
    case.exit()
    forget(case, 3, kept)
    assert (owned(case, BTC), len(case.engine.orders)) == (Decimal(0), 3)


def test_a_manual_order_does_not_hold_up_a_stop(case: Case) -> None:
    one = Decimal(1)
    far = Decimal(150)
    case.venue.place(
        [
            Placement(
                id="web_1",
                instrument=BTC,
                side="sell",
                order_type="limit",
                quantity=one,
                limit_price=far,
                send_by=2**62,
            )
        ]
    )
    case.restart()
    case.stop()
    assert (2, 90) in case.stops()


@pytest.mark.parametrize("kind", ["spot", "perpetual"])
@pytest.mark.parametrize("kept", [0, 1])
def test_the_stop_of_a_forgotten_position_is_to_be_left_and_no_old_order_returns(kind: str, kept: int) -> None:
    case = Case(kind)
    case.engine.unique_ids = "none"
    entry: dict[str, Any] = {"max_quantity": Decimal(2), "stop_price": 90.0}
    for target, terms in (("long", entry), ("flat", {}), ("long", entry)):
        case.want(target, **terms)
        case.run(15)
    placed = len(case.engine.orders)
    stops = case.stops()
    forget(case, len(case.orders), kept)
    found = [each for each in case.written(DifferenceFound) if each.halts and not each.text.startswith("trade")]
    assert {each.advice for each in found} == {LOST_FILLS_ADVICE}
    assert [decode(encode(each)) for each in found] == found
    assert case.stops() == stops != []
    case.engine.cancel(*case.engine.open_orders())
    sale: dict[str, Any] = {"side": "sell", "order_type": "market", "quantity": case.held()}
    case.venue.place([Placement(id="web_1", instrument=BTC, send_by=2**62, **sale)])
    case.run(90)
    assert (case.held(), len(case.engine.orders)) == (Decimal(0), placed + 1)


def restored(kind: str, coins: int = 0) -> Case:
    """Return a position whose stop has moved from 90 to 95 in the lost part of the log."""
    case = Case(kind, coins, other_holdings={BTC: Decimal(coins)}).able(amends_stops=False).long()
    case.run(5)
    backup = len(case.orders), len(case.fills)
    case.exit("moved", role="stop", order_type="stop", trigger_price=Decimal(95), protects="entry", replaces="stop")
    case.cancel("stop")
    forget(case, *backup)
    case.run(15)
    assert (2, 95) in case.stops()
    return case


def kill(case: Case) -> None:
    assert case.driver
    case.driver.submit(Kill(case.engine.clock()))


@pytest.mark.parametrize("kind", ["spot", "margin", "future with OCO", "perpetual"])
@pytest.mark.parametrize("trouble", ["none", "no desk", "the stop trades first", "the cancel is lost", "a restart"])
def test_a_kill_closes_a_position_whose_stop_has_moved_since_the_backup(kind: str, trouble: str) -> None:
    case = restored(kind)
    send = case.venue.cancel

    def cancel(placement: Placement, venue_order: str) -> None:
        if placement.trigger_price == 90:  # with reduce-only, the log's stop rests too
            send(placement, venue_order)
            return
        del vars(case.venue)["cancel"]
        assert case.written(DifferenceFound)[-1].text.startswith("the kill cancels")
        if trouble == "the stop trades first":
            case.engine.set_price(BTC, Decimal(94))
        if trouble != "the cancel is lost":
            send(placement, venue_order)

    vars(case.venue)["cancel"] = cancel
    kill(case)
    if trouble != "no desk":
        case.exit()
    if trouble == "a restart":
        case.restart()
    case.run(1 if trouble == "none" else 30)
    assert (case.held(), len(case.engine.fills)) == (Decimal(0), 2)
    is_left = (kind, trouble) == ("perpetual", "the cancel is lost")  # reduce-only lets the exit go ahead
    assert is_left or not case.stops()


def test_a_kill_leaves_a_forgotten_stop_that_may_protect_more_than_the_log_knows() -> None:
    case = restored("spot", coins=10)
    kill(case)
    case.exit()
    case.run(30)
    assert (owned(case, BTC), case.stops()) == (Decimal(2), [(2, 95)])


def test_a_kill_ends_a_stop_that_the_desk_does_not_know(case: Case) -> None:
    case.stop()
    assert case.driver
    case.driver.submit(Kill(case.engine.clock()))
    case.exit()
    case.stop("later", protects="next entry")
    case.run(15)
    assert not owned(case, BTC)
    assert (case.last("stop"), case.last("later")) == ("OrderCanceled kill switch", "OrderAccepted")


def test_a_manual_entry_that_expires_during_an_outage_raises_an_alert() -> None:
    case = Case()
    case.want("long", stop_price=90.0)
    case.advance(60)
    case.run(3)
    assert [each.severity for each in case.written(AlertRaised) if "expired" in each.text] == ["warning"]
