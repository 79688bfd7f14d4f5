"""Counters count once, gauges show the current state, and no label comes from outside."""

import re
import secrets
from collections.abc import Sequence
from importlib import import_module

import msgspec
import pytest

from quorum.agents.desk import Desk
from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.events import decisions
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import BookPaused, ClockTicked
from quorum.schemas.events.decisions import BreakerReset, BreakerTripped
from quorum.schemas.events.execution import OrderAccepted, OrderFilled, OrderRequested
from quorum.schemas.events.operations import AlertRaised, JournalProcessed, ProcessingFailed, RecordRefused
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.supervisor.monitoring.metrics import DeskMeter, SequencerMeter
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.executor import worker  # noqa: F401 - registers its gauges
from quorum.streams.workers.sequencer.intake import Intake
from tests.support.agents.builders import BTC, ETH, T0, bar, clock, make_book
from tests.support.architecture.tree import ROOT
from tests.support.schemas.samples import full


@pytest.fixture
def book() -> Book:
    """Return a book unique to the test, because counters are global to the process."""
    return make_book([BTC, ETH], name=f"book-{secrets.token_hex(4)}")


def value(name: str, **labels: str) -> float | None:
    return metrics.REGISTRY.get_sample_value(name, labels)


def of(book: Book, *kinds: type[Event], **fields: object) -> list[Event]:
    """Return the sample event of each type, assigned to the book."""
    return [msgspec.structs.replace(full(kind), book=book.name, observed_at=T0, **fields) for kind in kinds]


# Refusals


