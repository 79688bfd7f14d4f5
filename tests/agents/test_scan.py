"""Scans as a replay uses them: stopped by the venue or by time, with equity marks noted on the way."""

from __future__ import annotations

from random import Random

import msgspec
import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorum.agents.common.frame import BAR, Frame
from quorum.agents.common.money import exact
from quorum.agents.common.records import PRICE
from quorum.agents.common.snapshot import NEVER, pack
from quorum.agents.desk import Desk
from quorum.agents.scan.layout import UNBOUNDED, Watch
from quorum.agents.scan.rows import MAX_MARK_TICKS
from quorum.replay.exchange.watch import first_touch
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import decode, encode
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.control import ClockTicked, clock_tick
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.verdicts import VerdictRequested
from tests.agents.answers import accepted, filled, verdict
from tests.agents.builders import bar, make_book
from tests.agents.markets import Market, frame_of, markets
from tests.agents.scene import all_of
from tests.agents.test_pipeline import Script, scripts
from tests.tiers import sized

Journal = list[tuple[int, bytes]]
"""Journal entries and emitted events, each with its sequence number."""


class Host:
    """Feeds one frame to a desk, and journals the immediate answers of the clock, the models and the venue."""

    def __init__(self, book: Book, frame: Frame) -> None:
        self.desk, self.frame = Desk(book), frame
        self.journal: Journal = []
        self.seq = 0
        self.apply(self.clock(int(self.frame.observed_at[0])))

    def clock(self, now: int) -> ClockTicked:
        return clock_tick(self.desk.book.name, now, 0)

    def apply(self, event: Event) -> None:
        self.seq += 1
        entry = msgspec.structs.replace(event, book=self.desk.book.name, seq=self.seq)
        self.receive([entry, *self.desk.apply(entry)])

    def apply_row(self, row: int) -> None:
        self.seq += 1
        self.receive(self.desk.apply_row(self.frame, row, self.seq))

    def receive(self, events: list[Event]) -> None:
        """Record the emitted events, and immediately answer questions and fill orders."""
        self.journal += [(self.seq, encode(event)) for event in events]
        for request in all_of(VerdictRequested, events):
            self.apply(verdict(request, ("BUY", "SELL", "HOLD")[request.seq % 3]))
        for order in all_of(OrderRequested, events):
            price = self.desk.market.state.rows[self.desk.view.index_of[order.instrument], PRICE]
            self.apply(filled(order, str(exact(float(price)))) if order.order_type == "market" else accepted(order))

    def record_marks(self, lo: int, stop: int) -> None:
        """Journal the marks noted by a scan of rows [lo, stop)."""
        marks = self.desk.mark_ticks
        if marks.rows:
            span = self.desk.mark([self.seq + row - lo + i for i, row in enumerate(marks.rows, 1)])
            assert list(span.equities()) == [mark.equity for _, mark in span.events()]
            self.journal += [(tick.seq, encode(event)) for tick, mark in span.events() for event in (tick, mark)]
        self.seq += stop - lo + len(marks.rows)


def run_tick_by_tick(book: Book, frame: Frame) -> Host:
    """Process every clock tick and every row one by one."""
    host = Host(book, frame)
    for row, now in enumerate(frame.observed_at.tolist()):
        while host.desk.due < now:
            host.apply(host.clock(host.desk.due))
        host.apply_row(row)
    return host


def run_with_scans(book: Book, frame: Frame, random: Random) -> Host:
    """Process only the ticks that do more than mark; scans over random spans note the others."""
    host = Host(book, frame)
    desk, times = host.desk, frame.observed_at
    lo, n = 0, len(frame)
    while lo < n:
        if desk.dispatch_due < times[lo]:
            host.apply(host.clock(desk.due))
            continue
        hi = min(n, lo + random.choice([1, 5, 50, 1000]))
        until = desk.dispatch_due + 1 if desk.dispatch_due < NEVER else NEVER
        stop = desk.scan(frame, lo, hi, until, no_venue(book), marks=True)
        host.record_marks(lo, stop)
        if stop < hi and desk.due < times[stop] < until:
            host.apply(host.clock(desk.due))
        elif stop < hi and times[stop] < until:
            host.apply_row(stop)
            stop += 1
        lo = stop
    return host


def states_of(desk: Desk) -> dict[str, bytes]:
    """Return every agent's state, with that of the breakers apart from the rest of risk's."""
    risk = desk.view.risk
    rest = msgspec.msgpack.decode(pack(risk)) | {"breakers": None}
    states = {name: agent.snapshot() for name, agent in desk.agents.items()}
    return {"breakers": pack(risk.breakers)} | states | {"risk": msgspec.msgpack.encode(rest)}


