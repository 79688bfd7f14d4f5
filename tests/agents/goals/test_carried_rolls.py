"""A roll carries over only what the book still wanted and its own exit has closed. It starts long 2 contracts."""

from decimal import Decimal
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.schemas.base import Event
from quorum.schemas.events.execution import LIQUIDATION, OrderRequested
from quorum.schemas.events.operations import AlertRaised
from tests.support.agents.answers import accepted, canceled, filled, vote
from tests.support.agents.builders import bar, clock, make_book, minutes_of, pause, resume
from tests.support.agents.derivatives import FAR, NEAR, future
from tests.support.agents.manual import request, unlock
from tests.support.agents.scene import Scene, all_of, only
from tests.support.agents.trading import LOOSE_LIMITS, orders_in


class Rolling(Scene):
    def __init__(self, **sections: Any) -> None:
        strategy = {"stop_atr": 5, "bias_ttl_min": 1000}
        risk = LOOSE_LIMITS | {"max_price_age_s": 10**5}
        risk |= {"manual_trades": True}
        contracts = [future(NEAR, 30, roll_to=FAR), future(FAR, 900)]
        super().__init__(make_book(contracts, strategy=strategy, risk=risk, analysts={"every_min": 1440}, **sections))
        self.send(clock(0), *(bar(minute, 100.0, 101.0, 99.0, key) for minute in range(1, 6) for key in (NEAR, FAR)))
        orders = orders_in(self.send(clock(5), vote(5, "BUY", NEAR)))
        self.stop, self.due = orders["stop"], minutes_of(self.desk.book.instruments[0].closes_at)
        self.send(accepted(self.stop), filled(orders["entry"], 100))

    def begin(self) -> OrderRequested:
        return only(OrderRequested, self.send(clock(self.due)))


def rolled(answers: list[Event]) -> Decimal:
    return sum((order.quantity for order in all_of(OrderRequested, answers) if order.role == "entry"), Decimal(0))


@pytest.mark.parametrize("restarts", [False, True])
def test_an_exit_that_fills_in_parts_is_rolled_whole(restarts: bool) -> None:
    book = Rolling()
    order = book.begin()
    book.send(filled(order, 100, "0.5"))
    if restarts:
        book.restart()
    assert rolled(book.send(filled(order, 100, "1.5", number=1))) == 2


def test_a_position_that_the_strategy_was_leaving_is_not_rolled() -> None:
    book = Rolling()
    order = orders_in(book.send(vote(book.due - 0.01, "SELL", NEAR)))["exit"]
    book.send(clock(book.due))
    assert not rolled(book.send(filled(order, 100, minutes=book.due)))


def test_a_position_is_not_rolled_if_the_vote_turns_while_it_closes() -> None:
    book = Rolling()
    order = book.begin()
    answers = book.send(vote(book.due, "SELL", NEAR), filled(order, 100))
    assert not rolled(answers)


def test_a_position_whose_stop_has_traded_in_part_is_not_rolled() -> None:
    book = Rolling()
    order = book.begin()
    answers = book.send(filled(book.stop, 90, "1.8", book.due), filled(order, 90, "0.2"))
    assert not rolled(answers)


def test_a_liquidated_position_is_not_proposed_again() -> None:
    book = Rolling()
    answers = book.send(replace(filled(book.begin(), 90), order=LIQUIDATION))
    assert only(AlertRaised, answers).facts["action"] == "liquidation"
    assert not rolled(answers + book.send(resume(book.due + 1), bar(book.due + 1, 100.0, key=FAR)))


@pytest.mark.parametrize("is_answered", [False, True])
def test_the_next_contract_waits_for_the_end_of_an_entry_in_the_old_one(is_answered: bool) -> None:
    book = Rolling()
    book.send(filled(book.stop, 90))
    entry = orders_in(book.send(vote(book.due - 0.01, "BUY", NEAR)))["entry"]
    assert not rolled(book.send(clock(book.due), vote(book.due, "BUY", FAR)))
    at = book.due if is_answered else minutes_of(book.desk.book.instruments[0].expires_at)
    assert rolled(book.send(canceled(entry, minutes=at) if is_answered else clock(at), bar(at + 1, 100.0, key=FAR)))


def test_a_manual_exit_that_outlasts_the_roll_keeps_the_next_contract_flat() -> None:
    book = Rolling()
    order = only(OrderRequested, book.send(vote(6, "BUY", FAR), request(book.due - 0.01, "flat", instrument=NEAR)))
    assert not rolled(book.send(clock(book.due), filled(order, 100, minutes=book.due), bar(book.due + 1, 100, key=FAR)))
    assert rolled(book.send(vote(book.due + 1, "BUY", FAR)))


@pytest.mark.parametrize("named", [NEAR, FAR])
def test_a_manual_exit_during_a_roll_keeps_the_next_contract_flat(named: str) -> None:
    book = Rolling()
    order = book.begin()
    book.send(vote(book.due, "BUY", FAR), request(book.due, "flat", instrument=named))
    assert not rolled(book.send(filled(order, 100, minutes=book.due), bar(book.due + 1, 100, key=FAR)))
    assert rolled(book.send(unlock(book.due + 1, FAR), bar(book.due + 2, 100, key=FAR)))


def test_a_later_time_for_the_roll_does_not_add_the_old_contract_to_the_new() -> None:
    book = Rolling()
    book.send(filled(orders_in(book.send(filled(book.begin(), 100)))["entry"], 100))
    near, far = book.desk.book.instruments
    later = replace(book.desk.book, instruments=(replace(near, expiry=future(NEAR, 500)["expiry"]), far))
    assert not all_of(OrderRequested, book.change(later) + book.send(vote(book.due + 1, "BUY", NEAR)))


def test_a_stop_moves_by_the_spread_of_the_last_simultaneous_prices() -> None:
    book = Rolling()
    book.send(bar(6, 104.0, key=NEAR), bar(6, 107.0, key=FAR), clock(6), bar(19, 110.0, key=NEAR))
    assert orders_in(book.send(filled(book.begin(), 104)))["stop"].trigger_price == 93


@pytest.mark.parametrize(("low", "stops"), [(95.0, [90]), (90.0, [])])
def test_a_halted_roll_goes_on_after_the_resume_unless_its_stop_was_reached(low: float, stops: list[int]) -> None:
    book = Rolling()
    order = book.begin()
    assert not rolled(book.send(pause(book.due), filled(order, 100)) + book.market([low, 100.0], book.due + 1, FAR))
    orders = all_of(OrderRequested, book.send(resume(book.due + 2)))
    assert [each.trigger_price for each in orders if each.protects] == stops


def test_nobody_enters_the_next_contract_while_the_old_one_is_closing() -> None:
    book = Rolling()
    book.begin()
    assert not rolled(book.send(request(book.due, "long", instrument=FAR)))


def test_a_roll_ends_when_the_contracts_are_no_longer_linked() -> None:
    book = Rolling()
    order = book.begin()
    near, far = book.desk.book.instruments
    book.change(replace(book.desk.book, instruments=(replace(near, roll_to=far.roll_to), far)))
    assert not rolled(book.send(filled(order, 100), bar(book.due + 1, 100, key=FAR)))
