"""The projected state equals that of a desk replayed to the same entry, through hostile markets and edits."""

from collections import defaultdict
from decimal import Decimal
from random import Random

import pytest
from msgspec.structs import replace

from quorum.agents.desk import Desk
from quorum.agents.running import RunningBook
from quorum.agents.step import step
from quorum.api.chart.view import chart_of
from quorum.projection.timeline import timeline as module
from quorum.projection.timeline.run_loader import add_events
from quorum.projection.timeline.spilled_events import Shelf
from quorum.projection.timeline.timeline import BULKY, Timeline
from quorum.reports.explain.causes import chain_of
from quorum.reports.explain.why_not import why_not
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.topics import TOPIC_OF
from quorum.streams.ops.overview import Overview
from tests.support.projection.timeline.live_runs import empty, filled
from tests.support.projection.timeline.truth import assert_equal
from tests.support.simulation.harness import INPUTS, run_of, with_changes
from tests.support.tiers import sized

pytestmark = pytest.mark.slow
SEEDS = range(6)
some_seeds = pytest.mark.parametrize("seed", sized(SEEDS[::4], nightly=SEEDS))


@pytest.fixture(autouse=True)
def _many_checkpoints(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "CHECKPOINT_EVENTS", 7)


@pytest.mark.parametrize("seed", SEEDS)
def test_the_state_after_every_entry_is_that_of_the_desk(seed: int) -> None:
    run = with_changes(seed)
    timeline = filled(run)
    running = RunningBook(run.journal[0].book)
    for entry in run.journal:
        running.process(entry)
        assert running.desk
        assert_equal(timeline.state_at(entry.seq), running.desk)


@some_seeds
def test_status_shows_the_same_state_as_the_timeline(seed: int) -> None:
    run = with_changes(seed)
    overview = Overview()
    timeline = filled(run)
    for entry, answers in zip(run.journal, run.answers, strict=True):
        for event in (entry, *answers):
            overview.apply(event)
        view = overview.books[entry.book]
        state = timeline.state_at(entry.seq)
        shown = view.projection
        assert list(shown.orders) == [each.order.id for each in state.orders]
        assert (list(shown.breakers.values()), list(shown.confirmations.values())) == (
            state.breakers,
            state.confirmations,
        )
        assert {name: each.quantity for name, each in shown.positions.items()} == {
            each.instrument: each.quantity for each in state.instruments if each.quantity
        }


@some_seeds
def test_topics_may_arrive_in_any_order_and_twice_while_the_state_is_read(seed: int) -> None:
    run = with_changes(seed)
    random = Random(seed)
    topics: dict[str, list[Event]] = defaultdict(list, journal=list(run.journal))
    for event in (event for answers in run.answers for event in answers):
        topics[TOPIC_OF[type(event)]] += [event] * random.randint(1, 2)
    timeline = empty(run)
    expected = filled(run)
    add_events(timeline, topics.pop("books"))
    while waiting := [events for events in topics.values() if events]:
        events = random.choice(waiting)
        count = random.randint(1, 30)
        add_events(timeline, events[:count])
        del events[:count]
        timeline.state_at(timeline.last_seq)
    for entry in run.journal:
        assert timeline.state_at(entry.seq) == expected.state_at(entry.seq)


@some_seeds
def test_reading_a_growing_log_at_its_end_changes_no_state(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "CHECKPOINT_EVENTS", 10**9)
    run = with_changes(seed)
    watched = empty(run)
    unwatched = empty(run)
    for entry, answers in zip(run.journal, run.answers, strict=True):
        for timeline in (watched, unwatched):
            add_events(timeline, [entry, *answers])
        watched.last_seq = entry.seq
        state = watched.state_at(entry.seq)
        if entry.seq % 50 == 0:
            assert state == unwatched.state_at(entry.seq)
            assert watched.state_at(entry.seq - 5) == unwatched.state_at(entry.seq - 5)