def refused(value: bytes | None, topic: str = "bars", now: int = T0, written: int = T0) -> str:
    """Return the sequencer's code for refusing a record."""
    book = make_book()
    intake = Intake([book])
    intake.remember({"bars/seen": 0})
    letter = intake.accept(RawRecord(topic, 0, 0, written // NS_PER_MS, value), now)
    assert isinstance(letter, RecordRefused), letter
    return letter.code


BAR = bar(0, 100.0)
PAUSE = BookPaused(id="p", key="book", occurred_at=T0, observed_at=T0, operator="o")


@pytest.mark.parametrize(
    ("code", "name"),
    [
        (refused(None), "unreadable"),
        (refused(b"{"), "unreadable"),
        (refused(b"\xff"), "unreadable"),
        (refused(b'{"type":"Nonsense","id":"there is no book x"}'), "unreadable"),
        (refused(encode(BAR), topic="ticks"), "wrong_topic"),
        (refused(encode(msgspec.structs.replace(BAR, id="seen"))), "duplicate"),
        (refused(encode(BAR), written=T0 + 10**15, now=T0 + 10**15), "stale"),
        (refused(encode(msgspec.structs.replace(PAUSE, key="nobody")), topic="control"), "unknown_key"),
        (refused(encode(BAR), now=T0 - 10**12), "invalid"),
        (refused(encode(msgspec.structs.replace(BAR, low=101.0))), "invalid"),
        (refused(encode(msgspec.structs.replace(PAUSE, operator="")), topic="control"), "invalid"),
    ],
)
def test_classifies_every_refusal_of_the_intake(code: str, name: str) -> None:
    assert code == name


# The sequencer


def test_the_sequencer_counts_only_entries_since_it_resumed() -> None:
    name = f"book-{secrets.token_hex(4)}"
    meter = SequencerMeter(3)
    meter.resume({name: 100})
    assert value("quorum_journal_entries_total", book=name) == 0
    meter.wrote({name: 103}, [])
    meter.wrote({name: 103}, [])
    meter.wrote({name: 104}, [])
    assert value("quorum_journal_entries_total", book=name) == 4


def test_counts_records_by_topic_and_dead_letters_by_reason() -> None:
    journal = secrets.token_hex(4)
    meter = SequencerMeter(journal)  # type: ignore[arg-type] # a label that no other test uses
    meter.processed(["bars", "ticks", "bars"])
    assert value("quorum_sequencer_records_total", journal=journal, topic="bars") == 2
    labels = {"topic": "bars", "reason": "unreadable"}
    before = value("quorum_sequencer_refused_total", **labels) or 0
    meter.wrote({}, [msgspec.structs.replace(full(RecordRefused), position="bars/3/17", reason="record: is empty")])
    assert value("quorum_sequencer_refused_total", **labels) == before + 1


def test_exports_the_input_lag_until_the_sequencer_stops() -> None:
    meter = metrics.LagMeter()
    meter.add("sequencer-5", {("ticks", 0): 10, ("ticks", 1): 0}, 2.0, ())
    meter.publish()
    assert value("quorum_lag_offsets", part="sequencer-5", topic="ticks") == 10
    assert value("quorum_sequencer_lag_offsets", journal="5", topic="ticks", partition="0") == 10
    assert value("quorum_sequencer_lag_offsets", journal="5", topic="ticks", partition="1") == 0
    meter.publish()
    assert value("quorum_sequencer_lag_offsets", journal="5", topic="ticks", partition="0") is None


# The desk


def test_counts_published_events_by_type_and_measures_order_latency(book: Book) -> None:
    meter = DeskMeter()
    emitted = of(book, OrderRequested, AlertRaised, ProcessingFailed)
    meter.processed(book.name, 9, T0, emitted)
    assert value("quorum_desk_events_total", book=book.name, type="OrderRequested") is None
    meter.sent(T0 + 30 * NS_PER_MS)
    meter.sent(T0 + 10**12)
    assert value("quorum_desk_events_total", book=book.name, type="OrderRequested") == 1
    assert value("quorum_tick_to_order_seconds_count", book=book.name) == 1
    assert value("quorum_tick_to_order_seconds_sum", book=book.name) == pytest.approx(0.03)
    agent = next(event.agent for event in emitted if isinstance(event, ProcessingFailed))
    assert value("quorum_agent_failures_total", book=book.name, agent=agent) == 1
    assert value("quorum_book_stopped", book=book.name) == 1
    assert value("quorum_desk_seq", book=book.name) == 9
    assert value("quorum_desk_entry_time_seconds", book=book.name) == T0 / 1e9


def test_each_stage_of_the_desk_has_its_counters(book: Book) -> None:
    clamp = msgspec.convert({"limit": "cash", "value": "1", "before": "2", "after": "1"}, decisions.Clamp)
    emitted = [
        *of(book, decisions.NewsVetted, decisions.NewsVetted),
        *of(book, decisions.NewsFlagged, reason="injection"),
        *of(book, decisions.ConsensusReached, action="BUY"),
        *of(book, decisions.ConsensusFailed, reason="no_quorum"),
        *of(book, decisions.TradeApproved, clamps=(clamp,)),
        *of(book, decisions.TradeRejected, limit="cash"),
        *of(book, BreakerTripped, rule="drawdown", response="close"),
    ]
    meter = DeskMeter()
    name = book.name
    meter.processed(name, 9, T0, emitted)
    meter.sent(T0)
    assert value("quorum_ingestion_texts_total", book=name, outcome="vetted", reason="") == 2
    assert value("quorum_ingestion_texts_total", book=name, outcome="flagged", reason="injection") == 1
    assert [value("quorum_consensus_votes_total", book=name, outcome=x) for x in ("BUY", "no_quorum")] == [1, 1]
    assert value("quorum_risk_decisions_total", book=name, outcome="rejected", limit="cash") == 1
    assert value("quorum_risk_clamps_total", book=name, limit="cash") == 1
    assert value("quorum_breaker_trips_total", book=name, rule="drawdown", response="close") == 1


def test_gauges_show_the_newest_values(book: Book) -> None:
    meter = DeskMeter()
    (progress,) = of(book, JournalProcessed)
    (moved,) = of(book, PositionChanged, instrument=BTC)
    (tripped,), (reset,) = (of(book, kind, key=BTC, rule="flash_move") for kind in (BreakerTripped, BreakerReset))
    assert isinstance(progress, JournalProcessed)
    assert isinstance(moved, PositionChanged)
    meter.processed(book.name, 1, T0, [moved, tripped])
    metrics.set_valuation_gauges(progress)
    assert value("quorum_book_equity", book=book.name) == 10_012.5
    assert value("quorum_book_position", book=book.name, instrument=BTC) == float(moved.quantity)
    assert value("quorum_breaker_open", book=book.name, key=BTC, rule="flash_move") == 1
    meter.processed(book.name, 2, T0, [reset])
    assert value("quorum_breaker_open", book=book.name, key=BTC, rule="flash_move") == 0


def test_resent_events_change_no_counter(book: Book) -> None:
    meter = DeskMeter()
    meter.processed(book.name, 9, T0, of(book, OrderRequested, AlertRaised))
    meter.caught_up([])
    meter.sent(T0 + 10**12)
    assert value("quorum_desk_events_total", book=book.name, type="OrderRequested") is None
    assert value("quorum_tick_to_order_seconds_count", book=book.name) is None


def crashed(book: Book) -> BookRunner:
    """Return a book whose market has fallen by a fifth in a minute, as a restart finds it."""
    host = BookRunner(book.name, book)
    entries: Sequence[Event] = [clock(0), bar(1, 100.0), bar(2, 100.0), bar(3, 80.0), clock(3)]
    host.feed([msgspec.structs.replace(event, book=book.name, seq=i) for i, event in enumerate(entries, 1)])
    return host


def test_exports_an_open_breaker_after_a_restart() -> None:
    book = make_book([BTC, ETH], name=f"book-{secrets.token_hex(4)}", breakers={"flash_move_pct": 2.0})
    host = crashed(book)
    meter = DeskMeter()
    meter.caught_up([host])
    assert value("quorum_breaker_open", book=book.name, key=BTC, rule="flash_move") == 1
    assert value("quorum_book_position", book=book.name, instrument=ETH) == 0
    assert value("quorum_desk_seq", book=book.name) == 5
    assert value("quorum_book_stopped", book=book.name) == 0
    host.running.desk = Desk(book)
    meter.caught_up([host])
    assert value("quorum_breaker_open", book=book.name, key=BTC, rule="flash_move") is None


def test_removes_the_gauges_of_a_reassigned_book(book: Book) -> None:
    meter = DeskMeter()
    meter.processed(book.name, 1, T0, of(book, PositionChanged, BreakerTripped, ProcessingFailed))
    metrics.set_valuation_gauges(msgspec.structs.replace(full(JournalProcessed), book=book.name))
    metrics.set_state_and_stop_price_gauges(book.name, metrics.BookGauges("running", "real", {(BTC, "unknown"): 95.0}))
    meter.forget([book.name])
    left = [
        sample
        for metric in metrics.REGISTRY.collect()
        for sample in metric.samples
        if metric.type == "gauge" and book.name in sample.labels.values()
    ]
    assert left == []


# Gateway and executor


def test_counts_verdicts_by_model_and_outcome() -> None:
    model = secrets.token_hex(4)
    verdict = msgspec.structs.replace(full(VerdictGiven), model=model, action="BUY", latency_ms=1200)
    failed = msgspec.structs.replace(full(VerdictFailed), model=model, reason="timeout", latency_ms=30_000)
    metrics.verdict(verdict)
    metrics.verdict(failed)
    assert value("quorum_verdicts_total", model=model, outcome="BUY") == 1
    assert value("quorum_verdicts_total", model=model, outcome="timeout") == 1
    assert value("quorum_verdict_seconds_sum", model=model) == pytest.approx(31.2)
    assert value("quorum_verdict_cost_usd_total", model=model) == pytest.approx(
        float(verdict.cost_usd + failed.cost_usd)
    )


def test_counts_executor_events_by_type(book: Book) -> None:
    metrics.executed(of(book, OrderAccepted, OrderFilled, OrderFilled))
    assert value("quorum_execution_events_total", book=book.name, type="OrderFilled") == 2


def test_a_clock_entry_advances_the_desk_position(book: Book) -> None:
    host = BookRunner(book.name, book)
    meter = DeskMeter()
    (entry,) = [msgspec.structs.replace(clock(0), book=book.name, seq=1)]
    assert isinstance(entry, ClockTicked)
    meter.processed(book.name, 1, entry.observed_at, host.feed([entry]))
    meter.sent(T0)
    assert value("quorum_desk_seq", book=book.name) == 1


# The manual


def test_the_manual_suggests_alerts_only_on_exported_metrics() -> None:
    text = (ROOT / "docs" / "monitoring.md").read_text(encoding="utf-8")
    explained = set(re.findall(r"^\| `(quorum_[a-z_]+)`", text, re.MULTILINE))
    import_module("quorum.streams.workers.executor.worker")  # defines its own
    assert explained
    assert explained <= {
        f"{metric.name}_total" if metric.type == "counter" else metric.name for metric in metrics.REGISTRY.collect()
    }
