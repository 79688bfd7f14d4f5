"""A live strategy answers every bar, and its book trades the same whatever is delayed, lost or restarted."""

from decimal import Decimal

import pytest
from msgspec.structs import replace

from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.book.code import Code
from quorum.schemas.codec import encode
from quorum.schemas.events.control import BacklogFound
from quorum.schemas.events.decisions import BreakerReset, BreakerTripped
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.operations import RecordRefused
from quorum.schemas.events.targets import EntryChecked, HaltRequested, StrategyFailed, TargetsStated
from quorum.schemas.topics import EXTERNAL_TARGETS, TARGETS
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.sequencer.intake import TARGETS_AT_ONCE, Intake
from tests.support.agents.answers import filled
from tests.support.agents.builders import BTC, ETH, at, bar, clock, make_book, make_input, resume, target_book
from tests.support.agents.scene import all_of, only
from tests.support.strategies.portfolios import portfolio_file
from tests.support.strategies.rules import rule_book, rule_file
from tests.support.streams.live_book import LiveBook

ABOVE_100 = rule_file("return 1.0 if bar.close > 100 else 0.0")


def orders(events: list[Event]) -> dict[str, OrderRequested]:
    return {each.role: each for each in all_of(OrderRequested, events)}


def test_every_bar_is_answered_and_only_changes_are_stated() -> None:
    book = LiveBook(rule_book(ABOVE_100))
    book.send(*(bar(n, price) for n, price in enumerate((100.0, 100.1, 100.2, 100.0), 1)))
    sizes = [[x.legs[0].size for x in each.targets] for each in all_of(TargetsStated, book.journal)]
    assert sizes == [[], [0.0], [1.0], [], [0.0]]


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_after_an_outage_one_answer_stands_for_all_bars(has_snapshot: bool) -> None:
    book = LiveBook(rule_book(ABOVE_100))
    entry = orders(book.send(bar(1, 100.1)))["entry"]
    snapshot = book.follower.snapshot() if has_snapshot else b""
    book.send(filled(entry, 100.1))
    assert only(BreakerTripped, book.record(bar(2, 100.0), bar(3, 100.1), bar(4, 100.1))).rule == "silent_strategy"
    book.restart_strategy(snapshot)
    (answer,) = book.answers()
    emitted = book.record(answer)
    assert (orders(emitted), only(BreakerReset, emitted).rule) == ({}, "silent_strategy")


def test_nothing_is_published_during_a_backlog() -> None:
    book = LiveBook(rule_book(ABOVE_100))
    book.record(make_input(BacklogFound, 0, "book", until=at(3)), bar(1, 100.1))
    assert book.answers() == []
    assert not orders(book.send(bar(2, 100.0), clock(3)))


def test_a_lost_answer_is_repeated_and_is_part_of_the_next() -> None:
    book = LiveBook(rule_book(ABOVE_100))
    book.record(bar(1, 100.1))
    (lost,) = book.answers()
    assert book.answers() == []
    book.record(clock(1.5))
    assert [each.id for each in book.answers()] == [lost.id]
    assert "entry" in orders(book.send(bar(2, 100.1)))


def test_a_target_that_is_under_way_is_not_stated_again() -> None:
    book = LiveBook(rule_book(ABOVE_100, (BTC, ETH)))
    book.record(bar(1, 100.1))
    first = book.answers()
    book.record(bar(1, 100.1, key=ETH))
    assert book.answers() == []
    book.send(*first)
    assert [x.instrument for each in all_of(TargetsStated, book.journal) for x in each.targets] == [BTC, ETH]
    book.restart_strategy()
    assert book.answers() == []


def test_a_merged_answer_keeps_a_stop_that_was_stated_once() -> None:
    book = LiveBook(rule_book(rule_file("return 1.0 if last else Want(0.5, stop=95)")))
    book.record(bar(1, 100.0), bar(2, 100.0))
    assert orders(book.answer())["stop"].trigger_price == Decimal(95)


def test_a_merged_answer_does_not_revive_a_position_that_was_stopped() -> None:
    book = LiveBook(rule_book(rule_file("return Want(1.0, stop=bar.close - 1)", decorator="@rule(reenter=False)")))
    placed = orders(book.send(bar(1, 100.0)))
    book.send(filled(placed["entry"], 100.0))
    book.record(bar(2, 100.1), filled(placed["stop"], 99.0), bar(3, 100.1))
    assert not orders(book.answer())


