"""The checks of the tests with real workers catch planted bugs."""

import pytest
from msgspec.structs import replace

from quorum.schemas.base import Event
from quorum.schemas.events.execution import OrderRequested
from quorum.streams.workers.sequencer.numbering import crash_alert
from tests.support.integration.readings import JournalCount, differing_topics, only_order
from tests.support.schemas.samples import full

CRASH = crash_alert("alpha", ended_at=1, now=2)
STALE = replace(CRASH, id="stale", seq=3, text="no prices")
LOSS = replace(CRASH, id="loss", seq=4, text="a loss")
PLANTED_LOGS: dict[str, list[Event]] = {
    "an alert is lost in the crash": [STALE, CRASH],
    "an alert is repeated after the crash": [STALE, CRASH, STALE, LOSS],
    "two alerts change places": [LOSS, CRASH, STALE],
    "the desk warns of a crash that its journal does not explain": [STALE, replace(CRASH, seq=3), LOSS],
    "another part raises an alert": [STALE, replace(CRASH, text="the disk is full"), LOSS],
}


def test_a_crash_warning_is_no_difference() -> None:
    assert differing_topics([STALE, LOSS], [STALE, CRASH, LOSS]) == []


@pytest.mark.parametrize("bug", PLANTED_LOGS)
def test_any_other_alert_is_a_difference(bug: str) -> None:
    assert differing_topics([STALE, LOSS], PLANTED_LOGS[bug]) == ["alerts"]


EXIT = full(OrderRequested)
PLANTED_ORDERS = {
    "the position is sold twice": [EXIT, replace(EXIT, id="second")],
    "a repeat has another size": [EXIT, replace(EXIT, quantity=2 * EXIT.quantity)],
    "nothing is ordered": [],
}


def test_a_repeated_exit_is_one_order() -> None:
    assert only_order([EXIT, replace(EXIT)]) == EXIT


@pytest.mark.parametrize("bug", PLANTED_ORDERS)
def test_orders_that_differ_are_not_one_order(bug: str) -> None:
    with pytest.raises(AssertionError):
        only_order(PLANTED_ORDERS[bug])


def page(count: int, book: str = "alpha", process: str = "sequencer.2") -> str:
    return f'quorum_journal_entries_total{{book="{book}",process="{process}"}} {count}\n'


PLANTED_PAGES = {
    "the killed process's series stays": [page(200), page(200)],
    "the new process reports nothing": [page(200), ""],
    "the new process counts nothing": [page(200), page(0), page(0)],
    "it counts for another book": [page(1, book="beta"), page(2, book="beta")],
    "it reports under another name": [page(1, process="desk"), page(2, process="desk")],
}


@pytest.mark.parametrize("process", ["sequencer", "sequencer.2"])
def test_either_sequencer_may_count_the_book(process: str) -> None:
    counted = JournalCount("alpha")
    assert [counted.has_grown(page(count, process=process)) for count in (1, 2)] == [False, True]


@pytest.mark.parametrize("bug", PLANTED_PAGES)
def test_metrics_that_are_not_the_new_sequencers_do_not_count(bug: str) -> None:
    counted = JournalCount("alpha")
    assert not any(counted.has_grown(each) for each in PLANTED_PAGES[bug])
