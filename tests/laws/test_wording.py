"""With nonsense for every sentence of an alert or a dead letter, orders, halts and routes stay the same."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from unittest.mock import patch

import msgspec
import pytest

from quorum.schemas.alerts.catalog import ALERTS
from quorum.schemas.alerts.problems import PROBLEMS
from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.events.decisions import BreakerReset, BreakerTripped
from quorum.schemas.events.execution import CancelRequested, OrderFilled, OrderRequested
from quorum.schemas.events.operations import AlertRaised, RecordRefused
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.alerts import events as routing
from quorum.streams.workers.sequencer import refused_fills
from quorum.streams.workers.sequencer.intake import Intake, alert_about
from tests.support.schemas.samples import sparse
from tests.support.simulation import harness
from tests.support.system.plan import plan_of
from tests.support.system.run import Simulation

NONSENSE = "Twas brillig"


@contextmanager
def nonsense() -> Iterator[None]:
    alerts = {code: row._replace(sentence=NONSENSE) for code, row in ALERTS.items()}
    with patch.dict(ALERTS, alerts), patch.dict(PROBLEMS, dict.fromkeys(PROBLEMS, NONSENSE)):
        yield


def conduct(events: Iterable[Event]) -> list[object]:
    """Return the orders, the halts, the refusals and the routes of the alerts."""
    seen: list[object] = []
    for event in events:
        match event:
            case OrderRequested() | CancelRequested() | OrderFilled():
                seen.append(event)
            case BreakerTripped() | BreakerReset():
                seen.append((event.id, event.rule))
            case AlertRaised():
                seen.append((event.observed_at, event.code, event.severity, routing.kind_of(event)))
            case RecordRefused():
                seen.append((event.position, event.code))
    return seen


def system_events(seed: int) -> list[Event]:
    plan = plan_of(seed)
    simulation = Simulation(seed, replace(plan, faults=("kill", "bad inputs"), error_rate=0.3, duration_s=45))
    assert simulation.run().failure == ""
    return [event for records in simulation._topics.records.values() for _, event in records]


@pytest.mark.parametrize("seed", [0, 1])
def test_the_whole_system_does_not_read_its_sentences(seed: int) -> None:
    worded = system_events(seed)
    with nonsense():
        garbled = system_events(seed)
    assert {OrderRequested, AlertRaised, RecordRefused} <= set(map(type, garbled))
    assert {event.text for event in garbled if type(event) is AlertRaised} == {NONSENSE}
    assert conduct(garbled) == conduct(worded)


def test_books_in_hostile_markets_do_not_read_their_sentences() -> None:
    codes = set()
    for seed in range(6):
        worded = harness.run_of(seed)
        with nonsense():
            garbled = harness.run(worded.scenario)
        assert conduct(garbled.events) == conduct(worded.events)
        codes |= {event.code for event in garbled.events if type(event) is AlertRaised}
    assert len(codes) >= 3


def after_refused_fills() -> list[tuple[str, int, str | None]]:
    """Return the code, the number of halts and the route after a repeated fill, and after another with the same id."""
    book = harness.run_of(0).scenario.book
    intake = Intake([book])
    fills = [msgspec.structs.replace(sparse(OrderFilled), book=book.name, order=order) for order in ("a", "a", "b")]
    now = fills[0].observed_at
    _, *letters = (intake.accept(RawRecord("paper-fills", 0, 0, 0, encode(fill)), now) for fill in fills)
    outcomes = []
    for letter in letters:
        halts = refused_fills.halts_after(letter, [book], {book.name}, {book.name: now})
        alert = alert_about(letter, book.name)
        outcomes.append((letter.code, len(halts), alert and routing.kind_of(alert)))
    return outcomes


def test_a_refused_fill_halts_and_is_routed_whatever_its_refusal_says() -> None:
    with nonsense():
        assert after_refused_fills() == [("duplicate", 0, None), ("conflict", 1, "invariant")]


def test_a_planted_pattern_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    halts_after = refused_fills.halts_after
    sentence = PROBLEMS["id_repeated"]

    def by_pattern(letter: RecordRefused, *args: object) -> list[Event]:
        is_duplicate = letter.reason.endswith(sentence)
        return halts_after(msgspec.structs.replace(letter, code="duplicate" if is_duplicate else "conflict"), *args)

    monkeypatch.setattr(refused_fills, "halts_after", by_pattern)
    worded = after_refused_fills()
    with nonsense():
        assert after_refused_fills() != worded
