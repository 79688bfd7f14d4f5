"""Settings change while a book trades, and its positions, orders and cash stay correct.

`python -m benchmarks.hostile --with changes` tries thousands more seeds.
"""

from random import Random
from typing import Any

import msgspec
import pytest

from quorum.agents.running import RunningBook
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import decode_trusted, encode
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.decisions import ConsensusReached, TradeApproved, TradeProposed
from quorum.schemas.events.execution import CancelRequested, OrderRequested
from quorum.schemas.events.lifecycle import BookChanged, BookChangeRefused
from quorum.streams.workers.desk.book_runner import BookRunner
from tests.support.simulation.harness import (
    faults_of,
    run,
    with_changes,
)
from tests.support.simulation.hostile import scenario_of
from tests.support.simulation.options import scenario_with

pytestmark = pytest.mark.slow

SEEDS = range(9)
DECISIONS = (
    TradeProposed,
    TradeApproved,
    OrderRequested,
    CancelRequested,
    PositionChanged,
    ConsensusReached,
    EquityMarked,
)
IDS = frozenset("id cause approval proposal consensus order protects question votes".split())


@pytest.mark.parametrize("seed", SEEDS)
def test_changing_settings_breaks_no_invariant(seed: int) -> None:
    assert faults_of(with_changes(seed)) == []


def test_the_seeds_cover_refused_changes_cancels_and_closing_instruments() -> None:
    runs = [with_changes(seed) for seed in SEEDS]
    assert sum(isinstance(event, BookChangeRefused) for each in runs for event in each.events) >= 10
    answers = [each for finished in runs for each in finished.answers if each and isinstance(each[0], BookChanged)]
    assert any(isinstance(answer, CancelRequested) for each in answers for answer in each)
    reasons = {x.reason for run in runs for each in run.answers for x in each if isinstance(x, TradeProposed)}
    assert "the position must be closed: the instrument is closing" in reasons
    orders = [answer for run in runs for each in run.answers for answer in each if isinstance(answer, OrderRequested)]
    assert any(order.order_type == "limit" for order in orders), "an own rule trades"


@pytest.mark.sample(2)
@pytest.mark.parametrize("seed", SEEDS)
def test_replaying_the_journal_in_any_batches_with_restarts_gives_the_same_events(seed: int) -> None:
    simulated = with_changes(seed)
    random = Random(seed)
    name = simulated.journal[0].book
    journal = [decode_trusted(encode(entry)) for entry in simulated.journal]
    again = RunningBook(name)
    assert [[encode(event) for event in again.process(entry)] for entry in journal] == [
        [encode(event) for event in answers] for answers in simulated.answers
    ]
    host = BookRunner(name)
    emitted = list[bytes]()
    lo = 0
    while lo < len(journal):
        hi = lo + random.choice((1, 5, 50))
        emitted += [encode(event) for event in host.feed(journal[lo:hi])]
        lo = hi
        if random.random() < 0.1:
            saved = host.to_snapshot()
            host = BookRunner(name)
            assert host.restore(saved)
    assert emitted == [encode(event) for answers in simulated.answers for event in answers]


def decided(seed: int, order: str, monkeypatch: pytest.MonkeyPatch) -> list[list[str]]:
    """Return a book's decisions at each journal record, without ids; `order` seeds the shuffling of its instruments."""

    def moved(_: Random, book: Book, known: object) -> Book:
        instruments = sorted(book.instruments, key=lambda instrument: instrument.id)
        Random(f"{order}{len(instruments)}").shuffle(instruments)
        return msgspec.structs.replace(book, instruments=tuple(instruments))

    monkeypatch.setattr("tests.support.simulation.live.edited", moved)
    scenario = scenario_with(seed, "changes")
    wide: dict[str, Any] = {"max_exposure_pct": 1e6, "max_orders_per_day": None, "confirm_above_notional": None}
    book = msgspec.structs.replace(
        scenario.book, risk=msgspec.structs.replace(scenario.book.risk, **wide), breakers=type(scenario.book.breakers)()
    )
    simulated = run(scenario._replace(book=book))
    return [
        sorted(_described(answer) for answer in answers if isinstance(answer, DECISIONS))
        for answers in simulated.answers
    ]


def _described(event: Event) -> str:
    fields = msgspec.to_builtins(event)
    return str({name: value for name, value in fields.items() if name not in IDS})


@pytest.mark.sample(2)
@pytest.mark.parametrize("seed", [0, 10])
def test_the_order_of_instruments_changes_no_decision(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    assert len(scenario_of(seed).book.instruments) > 1
    decisions = decided(seed, "one", monkeypatch)
    assert sum("OrderRequested" in line for each in decisions for line in each) > 5
    assert decisions == decided(seed, "another", monkeypatch)
