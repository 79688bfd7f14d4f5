"""An agent that handles market events or marks receives each, whether the desk gets them in bulk or one at a time."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from quorum.agents.desk import Desk
from quorum.agents.pipeline import HANDLERS
from quorum.agents.consensus.agent import Voting
from quorum.schemas.base import Event
from quorum.schemas.book.breakers import BreakerSettings
from quorum.schemas.codec import encode
from quorum.schemas.events.market import BarClosed
from quorum.schemas.events.operations import AlertRaised
from tests.replay.market import Market, book_of, engine_of, replayed
from tests.replay.memorylog import MemoryLog


def on_bar(voting: Voting, bar: BarClosed) -> Iterator[Event]:
    yield voting.emit(AlertRaised, bar, severity="info", text=f"{bar.key} closed at {bar.close}")


on_bar.__module__ = Voting.__module__  # a handler runs as the agent whose package it is in


def test_an_agent_receives_every_market_event_that_it_handles(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(HANDLERS, "BarClosed", (on_bar,))
    book, market, log = book_of(), Market(seed=1, minutes=300), MemoryLog()
    engine = engine_of(book, log)
    rows = sum(len(frame) for frame in engine.run(market.frames(), market.inputs))
    assert sum(b" closed at " in line for line in log.lines["alerts"]) == rows
    desk = Desk(book)
    (frame,) = market.frames()
    one_by_one = [answer for row in range(rows) for answer in desk.apply(frame.event(row, book.name, row + 1))]
    assert list(map(encode, one_by_one)) == list(map(encode, Desk(book).apply_frame(frame, 1)))


def test_an_agent_receives_every_equity_mark_that_it_handles(monkeypatch: pytest.MonkeyPatch) -> None:
    marks: list[Event] = []

    def on_mark(voting: Voting, mark: Event) -> tuple[Event, ...]:
        marks.append(mark)
        return ()

    on_mark.__module__ = Voting.__module__
    book, market = book_of(mark_every_min=1), Market(seed=1, minutes=60)
    skipped = replayed(book, market)
    monkeypatch.setitem(HANDLERS, "EquityMarked", (on_mark,))
    assert replayed(book, market).lines == skipped.lines
    assert len(marks) == sum(b"EquityMarked" in line for line in skipped.lines["portfolio"]) > 0


def test_a_breaker_on_the_clock_trips_as_if_every_tick_were_dispatched() -> None:
    book = book_of(mark_every_min=1, breakers=BreakerSettings(max_data_gap_s=200, cooldown_min=7))
    market, log = Market(seed=1, minutes=90), MemoryLog()
    market.select_rows(((market.instrument == 0) | (market.number < market.number[20])).nonzero()[0])
    engine = engine_of(book, log)
    engine.desk.can_skip_marks = False
    list(engine.run(market.frames(), market.inputs))
    trips = [line for line in log.lines["risk-decisions"] if b"data_gap" in line]
    assert trips
    assert trips == [line for line in replayed(book, market).lines["risk-decisions"] if b"data_gap" in line]
