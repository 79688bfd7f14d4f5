"""The live benchmark's workloads are valid, and it reads the workers' progress correctly."""

import json
import math
from pathlib import Path

import pytest

from benchmarks.live.cases import VARIANTS
from benchmarks.live.observer import Observer
from benchmarks.live.overload import kill_times
from benchmarks.live.sender import Prices
from benchmarks.live.workload import Workload
from quorum.books.files import load_book
from quorum.schemas.codec import decode, encode
from quorum.schemas.topics import CONTROL, JOURNAL, PROGRESS

NOW = 1_700_000_000_000_000_000


def _event(event_type: str, seq: int, key: str = "load", **fields: object) -> bytes:
    return json.dumps({"type": event_type, "key": key, "book": "load", "seq": seq, **fields}).encode()


@pytest.mark.parametrize("workload", [Workload(), *VARIANTS.values()], ids=["backlog", *VARIANTS])
def test_the_books_load_and_the_prices_are_valid_but_not_in_our_spelling(workload: Workload, tmp_path: Path) -> None:
    books = [*map(load_book, workload.write_books(tmp_path))]
    assert sum(len(book.instruments) for book in books) == workload.instrument_count

    record = Prices(workload)(7, NOW)
    event = decode(record.value.encode())
    assert event.key == record.key
    assert encode(event) != record.value.encode()


def test_prices_count_as_processed_only_once_the_desk_reports_the_last() -> None:
    observer = Observer()
    observer.read(JOURNAL, b"\n".join([_event("TradeTicked", 1), _event("ClockTicked", 2), _event("QuoteTicked", 3)]))
    observer.read(PROGRESS, _event("JournalProcessed", 2))
    observer.read(PROGRESS, _event("JournalProcessed", 3, key="executor/load"))
    assert not observer.has_processed(2)

    observer.read(PROGRESS, _event("JournalProcessed", 3))
    assert observer.has_processed(2)
    assert not observer.has_processed(3)


def _killed_with(gross_quantity: str) -> Observer:
    observer = Observer()
    observer.read(PROGRESS, _event("JournalProcessed", 4, gross_quantity=gross_quantity))
    observer.read(CONTROL, _event("KillSwitchPulled", 0))
    observer.read(JOURNAL, _event("KillSwitchPulled", 5))
    observer.read(PROGRESS, _event("JournalProcessed", 6, gross_quantity=gross_quantity))
    return observer


def test_a_kill_has_acted_once_the_desk_has_passed_it() -> None:
    times = kill_times(_killed_with("3"))
    assert times.journaled_s <= times.acted_s < math.inf


def test_a_kill_that_had_nothing_to_close_is_no_measurement() -> None:
    with pytest.raises(SystemExit, match="flat before the kill"):
        kill_times(_killed_with("0"))
