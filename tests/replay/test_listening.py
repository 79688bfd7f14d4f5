"""An agent that handles market events receives each of them, whether the desk gets them in bulk or one at a time."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from quorum.agents.desk import Desk
from quorum.agents.pipeline import HANDLERS
from quorum.agents.voting.agent import Voting
from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.events.market import BarClosed
from quorum.schemas.events.operations import AlertRaised
from tests.replay.market import Market, book_of, engine_of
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
