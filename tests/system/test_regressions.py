"""Bugs that the simulation has found. Each test stages its fault, because a seed changes with the code."""

import threading
from dataclasses import replace
from itertools import count
from typing import cast

import pytest

from quorum.schemas.base import NS_PER_MS, NS_PER_S
from quorum.schemas.codec import encode
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.operations import ProcessingFailed
from quorum.schemas.topics import JOURNAL
from quorum.streams.agents.decide_orders import DeskRole
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.changes import change_request
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.records import JournalFrame, journal_records_of, read_trusted
from quorum.streams.transports.kafka.settings import partition_of
from quorum.streams.workers.sequencer.registry import Registry
from quorum.streams.workers.sequencer.sequencer import Sequencer
from quorum.streams.workers.sequencer.writer import Journal
from tests.support.system.bugs import Bug, planted
from tests.support.system.kafka.broker import Broker
from tests.support.system.kernel import FOREVER_S, START, Kernel, Process
from tests.support.system.plan import BTC, STOCK, plan_of
from tests.support.system.run import Simulation
from tests.support.system.seams import simulated
from tests.support.system.threads import Event
from tests.support.system.workers import KAFKA

BOOK = next(
    book for seed in count() for book in plan_of(seed).books if book.accounts and not book.asked and not book.calendars
)
PARTITION = partition_of(BOOK.name)
WORKERS = (("sequencer",), ("desk",), ("strategy",), ("venue",))
CALM = replace(
    plan_of(0),
    books=(BOOK,),
    workers=WORKERS,
    archived=(),
    faults=(),
    fault_every_s=FOREVER_S,
    duration_s=90,
    snapshot_s=30,
)


def process_of(simulation: Simulation, role: str) -> Process:
    return next(process for process in simulation.kernel.processes if process.name.startswith(role))


@pytest.mark.slow
def test_the_venue_executor_books_its_trades_although_its_clock_was_ahead_for_a_while() -> None:
    simulation = Simulation(1, CALM)
    for at_s, skew_s in ((2, 3_600), (70, 0)):
        at = START + at_s * NS_PER_S
        skew = skew_s * NS_PER_S
        simulation.kernel.at(at, lambda skew: setattr(process_of(simulation, "venue"), "skew", skew), skew)
    outcome = simulation.run()
    assert outcome.failure == ""
    assert outcome.counts["trade at the venue"]


@pytest.mark.slow
def test_verdicts_reach_the_journal_while_the_gateways_clock_is_an_hour_ahead() -> None:
    book = next(book for seed in count() for book in plan_of(seed).books if book.asked and book.accounts)
    simulation = Simulation(1, replace(CALM, books=(book,), workers=(*WORKERS, ("gateway",)), duration_s=45))
    ahead = 3_600 * NS_PER_S
    simulation.kernel.at(START + 2 * NS_PER_S, lambda _: setattr(process_of(simulation, "gateway"), "skew", ahead))
    outcome = simulation.run()
    assert outcome.failure == ""
    assert outcome.counts["event: VerdictGiven"]


@pytest.mark.slow
def test_a_new_book_gets_what_its_executor_writes_before_the_sequencer_knows_the_book() -> None:
    simulation = Simulation(1, CALM)
    books = simulation.broker.topics["books"][PARTITION]

    class PauseAtFirstRecord:
        def notify(self) -> None:
            if len(books.messages) == 1:
                process_of(simulation, "sequencer").paused_until = simulation.kernel.after(5)

    books.readers[PauseAtFirstRecord()] = None
    assert simulation.run().failure == ""
    assert simulation.broker.topics["fills"][PARTITION].written_at[0] < books.written_at[0] + 5 * NS_PER_S