@some_seeds
def test_forgetting_the_past_changes_no_later_state(seed: int) -> None:
    timeline = filled(with_changes(seed))
    expected = filled(with_changes(seed))
    timeline.forget_before(timeline.last_seq // 2)
    assert sum(map(len, timeline.market.values())) < sum(map(len, expected.market.values()))
    for seq in range(timeline.first_seq, timeline.last_seq + 1):
        assert timeline.state_at(seq) == expected.state_at(seq)


@some_seeds
def test_shelved_events_leave_memory_and_are_still_found_also_after_a_full_disk(seed: int) -> None:
    timeline = filled(with_changes(seed), shelf := Shelf())
    expected = filled(with_changes(seed))
    file = shelf._open()
    last = timeline.last_seq
    for quarter, pages in ((1, 10**6), (2, 1), (3, 10**6)):
        file.execute(f"PRAGMA max_page_count = {pages}")
        for each in (timeline, expected):
            each.forget_before(quarter * last // 4)
        timeline.add(each for each in expected.events if type(each) not in BULKY)  # as a restarted desk sends them
        assert timeline.between(0, last, Event) == expected.events
    assert timeline.events == expected.between(timeline.first_seq, last, Event) != expected.events
    assert timeline.state_at(last) == expected.state_at(last)
    assert list(map(list, timeline.equity())) == list(map(list, expected.equity()))
    kinds = list(dict.fromkeys(map(type, expected.events)))
    assert timeline.of(*kinds) == expected.of(*kinds)
    for event in expected.events[::7]:
        assert chain_of(timeline, event) == chain_of(expected, event)
        assert timeline.answers_to(event.id) == expected.answers_to(event.id)
        assert timeline.time_at(event.seq) == expected.time_at(event.seq)
        for types in (kinds, [type(event)]):
            assert timeline.up_to(event.seq, 3, types) == expected.up_to(event.seq, 3, types)
            assert timeline.after(event.seq, 3, types) == expected.after(event.seq, 3, types)


def test_old_marks_take_bounded_memory_and_keep_their_extremes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorum.projection.timeline.timeline.OLD_PERIODS", 5)
    run = filled(with_changes(0))
    timeline = Timeline(run.book, Shelf())
    mark = run.of(EquityMarked)[0]
    for n in range(1, 301):
        equity = Decimal({17: 1, 42: 999}.get(n, 100 + n % 7))
        timeline.add([replace(mark, id=str(n), seq=n, observed_at=mark.observed_at + n * 10**9, equity=equity)])
        timeline.last_seq = n
        timeline.forget_before(n)
        curve = timeline.equity()[1][1:-1]
        assert (len(curve) <= 21, curve[-1], len(timeline._by_type[EquityMarked])) == (True, equity, 1)
    assert (curve.min(), curve.max(), len(timeline.of(EquityMarked))) == (1, 999, 300)


@some_seeds
def test_every_event_and_every_moment_has_an_explanation(seed: int) -> None:
    timeline = filled(with_changes(seed))
    for event in timeline.events[::3]:
        assert all(each.event.seq <= event.seq for each in chain_of(timeline, event).causes)
        assert all(why_not(timeline, event.seq).instruments.values())
    for instrument in timeline.market:
        times = chart_of(timeline, instrument, timeline.time_at(1), timeline.now, 50, margins=True).candles.time_s
        assert times == sorted(set(times))


@pytest.mark.parametrize("seed", range(8))
def test_corporate_actions_leave_one_state_in_bulk_after_a_restart_and_in_the_timeline(seed: int) -> None:
    scenario, events = run_of(seed, "style exits actions" if seed % 2 else "exits actions")
    journal = [each for each in events if type(each) in INPUTS]
    timeline = Timeline(scenario.book)
    desk = Desk(scenario.book)
    derived = list[Event]()
    timeline.last_seq = len(journal)
    add_events(timeline, events)
    for entry in journal:
        derived += step(desk, entry)
        if entry.observed_at <= scenario.frame.observed_at[-1]:  # after that, answers arrive without a clock
            assert_equal(timeline.state_at(entry.seq), desk)
        if isinstance(entry, CorporateActionTaken):
            saved = desk.snapshot()
            desk = Desk(scenario.book)
            desk.restore(saved)
    assert derived == [each for each in events if type(each) not in INPUTS]
