"""An honest executor meets every requirement of the contract, and each requirement catches one that breaks it."""

import json
from decimal import Decimal

import msgspec
import pytest

from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.base import NS_PER_S
from quorum.schemas.codec import encode
from quorum.schemas.events.execution import CancelRequested, OrderRequested
from quorum.testkit.conformance.player import ConformanceSettings
from quorum.testkit.conformance.requirements import REQUIREMENTS, judge
from quorum.testkit.conformance.script import play
from tests.support.replay.venue import T0, frame_of, quote, send, settle
from tests.support.streams.executors import (
    BOOK,
    BROKEN,
    SETTINGS,
    Ahead,
    CancelsWhatIsFilled,
    Honest,
    Idle,
    MemoryStage,
    Unreadable,
    played_to,
)


def results(executor: Honest) -> dict[str, str]:
    return {finding.requirement: finding.result for finding in judge(played_to(executor))}


def test_an_honest_executor_passes_every_requirement() -> None:
    assert results(Honest()) == dict.fromkeys(REQUIREMENTS, "kept")


@pytest.mark.slow
@pytest.mark.parametrize("kind", BROKEN, ids=lambda kind: kind.__name__)
def test_a_broken_executor_is_caught_by_the_right_requirement(kind: type[Honest]) -> None:
    assert {requirement for requirement, result in results(kind()).items() if result == "broken"} == BROKEN[kind]


class UnreadableFromTheStart(Honest):
    def write(self, value: bytes, partition: int = 3) -> None:
        super().write(value.replace(b'"observed_at":1', b'"observed_at":1.0'), partition)


@pytest.mark.parametrize("kind", [Unreadable, Ahead, UnreadableFromTheStart])
def test_an_unreadable_record_ends_the_run_without_open_orders(kind: type[Honest]) -> None:
    executor = kind()
    seen = play(MemoryStage(executor), ConformanceSettings(price=Decimal(100)), executor.restart)
    refused = next(reply for reply in seen.replies if reply.record.location == seen.unreadable[0].position)
    assert executor.now - refused.at < 5 * NS_PER_S
    assert executor.position == 0
    assert not executor.open
    assert not seen.has_restarted
    assert judge(seen)[0].breaches == seen.unreadable


def test_every_requirement_catches_a_broken_executor() -> None:
    assert set().union(*BROKEN.values()) == REQUIREMENTS.keys()


def test_repeated_answers_with_new_timestamps_count_once() -> None:
    seen = played_to(Honest())
    for step in list(seen.steps):
        reply = step.reply
        later = encode(msgspec.structs.replace(step.answer, observed_at=reply.at, occurred_at=reply.at))
        seen.read(reply._replace(record=msgspec.structs.replace(reply.record, value=later, event=None)))
    assert {finding.result for finding in judge(seen)} == {"kept"}


def test_a_fill_must_be_reported_before_the_end_of_its_order() -> None:
    class Crossed(Honest):
        def end(self, order: str, reason: str) -> None:
            entry = self.open.get(order)
            super().end(order, reason)
            if entry is not None and entry.order_type == "limit" and entry.role == "entry" and entry.limit_price:
                self.fill(entry, entry.quantity, entry.limit_price)

    assert {name for name, result in results(Crossed()).items() if result != "kept"} == {"life"}


def test_a_venue_with_its_own_prices_breaks_no_requirement() -> None:
    class Venue(Honest):
        def on_quote(self, price: Decimal, size: Decimal) -> None:
            super().on_quote(Decimal("100.7"), size)

    found = results(Venue())
    assert {requirement for requirement, result in found.items() if result != "kept"} == {
        "protection",
        "trigger",
        "rest",
    }
    assert "broken" not in found.values()


def test_reports_requirements_that_the_run_did_not_show() -> None:
    findings = judge(play(MemoryStage(Honest()), SETTINGS))
    assert {finding.requirement for finding in findings if finding.result == "not shown"} == {"restart"}
    shown = {requirement for requirement, result in results(Idle()).items() if result != "not shown"}
    assert REQUIREMENTS.keys() - shown == set(
        "unasked expiry reduce-only closing protection trigger rest max_notional early limit opposed".split()
    )


def test_a_breach_names_its_order_scenario_and_record() -> None:
    findings = judge(played_to(CancelsWhatIsFilled()))
    (breach,) = [breach for finding in findings for breach in finding.breaches]
    assert breach.scenario == "market"
    assert breach.text == "OrderCanceled, but the order is filled"
    assert json.loads(breach.record)["order"] == breach.order
    assert breach.position.startswith("paper-fills/3/")


class Simulated(Honest):
    """Passes everything on to the simulated exchange."""

    def __init__(self) -> None:
        super().__init__()
        self.exchange = SimulatedExchange(BOOK)

    def deliver(self, event: OrderRequested | CancelRequested) -> None:
        for answer in send(self.exchange, event, self.now):
            self.write(encode(answer))

    def on_quote(self, price: Decimal, size: Decimal) -> None:
        row = quote((self.now - T0) / NS_PER_S, float(price), float(price), float(size), float(size))
        for answer in settle(self.exchange, self.now) + self.exchange.on_row(frame_of([row]), 0):
            self.write(encode(answer))


def test_the_simulated_exchange_passes_every_requirement() -> None:
    assert [finding for finding in judge(played_to(Simulated())) if finding.result != "kept"] == []