@pytest.mark.slow
def test_the_checks_notice_a_book_that_trades_on_after_a_split_has_overtaken_its_fill() -> None:
    """Few seeds of the usual plans have such a fill, so this book has a stock and a slow exchange, and no faults."""
    books = (book for seed in count() for book in plan_of(seed).books if not book.asked and not book.calendars)
    book = next(book for book in books if book.instruments[0].id == STOCK and book.venue.latency_ms > 1_000)
    plan = replace(CALM, books=(book,), workers=(("sequencer", "desk", "strategy", "executor"),))
    bug = Bug(
        "desk", 0, "agents.breakers.stage", 'fill.occurred_at < instrument.market.actions.get("split", 0)', "False"
    )
    with planted("no halt", {"no halt": bug}):
        failures = (Simulation(seed, plan).run().failure for seed in range(50))
        assert "old shares" in next(filter(None, failures), "")


def test_a_desk_that_has_missed_entries_does_not_save_its_state_as_current(caplog: pytest.LogCaptureFixture) -> None:
    kernel = Kernel(1)
    broker = Broker(kernel)

    def hand_over() -> None:
        journal = Journal(KAFKA, PARTITION)
        journal.open()
        journal.write([journal.next_record(change_request(BOOK, "test"), BOOK.name)])
        for has_entry in (True, False, True):  # a record without entries carries only the input positions
            journal.write(
                [journal.next_record(journal.clock_event(BOOK.name, kernel.now), BOOK.name)] if has_entry else []
            )
        kernel.sleep(1)
        records = [JournalFrame.of(each) for each in read_partition(KAFKA, JOURNAL, PARTITION, 0)]
        for share in ([records[0], records[2]], [records[3]]):  # another desk had the partition for records[1]
            desk = DeskRole(KAFKA)
            desk.handle_fetch(PARTITION, share)
            desk.save()
        assert not any(read_trusted(each, ProcessingFailed) for each in read_partition(KAFKA, "alerts", 0, 0))
        assert desk.partitions[PARTITION].runners[BOOK.name].seq == 3
        assert "snapshot skipped" not in caplog.text  # the second defence, which would hide a wrong offset

    with simulated(broker, {}):
        kernel.run(hand_over)


def test_clock_entries_have_different_ids_while_the_journal_is_ahead_of_the_clock() -> None:
    kernel = Kernel(1)
    broker = Broker(kernel)
    ahead = kernel.after(1.4)  # of the clock entries at 0.5 s and 1 s, and within the allowed skew
    tick = TradeTicked(id="tick", key=BTC, occurred_at=ahead, observed_at=ahead, price=1.0, size=1.0)
    broker.topics["ticks"][0].append((None, encode(tick), None, START // NS_PER_MS), None, START)

    def sequence() -> None:
        stopping = Event(kernel)
        kernel.at(kernel.after(3), lambda _: stopping.set())
        kernel.sleep(0.5)
        Sequencer(KAFKA, PARTITION, Registry(KafkaLog(KAFKA), [BOOK]), start="earliest").run(
            cast("threading.Event", stopping)
        )
        ids = [entry.id for each in read_partition(KAFKA, JOURNAL, PARTITION, 0) for entry in journal_records_of(each)]
        assert ids[0] == tick.id
        assert len(set(ids)) == len(ids) > 3

    with simulated(broker, {}):
        kernel.run(sequence)


def test_a_price_that_only_one_sequencer_finds_in_the_future_gets_a_dead_letter() -> None:
    kernel = Kernel(1)
    broker = Broker(kernel)
    first = next(book for seed in count() for book in plan_of(seed).books if partition_of(book.name) != PARTITION)

    def refuse() -> None:
        registry = Registry(KafkaLog(KAFKA), [first, BOOK])
        stopping = Event(kernel)
        tick = TradeTicked(id="t", key=BTC, occurred_at=START, observed_at=START, price=1.0, size=1.0)
        broker.topics["ticks"][0].append((None, encode(tick), None, START // NS_PER_MS), None, START)
        kernel.at(kernel.after(3), lambda _: stopping.set())

        def clock() -> int:
            return kernel.now - 30 * NS_PER_S

        sequencer = Sequencer(KAFKA, PARTITION, registry, start="earliest", clock=clock, latest=clock)
        sequencer.run(cast("threading.Event", stopping))
        assert (registry.first_book, sequencer.refused_count) == (first.name, 1)

    with simulated(broker, {}):
        kernel.run(refuse)