def no_venue(book: Book) -> Watch:
    count = len(book.instruments)
    return Watch(np.full(count, NEVER), np.full((count, 4), UNBOUNDED))


@pytest.mark.slow
@settings(max_examples=sized(30, nightly=60))
@given(scripts(), st.integers(0, 2**32 - 1))
def test_a_scan_notes_the_same_marks_as_tick_by_tick_processing(script: Script, seed: int) -> None:
    frame = script.market.frame()
    np.copyto(frame.occurred_at, frame.observed_at, where=frame.kind == BAR)  # no scan handles marks beside late bars
    one, other = run_tick_by_tick(script.book, frame), run_with_scans(script.book, frame, Random(seed))
    assert one.journal == other.journal
    assert one.desk.snapshot() == other.desk.snapshot()
    assert (one.desk.due, one.desk.dispatch_due, one.seq) == (other.desk.due, other.desk.dispatch_due, other.seq)


@pytest.mark.slow
@settings(max_examples=sized(12, nightly=40))
@given(scripts())
def test_ticks_before_any_agent_is_due_only_mark_equity_or_start_a_day(script: Script) -> None:
    """An agent that handles clock ticks must therefore set `due` to the next tick that affects it."""
    host = Host(script.book, script.market.frame())
    desk = host.desk
    for row, now in enumerate(host.frame.observed_at.tolist()):
        while desk.due < now:
            dispatched, due, day = desk.dispatch_due, desk.due, desk.view.risk.breakers.day_at
            before = states_of(desk)
            length = len(host.journal)
            host.apply(host.clock(due))
            if due < dispatched:
                answers = [decode(line) for _, line in host.journal[length + 1 :]]
                assert [type(answer) for answer in answers] == [EquityMarked]
                changed = [name for name, state in states_of(desk).items() if state != before[name]]
                assert changed == (["breakers", "portfolio"] if due == day else ["portfolio"])
        host.apply_row(row)


def test_marks_beyond_the_limit_of_one_scan_are_noted_by_the_next() -> None:
    """Ten days without market data, marked every minute."""
    book = make_book(models=0, mark_every_min=1)
    instruments = tuple(instrument.id for instrument in book.instruments)
    frame = frame_of([bar(1, 100.0), bar(2, 101.0), bar(2 + 10 * 1440, 102.0)], instruments)
    one, other = run_tick_by_tick(book, frame), run_with_scans(book, frame, Random(1))
    assert len(one.journal) > 2 * 10 * 1440 > 8 * MAX_MARK_TICKS
    assert one.journal == other.journal


@st.composite
def watches(draw: st.DrawFn, frame: Frame) -> Watch:
    """Draw times and prices that a venue might wait for."""
    count = len(frame.instruments)
    times = [NEVER, *(int(t) for t in frame.occurred_at[:: max(1, len(frame) // 3)])]
    prices = sorted(set(frame.values[:, :4].ravel().tolist()))
    level = st.sampled_from(prices)
    bounds = [
        [draw(st.one_of(st.just(free), level)) if draw(st.booleans()) else free for free in UNBOUNDED]
        for _ in range(count)
    ]
    return Watch(np.array([draw(st.sampled_from(times)) for _ in range(count)], np.int64), np.array(bounds))


@pytest.mark.slow
@given(st.data(), markets(max_rows=80))
def test_a_scan_stops_at_the_venues_first_touch_or_the_time_limit(data: st.DataObject, market: Market) -> None:
    """No agent answers market data here, so only the venue or the time limit can stop the scan."""
    frame, book = market.frame(), market.book(strategy={"rule": "none"}, mark_every_min=60)
    watch = data.draw(watches(frame))
    until = data.draw(st.sampled_from([NEVER, *frame.observed_at.tolist()]))
    lo = data.draw(st.integers(0, len(frame)))
    desk, rows = Desk(book), Desk(book)
    columns = frame.kind, frame.instrument, frame.occurred_at, frame.values
    touched = first_touch(*columns, *watch, lo, len(frame))
    stop = desk.scan(frame, lo, len(frame), until, watch, marks=True)
    assert stop == min(touched, max(lo, int(np.searchsorted(frame.observed_at, until))))
    for row in range(lo, stop):
        assert rows.apply_row(frame, row, row) == []
    assert desk.snapshot() == rows.snapshot()
