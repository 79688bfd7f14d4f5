"""A book on a worker decides the same, however its journal is batched and wherever it is restored."""

from decimal import Decimal
from itertools import pairwise, takewhile
from unittest.mock import patch

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorum.agents.accounts import stage as accounts
from quorum.projection.projection import Projection
from quorum.schemas.base import Event
from quorum.schemas.book.book import settings_of
from quorum.schemas.codec import decode_trusted, encode
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import BookChangeRequested, KillSwitchPulled
from quorum.schemas.events.lifecycle import BookChanged, BookRetired
from quorum.schemas.events.operations import ProcessingFailed
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import pack, unpack
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.sequencer.registry import Registry
from tests.support.agents.builders import make_input
from tests.support.schemas.samples import full
from tests.support.streams.papers import replayed

HISTORY = replayed(3, 150)
JOURNAL = [decode_trusted(encode(entry)) for entry in HISTORY.journal]
UNTIL_KILL = list(takewhile(lambda entry: type(entry) is not KillSwitchPulled, JOURNAL))
"""A kill would wind a stopped book down."""


def emitted(host: BookRunner, entries: list[Event]) -> list[bytes]:
    return [encode(event) for event in host.feed(entries)]


WHOLE = BookRunner(HISTORY.book.name, HISTORY.book)
ALL = emitted(WHOLE, JOURNAL)
cuts = st.lists(st.integers(0, len(JOURNAL)), max_size=6).map(lambda found: [0, *sorted(found), len(JOURNAL)])


def test_the_sample_history_contains_orders() -> None:
    assert sum(b'"type":"OrderRequested"' in line for line in ALL) > 5


@pytest.mark.slow
@settings(max_examples=15, deadline=None)
@given(cuts, st.booleans())
def test_batching_and_restarts_do_not_change_the_output(places: list[int], restart: bool) -> None:
    host = BookRunner(HISTORY.book.name, HISTORY.book)
    lines = []
    for lo, hi in pairwise(places):
        lines += emitted(host, JOURNAL[lo:hi])
        if restart and host.seq:
            saved = host.to_snapshot()
            host = BookRunner(HISTORY.book.name, HISTORY.book)
            assert host.restore(decode_trusted(encode(saved)))  # type: ignore[arg-type]
    assert lines == ALL
    assert host.progress_report() == WHOLE.progress_report()
    assert host.progress_report().orders == sum(
        b'"type":"OrderRequested"' in e or b'"CancelRequested"' in e for e in ALL
    )


def test_progress_has_the_published_positions_and_their_checksum() -> None:
    host = BookRunner(HISTORY.book.name, HISTORY.book)
    held = dict[str, Decimal]()
    for entry in JOURNAL:
        held |= {e.instrument: e.quantity for e in host.feed([entry]) if isinstance(e, PositionChanged)}
        assert host.progress_report().gross_quantity == sum(map(abs, held.values()))
        assert host.progress_report().positions == {name: quantity for name, quantity in held.items() if quantity}
    assert held
    assert host.agrees_with(msgspec.structs.replace(host.progress_report(), gross_quantity=None, positions=None))


def test_progress_counts_the_working_orders() -> None:
    host = BookRunner(HISTORY.book.name, HISTORY.book)
    projection = Projection()
    counts = set[int]()
    for entry in JOURNAL:
        for event in (entry, *host.feed([entry])):
            projection.apply(event)
        counts.add(len(projection.orders))
        assert host.progress_report().working_orders == len(projection.orders)
        assert host.agrees_with(msgspec.structs.replace(host.progress_report(), working_orders=0))
    assert len(counts) > 1


def test_different_decisions_have_different_progress_ids() -> None:
    book = msgspec.structs.replace(HISTORY.book, mark_every_min=2 * HISTORY.book.mark_every_min)
    other = BookRunner(book.name, book)
    assert emitted(other, JOURNAL) != ALL
    assert other.progress_report().id != WHOLE.progress_report().id
    assert (other.progress_report().seq, other.progress_report().key) == (WHOLE.seq, HISTORY.book.name)


