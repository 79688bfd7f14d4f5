"""A desk on a worker spends little on each tick and on each fetch, and still reports exactly how far it has come."""

from typing import Any
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from quorum.agents import running
from quorum.agents.step import step
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.events.control import BookPaused, ClockTicked
from quorum.streams.workers.desk.book_runner import MAX_SUMMARY_AGE, BookRunner
from tests.support.simulation.dense import backlog


def after(record: Event, kind: type[Event], delay_ns: int = 0, **fields: Any) -> Event:
    """Return the journal record that follows `record`."""
    at = record.observed_at + delay_ns
    seq = record.seq + 1
    return kind(id=f"next/{seq}", key=record.book, occurred_at=at, observed_at=at, book=record.book, seq=seq, **fields)


def test_a_backlog_takes_few_steps() -> None:
    journal = backlog(2_000)
    runner = BookRunner(journal[0].book)
    with patch.object(running, "step", wraps=step) as counted:
        runner.feed(journal)
    assert counted.call_count < 20
    assert runner.seq == len(journal)


def test_a_book_that_stops_after_skipped_ticks_reports_the_last_of_them() -> None:
    journal = [replace(record, observed_at=record.observed_at + record.seq) for record in backlog(500)]
    runner = BookRunner(journal[0].book)
    runner.feed(journal[:100])
    with patch.object(running, "step", side_effect=ValueError):
        runner.feed([*journal[100:], after(journal[-1], ClockTicked, 1)])
    assert runner.failure
    assert (runner.seq, runner.now) == (journal[-1].seq, journal[-1].observed_at)


def summarized(journal: list[Event]) -> BookRunner:
    """Return a book that has reported a summary after its tenth record, and then got the rest."""
    runner = BookRunner(journal[0].book)
    runner.feed(journal[:10])
    runner.progress_report()
    runner.feed(journal[10:])
    return runner


def test_a_report_after_ticks_repeats_the_summary_and_agrees_with_a_new_one() -> None:
    runner = summarized(backlog(30))
    report = runner.progress_report_with_recent_summary()
    assert report
    assert runner.agrees_with(report)


@pytest.mark.parametrize("reason", ["command", "next second", "backlog"])
def test_a_summary_is_renewed(reason: str) -> None:
    journal = backlog(MAX_SUMMARY_AGE + 10 if reason == "backlog" else 30)
    if reason == "command":
        journal.append(after(journal[-1], BookPaused, operator="ann"))
    elif reason == "next second":
        journal.append(replace(journal[-1], seq=len(journal) + 1, observed_at=journal[-1].observed_at + NS_PER_S))
    assert summarized(journal).progress_report_with_recent_summary() is None
