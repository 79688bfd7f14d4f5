"""Limits and accounts hold in several currencies."""

import pytest
from msgspec.structs import replace

from quorum.agents import valuation
from quorum.agents.desk import Desk
from quorum.agents.step import step
from quorum.projection.timeline.run_loader import add_events
from quorum.projection.timeline.timeline import Timeline
from quorum.schemas.events.execution import FundingPaid, OrderFilled
from quorum.streams.workers.paper.account import Offsets, Order, PaperBook
from tests.support.projection.timeline.truth import assert_equal
from tests.support.simulation import harness
from tests.support.simulation.accounts import MARKET
from tests.support.simulation.checker import violations
from tests.support.simulation.harness import INPUTS, run, run_of
from tests.support.simulation.options import scenario_with
from tests.support.streams.papers import LiveOrder, progress_of

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seed", [0, 16, 21])
def test_exchanged_cash_breaks_no_invariant(seed: int) -> None:
    """Most scenarios with costs have swaps, with which no cash is exchanged for a position."""
    finished = run_of(seed, "currencies")
    assert violations(finished.scenario.book, finished.events) == []
    assert any(getattr(each, "entry_rate", None) for each in finished.events)


@pytest.mark.sample(3)
@pytest.mark.parametrize("seed", range(8))
def test_single_events_restarts_and_the_timeline_agree_with_the_replay(seed: int) -> None:
    finished = run(scenario_with(seed, "currencies costs" if seed % 3 else "odd-prices currencies costs"))
    book = finished.scenario.book
    events = [each for each in finished.events if each.book]
    desk = Desk(book)
    timeline = Timeline(book)
    again = []
    timeline.last_seq = events[-1].seq
    add_events(timeline, events)
    for entry in (each for each in events if type(each) in INPUTS or isinstance(each, MARKET)):
        again += [entry, *step(desk, entry)]
        if entry.seq % 50 == 0:
            saved = desk.snapshot()
            desk = Desk(book)
            desk.restore(saved)
            assert_equal(timeline.state_at(entry.seq), desk)
        if desk.watches_losses and not (desk.dirty or desk.bars_due_at):
            assert desk.breakers.equity == pytest.approx(float(valuation.equity(desk)), abs=1e-4)
    assert again == events


@pytest.mark.parametrize("seed", [1, 31])
def test_a_paper_account_pays_what_a_replay_does_across_restarts(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(harness, "Engine", LiveOrder)
    finished = run(scenario_with(seed, "currencies costs" if seed % 3 else "odd-prices currencies costs"))
    book = finished.scenario.book
    events = [each for each in finished.events if each.book]
    journal = [each for each in events if type(each) in INPUTS or isinstance(each, MARKET)]
    orders = [each for each in events if isinstance(each, Order)]
    paper = PaperBook(book.name, book)
    for entry, progress in zip(journal, progress_of(book, journal, orders), strict=True):
        paper.add_records(entry.seq, [entry])
        for order in (each for each in orders if each.seq == entry.seq):
            paper.add_order(0, order, 0)
        paper.update_progress(progress)
        paper.advance()
        if entry.seq % 97 == 0:
            saved = paper.saved(Offsets())
            paper = PaperBook(book.name)
            assert paper.restore(saved)
    booked = {replace(each, seq=0) for each in journal if isinstance(each, FundingPaid | OrderFilled)}
    assert {type(each) for each in booked} == {FundingPaid, OrderFilled}
    assert booked == {
        each for each in paper.release(journal[-1].observed_at) if isinstance(each, FundingPaid | OrderFilled)
    }