def test_ignores_repeated_entries_and_stops_at_a_gap() -> None:
    host = BookRunner(HISTORY.book.name, HISTORY.book)
    host.feed(JOURNAL[:50])
    assert host.feed(JOURNAL[20:50]) == []
    assert emitted(host, JOURNAL[30:]) == emitted_after(50)
    gapped = after(10)
    (failed,) = gapped.feed(UNTIL_KILL[11:])
    assert isinstance(failed, ProcessingFailed)
    assert "record 12 follows 10" in failed.error
    assert (gapped.seq, gapped.feed(UNTIL_KILL[10:])) == (10, [])


@pytest.mark.parametrize("missing", [1, 10, 70])
def test_stops_at_a_gap_inside_a_batch(missing: int) -> None:
    runner = BookRunner(HISTORY.book.name, HISTORY.book)
    *events, failed = runner.feed([*JOURNAL[:missing], *UNTIL_KILL[missing + 1 :]])
    assert isinstance(failed, ProcessingFailed)
    assert f"record {missing + 2} follows {missing}" in failed.error
    assert runner.seq == missing
    assert events == BookRunner(HISTORY.book.name, HISTORY.book).feed(JOURNAL[:missing])


def test_ignores_records_that_are_repeated_inside_a_batch() -> None:
    runner = BookRunner(HISTORY.book.name, HISTORY.book)
    assert emitted(runner, [*JOURNAL[:50], *JOURNAL[20:]]) == ALL


def after(entries: int) -> BookRunner:
    host = BookRunner(HISTORY.book.name, HISTORY.book)
    host.feed(JOURNAL[:entries])
    return host


def emitted_after(entries: int) -> list[bytes]:
    return ALL[len(emitted(BookRunner(HISTORY.book.name, HISTORY.book), JOURNAL[:entries])) :]


def test_rejects_a_damaged_or_foreign_snapshot() -> None:
    saved = after(60).to_snapshot()
    fresh = BookRunner(HISTORY.book.name, HISTORY.book)
    assert not fresh.restore(msgspec.structs.replace(saved, state=saved.state[:-1] + b"?"))
    assert not fresh.restore(msgspec.structs.replace(saved, book="other"))
    assert fresh.seq == 0


def test_a_failing_book_reports_the_error_once_and_stops() -> None:
    host = after(40)
    before = host.running.snapshot()
    with patch.object(accounts, "_emit_equity", side_effect=ZeroDivisionError("boom")):
        failed = BookRunner(HISTORY.book.name, HISTORY.book)
        lines = [event for entry in UNTIL_KILL for event in failed.feed([entry])]
    assert host.running.snapshot() == before
    if failed.failure is None:
        pytest.fail("nothing failed")
    assert isinstance(lines[-1], ProcessingFailed)
    assert "ZeroDivisionError: boom" in lines[-1].error
    assert sum(isinstance(event, ProcessingFailed) for event in lines) == 1
    assert failed.seq < failed.failure.seq


def test_a_journal_record_round_trips() -> None:
    lines = [encode(entry) for entry in JOURNAL[:20]]
    assert unpack(pack(lines)) == lines
    assert unpack(pack([])) == []


def test_settings_of_another_version_stop_the_book_without_a_usable_snapshot() -> None:
    unknown = make_input(BookChangeRequested, 0, "book", operator="ann", settings='{"name":"book","novel":1}')
    host = BookRunner("book")
    (failed,) = host.feed([msgspec.structs.replace(unknown, book="book", seq=1)])
    assert isinstance(failed, ProcessingFailed)
    assert "start the version that made them" in failed.error
    host.seq = 100
    assert not BookRunner("book").restore(host.to_snapshot()), "an older release has saved it"


def test_a_retired_book_cannot_be_restarted() -> None:
    registry = Registry(KafkaLog(Kafka()))
    changed = msgspec.structs.replace(full(BookChanged), settings=settings_of(HISTORY.book), book=HISTORY.book.name)
    for event in (changed, msgspec.structs.replace(full(BookRetired), book=HISTORY.book.name), changed):
        registry._apply(event)
    assert registry.books == ()
