"""The executor replaces a stop without losing or doubling it, and carries out a desk's managed positions."""

from collections import Counter
from decimal import Decimal
from unittest.mock import Mock

import pytest

from quorum.ledger.order_states import NOT_RESTING
from quorum.schemas.errors import VenueError
from tests.support.agents.builders import BTC
from tests.support.agents.executor.case import Case, every_kind, move_stop
from tests.support.agents.executor.simulation import Session


@every_kind
def test_both_stops_rest_at_once_only_where_the_venue_enforces_reduce_only(kind: str) -> None:
    case = Case(kind).long()
    assert move_stop(case) == [[(2, 90)] if kind == "perpetual" else []]
    assert (case.last("new"), case.stops()) == ("OrderAccepted", [(2, 95)])
    case.move(80)
    assert not case.held()


@every_kind
def test_the_old_stop_rests_if_the_venue_refuses_the_new_one(kind: str) -> None:
    case = Case(kind).long()
    move_stop(case, is_refused=True)
    assert (case.last("new"), case.stops(), case.differences()) == ("OrderRejected no", [(2, 90)], [])


@every_kind
def test_nothing_is_sold_twice_if_the_old_stop_fills_during_its_cancel(kind: str) -> None:
    case = Case(kind).long()
    case.faults.inject("fill_during_cancel")
    move_stop(case)
    case.move(80)
    assert (case.last("stop"), case.held(), case.stops()) == ("OrderFilled", Decimal(0), [])


@pytest.mark.parametrize("whose", ["owner", "second entry"])
def test_a_stop_that_has_traded_unnoticed_is_not_moved_onto_another_position(whose: str) -> None:
    case = Case("perpetual").long()
    if whose == "owner":
        case.engine.trade_manually(BTC, "buy", Decimal(2))
    else:
        case.stop("wide", 50, protects="second")
        case.order("second")
    for price in (89, 100):
        case.engine.set_price(BTC, Decimal(price))
    assert move_stop(case) == []


def test_the_old_stop_leaves_first_if_the_owner_has_just_bought() -> None:
    case = Case("perpetual").long()
    case.engine.trade_manually(BTC, "buy", Decimal(2))
    assert (move_stop(case), case.stops()) == ([[]], [(2, 95)])


def test_a_stop_moves_although_trades_cannot_be_read() -> None:
    case = Case("perpetual").long()
    vars(case.venue)["trades"] = Mock(side_effect=VenueError("down"))
    move_stop(case)
    case.run(5)
    assert case.stops() == [(2, 95)]


@every_kind
def test_a_stop_that_is_trading_is_not_replaced(kind: str) -> None:
    case = Case(kind).long()
    case.move(89, "0.5")
    assert move_stop(case) == []
    assert case.last("new") == f"OrderRejected {NOT_RESTING}"


@every_kind
def test_a_new_stop_that_the_price_has_passed_closes_the_position(kind: str) -> None:
    case = Case(kind).long()
    case.engine.set_price(BTC, Decimal(93))
    move_stop(case)
    assert (case.last("new"), case.held(), case.stops()) == ("OrderFilled", Decimal(0), [])


@every_kind
def test_a_stop_covers_what_a_partial_exit_leaves(kind: str) -> None:
    case = Case(kind).long()
    case.exit(quantity=Decimal("0.5"))
    assert case.stops() == [(Decimal("1.5"), 90)]


@pytest.mark.slow
def test_sessions_with_managed_positions_keep_every_invariant() -> None:
    counts: Counter[str] = Counter()
    for seed in range(40):
        session = Session(seed, exits=True)
        try:
            session.run()
        except AssertionError as error:
            pytest.fail(f"{error}; see `python -m benchmarks.executor --exits --first {seed} --seeds 1`")
        counts += session.counts
    assert all(counts[name] for name in ("trailing_stop", "break_even_stop", "time_exit"))


def test_trades_that_wait_behind_an_outsiders_are_not_reported_as_missing() -> None:
    Session(127, exits=True).run()