def test_a_portfolio_does_not_buy_what_it_wanted_only_during_an_outage() -> None:
    code = portfolio_file("return [0.1, 0] if price > 100 else [0, 0.1]", 'price=close.of("BTC")', 'every="bar"')
    book = LiveBook(rule_book(code, (BTC, ETH)))
    book.record(bar(1, 100.1), bar(1, 50.0, key=ETH), bar(2, 100.0), bar(2, 50.0, key=ETH))
    assert only(OrderRequested, book.answer()).instrument == ETH


def test_a_strategy_that_answers_otherwise_after_a_restart_is_blocked_until_resumed() -> None:
    book = LiveBook(rule_book(rule_file("return random.uniform(0.5, 1)", "", "import random")))
    book.send(bar(1, 100.0))
    book.restart_strategy()
    assert only(BreakerTripped, book.send(bar(2, 100.0))).rule == "rule"
    assert "another target" in only(StrategyFailed, book.journal).error
    assert not all_of(BreakerTripped, book.send(resume(2), bar(3, 100.0), bar(4, 100.0)))


def test_a_failure_is_reported_once_and_an_exit_of_the_same_bar_is_not_lost() -> None:
    book = LiveBook(rule_book(rule_file("return float(bar.close > 100) + 0 / (bar.close - 50)"), (BTC, ETH)))
    book.send(filled(orders(book.send(bar(1, 100.1), bar(1, 50.1, key=ETH)))["entry"], 100.1))
    book.send(bar(2, 100.0), bar(2, 50.0, key=ETH))
    book.restart_strategy()
    assert "exit" in orders(book.send(resume(2), bar(3, 100.0), bar(3, 50.1, key=ETH)))
    assert "ZeroDivisionError" in only(StrategyFailed, book.journal).error


@pytest.mark.parametrize(("answer", "quantity"), [("Cap(1001, 'small')", Decimal(10)), ("1 / 0", None)])
def test_an_entry_waits_for_the_risk_file(answer: str, quantity: Decimal | None) -> None:
    source = f"from quorum import Cap, risk_check\n@risk_check\ndef check(entry, account):\n    return {answer}\n"
    book = LiveBook(rule_book(ABOVE_100, risk={"code": Code.of("risk.py", source)}))
    entry = orders(book.send(bar(1, 100.1))).get("entry")
    assert (entry and round(entry.quantity)) == quantity
    assert only(EntryChecked, book.journal) if quantity else only(HaltRequested, book.journal).is_failure
    book.restart_strategy()
    assert book.answers() == []


def refusal(intake: Intake, event: Event, topic: str = EXTERNAL_TARGETS) -> str:
    found = intake.accept(RawRecord(topic, 0, 0, event.observed_at // NS_PER_MS, encode(event)), event.observed_at)
    return found.reason if isinstance(found, RecordRefused) else ""


def test_another_program_cannot_speak_for_a_rule_or_a_risk_file() -> None:
    intake = Intake([target_book(), make_book(name="hosted")])
    stated = make_input(TargetsStated, 1, "book", targets=())
    assert "rule: external" in refusal(intake, replace(stated, key="hosted", book="hosted", saw=1))
    assert "belongs on topic" in refusal(intake, make_input(EntryChecked, 1, "book", request="r"))
    assert "must not begin" in refusal(intake, replace(stated, id="host/halt"))
    assert not refusal(intake, stated)
    assert not refusal(intake, replace(stated, key="hosted", book="hosted"), TARGETS), "it cannot take an id away"


def test_a_flood_of_targets_affects_only_its_sender_and_its_book() -> None:
    intake = Intake([target_book(), target_book(name="calm")])
    stated = make_input(TargetsStated, 1, "book", targets=())
    assert [refusal(intake, replace(stated, id=str(n))) for n in range(1_100)].count("") == TARGETS_AT_ONCE
    assert not refusal(intake, replace(stated, key="calm", book="calm"))
    assert not refusal(intake, make_input(HaltRequested, 1, "book", reason="loss"), TARGETS)
    assert not refusal(intake, replace(stated, id="later", observed_at=at(2)))
    assert not refusal(intake, replace(stated, id="out of order", observed_at=at(1.5)))
